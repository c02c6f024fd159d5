//! The plugins that run the webhooks and CEL policies that users configure. [`crate::admission::dynamic`] implements them.

use crate::admission::Request;
use crate::admission::dynamic::policies::KindRules;
use crate::admission::dynamic::{Objects, Outcome, policies, webhooks};
use crate::admission::plugin::{ANY_OPERATION, ANY_RESOURCE, CREATE_OR_UPDATE, Hook, Output, Plugin, Step};
use crate::webhook::cache::Stop;
use kubus_proto::kinds::{
    mutating_admission_policy_binding, mutating_webhook_configuration, validating_admission_policy_binding,
    validating_webhook_configuration,
};
use serde_json::Value;

pub static MUTATING_ADMISSION_POLICY: Plugin = Plugin {
    name: "MutatingAdmissionPolicy",
    configured_by: Some(&mutating_admission_policy_binding::ROW),
    hooks: &[
        Hook::on(CREATE_OR_UPDATE, ANY_RESOURCE, Step::Mutate(run_mutating_policies)),
        Hook::on(CREATE_OR_UPDATE, ANY_RESOURCE, Step::Reinvoke(run_mutating_policies)),
    ],
};

pub static MUTATING_ADMISSION_WEBHOOK: Plugin = Plugin {
    name: "MutatingAdmissionWebhook",
    configured_by: Some(&mutating_webhook_configuration::ROW),
    hooks: &[Hook::on(ANY_OPERATION, ANY_RESOURCE, Step::Mutate(call_mutating_webhooks))],
};

pub static VALIDATING_ADMISSION_POLICY: Plugin = Plugin {
    name: "ValidatingAdmissionPolicy",
    configured_by: Some(&validating_admission_policy_binding::ROW),
    hooks: &[Hook::on(ANY_OPERATION, ANY_RESOURCE, Step::Validate(run_validating_policies))],
};

pub static VALIDATING_ADMISSION_WEBHOOK: Plugin = Plugin {
    name: "ValidatingAdmissionWebhook",
    configured_by: Some(&validating_webhook_configuration::ROW),
    hooks: &[Hook::on(ANY_OPERATION, ANY_RESOURCE, Step::Validate(call_validating_webhooks))],
};

fn run_mutating_policies(request: &Request<'_>, object: &mut Value, output: &mut Output) -> Result<(), Stop> {
    if !request.has_object() {
        return Ok(());
    }
    let (name, types) = (request.name_in(object).to_owned(), request.strategy.merge_types());
    let rules = KindRules { types: &types, default: &|object| request.strategy.default(object) };
    let (write, seen) = (request.for_dynamic(&name), &mut output.policy_results);
    output.outcome.changed |= policies::mutate(&write, object, request.old, request.state, rules, seen)?;
    Ok(())
}

fn call_mutating_webhooks(request: &Request<'_>, object: &mut Value, output: &mut Output) -> Result<(), Stop> {
    let name = request.name_in(object).to_owned();
    let default = |object: &mut Value| {
        if request.has_object() {
            request.strategy.default(object);
        }
    };
    record(output, webhooks::mutate(&request.for_dynamic(&name), object, request.old, request.state, &default)?);
    Ok(())
}

fn run_validating_policies(request: &Request<'_>, new: &Value, output: &mut Output) -> Result<(), Stop> {
    let write = request.for_dynamic(request.name_in(new));
    record(output, policies::validate(&write, Objects { new, old: request.old }, request.state)?);
    Ok(())
}

fn call_validating_webhooks(request: &Request<'_>, new: &Value, output: &mut Output) -> Result<(), Stop> {
    let write = request.for_dynamic(request.name_in(new));
    record(output, webhooks::validate(&write, Objects { new, old: request.old }, request.state)?);
    Ok(())
}

fn record(output: &mut Output, outcome: Outcome) {
    output.outcome.changed |= outcome.changed;
    output.outcome.warnings.extend(outcome.warnings);
    output.outcome.annotations.extend(outcome.annotations);
}
