//! Mutating and validating admission webhooks.

mod configuration;
mod response;

use super::{Objects, Operation, Outcome, Write, request};
use crate::webhook::cache::Stop;
use crate::webhook::{WebhookRequest, WebhookResult};
use configuration::{Hook, Phase, hooks};
use kubus_proto::ApiError;
use kubus_storage::state::State;
use response::{Verdict, failed, interpret};
use serde_json::Value;
use std::sync::Arc;

/// Maximum number of webhooks for one request. With more the request fails, so that none is skipped.
const WEBHOOKS_LIMIT: usize = 100;

/// A webhook that matches a request, and the version in which it does.
struct Matched<'a> {
    hook: Arc<Hook>,
    version: super::matching::Version<'a>,
}

/// The webhooks that match a request.
fn matching<'a>(
    phase: Phase,
    write: &Write<'a>,
    objects: Objects<'_>,
    state: &'a State,
) -> Result<Vec<Matched<'a>>, Stop> {
    // A webhook on webhook configurations could prevent its own removal.
    if write.path.row.group == "admissionregistration.k8s.io" {
        return Ok(Vec::new());
    }
    let mut found = Vec::new();
    for hook in hooks(phase, state) {
        let Some(version) = hook.matcher.matches(write, objects, state) else { continue };
        let outcome = if hook.conditions.is_empty() {
            Ok(true)
        } else {
            let (new, old) = version.convert(objects, write.memo)?;
            hook.conditions.matches_request(write, &version, Objects { new: &new, old: &old }, state)
        };
        match outcome {
            Ok(true) => found.push(Matched { hook, version }),
            Ok(false) => {}
            Err(_) if hook.fails_open => {}
            Err(error) => {
                let why = format!("failed to evaluate matchConditions: {error}");
                return Err(failed(&hook.name, &why).into());
            }
        }
    }
    if found.len() > WEBHOOKS_LIMIT {
        let why = format!("{} webhooks match this request, the limit is {WEBHOOKS_LIMIT}", found.len());
        let text = format!("Internal error occurred: {why}");
        return Err(ApiError::new(kubus_proto::Reason::InternalError, text).into());
    }
    if let Some(matched) = found.iter().find(|matched| write.dry_run && !matched.hook.supports_dry_run) {
        let text = format!("admission webhook {:?} does not support dry run", matched.hook.name);
        return Err(ApiError::new(kubus_proto::Reason::BadRequest, text).into());
    }
    Ok(found)
}

fn request_for(
    write: &Write<'_>,
    matched: &Matched<'_>,
    objects: Objects<'_>,
    round: &str,
) -> Result<WebhookRequest, Stop> {
    let hook = &matched.hook;
    let call_key = format!("{}/{}/{round}", hook.configuration, hook.name);
    let converted = matched.version.convert(objects, write.memo)?;
    let body = request::review(write, &matched.version, converted, &call_key, &hook.review_version);
    Ok(WebhookRequest { endpoint: hook.endpoint.clone(), body, timeout: hook.timeout })
}

/// Interprets the result of a call; `None` for a failure that the failure policy ignores.
fn verdict_of(
    hook: &Hook,
    call: &WebhookRequest,
    result: &WebhookResult,
    objects: Objects<'_>,
) -> Result<Option<Verdict>, ApiError> {
    let verdict = match result {
        Ok(body) => interpret(hook, call, body, objects.new),
        Err(error) => Err(format!("failed to call webhook: {error}")),
    };
    match verdict {
        Ok(verdict) => Ok(Some(verdict)),
        Err(why) if hook.fails_open => {
            tracing::warn!(webhook = hook.name, why, "admission webhook failed; ignored by its failurePolicy");
            Ok(None)
        }
        Err(why) => Err(failed(&hook.name, &why)),
    }
}

/// Calls the mutating webhooks in order, and then again those with `reinvocationPolicy: IfNeeded` if a later one
/// changed the object. `default` sets defaults after each mutation.
pub fn mutate(
    write: &Write<'_>,
    object: &mut Value,
    old: &Value,
    state: &State,
    default: &dyn Fn(&mut Value),
) -> Result<Outcome, Stop> {
    let mut outcome = Outcome::default();
    let all = matching(Phase::Mutating, write, Objects { new: object, old }, state)?;
    let mut last_change = None;
    for (i, matched) in all.iter().enumerate() {
        if call_mutating(write, matched, "first", object, old, default, &mut outcome)? {
            last_change = Some(i);
        }
    }
    let Some(last_change) = last_change else { return Ok(outcome) };
    outcome.changed = true;
    let again = all.iter().take(last_change).filter(|matched| matched.hook.reinvoke);
    for matched in again {
        call_mutating(write, matched, "again", object, old, default, &mut outcome)?;
    }
    Ok(outcome)
}

/// Calls one mutating webhook. Returns whether it changed the object.
fn call_mutating(
    write: &Write<'_>,
    matched: &Matched<'_>,
    round: &str,
    object: &mut Value,
    old: &Value,
    default: &dyn Fn(&mut Value),
    outcome: &mut Outcome,
) -> Result<bool, Stop> {
    let objects = Objects { new: object, old };
    let call = request_for(write, matched, objects, round)?;
    let result = write.memo.responses(vec![call.clone()])?.remove(0);
    let Some(verdict) = verdict_of(&matched.hook, &call, &result, objects)? else { return Ok(false) };
    verdict.record(outcome);
    verdict.allowed(&matched.hook)?;
    let Some(changed) = verdict.changed else { return Ok(false) };
    if write.operation == Operation::Delete {
        let why = "attempted to modify the object, which is not supported for this operation";
        return Err(failed(&matched.hook.name, why).into());
    }
    let own = object["apiVersion"].as_str().unwrap_or_default();
    let mut changed = matched.version.convert_back(changed, own, write.memo)?;
    default(&mut changed);
    let differs = changed != *object;
    *object = changed;
    Ok(differs)
}

/// Calls all validating webhooks concurrently.
pub fn validate(write: &Write<'_>, objects: Objects<'_>, state: &State) -> Result<Outcome, Stop> {
    let mut outcome = Outcome::default();
    let all = matching(Phase::Validating, write, objects, state)?;
    if all.is_empty() {
        return Ok(outcome);
    }
    let calls = all
        .iter()
        .map(|matched| request_for(write, matched, objects, ""))
        .collect::<Result<Vec<WebhookRequest>, Stop>>()?;
    let results = write.memo.responses(calls.clone())?;
    let mut denial = None;
    for ((matched, call), result) in all.iter().zip(&calls).zip(&results) {
        match verdict_of(&matched.hook, call, result, objects) {
            Ok(None) => {}
            Ok(Some(verdict)) => {
                verdict.record(&mut outcome);
                denial = denial.or(verdict.allowed(&matched.hook).err());
            }
            Err(error) => denial = denial.or(Some(error)),
        }
    }
    match denial {
        Some(error) => Err(error.into()),
        None => Ok(outcome),
    }
}
