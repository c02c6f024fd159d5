//! Admission policies: rules in CEL that administrators bind to requests.
//! <https://kubernetes.io/docs/reference/access-authn-authz/validating-admission-policy/>

mod binding;
mod compiled;
mod mutate;
mod params;
mod variables;

use super::authorizer::AuthorizerVariables;
use super::matching::Version;
use super::{Objects, Outcome, Write, request};
use crate::webhook::cache::Stop;
use binding::{Binding, bindings};
use compiled::{Policy, Validation, policy};
use kubus_proto::kinds::{namespace, validating_admission_policy, validating_admission_policy_binding};
use kubus_proto::status::Cause;
use kubus_proto::{ApiError, Reason};
use kubus_storage::state::{Key, State};
use kubus_validation::cel::{Budget, Scope, dynamic};
use params::Params;
use serde_json::{Value, json};
use variables::Variables;

pub use mutate::{KindRules, PolicyResults, mutate};

/// The audit annotation for failures whose action is `Audit`.
const AUDIT_KEY: &str = "validation.policy.admission.k8s.io/validation_failure";

/// A validation that is false or could not be evaluated.
struct Failure {
    message: String,
    reason: Reason,
}

/// Evaluates every policy that is bound to the request. Returns the first denial, or else the warnings and annotations.
pub fn validate(write: &Write<'_>, objects: Objects<'_>, state: &State) -> Result<Outcome, Stop> {
    let mut outcome = Outcome::default();
    // A policy on policies could prevent its own removal.
    if write.path.row.group == "admissionregistration.k8s.io" {
        return Ok(outcome);
    }
    let mut denial = None;
    for binding in bindings(&validating_admission_policy_binding::ROW, state) {
        let Some(policy) = policy(&validating_admission_policy::ROW, &binding.policy, state) else { continue };
        let Some(version) = policy.matcher.matches(write, objects, state) else { continue };
        if binding.matcher.as_ref().is_some_and(|matcher| matcher.matches(write, objects, state).is_none()) {
            continue;
        }
        let (new, old) = version.convert(objects, write.memo)?;
        let converted = Objects { new: &new, old: &old };
        for failure in evaluate(&policy, &binding, write, &version, converted, state, &mut outcome) {
            denial = denial.or(apply_actions(&policy, &binding, failure, write, &mut outcome));
        }
    }
    match denial {
        Some(error) => Err(error.into()),
        None => Ok(outcome),
    }
}

/// Evaluates one binding of a policy with each of its parameters. `objects` are in `version`.
fn evaluate(
    policy: &Policy,
    binding: &Binding,
    write: &Write<'_>,
    version: &Version<'_>,
    objects: Objects<'_>,
    state: &State,
    outcome: &mut Outcome,
) -> Vec<Failure> {
    let broken = |message: String| {
        if policy.fails_open { Vec::new() } else { vec![Failure { message, reason: Reason::Invalid }] }
    };
    let params = match params::find(policy, binding, write, state) {
        Ok(Params::None) => vec![Value::Null],
        Ok(Params::Found(all)) => all,
        Ok(Params::Skip) => return Vec::new(),
        Err(why) => return broken(format!("failed to configure binding: {why}")),
    };
    let request = request::describe(write, version);
    let (namespace, authorizer) = (namespace_object(write, state), AuthorizerVariables::of(write, version, state));
    let mut budget = Budget::default();
    let mut failures = Vec::new();
    for param in &params {
        let others =
            [("oldObject", objects.old), ("request", &request), ("params", param), ("namespaceObject", &namespace)];
        let mut scope = scope(objects.new, others, &authorizer);
        match policy.conditions.matches(&scope, &mut budget) {
            Ok(true) => {}
            // The conditions can read `params`, so they exempt the request from this parameter only.
            Ok(false) => continue,
            Err(why) => {
                failures.extend(broken(why));
                continue;
            }
        }
        let mut variables = Variables::new(&policy.variables);
        for validation in &policy.validations {
            match check(validation, &mut variables, &mut scope, &mut budget) {
                Ok(None) => {}
                Ok(Some(message)) => failures.push(Failure { message, reason: validation.reason }),
                Err(why) => failures.extend(broken(why)),
            }
        }
        for (key, expression) in &policy.annotations {
            let key = format!("{}/{key}", policy.name);
            match variables.text(expression, &mut scope, &mut budget) {
                Ok(Some(text)) => outcome.annotations.push((key, text)),
                Ok(None) => {}
                Err(why) => failures.extend(broken(why)),
            }
        }
    }
    failures
}

/// The variables for a policy's expressions.
fn scope<'v>(object: &'v Value, others: [(&str, &'v Value); 4], authorizer: &AuthorizerVariables) -> Scope<'v> {
    let mut scope = Scope::default();
    for (name, value) in [("object", object)].into_iter().chain(others) {
        scope.set(name, dynamic(value));
    }
    authorizer.add_to(&mut scope);
    scope
}

/// Evaluates a validation. Returns its message if it is false.
fn check(
    validation: &Validation,
    variables: &mut Variables<'_>,
    scope: &mut Scope<'_>,
    budget: &mut Budget,
) -> Result<Option<String>, String> {
    let source = &validation.source;
    let failed = |why: String| format!("expression '{source}' resulted in error: {why}");
    if variables.holds(&validation.expression, scope, budget).map_err(failed)? {
        return Ok(None);
    }
    let computed = match &validation.message_expression {
        Some(expression) => variables.text(expression, scope, budget).ok().flatten(),
        None => None,
    };
    let computed = computed.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty() && !text.contains('\n'));
    let fixed = Some(validation.message.trim().to_owned()).filter(|text| !text.is_empty());
    Ok(Some(computed.or(fixed).unwrap_or_else(|| format!("failed expression: {}", source.trim()))))
}

/// The object's Namespace; null for a cluster-scoped object.
fn namespace_object(write: &Write<'_>, state: &State) -> Value {
    if !write.path.row.namespaced {
        return Value::Null;
    }
    let key = Key::new(namespace::ROW.resource_key(), "", write.path.namespace.as_str());
    state.get(&key).and_then(|namespace| namespace.decode().ok()).unwrap_or_default()
}

/// Applies the binding's `validationActions` to a failure. Returns the error if they include `Deny`.
fn apply_actions(
    policy: &Policy,
    binding: &Binding,
    failure: Failure,
    write: &Write<'_>,
    outcome: &mut Outcome,
) -> Option<ApiError> {
    let Failure { message, reason } = failure;
    let (policy, bound) = (&policy.name, &binding.name);
    let mut denial = None;
    for action in &binding.actions {
        match action.as_str() {
            "Deny" => {
                let text =
                    format!("ValidatingAdmissionPolicy '{policy}' with binding '{bound}' denied request: {message}");
                let row = write.path.row;
                let cause = Cause { reason: String::new(), message: text.clone(), field: String::new() };
                let error = ApiError::forbidden(write.path.group(), row.plural, write.name, &text);
                denial = Some(ApiError { reason, causes: vec![cause], ..error });
            }
            "Warn" => {
                let text = format!(
                    "Validation failed for ValidatingAdmissionPolicy '{policy}' with binding '{bound}': {message}"
                );
                outcome.warn(&text);
            }
            "Audit" => {
                let note = json!([{"message": message, "policy": policy, "binding": bound,
                    "validationActions": binding.actions}]);
                outcome.annotations.push((AUDIT_KEY.to_owned(), note.to_string()));
            }
            _ => {}
        }
    }
    denial
}
