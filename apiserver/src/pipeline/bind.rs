//! Bindings, which assign pods to nodes, singly or in batches.
//! <https://kubernetes.io/docs/reference/kubernetes-api/cluster-resources/binding-v1/>

use super::blocking::run_blocking;
use super::call::{Call, PathCall, decode};
use super::commit::Decision;
use super::{Api, metadata, response, store_error};
use crate::admission::plugins::pod_topology_labels;
use crate::objects::{POD_BULK, decode_except, encode_for_response, encode_with};
use jiff::Timestamp;
use kubus_proto::binding::{BATCH_LIMIT, BindingBatch, BindingResults, PodBinding};
use kubus_proto::kinds::pod;
use kubus_proto::time::timestamp;
use kubus_proto::{ApiError, ApiResponse, Reason, clock};
use kubus_schema::causes;
use kubus_storage::Verbatim;
use kubus_storage::state::{Action, Key, Object, Op, Outcome, RequestId, Require, State, Transaction};
use serde_json::{Value, json};
use std::sync::Arc;

/// How often a binding is attempted if its pod changes concurrently.
const ROUNDS: usize = 8;
/// A larger batch would block one of the runtime's worker threads for too long.
const INLINE_BINDINGS: usize = 32;

/// Returns the pod bound to `node`, with the annotations and labels in the Binding's `metadata`.
fn bound(mut pod: Value, node: &str, metadata: &Value, state: &State, now: Timestamp) -> Result<Value, ApiError> {
    let name = pod["metadata"]["name"].as_str().unwrap_or_default();
    let refuse = |why: String| Err(ApiError::conflict("", "pods/binding", name, &why));
    if !pod["metadata"]["deletionTimestamp"].is_null() {
        return refuse(format!("pod {name} is being deleted, cannot be assigned to a host"));
    }
    if let Some(taken) = pod["spec"]["nodeName"].as_str().filter(|taken| !taken.is_empty()) {
        return refuse(format!("pod {name} is already assigned to node {taken:?}"));
    }
    if pod["spec"]["schedulingGates"].as_array().is_some_and(|gates| !gates.is_empty()) {
        return refuse(format!("pod {name} has non-empty .spec.schedulingGates"));
    }
    if !kubus_proto::selector::is_dns_subdomain(node) {
        return Err(ApiError::new(Reason::BadRequest, format!("{node:?} is not a valid node name")));
    }
    pod["spec"]["nodeName"] = json!(node);
    for map in ["annotations", "labels"] {
        for (key, value) in metadata[map].as_object().into_iter().flatten() {
            pod["metadata"][map][key] = value.clone();
        }
    }
    pod_topology_labels::copy_from_node(&mut pod, state);
    if let Some(status) = pod["status"].as_object_mut() {
        status.remove("nominatedNodeName");
    }
    let mut condition =
        json!({"type": "PodScheduled", "status": "True", "lastProbeTime": null, "lastTransitionTime": timestamp(now)});
    if let Some(generation) = pod["metadata"].get("generation") {
        condition["observedGeneration"] = generation.clone();
    }
    if !pod["status"]["conditions"].is_array() {
        pod["status"]["conditions"] = json!([]);
    }
    if let Some(conditions) = pod["status"]["conditions"].as_array_mut() {
        conditions.retain(|c| c["type"] != "PodScheduled");
        conditions.push(condition);
    }
    Ok(pod)
}

fn put(key: &Key, current: &Object, pod: &Value, skipped: &Verbatim<'_>) -> Result<Op, ApiError> {
    let draft = encode_with(&pod::ROW, pod, skipped)?;
    Ok(Op { key: key.clone(), require: Require::revision(current.revision), action: Action::Put(draft) })
}

