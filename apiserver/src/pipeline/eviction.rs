//! Eviction: a delete that the pod's PodDisruptionBudget must allow. The pod and the budget are written in one
//! transaction, so that two evictions cannot both take the last disruption.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/api-eviction/>

use super::call::{Call, decode};
use super::commit::Decision;
use super::options::{DeleteOptions, Query};
use super::{Api, delete, response};
use crate::admission;
use crate::admission::dynamic::Operation;
use crate::objects::{decode_stored, encode_for_store};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kubus_proto::kinds::pod_disruption_budget;
use kubus_proto::path::ResourcePath;
use kubus_proto::pod::json::{is_finished, is_ready};
use kubus_proto::selector::Selector;
use kubus_proto::status::Cause;
use kubus_proto::time::timestamp;
use kubus_proto::{ApiError, ApiResponse, Reason, clock};
use kubus_storage::state::{Action, Key, Object, Op, Require, State};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum size of a budget's `status.disruptedPods`.
const DISRUPTED_LIMIT: usize = 2_000;
/// `Retry-After` while the budget's status is out of date.
const RETRY_SECONDS: u32 = 10;
const VIOLATION: &str = "Cannot evict pod as it would violate the pod's disruption budget.";

impl Api {
    /// Evicts a pod.
    pub(super) async fn evict(&self, call: &Call) -> Result<ApiResponse, ApiError> {
        let body = call.optional_value()?;
        let name = body["metadata"]["name"].as_str().unwrap_or_default();
        if !name.is_empty() && name != call.path.name {
            let message = "name in URL does not match name in Eviction object";
            return Err(ApiError::new(Reason::BadRequest, message));
        }
        let mut options = DeleteOptions::parse(&Query::default(), &body["deleteOptions"])?;
        options.dry_run |= call.query.dry_run("CreateOptions")?;
        let (eviction, mut warnings) = (completed(&body, &call.path), Vec::new());
        let key = call.key();
        let state = self.store.state();
        let pod = state.get(&key).and_then(|pod| pod.decode().ok()).unwrap_or_default();
        let locks = budgets(&state, &pod).into_iter().map(|(key, ..)| key);
        let locks: Vec<Key> = [key.clone()].into_iter().chain(locks).collect();
        let decide = |state: &State| {
            call.authorize(state)?;
            let current = state.get(&key).ok_or_else(|| call.not_found())?;
            let pod = decode_stored(current)?;
            let request = call.admission(Operation::Create, &Value::Null, options.dry_run, state);
            warnings = admission::review_subresource(&request, &eviction)?;
            let now = clock::now();
            let charged = charge(&budgets(state, &pod), &pod, now)?;
            let Decision::Write(mut ops) = delete::decide(call.row(), &key, current, &options, now)? else {
                return Ok(Decision::Keep(current.clone()));
            };
            if let Some(Op { action: Action::Put(draft), .. }) = ops.first_mut() {
                let mut marked: Value = decode(&draft.bytes)?;
                note_disruption(&mut marked, now);
                *draft = encode_for_store(call.row(), &marked)?;
            }
            if let Some((key, current, budget)) = charged {
                let action = Action::Put(encode_for_store(&pod_disruption_budget::ROW, &budget)?);
                ops.insert(0, Op { key, require: Require::revision(current.revision), action });
            }
            Ok(Decision::Write(ops))
        };
        self.commit(call.request_id(), &locks, decide).await?;
        let done = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201});
        Ok(ApiResponse { warnings, ..response::value(201, &done)? })
    }
}

/// The Eviction as sent, with the kind, name and namespace that its path implies.
fn completed(body: &Value, path: &ResourcePath) -> Value {
    let mut metadata = body["metadata"].as_object().cloned().unwrap_or_default();
    for (key, text) in [("name", &path.name), ("namespace", &path.namespace)] {
        metadata.insert(key.to_owned(), json!(text));
    }
    let mut eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata});
    if !body["deleteOptions"].is_null() {
        eviction["deleteOptions"] = body["deleteOptions"].clone();
    }
    eviction
}

/// A budget as it is stored.
type Budget = (Key, Arc<Object>, Value);

/// Budgets that select a pod.
fn budgets(state: &State, pod: &Value) -> Vec<Budget> {
    let resource = pod_disruption_budget::ROW.resource_key();
    let namespace = pod["metadata"]["namespace"].as_str().unwrap_or_default();
    let labels: BTreeMap<String, String> =
        serde_json::from_value(pod["metadata"]["labels"].clone()).unwrap_or_default();
    let selects = |budget: &Value| {
        let selector =
            serde_json::from_value::<Option<LabelSelector>>(budget["spec"]["selector"].clone()).ok().flatten();
        selector.and_then(|s| Selector::from_label_selector(&s).ok()).is_some_and(|s| s.matches(&labels))
    };
    let all = state.list(&resource, Some(namespace), None).filter_map(|(name, object)| {
        let budget = object.decode().ok()?;
        let key = Key::new(resource.clone(), &*name.namespace, &*name.name);
        selects(&budget).then(|| (key, object.clone(), budget))
    });
    all.collect()
}

