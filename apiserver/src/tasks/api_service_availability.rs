//! Looks after other servers: what they serve, whether they can be reached, and, where this apiserver leads, the condition
//! of their APIServices that says so.

use crate::aggregation::{Known, Remote, Sent, remote};
use crate::pipeline::Api;
use futures::future::join_all;
use jiff::Timestamp;
use kubus_proto::endpoints::SERVICE_LABEL;
use kubus_proto::kinds::{api_service, endpoint_slice, service};
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::user::UserInfo;
use kubus_proto::{ApiRequest, chance, codec};
use kubus_storage::state::{Key, State};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How often APIServices are looked at, in milliseconds. Where there is none with a Service that costs nothing.
const LOOK_MS: u64 = 250;
/// How often a server that answers is asked again, in milliseconds.
const GOOD_MS: u64 = 10_000;
/// How often one that does not, in milliseconds.
const BAD_MS: u64 = 1_000;
/// Whose right is used.
const IDENTITY: &str = "admin";

/// Whether a server can be reached, as its condition says it.
#[derive(Debug, PartialEq, Eq)]
struct Verdict {
    reason: &'static str,
    message: String,
}

impl Verdict {
    fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }

    fn is_good(&self) -> bool {
        self.reason == "Passed"
    }
}

/// Looks after them for as long as the store lives.
pub async fn run(api: Api, leadership: watch::Receiver<bool>) {
    let resource = api_service::ROW.resource_key();
    let (mut seen, mut next) = (None, None);
    while leadership.has_changed().is_ok() {
        let state = api.current();
        let revision = state.resource_revision(&resource);
        if seen != Some(revision) || next.is_some_and(|next| next <= Instant::now()) {
            let leads = *leadership.borrow();
            let pause = look(&api, &state, leads).await;
            (seen, next) = (Some(revision), pause.map(|pause| Instant::now() + pause));
        }
        tokio::time::sleep(Duration::from_millis(LOOK_MS)).await;
    }
}

/// Asks all of them; when to ask again, none where there is nobody to ask.
async fn look(api: &Api, state: &State, leads: bool) -> Option<Duration> {
    let remotes = remote::all(state);
    let (known, verdicts): (Vec<Known>, Vec<Verdict>) =
        join_all(remotes.into_iter().map(|remote| ask(api, state, remote))).await.into_iter().unzip();
    if leads {
        join_all(known.iter().zip(&verdicts).map(|(known, verdict)| tell(api, state, &known.remote, verdict))).await;
    }
    let pause = if verdicts.iter().all(Verdict::is_good) { GOOD_MS } else { BAD_MS };
    let pause = (!known.is_empty()).then(|| Duration::from_millis(pause));
    api.aggregation().set_known(known);
    pause
}

async fn ask(api: &Api, state: &State, remote: Remote) -> (Known, Verdict) {
    if let Some(verdict) = obstacle(state, &remote) {
        return (Known { remote, resources: None }, verdict);
    }
    let path = remote.path();
    let user = UserInfo {
        name: "system:kube-aggregator".into(),
        groups: vec!["system:masters".into()],
        ..UserInfo::default()
    };
    let sent = Sent {
        method: Method::Get,
        path: &path,
        query: "",
        accept: "",
        content_type: "",
        body: Vec::new(),
        user: &user,
    };
    let answer = api.aggregation().pass(&remote, sent, state).await.and_then(|answer| {
        if !answer.status().is_success() {
            return Err(format!("bad status from the server: {}", answer.status().as_u16()));
        }
        serde_json::from_slice::<Value>(answer.body()).map_err(|error| error.to_string())
    });
    match answer {
        Ok(list) => (Known { remote, resources: Some(list) }, Verdict::new("Passed", "all checks passed")),
        Err(error) => {
            let place = format!("https://{}.{}.svc:{}{path}", remote.service, remote.namespace, remote.port);
            let message = format!("failing or missing response from {place}: {error}");
            (Known { remote, resources: None }, Verdict::new("FailedDiscoveryCheck", message))
        }
    }
}

/// What keeps a server from being reached, as far as objects tell.
fn obstacle(state: &State, remote: &Remote) -> Option<Verdict> {
    let Remote { namespace, service: name, .. } = remote;
    let Some(found) = state.get(&Key::new(service::ROW.resource_key(), namespace.as_str(), name.as_str())) else {
        return Some(Verdict::new("ServiceNotFound", format!("service/{name} in {namespace:?} is not present")));
    };
    // A name outside has no endpoints here, and one without a selector is somebody else's to fill.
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
    // Ready unless said otherwise.
    if endpoints.any(|endpoint| endpoint["conditions"]["ready"] != false) {
        return None;
    }
    let message = format!("endpoints for service/{name} in {namespace:?} have no addresses");
    Some(Verdict::new("MissingEndpoints", message))
}

/// Writes the condition where it says something else.
async fn tell(api: &Api, state: &State, remote: &Remote, verdict: &Verdict) {
    let name = remote.name();
    let Some(object) = state.get(&Key::new(api_service::ROW.resource_key(), "", name.as_str())) else { return };
    let Ok(object) = object.decode() else { return };
    let status = if verdict.is_good() { "True" } else { "False" };
    let old = object["status"]["conditions"].as_array().into_iter().flatten().find(|c| c["type"] == "Available");
    let is_same = |old: &&Value| old["status"] == status;
    if old.filter(is_same).is_some_and(|old| old["reason"] == verdict.reason && old["message"] == verdict.message) {
        return;
    }
    let since = old.filter(is_same).map(|old| old["lastTransitionTime"].clone());
    let now = Timestamp::from_second(chance::now().as_second()).unwrap_or_default();
    let condition = json!({"type": "Available", "status": status, "reason": verdict.reason,
        "message": verdict.message, "lastTransitionTime": since.unwrap_or_else(|| json!(now.to_string()))});
    let mut request = ApiRequest::new(Method::Patch, ResourcePath::of(&api_service::ROW, "", &name, "status"));
    request.content_type = "application/merge-patch+json".to_owned();
    request.body = codec::encode(&json!({"status": {"conditions": [condition]}})).unwrap_or_default().into();
    let code = api.handle(IDENTITY, request).await.code;
    // 404: it is gone already.
    if !matches!(code, 200 | 404) {
        tracing::warn!(name, code, "cannot say whether a server can be reached");
    }
}
