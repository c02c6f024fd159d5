//! Sends one request to another server and gives back what it says.

use super::{Aggregation, Remote};
use crate::webhook::USER_AGENT;
use crate::webhook::exchange::{ExchangeError, Server, collect, send, service_host};
use http::{HeaderName, HeaderValue, Request, Response, header};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use kubus_proto::codec::JSON;
use kubus_proto::path::encode;
use kubus_proto::request::Method;
use kubus_proto::user::UserInfo;
use kubus_storage::state::State;
use std::time::Duration;

/// Longest answer, in bytes.
const ANSWER_LIMIT_BYTES: usize = 32 * 1024 * 1024;
/// How long an answer may take, a little less than the request itself may.
const PATIENCE: Duration = Duration::from_secs(25);

/// What is sent.
pub struct Sent<'a> {
    /// The method.
    pub method: Method,
    /// The path.
    pub path: &'a str,
    /// The query, empty for none.
    pub query: &'a str,
    /// What the answer should be, as HTTP has it.
    pub accept: &'a str,
    /// What the body is.
    pub content_type: &'a str,
    /// JSON, empty for none.
    pub body: Vec<u8>,
    /// Who asks.
    pub user: &'a UserInfo,
}

impl Aggregation {
    /// Sends a request on; the error says what stands in the way.
    pub async fn pass(&self, remote: &Remote, sent: Sent<'_>, state: &State) -> Result<Response<Bytes>, String> {
        self.forward(remote, sent, state, |response| collect(response, ANSWER_LIMIT_BYTES)).await
    }

    /// Sends a watch on. Returns its stream, or else the whole response that refused it.
    pub(crate) async fn watch(
        &self,
        remote: &Remote,
        sent: Sent<'_>,
        state: &State,
    ) -> Result<Result<Incoming, Response<Bytes>>, String> {
        let read = |response: Response<Incoming>| async {
            if response.status().is_success() {
                Ok(Ok(response.into_body()))
            } else {
                collect(response, ANSWER_LIMIT_BYTES).await.map(Err)
            }
        };
        self.forward(remote, sent, state, read).await
    }

    async fn forward<T, F: Future<Output = Result<T, ExchangeError>>>(
        &self,
        remote: &Remote,
        sent: Sent<'_>,
        state: &State,
        read: impl FnOnce(Response<Incoming>) -> F,
    ) -> Result<T, String> {
        let Ok(_permit) = self.in_flight.try_acquire() else {
            return Err("too many requests are passed on".to_owned());
        };
        let host = service_host(state, &remote.namespace, &remote.service)?;
        let name = format!("{}.{}.svc", remote.service, remote.namespace);
        let tls = self.trust.of(remote.authorities.as_deref()).map_err(|error| error.to_string())?;
        let server = Server { host, port: remote.port, name };
        let request = sent.request(&server.name).map_err(|error| error.to_string())?;
        let answer = async { read(send(&server, tls, request).await?).await };
        let answer = tokio::time::timeout(PATIENCE, answer).await;
        answer.map_err(|_| "context deadline exceeded".to_owned())?.map_err(|error| error.to_string())
    }
}

impl Sent<'_> {
    fn request(self, host: &str) -> Result<Request<Full<Bytes>>, http::Error> {
        let separator = if self.query.is_empty() { "" } else { "?" };
        let mut request = Request::builder()
            .method(self.method.verb().to_uppercase().as_str())
            .uri(format!("{}{separator}{}", self.path, self.query))
            .header(header::HOST, host)
            .header(header::USER_AGENT, USER_AGENT)
            .header(header::ACCEPT, accepted(self.accept));
        if !self.body.is_empty() {
            request = request.header(header::CONTENT_TYPE, told(self.content_type));
        }
        let user = self.user;
        request = request.header("x-remote-user", HeaderValue::from_bytes(user.name.as_bytes())?);
        if !user.uid.is_empty() {
            request = request.header("x-remote-uid", HeaderValue::from_bytes(user.uid.as_bytes())?);
        }
        for group in &user.groups {
            request = request.header("x-remote-group", HeaderValue::from_bytes(group.as_bytes())?);
        }
        for (key, values) in &user.extra {
            let name =
                HeaderName::from_bytes(format!("x-remote-extra-{}", encode(key).replace(':', "%3A")).as_bytes())?;
            for value in values {
                request = request.header(&name, HeaderValue::from_bytes(value.as_bytes())?);
            }
        }
        request.body(Full::new(Bytes::from(self.body)))
    }
}

/// The forms of JSON that a client takes: answers become the bus' own form on their way.
fn accepted(accept: &str) -> String {
    let json: Vec<&str> = accept.split(',').map(str::trim).filter(|form| form.starts_with(JSON)).collect();
    if json.is_empty() { JSON.to_owned() } else { json.join(",") }
}

/// The name of a body that was read and is JSON now, whatever it was; patches keep theirs.
fn told(content_type: &str) -> &str {
    if content_type.contains("patch") { content_type } else { JSON }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_names_its_user_and_what_it_takes() {
        let user = UserInfo {
            name: "jane".into(),
            groups: vec!["dev".into(), "ops".into()],
            extra: [("acme.com/project".to_owned(), vec!["x".to_owned()])].into(),
            ..UserInfo::default()
        };
        let sent = Sent {
            method: Method::Patch,
            path: "/apis/g/v1/things/a",
            query: "dryRun=All",
            accept: "application/json;as=Table;v=v1;g=meta.k8s.io, application/vnd.kubernetes.protobuf",
            content_type: "application/merge-patch+json",
            body: b"{}".to_vec(),
            user: &user,
        };
        let request = sent.request("things.default.svc").expect("a request");
        assert_eq!(
            (request.method().as_str(), request.uri().to_string()),
            ("PATCH", "/apis/g/v1/things/a?dryRun=All".into())
        );
        let text = |name: &str| {
            let all = request.headers().get_all(name).iter().map(|value| value.to_str().expect("text"));
            all.collect::<Vec<_>>().join("+")
        };
        for (name, expected) in [
            ("host", "things.default.svc"),
            ("accept", "application/json;as=Table;v=v1;g=meta.k8s.io"),
            ("content-type", "application/merge-patch+json"),
            ("x-remote-user", "jane"),
            ("x-remote-group", "dev+ops"),
            ("x-remote-extra-acme.com%2fproject", "x"),
        ] {
            assert_eq!(text(name), expected, "{name}");
        }
        assert_eq!((accepted("*/*").as_str(), told("application/yaml")), (JSON, JSON));
    }
}
