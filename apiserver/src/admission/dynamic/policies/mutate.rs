//! Policies that change objects: what they apply, or patch, is made by expressions.
//! <https://kubernetes.io/docs/reference/access-authn-authz/mutating-admission-policy/>

use super::binding::{Binding, bindings};
use super::compiled::{Mutation, Policy, policy};
use super::params::{self, Params};
use super::variables::Variables;
use super::{home, scope};
use crate::admission::dynamic::authorizer::AuthorizerVariables;
use crate::admission::dynamic::matching::Version;
use crate::admission::dynamic::{Objects, Write, request};
use crate::webhook::memo::Stop;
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

/// The object as each policy left it, by binding: who wants to know is asked again where others have changed it since.
#[derive(Default)]
pub struct Seen(HashMap<String, Value>);

/// What a policy needs beside the request.
#[derive(Clone, Copy)]
pub struct Tools<'a> {
    /// How objects of the kind merge.
    pub types: &'a Types,
    /// Fills in what changes left out.
    pub default: &'a dyn Fn(&mut Value),
}

/// Lets every policy that is bound to a request change `object`, in the order of their bindings' names; gives whether one
/// did.
pub fn mutate(
    write: &Write<'_>,
    object: &mut Value,
    old: &Value,
    state: &State,
    tools: Tools<'_>,
    seen: &mut Seen,
) -> Result<bool, Stop> {
    // Policies about policies could lock everybody out.
    if write.path.row.group == "admissionregistration.k8s.io" {
        return Ok(false);
    }
    let mut has_changed = false;
    for binding in bindings(&mutating_admission_policy_binding::ROW, state) {
        let Some(policy) = policy(&mutating_admission_policy::ROW, &binding.policy, state) else { continue };
        let left = seen.0.get(&binding.name);
        if left.is_some_and(|left| !policy.wants_to_know || left == object) {
            continue;
        }
        let objects = Objects { new: object, old };
        let Some(version) = policy.matcher.matches(write, objects, state) else { continue };
        if binding.matcher.as_ref().is_some_and(|matcher| matcher.matches(write, objects, state).is_none()) {
            continue;
        }
        let shown = version.show(objects, write.memo)?;
        match change(&policy, &binding, write, &version, shown, state, version.types(tools.types)) {
            Ok(changed) => {
                let own = object["apiVersion"].as_str().unwrap_or_default();
                let mut changed = version.take_back(changed, own, write.memo)?;
                (tools.default)(&mut changed);
                has_changed |= changed != *object;
                *object = changed;
            }
            Err(_) if policy.fails_open => {}
            Err(why) => return Err(refusal(&policy, &binding, write, &why).into()),
        }
        seen.0.insert(binding.name, object.clone());
    }
    Ok(has_changed)
}

/// The object as one binding of a policy makes it, in `version`; so are the object as it is now and as it was.
fn change(
    policy: &Policy,
    binding: &Binding,
    write: &Write<'_>,
    version: &Version<'_>,
    (mut now, old): (Value, Value),
    state: &State,
    types: &Types,
) -> Result<Value, String> {
    let params = match params::find(policy, binding, write, state) {
        Ok(Params::None) => vec![Value::Null],
        Ok(Params::Found(all)) => all,
        Ok(Params::Skip) => return Ok(now),
        Err(why) => return Err(format!("failed to configure binding: {why}")),
    };
    let (described, namespace) = (request::describe(write, version), home(write, state));
    let rights = AuthorizerVariables::of(write, version, state);
    let mut budget = Budget::default();
    for param in &params {
        let fixed = [("oldObject", &old), ("request", &described), ("params", param), ("namespaceObject", &namespace)];
        if !policy.conditions.hold(&scope(&now, fixed, &rights), &mut budget)? {
            continue;
        }
        for mutation in &policy.mutations {
            // Each sees what the ones before it made, in its variables too.
            let (mut scope, mut variables) = (scope(&now, fixed, &rights), Variables::new(&policy.variables));
            let made = variables.json(mutation.expression(), &mut scope, &mut budget)?;
            drop(scope);
            now = match mutation {
                Mutation::Apply(_) => managed_fields::merged(types, &now, &made)?,
                Mutation::Patch(_) => {
                    apply_patch(PatchKind::Json, write.path.row, &now, &made).map_err(|error| error.message)?
                }
            };
        }
    }
    Ok(now)
}

fn refusal(policy: &Policy, binding: &Binding, write: &Write<'_>, why: &str) -> ApiError {
    let text = format!("policy '{}' with binding '{}' denied request: {why}", policy.name, binding.name);
    let cause = Cause { reason: String::new(), message: text.clone(), field: String::new() };
    let error = ApiError::forbidden(write.path.group(), write.path.row.plural, write.name, &text);
    ApiError { reason: Reason::Invalid, causes: vec![cause], ..error }
}
