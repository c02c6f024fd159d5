//! Polls the namespace that decides how NetworkPolicies apply to DNS. A node's NATS credentials do not allow a watch of
//! namespaces.

use super::policy::dns::NAMESPACE;
use crate::api::{ApiFailure, NodeApi};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use k8s_openapi::api::core::v1::Namespace;
use kubus_client::stored;
use kubus_proto::request::Method;
use std::sync::Arc;
use std::time::Duration;

/// How often it is read.
const REFRESH: Duration = Duration::from_secs(10);
/// Delay while the API server is unreachable.
const RETRY: Duration = Duration::from_secs(1);

/// The result of each read that reached the API server; `None` if it did not return the namespace.
pub fn poll(api: Arc<dyn NodeApi>) -> BoxStream<'static, Option<Namespace>> {
    stream::unfold((api, Duration::ZERO), |(api, delay)| async move {
        tokio::time::sleep(delay).await;
        let namespace = read(&*api).await;
        Some((namespace, (api, REFRESH)))
    })
    .boxed()
}

async fn read(api: &dyn NodeApi) -> Option<Namespace> {
    loop {
        match api.request(Method::Get, format!("/api/v1/namespaces/{NAMESPACE}"), serde_json::Value::Null).await {
            Err(ApiFailure::Unavailable(_)) => tokio::time::sleep(RETRY).await,
            response => return stored::from_value(&response.ok()?).ok(),
        }
    }
}
