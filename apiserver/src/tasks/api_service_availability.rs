//! Checks the availability and discovery of aggregated API servers. The leader also updates the `Available` condition
//! of their APIServices.

use crate::aggregation::{DiscoveredServer, ProxyRequest, Remote, remote};
use crate::pipeline::Api;
use futures::future::join_all;
use jiff::Timestamp;
use kubus_proto::endpoints::SERVICE_LABEL;
use kubus_proto::kinds::{api_service, endpoint_slice, service};
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::user::UserInfo;
use kubus_proto::{ApiRequest, clock, codec};
use kubus_storage::state::{Key, State};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The shortest time between two checks for changed APIServices.
const POLL_INTERVAL_MS: u64 = 250;
/// Interval between checks while all servers are available.
const AVAILABLE_INTERVAL_MS: u64 = 10_000;
/// Interval between checks while a server is unavailable.
const UNAVAILABLE_INTERVAL_MS: u64 = 1_000;
/// The identity of this task's requests.
const IDENTITY: &str = "admin";

/// The reason and message of an `Available` condition.
#[derive(Debug, PartialEq, Eq)]
struct Availability {
    reason: &'static str,
    message: String,
}

impl Availability {
    fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }

    fn is_available(&self) -> bool {
        self.reason == "Passed"
    }
}

/// Runs until the store shuts down.
pub async fn run(api: Api, leadership: watch::Receiver<bool>) {
    let resource = api_service::ROW.resource_key();
    let (mut seen, mut next) = (None, None);
    while leadership.has_changed().is_ok() {
        let state = api.current();
        let revision = state.resource_revision(&resource);
        if seen != Some(revision) || next.is_some_and(|next| next <= Instant::now()) {
            let leads = *leadership.borrow();
            let interval = sync(&api, &state, leads).await;
            (seen, next) = (Some(revision), interval.map(|interval| Instant::now() + interval));
        }
        let settled = if next.is_none() { state.revision() } else { 0 };
        drop(state);
        api.changed_since(settled, Duration::from_millis(POLL_INTERVAL_MS)).await;
    }
}

/// Checks every server. Returns the time until the next check, or `None` if there are no servers and none of their
/// responses is left to expire.
async fn sync(api: &Api, state: &State, leads: bool) -> Option<Duration> {
    let remotes = remote::all(state);
    let (discovered, availabilities): (Vec<DiscoveredServer>, Vec<Availability>) =
        join_all(remotes.into_iter().map(|remote| check(api, state, remote))).await.into_iter().unzip();
    if leads {
        join_all(
            discovered
                .iter()
                .zip(&availabilities)
                .map(|(discovered, availability)| update_condition(api, state, &discovered.remote, availability)),
        )
        .await;
    }
    let interval = if availabilities.iter().all(Availability::is_available) {
        AVAILABLE_INTERVAL_MS
    } else {
        UNAVAILABLE_INTERVAL_MS
    };
    let mut writes = api.aggregation().completed_writes();
    writes.trim(tokio::time::Instant::now());
    let has_work = !discovered.is_empty() || !writes.is_empty();
    api.aggregation().set_discovered(discovered);
    has_work.then(|| Duration::from_millis(interval))
}

async fn check(api: &Api, state: &State, remote: Remote) -> (DiscoveredServer, Availability) {
    if let Some(availability) = check_service(state, &remote) {
        return (DiscoveredServer { remote, resources: None }, availability);
    }
    let path = remote.path();
    let user = UserInfo {
        name: "system:kube-aggregator".into(),
        groups: vec!["system:masters".into()],
        ..UserInfo::default()
    };
    let request = ProxyRequest {
        method: Method::Get,
        path: &path,
        query: "",
        accept: "",
        content_type: "",
        body: Vec::new(),
        user: &user,
    };
    let response = api.aggregation().proxy(&remote, request, state).await.and_then(|response| {
        if !response.status().is_success() {
            return Err(format!("bad status from the server: {}", response.status().as_u16()));
        }
        serde_json::from_slice::<Value>(response.body()).map_err(|error| error.to_string())
    });
    match response {
        Ok(list) => {
            (DiscoveredServer { remote, resources: Some(list) }, Availability::new("Passed", "all checks passed"))
        }
        Err(error) => {
            let url = format!("https://{}.{}.svc:{}{path}", remote.service, remote.namespace, remote.port);
            let message = format!("failing or missing response from {url}: {error}");
            (DiscoveredServer { remote, resources: None }, Availability::new("FailedDiscoveryCheck", message))
        }
    }
}

/// Why the server is unavailable, if its Service and EndpointSlices already show that.
fn check_service(state: &State, remote: &Remote) -> Option<Availability> {
    let Remote { namespace, service: name, .. } = remote;
    let Some(found) = state.get(&Key::new(service::ROW.resource_key(), namespace.as_str(), name.as_str())) else {
        return Some(Availability::new("ServiceNotFound", format!("service/{name} in {namespace:?} is not present")));
    };
    // An ExternalName Service has no endpoints to check.
    let spec = found.decode().ok()?["spec"].take();
    if spec["type"] == "ExternalName" {
        return None;
    }
    let slices = state.list(&endpoint_slice::ROW.resource_key(), Some(namespace), None);
    let own = slices.filter(|(_, slice)| slice.selectable().labels.get(SERVICE_LABEL) == Some(name));
    let mut endpoints = own.filter_map(|(_, slice)| slice.decode().ok()).flat_map(|mut slice| {
        let endpoints = slice["endpoints"].as_array_mut().map(std::mem::take);
        endpoints.unwrap_or_default()
    });
    // An endpoint without a `ready` condition is ready.
    if endpoints.any(|endpoint| endpoint["conditions"]["ready"] != false) {
        return None;
    }
    let message = format!("endpoints for service/{name} in {namespace:?} have no addresses");
    Some(Availability::new("MissingEndpoints", message))
}

/// Patches the `Available` condition if it has changed.
async fn update_condition(api: &Api, state: &State, remote: &Remote, availability: &Availability) {
    let name = remote.name();
    let Some(object) = state.get(&Key::new(api_service::ROW.resource_key(), "", name.as_str())) else { return };
    let Ok(object) = object.decode() else { return };
    let status = if availability.is_available() { "True" } else { "False" };
    let old = object["status"]["conditions"].as_array().into_iter().flatten().find(|c| c["type"] == "Available");
    let is_same = |old: &&Value| old["status"] == status;
    if old
        .filter(is_same)
        .is_some_and(|old| old["reason"] == availability.reason && old["message"] == availability.message)
    {
        return;
    }
    let since = old.filter(is_same).map(|old| old["lastTransitionTime"].clone());
    let now = Timestamp::from_second(clock::now().as_second()).unwrap_or_default();
    let condition = json!({"type": "Available", "status": status, "reason": availability.reason,
        "message": availability.message, "lastTransitionTime": since.unwrap_or_else(|| json!(now.to_string()))});
    let mut request = ApiRequest::new(Method::Patch, ResourcePath::of(&api_service::ROW, "", &name, "status"));
    request.content_type = "application/merge-patch+json".to_owned();
    request.body = codec::encode(&json!({"status": {"conditions": [condition]}})).unwrap_or_default().into();
    let code = api.handle(IDENTITY, request).await.code;
    // 404: it is gone already.
    if !matches!(code, 200 | 404) {
        tracing::warn!(name, code, "failed to update the Available condition of an APIService");
    }
}