/// Charges a disruption to the pod's budget; `None` if it has no budget or needs no disruption. 429 if none is left.
fn charge(budgets: &[Budget], pod: &Value, now: Timestamp) -> Result<Option<Budget>, ApiError> {
    // Evicting a pod that is not running is not a disruption.
    let phase = pod["status"]["phase"].as_str().unwrap_or_default();
    if !pod["metadata"]["deletionTimestamp"].is_null() || phase == "Pending" || is_finished(pod) {
        return Ok(None);
    }
    let (key, current, budget) = match budgets {
        [] => return Ok(None),
        [one] => one,
        _ => {
            let message =
                "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
            return Err(ApiError::new(Reason::InternalError, message));
        }
    };
    Ok(spend(budget, pod, now)?.map(|budget| (key.clone(), current.clone(), budget)))
}

/// The budget with one disruption less; `None` if an unhealthy pod may be evicted without one.
fn spend(budget: &Value, pod: &Value, now: Timestamp) -> Result<Option<Value>, ApiError> {
    let status = &budget["status"];
    let number = |key: &str| status[key].as_i64().unwrap_or(0);
    let name = budget["metadata"]["name"].as_str().unwrap_or_default();
    let (healthy, desired) = (number("currentHealthy"), number("desiredHealthy"));
    if !is_ready(pod) {
        let always = budget["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow";
        if always || desired > 0 && healthy >= desired {
            return Ok(None);
        }
    }
    let refuse = |retry: Option<u32>, message: String| {
        let causes = vec![Cause { reason: "DisruptionBudget".to_owned(), message, field: String::new() }];
        Err(ApiError { causes, retry_after_seconds: retry, ..ApiError::new(Reason::TooManyRequests, VIOLATION) })
    };
    if number("observedGeneration") < budget["metadata"]["generation"].as_i64().unwrap_or(0) {
        let message = format!("The disruption budget {name} is still being processed by the server.");
        return refuse(Some(RETRY_SECONDS), message);
    }
    if status["disruptedPods"].as_object().is_some_and(|pods| pods.len() > DISRUPTED_LIMIT) {
        let why = "DisruptedPods map too big - too many evictions not confirmed by PDB controller";
        return Err(ApiError::forbidden("policy", "poddisruptionbudgets", name, why));
    }
    let allowed = number("disruptionsAllowed");
    if allowed <= 0 {
        let message = format!("The disruption budget {name} needs {desired} healthy pods and has {healthy} currently");
        return refuse(None, message);
    }
    let mut budget = budget.clone();
    budget["status"]["disruptionsAllowed"] = json!(allowed - 1);
    budget["status"]["disruptedPods"][pod["metadata"]["name"].as_str().unwrap_or_default()] = json!(timestamp(now));
    if allowed == 1 {
        let condition = budget["status"]["conditions"].as_array_mut().into_iter().flatten();
        for condition in condition.filter(|c| c["type"] == "DisruptionAllowed") {
            condition["status"] = json!("False");
            condition["reason"] = json!("InsufficientPods");
            condition["lastTransitionTime"] = json!(timestamp(now));
        }
    }
    Ok(Some(budget))
}

/// Sets the pod's `DisruptionTarget` condition.
fn note_disruption(pod: &mut Value, now: Timestamp) {
    if !pod["status"]["conditions"].is_array() {
        pod["status"]["conditions"] = json!([]);
    }
    if let Some(conditions) = pod["status"]["conditions"].as_array_mut() {
        conditions.retain(|c| c["type"] != "DisruptionTarget");
        conditions.push(json!({
            "type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI",
            "message": "Eviction API: evicting", "lastProbeTime": null, "lastTransitionTime": timestamp(now),
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_is_spent_once_for_each_pod() {
        let pod = |ready: &str| {
            let conditions = json!([{"type": "Ready", "status": ready}]);
            json!({"metadata": {"name": "a"}, "status": {"phase": "Running", "conditions": conditions}})
        };
        let budget = |allowed: i64, healthy: i64, policy: &str| {
            json!({"metadata": {"name": "b", "generation": 2}, "spec": {"unhealthyPodEvictionPolicy": policy},
                "status": {"observedGeneration": 2, "disruptionsAllowed": allowed, "currentHealthy": healthy,
                    "desiredHealthy": 2}})
        };
        let mut stale = budget(1, 3, "");
        stale["status"]["observedGeneration"] = json!(1);
        let needs = "The disruption budget b needs 2 healthy pods and has 2 currently";
        for (what, budget, ready, expected) in [
            ("one is left", budget(1, 3, ""), "True", Ok(Some(0))),
            ("none is left", budget(0, 2, ""), "True", Err(needs)),
            ("it does not help anyway", budget(0, 2, "IfHealthyBudget"), "False", Ok(None)),
            (
                "it may soon",
                budget(0, 1, ""),
                "False",
                Err("The disruption budget b needs 2 healthy pods and has 1 currently"),
            ),
            ("it may go all the same", budget(0, 1, "AlwaysAllow"), "False", Ok(None)),
            ("not known yet", stale, "True", Err("The disruption budget b is still being processed by the server.")),
        ] {
            let spent = spend(&budget, &pod(ready), Timestamp::UNIX_EPOCH);
            let seen =
                spent.as_ref().map(|b| b.as_ref().map(|b| b["status"]["disruptionsAllowed"].as_i64().unwrap_or(-1)));
            assert_eq!(seen.map_err(|e| e.causes[0].message.as_str()), expected, "{what}");
            if let Ok(Some(budget)) = &spent {
                assert_eq!(budget["status"]["disruptedPods"]["a"], "1970-01-01T00:00:00Z");
            }
        }
    }
}
