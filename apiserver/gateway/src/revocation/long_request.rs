//! Authenticates and authorizes an open watch or stream again. Deleting its binding revokes an issued kubeconfig.

use crate::credentials::{self, Peer};
use crate::route::{self, Route};
use crate::{Gateway, dashboard};
use http::{Method, Request, Response, StatusCode, Uri};
use kubus_http::Body;
use kubus_proto::path::{decode, query_pairs};
use kubus_proto::selector::FieldSelector;
use kubus_proto::user::Credential;
use kubus_proto::{ApiRequest, Reason, codec, request};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Time between two checks.
const INTERVAL: Duration = Duration::from_secs(5);
/// After this many checks in a row without a verdict, access ends. It outlasts an election or a restart.
const FAILURE_LIMIT: u32 = 12;
const REVIEWS_PATH: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
/// The group that no role limits.
const MASTERS: &str = "system:masters";

/// A watch or stream of a client certificate or a dashboard session. As in Kubernetes, that of a token is checked once.
pub(crate) struct LongRequest {
    gateway: Gateway,
    peer: Arc<Peer>,
    head: Request<()>,
    /// The `resourceAttributes` of its access review.
    attributes: Value,
}

impl LongRequest {
    /// `None` for a request that needs no further checks.
    pub fn from_request<B>(gateway: &Gateway, peer: &Arc<Peer>, request: &Request<B>) -> Option<Box<Self>> {
        let attributes = attributes(request.method(), request.uri())?;
        let mut head = Request::new(());
        head.uri_mut().clone_from(request.uri());
        head.headers_mut().clone_from(request.headers());
        credentials::move_websocket_token(head.headers_mut());
        let has_roles = match credentials::on_behalf(peer, head.headers()).map(|caller| caller.credential) {
            Ok(Credential::Certificate { groups, .. }) => groups.iter().all(|group| group != MASTERS),
            _ => false,
        };
        if !has_roles && !dashboard::has_session(head.headers()) {
            return None;
        }
        Some(Box::new(Self { gateway: gateway.clone(), peer: peer.clone(), head, attributes }))
    }

    /// Cancels `connection` if access ends before `response` does.
    pub fn follow(self: Box<Self>, response: Response<Body>, connection: CancellationToken) -> Response<Body> {
        let is_upgraded = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        let ended = connection.child_token();
        // An upgraded request lasts as long as its connection.
        let response =
            if is_upgraded { response } else { kubus_http::with_guard(response, ended.clone().drop_guard()) };
        tokio::spawn(async move {
            if ended.run_until_cancelled(self.until_refused()).await.is_some() {
                tracing::info!(address = %self.peer.address, path = self.head.uri().path(), "access has ended; closing");
                connection.cancel();
            }
        });
        response
    }

    async fn until_refused(&self) {
        let mut failures = 0;
        while failures < FAILURE_LIMIT {
            tokio::time::sleep(INTERVAL).await;
            match self.is_allowed().await {
                Some(true) => failures = 0,
                Some(false) => return,
                None => failures += 1,
            }
        }
    }

    /// `None` if no API server gives a verdict.
    async fn is_allowed(&self) -> Option<bool> {
        let caller = match dashboard::authenticate(&self.gateway, &self.peer, &mut self.head.clone()).await {
            Ok(caller) => caller,
            Err(error) if matches!(error.reason, Reason::Unauthorized | Reason::Forbidden) => return Some(false),
            Err(_) => return None,
        };
        let body = codec::encode(&json!({"spec": {"resourceAttributes": self.attributes}})).ok()?.into();
        let review =
            ApiRequest { body, on_behalf: Some(caller), ..ApiRequest::new(request::Method::Post, REVIEWS_PATH) };
        let response = self.gateway.bus().ok()?.request_ok(review).await.ok()?;
        let review: Value = codec::decode(&response).ok()?;
        Some(review["status"]["allowed"] == true)
    }
}

/// What a watch or stream needs permission for; `None` for other requests.
fn attributes(method: &Method, uri: &Uri) -> Option<Value> {
    let (verb, path, query) = match route::route(method, uri).ok()? {
        Route::Request => return None,
        Route::Watch { path, query } => ("watch", path, query),
        Route::Upgrade => (stream_verb(method), uri.path().to_owned(), String::new()),
    };
    let segments: Vec<String> = path.trim_matches('/').split('/').map(decode).collect();
    let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
    let (group, rest) = match segments.as_slice() {
        ["api", _, rest @ ..] => ("", rest),
        ["apis", group, _, rest @ ..] => (*group, rest),
        _ => return None,
    };
    let (namespace, rest) = match rest {
        // A Namespace counts as being in itself.
        ["namespaces", namespace] => (*namespace, rest),
        ["namespaces", namespace, rest @ ..] => (*namespace, rest),
        _ => ("", rest),
    };
    let pairs = query_pairs(&query);
    let selector = pairs.iter().find(|(key, _)| key == "fieldSelector").map_or("", |(_, value)| value.as_str());
    let selector = FieldSelector::parse(selector).unwrap_or_default();
    let name = rest.get(1).copied().or(selector.required("metadata.name")).unwrap_or_default();
    let subresource = rest.get(2).copied().unwrap_or_default();
    Some(json!({
        "verb": verb, "group": group, "resource": rest.first()?, "subresource": subresource, "namespace": namespace,
        "name": name,
    }))
}

fn stream_verb(method: &Method) -> &'static str {
    match *method {
        Method::POST => "create",
        Method::PUT => "update",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        _ => "get",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn review_names_what_the_watch_or_stream_was_authorized_for() {
        for (method, uri, expected) in [
            (Method::GET, "/api/v1/namespaces/a/pods", None),
            (Method::GET, "/api/v1/namespaces?watch=1", Some("watch,,namespaces,,,")),
            (Method::GET, "/api/v1/watch/namespaces/a", Some("watch,,namespaces,,a,a")),
            (Method::GET, "/apis/b.test/v1/namespaces/a/cs?watch=true", Some("watch,b.test,cs,,a,")),
            (Method::GET, "/api/v1/nodes?watch=1&fieldSelector=metadata.name%3Dn", Some("watch,,nodes,,,n")),
            (Method::POST, "/api/v1/namespaces/a/pods/p/exec?command=sh", Some("create,,pods,exec,a,p")),
            (Method::GET, "/api/v1/namespaces/a/services/s:80/proxy/x", Some("get,,services,proxy,a,s:80")),
        ] {
            let found = attributes(&method, &Uri::from_static(uri)).map(|found| {
                let keys = ["verb", "group", "resource", "subresource", "namespace", "name"];
                keys.map(|key| found[key].as_str().expect("text").to_owned()).join(",")
            });
            assert_eq!(found.as_deref(), expected, "{uri}");
        }
    }
}
