//! Sequences of admin requests through the whole API server pipeline.

use super::text;
use crate::{Form, PLAIN, Target};
use futures::future::{BoxFuture, FutureExt};
use kubus_apiserver::bootstrap;
use kubus_apiserver::pipeline::{Api, OpenStreams};
use kubus_proto::request::Method;
use kubus_proto::stream::OpenStream;
use kubus_proto::{ApiError, ApiRequest, codec};
use kubus_storage::state::State;
use kubus_storage::store::{Consensus, Local};
use serde_json::Value;
use std::sync::{Arc, LazyLock};
use tokio::runtime::{Builder, Runtime};

/// Maximum requests per input.
const REQUESTS_LIMIT: usize = 8;

/// A stub that opens no streams.
struct NoStreams;

impl OpenStreams for NoStreams {
    fn open(&self, _stream: OpenStream) -> BoxFuture<'_, Result<(), ApiError>> {
        std::future::ready(Ok(())).boxed()
    }
}

static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_current_thread().enable_time().build().expect("a runtime"));

/// The state of a newly bootstrapped cluster.
static INITIAL_STATE: LazyLock<Arc<State>> = LazyLock::new(|| {
    let store = Arc::new(Local::new(State::default()));
    let api = Api::new(store.clone(), Arc::new(NoStreams));
    assert!(RUNTIME.block_on(bootstrap::ensure(&api, None)), "bootstrap succeeds");
    store.state()
});

pub static REQUESTS: Target = Target {
    name: "requests",
    form: Form::Json,
    parsers: &[
        ("apiserver/src/pipeline/call.rs", "decode"),
        ("apiserver/src/pipeline/options.rs", "parse"),
        ("apiserver/src/pipeline/response.rs", "parse"),
        ("apiserver/src/pipeline/continuation.rs", "parse"),
        ("apiserver/validation/src/strategy/addresses.rs", "parse"),
    ],
    words: &[
        "method",
        "path",
        "query",
        "type",
        "body",
        "GET",
        "POST",
        "PUT",
        "PATCH",
        "DELETE",
        "/api/v1/namespaces/default/pods",
        "/api/v1/namespaces/default/configmaps/a",
        "/apis/apps/v1/namespaces/default/deployments/a/scale",
        "/status",
        "/api/v1/nodes",
        "/apis",
        "/openapi/v3",
        "limit=1",
        "&continue=",
        "dryRun=All",
        "&fieldManager=a",
        "&force=true",
        "resourceVersion=0",
        "&resourceVersionMatch=Exact",
        "watch=1",
        "labelSelector=a%3Db",
        "propagationPolicy",
        "preconditions",
        "application/apply-patch+yaml",
        "application/json-patch+json",
        "application/merge-patch+json",
        "application/strategic-merge-patch+json",
        "metadata",
        "name",
        "a",
        "generateName",
        "spec",
        "containers",
    ],
    memory_multiple: 40_000,
    run: |input| {
        let Ok(Value::Array(all)) = serde_json::from_slice::<Value>(input) else { return };
        // Skip webhook configurations, which would cause outgoing connections.
        if all.iter().any(|request| request.to_string().contains("clientConfig")) {
            return;
        }
        let store = Arc::new(Local::new(State::clone(&INITIAL_STATE)));
        let api = Api::new(store, Arc::new(NoStreams));
        for request in all.iter().take(REQUESTS_LIMIT) {
            RUNTIME.block_on(send(&api, request));
        }
    },
    ..PLAIN
};

async fn send(api: &Api, input: &Value) {
    let method = match text(input, "method") {
        "POST" => Method::Post,
        "PUT" => Method::Put,
        "PATCH" => Method::Patch,
        "DELETE" => Method::Delete,
        _ => Method::Get,
    };
    let mut request = ApiRequest::new(method, text(input, "path"));
    (request.query, request.content_type) = (text(input, "query").to_owned(), text(input, "type").to_owned());
    request.accept = text(input, "accept").to_owned();
    if !input["body"].is_null() {
        request.body = codec::encode(&input["body"]).expect("a value").into();
    }
    let response = api.handle("admin", request).await;
    let Ok(object) = codec::decode::<Value>(&response.body) else { return };
    // Kubernetes also returns 500 for an apply patch that does not match the schema.
    let misfit = text(&object, "message").starts_with("failed to create typed patch object");
    assert!(response.code != 500 || misfit, "{object}");
    // A written object must be readable, and writing it back must change nothing.
    let written = matches!(method, Method::Post | Method::Put | Method::Patch) && (200..300).contains(&response.code);
    let name = text(&object["metadata"], "name");
    if !written || name.is_empty() || text(input, "query").contains("dryRun") {
        return;
    }
    let path = match method {
        Method::Post => format!("{}/{}", text(input, "path").trim_end_matches('/'), kubus_proto::path::encode(name)),
        _ => text(input, "path").to_owned(),
    };
    let read = api.handle("admin", ApiRequest::new(Method::Get, path.clone())).await;
    if read.code != 200 {
        return;
    }
    let mut back = ApiRequest::new(Method::Put, path);
    back.body = read.body.clone();
    let back = api.handle("admin", back).await;
    if back.code == 200 {
        let (before, after) = (codec::decode::<Value>(&read.body), codec::decode::<Value>(&back.body));
        assert_eq!(
            after.expect("an object"),
            before.expect("an object"),
            "writing back an unchanged object is a no-op"
        );
    }
}
