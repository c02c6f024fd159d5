//! Mutating admission policies: CEL expressions that return an apply configuration or a JSON patch.
//! <https://kubernetes.io/docs/reference/access-authn-authz/mutating-admission-policy/>

use super::binding::{Binding, bindings};
use super::compiled::{Mutation, Policy, policy};
use super::params::{self, Params};
use super::variables::Variables;
use super::{namespace_object, scope};
use crate::admission::dynamic::authorizer::AuthorizerVariables;
use crate::admission::dynamic::matching::Version;
use crate::admission::dynamic::{Objects, Write, request};
use crate::webhook::cache::Stop;
use kubus_proto::kinds::{mutating_admission_policy, mutating_admission_policy_binding};
use kubus_proto::status::Cause;
use kubus_proto::{ApiError, Reason};
use kubus_schema::managed_fields::{self, Types};
use kubus_schema::patch::PatchKind;
use kubus_storage::state::State;
use kubus_validation::cel::Budget;
use kubus_validation::strategy::apply_patch;
use serde_json::Value;
use std::collections::HashMap;

/// The object as each binding left it. A policy with `reinvocationPolicy: IfNeeded` runs again if it has changed since.
#[derive(Default)]
pub struct PolicyResults(HashMap<String, Value>);

/// The merge and defaulting rules of the mutated kind.
#[derive(Clone, Copy)]
pub struct KindRules<'a> {
    /// How objects of the kind merge.
    pub types: &'a Types,
    /// Sets defaults after a mutation.
    pub default: &'a dyn Fn(&mut Value),
}

/// Runs every policy that is bound to the request, ordered by binding name. Returns whether `object` changed.
pub fn mutate(
    write: &Write<'_>,
    object: &mut Value,
    old: &Value,
    state: &State,
    rules: KindRules<'_>,
    results: &mut PolicyResults,
) -> Result<bool, Stop> {
    // A policy on policies could prevent its own removal.
    if write.path.row.group == "admissionregistration.k8s.io" {
        return Ok(false);
    }
    let mut has_changed = false;
    for binding in bindings(&mutating_admission_policy_binding::ROW, state) {
        let Some(policy) = policy(&mutating_admission_policy::ROW, &binding.policy, state) else { continue };
        let left = results.0.get(&binding.name);
        if left.is_some_and(|left| !policy.reinvoke || left == object) {
            continue;
        }
        let objects = Objects { new: object, old };
        let Some(version) = policy.matcher.matches(write, objects, state) else { continue };
        if binding.matcher.as_ref().is_some_and(|matcher| matcher.matches(write, objects, state).is_none()) {
            continue;
        }
        let converted = version.convert(objects, write.memo)?;
        match apply(&policy, &binding, write, &version, converted, state, version.types(rules.types)) {
            Ok(changed) => {
                let own = object["apiVersion"].as_str().unwrap_or_default();
                let mut changed = version.convert_back(changed, own, write.memo)?;
                (rules.default)(&mut changed);
                has_changed |= changed != *object;
                *object = changed;
            }
            Err(_) if policy.fails_open => {}
            Err(why) => return Err(denial(&policy, &binding, write, &why).into()),
        }
        results.0.insert(binding.name, object.clone());
    }
    Ok(has_changed)
}

/// Applies the mutations of one binding. The current object, the old one and the result are all in `version`.
fn apply(
    policy: &Policy,
    binding: &Binding,
    write: &Write<'_>,
    version: &Version<'_>,
    (mut current, old): (Value, Value),
    state: &State,
    types: &Types,
) -> Result<Value, String> {
    let params = match params::find(policy, binding, write, state) {
        Ok(Params::None) => vec![Value::Null],
        Ok(Params::Found(all)) => all,
        Ok(Params::Skip) => return Ok(current),
        Err(why) => return Err(format!("failed to configure binding: {why}")),
    };
    let (request, namespace) = (request::describe(write, version), namespace_object(write, state));
    let authorizer = AuthorizerVariables::of(write, version, state);
    let mut budget = Budget::default();
    for param in &params {
        let fixed = [("oldObject", &old), ("request", &request), ("params", param), ("namespaceObject", &namespace)];
        if !policy.conditions.matches(&scope(&current, fixed, &authorizer), &mut budget)? {
            continue;
        }
        for mutation in &policy.mutations {
            // Each mutation and its variables see the result of the previous ones.
            let (mut scope, mut variables) = (scope(&current, fixed, &authorizer), Variables::new(&policy.variables));
            let result = variables.json(mutation.expression(), &mut scope, &mut budget)?;
            drop(scope);
            current = match mutation {
                Mutation::Apply(_) => managed_fields::merged(types, &current, &result)?,
                Mutation::Patch(_) => {
                    apply_patch(PatchKind::Json, write.path.row, &current, &result).map_err(|error| error.message)?
                }
            };
        }
    }
    Ok(current)
}

fn denial(policy: &Policy, binding: &Binding, write: &Write<'_>, why: &str) -> ApiError {
    let text = format!("policy '{}' with binding '{}' denied request: {why}", policy.name, binding.name);
    let cause = Cause { reason: String::new(), message: text.clone(), field: String::new() };
    let error = ApiError::forbidden(write.path.group(), write.path.row.plural, write.name, &text);
    ApiError { reason: Reason::Invalid, causes: vec![cause], ..error }
}