impl Api {
    /// Serves the `binding` subresource of a pod.
    pub(super) async fn bind_one(&self, call: &Call) -> Result<ApiResponse, ApiError> {
        self.authorize(|state| call.authorize(state)).await?;
        let body = call.value()?;
        let dry = call.query.dry_run("CreateOptions")?;
        let target = &body["target"];
        let node = target["name"].as_str().unwrap_or_default().to_owned();
        let mut wrong = Vec::new();
        let kind = target["kind"].as_str().unwrap_or_default();
        if !matches!(kind, "" | "Node" | "Minion") {
            wrong.push(causes::not_supported("target.kind", kind, &["Node", "<empty>"]));
        }
        if node.is_empty() {
            wrong.push(causes::required("target.name", ""));
        }
        for map in ["annotations", "labels"] {
            // They are copied into the pod, which no client could decode with another type of value.
            let values = body["metadata"][map].as_object().into_iter().flatten();
            let mistyped = values.filter(|(_, value)| !value.is_string());
            wrong.extend(
                mistyped
                    .map(|(_, value)| causes::invalid(format!("metadata.{map}"), value.clone(), "must be a string")),
            );
        }
        if !wrong.is_empty() {
            return Err(ApiError::invalid("", "Binding", &call.path.name, wrong));
        }
        let sent = |key: &str| body["metadata"][key].as_str().unwrap_or_default().to_owned();
        let (name, uid, version) = (sent("name"), sent("uid"), sent("resourceVersion"));
        if !name.is_empty() && name != call.path.name {
            return Err(ApiError::new(Reason::BadRequest, "name in URL does not match name in Binding object"));
        }
        let key = call.key();
        self.commit_update(call, POD_BULK, |state, current, old, skipped| {
            metadata::preconditions(call.row(), &call.path.name, &uid, &version, old)?;
            let pod = bound(old.clone(), &node, &body["metadata"], state, clock::now())?;
            if dry {
                return Ok(Decision::DryRun(encode_for_response(&pod)?));
            }
            Ok(Decision::Write(vec![put(&key, current, &pod, skipped)?]))
        })
        .await?;
        response::value(
            201,
            &json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201}),
        )
    }

    /// Serves a POST to the `bindings` collection.
    pub(super) async fn bind_named(&self, call: &Call) -> Result<ApiResponse, ApiError> {
        let body = call.value()?;
        let name = body["metadata"]["name"].as_str().unwrap_or_default();
        if name.is_empty() {
            let cause = causes::required("metadata.name", "name or generateName is required");
            return Err(ApiError::invalid("", "Binding", "", vec![cause]));
        }
        self.authorize(|state| call.authorize_named(state, name)).await?;
        self.bind_one(&call.for_object(&pod::ROW, name, "binding")).await
    }

    /// Binds a batch of pods. The results are in the order of the bindings.
    pub(super) async fn bind_batch(&self, call: PathCall) -> Result<ApiResponse, ApiError> {
        self.authorize(|state| call.authorize(state)).await?;
        let BindingBatch { bindings } = decode(&call.body)?;
        if bindings.len() > BATCH_LIMIT {
            let message = format!("a batch has at most {BATCH_LIMIT} bindings, this one has {}", bindings.len());
            return Err(ApiError::new(Reason::BadRequest, message));
        }
        let bindings: Arc<[PodBinding]> = bindings.into();
        let mut errors: Vec<Option<ApiError>> = vec![None; bindings.len()];
        let mut left: Vec<usize> = (0..bindings.len()).collect();
        let mut newest = false;
        for _ in 0..ROUNDS {
            let (state, all, id) = (self.store.state(), bindings.clone(), call.id);
            let is_large = left.len() > INLINE_BINDINGS;
            let decide = move || decide_all(&state, id, &all, left);
            let Round { proposed, transactions, refused } =
                if is_large { run_blocking("a batch of bindings failed", decide).await? } else { decide() };
            let outcomes = self.propose(transactions).await?;
            left = proposed
                .into_iter()
                .zip(outcomes)
                .filter_map(|(i, outcome)| matches!(outcome, Outcome::Failed { .. }).then_some(i))
                .collect();
            if !newest && !refused.is_empty() {
                // The state may be stale, so rejected bindings are checked once more on the latest.
                self.store.barrier().await.map_err(store_error)?;
                newest = true;
                left.extend(refused.into_iter().map(|(i, _)| i));
            } else {
                refused.into_iter().for_each(|(i, error)| errors[i] = Some(error));
            }
            if left.is_empty() {
                break;
            }
        }
        for i in left {
            errors[i] = Some(ApiError::conflict("", "pods/binding", &bindings[i].name, metadata::MODIFIED));
        }
        response::value(200, &BindingResults { errors })
    }
}

/// The decisions on a batch for one state, by index in the batch.
#[derive(Default)]
struct Round {
    /// The index of each of `transactions`.
    proposed: Vec<usize>,
    transactions: Vec<Transaction>,
    refused: Vec<(usize, ApiError)>,
}

fn decide_all(state: &State, request: uuid::Uuid, bindings: &[PodBinding], positions: Vec<usize>) -> Round {
    let now = clock::now();
    let mut round = Round::default();
    for i in positions {
        let id = RequestId { request, part: u32::try_from(i).unwrap_or(u32::MAX) };
        match decide(state, &id, &bindings[i], now) {
            Ok(None) => {}
            Ok(Some(op)) => {
                round.proposed.push(i);
                round.transactions.push(Transaction { id, ops: vec![op] });
            }
            Err(error) => round.refused.push((i, error)),
        }
    }
    round
}

/// The write for one binding of a batch; `None` if the pod is already bound to that node.
fn decide(state: &State, id: &RequestId, binding: &PodBinding, now: Timestamp) -> Result<Option<Op>, ApiError> {
    if state.committed_changes(id).is_some() {
        return Ok(None);
    }
    let key = Key::new(pod::ROW.resource_key(), binding.namespace.as_str(), binding.name.as_str());
    let gone = || ApiError::not_found("", "pods", &binding.name);
    let current: &Arc<Object> = state.get(&key).filter(|pod| pod.uid == binding.uid).ok_or_else(gone)?;
    if current.scope == binding.node && !binding.node.is_empty() {
        return Ok(None);
    }
    let (pod, skipped) = decode_except(current, POD_BULK)?;
    let pod = bound(pod, &binding.node, &Value::Null, state, now)?;
    Ok(Some(put(&key, current, &pod, &skipped)?))
}
