//! Serves the problems that the controller manager has saved. They quote pods and Events, so a request is authorized as a
//! list of both. Their texts can have what nodes observed of a pod, which takes the right to `pods/log`.

use super::blocking::run_blocking;
use super::call::PathCall;
use super::telemetry::{attributes, resource_path};
use super::{Api, response};
use crate::audit::Trail;
use crate::authorize;
use crate::checker::Checker;
use crate::objects::decode_except;
use jiff::Timestamp;
use kubus_api::host::ClusterHostSpec;
use kubus_api::problems::{Finding, Problem, ProblemList, ProblemReceiverSpec, ProblemSpec};
use kubus_api::{GROUP, Kind, Object};
use kubus_proto::kinds::{event, pod};
use kubus_proto::path::query_pairs;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiResponse, Reason, Verb};
use kubus_storage::state::State;
use std::collections::BTreeMap;

pub(super) use kubus_api::problems::PROBLEMS_PATH;

impl Api {
    pub(crate) fn with_checker(self, nats: async_nats::Client) -> Self {
        let checker = Checker::new(Some(nats));
        tokio::spawn(checker.clone().follow_rounds());
        Self { checker, ..self }
    }

    pub(super) async fn serve_problems(&self, path: &PathCall, trail: &mut Trail) -> Result<ApiResponse, ApiError> {
        if path.method != Method::Get {
            return Err(ApiError::not_allowed());
        }
        let (namespace, mut since) = parameters(&path.query)?;
        let pods = resource_path(&pod::ROW, &namespace, "", "");
        let events = resource_path(&event::ROW, &namespace, "", "");
        let _seat = self.admit_as(path, Verb::List, &pods, trail).await?;
        let state = self.store.state();
        path.access.with_context(&state, |context| {
            authorize::authorize(&path.caller, &attributes(Verb::List, &events), context)
        })?;
        let logs = resource_path(&pod::ROW, &namespace, "", "log");
        let may_read_logs = path.access.with_context(&state, |context| {
            authorize::authorize(&path.caller, &attributes(Verb::Get, &logs), context).is_ok()
        });
        let start_ms = self.namespace_start(path, Verb::List, &pods)?.map_or(i64::MIN, |start| start.at_ms);
        if since < Timestamp::MAX
            && let Some(start) = self.access_start(path, Verb::List, &pods).await?
        {
            since = since.max(Timestamp::from_millisecond(start.at_ms).unwrap_or(Timestamp::MAX));
        }
        let checker = self.checker.clone();
        let unknown = checker.unknown(&state).await;
        let respond = move || {
            let mut items = saved(&state, &namespace)?;
            items.retain(|problem| {
                problem.began.as_millisecond() >= start_ms && problem.resolved.is_none_or(|at| at >= since)
            });
            items.sort_by_key(Problem::rank);
            if !may_read_logs {
                items.iter_mut().for_each(remove_observations);
            }
            let mut list = ProblemList { items, unknown, ..ProblemList::default() };
            if namespace.is_empty() {
                let hosts = objects::<ClusterHostSpec>(&state)?;
                list.unknown = list.unknown.or_else(|| hosts.iter().find_map(|host| checker.unchecked(host, &state)));
                list.failing_receivers = failing_receivers(&state)?;
            } else if let Some(unknown) = &mut list.unknown {
                unknown.error = None;
            }
            response::value(200, &serde_json::json!(list))
        };
        run_blocking("the problems cannot be read", respond).await?
    }
}

/// Leaves the objects and the reason of a problem that was found in a namespace.
fn remove_observations(problem: &mut Problem) {
    let Finding { subject, reason, withdrawal, .. } = problem.finding.clone();
    if subject.namespace.is_empty() {
        return;
    }
    problem.remedies.clear();
    problem.finding = Finding {
        summary: format!("{subject} has a problem; its details need the right to read pods/log"),
        cause: format!("{} has a problem: {reason}", problem.object),
        next: Some(format!("kubus why -n {}", subject.namespace)),
        subject,
        reason,
        withdrawal,
        ..Finding::default()
    };
}

fn parameters(query: &str) -> Result<(String, Timestamp), ApiError> {
    let bad = |message: String| ApiError::new(Reason::BadRequest, message);
    let mut namespace = String::new();
    let mut since = Timestamp::MAX;
    for (key, value) in query_pairs(query) {
        match key.as_str() {
            "namespace" => namespace = value,
            "since" => since = value.parse().map_err(|_| bad(format!("since: {value:?} is not an RFC 3339 time")))?,
            "timeout" => {}
            _ => return Err(bad(format!("unknown parameter {key:?}; use namespace and since"))),
        }
    }
    Ok((namespace, since))
}

/// The problems of the cluster, or those that are in a namespace or affect it.
fn saved(state: &State, namespace: &str) -> Result<Vec<Problem>, ApiError> {
    let namespaces = Vec::from_iter((!namespace.is_empty()).then(|| namespace.to_owned()));
    let problems = objects::<ProblemSpec>(state)?.into_iter().filter_map(Problem::from_object);
    let visible = problems.filter(|problem| problem.concerns(&namespaces));
    Ok(visible.map(|problem| problem.restricted_to(&namespaces)).collect())
}

fn failing_receivers(state: &State) -> Result<BTreeMap<String, String>, ApiError> {
    let receivers = objects::<ProblemReceiverSpec>(state)?.into_iter();
    Ok(receivers.filter_map(|receiver| Some((receiver.name().to_owned(), receiver.status.error?))).collect())
}

fn objects<K: Kind>(state: &State) -> Result<Vec<Object<K>>, ApiError> {
    crate::migrate::check_converted(state, K::PLURAL)?;
    let mut objects = Vec::new();
    for (_, stored) in state.list(&format!("{GROUP}/{}", K::PLURAL), None, None) {
        let (object, _) = decode_except(stored, &[["metadata", "managedFields"]])?;
        objects.extend(serde_json::from_value::<Object<K>>(object).ok());
    }
    Ok(objects)
}
