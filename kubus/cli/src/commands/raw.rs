//! `--raw`: sends a request to an API path and prints the response unchanged.

mod streams;

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::manifest::{self, FileArgs};
use crate::{documents, fail};
use futures::StreamExt;
use kubus_proto::path::{ResourcePath, asks_to_watch};
use kubus_proto::proxy::ProxyPath;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec};
use serde_json::Value;

/// The longest document that [`get_proxied`] reads.
const PROXIED_LIMIT_BYTES: usize = 16 << 20;

/// Sends a `GET` for `address`, a path with an optional query, and prints the response.
pub async fn get(address: &str, context: &Context) -> Result<()> {
    let (path, query) = checked(address)?;
    if asks_to_watch(query) && ProxyPath::cut(path).is_none() {
        let mut changes = context.server.watch(path.to_owned(), query.to_owned()).await?.changes;
        while let Some(change) = changes.next().await {
            let change = change?;
            let name = format!("{:?}", change.change).to_uppercase();
            context.console.line(&format!("{{\"type\":\"{name}\",\"object\":{}}}", change.object));
            if context.console.is_closed() {
                break;
            }
        }
        return Ok(());
    }
    send(Method::Get, address, None, context).await
}

/// Sends the one file of `-f` to `address`.
pub async fn send_file(
    method: Method,
    address: &str,
    files: &FileArgs,
    has_output: bool,
    context: &Context,
) -> Result<()> {
    let names = files.names();
    let [file] = names.as_slice() else { fail!("--raw can only use a single local file or stdin") };
    for (is_wrong, text) in [
        (file.starts_with("http://") || file.starts_with("https://"), "--raw cannot read from a url"),
        (files.recursive, "--raw and --recursive are mutually exclusive"),
        (has_output, "--raw and --output are mutually exclusive"),
    ] {
        if is_wrong {
            fail!("{text}");
        }
    }
    checked(address)?;
    let bytes = manifest::read_bytes(file, &context.console)?;
    let mut documents = documents::read_file(&bytes, file, &context.console)
        .map_err(|error| CliError::message(format!("{file}: {error}")))?;
    if documents.len() > 1 {
        fail!("{file}: --raw needs exactly one object, but found {}", documents.len());
    }
    send(method, address, documents.pop(), context).await
}

/// Gets a JSON document from a path of a proxy subresource.
pub(crate) async fn get_proxied(path: &str, context: &Context) -> Result<Value> {
    let Some(cut) = ProxyPath::cut(path) else { fail!("{path} is not a proxy path") };
    let mut body = Vec::new();
    let mut collect = |data: &[u8]| {
        body.extend_from_slice(data);
        body.len() <= PROXIED_LIMIT_BYTES
    };
    streams::proxy(Method::Get, &cut, "", None, &mut collect, context).await?;
    serde_json::from_slice(&body).map_err(|error| CliError::message(format!("cannot decode {path}: {error}")))
}

/// Sends a request and prints the response.
pub async fn send(method: Method, address: &str, body: Option<Value>, context: &Context) -> Result<()> {
    let (path, query) = checked(address)?;
    if let Some(cut) = ProxyPath::cut(path) {
        let mut print = |data: &[u8]| {
            context.console.write(data);
            !context.console.is_closed()
        };
        return streams::proxy(method, &cut, query, body.as_ref(), &mut print, context).await;
    }
    let mut request = ApiRequest::new(method, path);
    request.query = query.to_owned();
    request.accept = codec::JSON.to_owned();
    if let Some(body) = body {
        request.content_type = codec::JSON.to_owned();
        request.body = codec::encode(&body).map_err(|error| CliError::message(error.to_string()))?.into();
    }
    if method == Method::Get && ResourcePath::parse(path).is_some_and(|found| found.subresource == "log") {
        return streams::log(request, context).await;
    }
    let response = context.send(request).await?;
    if !response.content_type.is_empty() {
        context.console.write(&response.body);
        return Ok(());
    }
    // For these paths the API server only authorizes the request. A gateway adds the metrics.
    if path.strip_prefix(kubus_gateway::metrics::PATH).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) {
        fail!("{path} is served only over HTTP; request it through `kubus proxy`, or use `kubectl get --raw {path}`");
    }
    let value: Value = codec::decode(&response.body)
        .map_err(|error| CliError::message(format!("cannot decode the API server's response: {error}")))?;
    match value {
        Value::String(text) => context.console.print(&text),
        value => context.console.line(&value.to_string()),
    }
    Ok(())
}

fn checked(address: &str) -> Result<(&str, &str)> {
    if !address.starts_with('/') {
        fail!("--raw must be a valid URL path: parse {address:?}: invalid URI for request");
    }
    Ok(address.split_once('?').unwrap_or((address, "")))
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;
    use serde_json::json;

    #[tokio::test]
    async fn the_authorization_of_metrics_is_not_printed_as_metrics() {
        for path in ["/metrics", "/metrics/apiserver-1"] {
            let server = FakeServer::with(&[]);
            server.responses.lock().expect("responses").insert(("GET", path.to_owned()), json!("ok"));
            let outcome = server.run(&format!("get --raw {path}")).await;
            assert!(outcome.code == 1 && outcome.out.is_empty() && outcome.err.contains("kubus proxy"), "{outcome:?}");
        }
    }

    #[tokio::test]
    async fn what_is_only_called_proxy_is_an_object_like_others() {
        let object = |api_version: &str, kind: &str, namespace: &str, name: &str| {
            let metadata = json!({"name": name, "namespace": namespace});
            json!({"apiVersion": api_version, "kind": kind, "metadata": metadata})
        };
        let server = FakeServer::with(&[
            object("v1", "ConfigMap", "default", "proxy"),
            object("apps/v1", "Deployment", "proxy", "web"),
        ]);
        for (address, part) in [
            ("/api/v1/namespaces/default/configmaps/proxy", "\"name\":\"proxy\""),
            ("/apis/apps/v1/namespaces/proxy/deployments/web", "\"name\":\"web\""),
        ] {
            let outcome = server.run(&format!("get --raw {address}")).await;
            assert_eq!(outcome.code, 0, "{outcome:?}");
            assert!(outcome.out.contains(part), "{outcome:?}");
        }
    }
}
