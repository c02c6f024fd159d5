//! The objects that every cluster starts with. The leader creates those that are missing.

mod api_services;
pub(crate) mod built_ins;
mod default_roles;

use crate::aggregation::authentication_config_map;
use crate::pipeline::Api;
use crate::pipeline::strategy::service_cidr as cidrs;
use built_ins::Disabled;
use default_roles::Step;
use futures::{StreamExt, stream};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use kubus_proto::kinds::{config_map, namespace, priority_class, service, service_cidr};
use kubus_proto::network::{DEFAULT_SERVICE_CIDR, SERVICE_CIDR, api_address, dns_address};
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec};
use kubus_storage::state::{Key, State};
use kubus_validation::strategy::priority_class::SYSTEM_CLASSES;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::sync::watch;

/// The initial namespaces.
const NAMESPACES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];
/// The gateways' port, which the Service `kubernetes` targets.
const API_PORT: u16 = 6443;
/// The identity of bootstrap requests. It needs no RBAC objects.
const IDENTITY: &str = "admin";
/// Delay before a retry.
const RETRY_MS: u64 = 200;
/// Maximum number of concurrent writes of roles, bindings and APIServices.
const WRITES_IN_FLIGHT_LIMIT: usize = 32;

/// Creates the missing objects whenever this API server becomes the leader. With `ipv6` a new cluster is dual-stack.
/// Returns when the store shuts down.
pub async fn run(api: Api, leadership: watch::Receiver<bool>, ipv6: Option<Ipv6Net>) {
    run_with(api, leadership, DEFAULT_SERVICE_CIDR, ipv6, Disabled::default()).await;
}

/// Like [`run`], with `ipv4` as the Service CIDR of a new cluster.
pub(crate) async fn run_with(
    api: Api,
    mut leadership: watch::Receiver<bool>,
    ipv4: Ipv4Net,
    ipv6: Option<Ipv6Net>,
    disabled: Disabled,
) {
    while leadership.wait_for(|leads| *leads).await.is_ok() {
        while *leadership.borrow() && !ensure_with(&api, ipv4, ipv6, disabled).await {
            tokio::time::sleep(Duration::from_millis(RETRY_MS)).await;
        }
        if leadership.wait_for(|leads| !*leads).await.is_err() {
            return;
        }
    }
}

/// Creates the missing objects once. Returns whether all of them exist.
pub async fn ensure(api: &Api, ipv6: Option<Ipv6Net>) -> bool {
    ensure_with(api, DEFAULT_SERVICE_CIDR, ipv6, Disabled::default()).await
}

async fn ensure_with(api: &Api, ipv4: Ipv4Net, ipv6: Option<Ipv6Net>, disabled: Disabled) -> bool {
    let ipv4 = match cidrs::stored(&api.current(), false) {
        Some(IpNet::V4(stored)) => stored,
        _ => ipv4,
    };
    let mut is_complete = true;
    let authentication = (!api.ca_certificate().is_empty()).then(|| {
        (ResourcePath::of(&config_map::ROW, "kube-system", "", ""), authentication_config_map(api.ca_certificate()))
    });
    for (path, body) in initial_objects(ipv4, ipv6).into_iter().chain(authentication) {
        let mut request = ApiRequest::new(Method::Post, path.as_str());
        request.body = codec::encode(&body).unwrap_or_default().into();
        let code = api.handle(IDENTITY, request).await.code;
        // 409: it exists already.
        if !matches!(code, 201 | 409) {
            tracing::warn!(path, name = %body["metadata"]["name"], code, "failed to create a bootstrap object");
            is_complete = false;
        }
    }
    for step in built_ins::steps(&api.current(), disabled) {
        is_complete &= send(api, step).await;
    }
    if !api.ca_certificate().is_empty() {
        // The CA may have been rotated. Otherwise this changes nothing.
        let authentication = authentication_config_map(api.ca_certificate());
        let path = ResourcePath::of(
            &config_map::ROW,
            "kube-system",
            authentication["metadata"]["name"].as_str().unwrap_or_default(),
            "",
        );
        is_complete &= send(api, Step { method: Method::Put, path, body: authentication }).await;
    }
    is_complete && default_roles(api).await
}

/// The initial objects other than roles, with their collection paths.
fn initial_objects(ipv4: Ipv4Net, ipv6: Option<Ipv6Net>) -> Vec<(String, Value)> {
    // Before the namespaces: no controller can lead without them, and the leader allocates node CIDRs according to this
    // object.
    let cidrs: Vec<String> = [ipv4.to_string()].into_iter().chain(ipv6.map(|range| range.to_string())).collect();
    let service_cidr = json!({
        "metadata": {"name": SERVICE_CIDR, "finalizers": ["networking.k8s.io/service-cidr-finalizer"]},
        "spec": {"cidrs": cidrs},
    });
    let service_cidr = (ResourcePath::of(&service_cidr::ROW, "", "", ""), service_cidr);
    let namespaces = NAMESPACES.map(|name| {
        let path = ResourcePath::of(&namespace::ROW, "", "", "");
        let mut namespace = json!({"metadata": {"name": name}});
        if name == "kube-system" {
            // Nodes then apply egress policies to DNS. An upgraded cluster already has this namespace, without it.
            let (key, value) = kubus_proto::internal::DNS_EGRESS;
            namespace["metadata"]["annotations"] = json!({key: value});
        }
        (path, namespace)
    });
    let classes = SYSTEM_CLASSES.map(|(name, value)| {
        let description = match name {
            "system-node-critical" => {
                "Used for system critical pods that must not be moved from their current node."
            }
            _ => "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
        };
        let path = ResourcePath::of(&priority_class::ROW, "", "", "");
        (path, json!({"metadata": {"name": name}, "value": value, "description": description}))
    });
    let kubernetes = json!({
        "metadata": {"name": "kubernetes", "labels": {"component": "apiserver", "provider": "kubernetes"}},
        "spec": {"clusterIP": api_address(ipv4),
            "ports": [{"name": "https", "port": 443, "protocol": "TCP", "targetPort": API_PORT}]},
    });
    let service = (ResourcePath::of(&service::ROW, "default", "", ""), kubernetes);
    // Each node serves DNS at this address. `kubectl cluster-info` selects by the labels.
    let dns = json!({
        "metadata": {"name": "kube-dns", "labels": {"k8s-app": "kube-dns", "kubernetes.io/cluster-service": "true",
            "kubernetes.io/name": "KubeDNS"}},
        "spec": {"clusterIP": dns_address(ipv4), "ports": [
            {"name": "dns", "port": 53, "protocol": "UDP", "targetPort": 53},
            {"name": "dns-tcp", "port": 53, "protocol": "TCP", "targetPort": 53}]},
    });
    let dns = (ResourcePath::of(&service::ROW, "kube-system", "", ""), dns);
    let objects = [service, dns];
    [service_cidr].into_iter().chain(namespaces).chain(classes).chain(objects).collect()
}

/// Whether all default roles and bindings exist. Without them users cannot even review their own access.
pub fn has_default_roles(state: &State) -> bool {
    default_roles::steps(state).is_empty()
}

/// Reconciles the default roles, bindings, flow control objects and APIServices. Returns whether that succeeded.
async fn default_roles(api: &Api) -> bool {
    let state = api.current();
    let flow_control =
        crate::flow_control::default_objects().filter_map(|(row, object)| create_if_missing(&state, row, object));
    let steps = flow_control.chain(default_roles::steps(&state)).chain(api_services::steps(&state));
    let (creates, others): (Vec<Step>, Vec<Step>) = steps.partition(|step| step.method == Method::Post);
    let mut is_complete = true;
    // A deleted binding is recreated, so deletions come first.
    for steps in [others, creates] {
        let codes = stream::iter(steps).map(|step| send(api, step)).buffer_unordered(WRITES_IN_FLIGHT_LIMIT);
        is_complete &= codes.all(|done| async move { done }).await;
    }
    is_complete
}

/// The step that creates a cluster-scoped object, unless it exists.
fn create_if_missing(state: &State, row: &kubus_proto::KindRow, body: Value) -> Option<Step> {
    let key = Key::new(row.resource_key(), "", body["metadata"]["name"].as_str()?);
    state.get(&key).is_none().then(|| Step { method: Method::Post, path: ResourcePath::of(row, "", "", ""), body })
}

async fn send(api: &Api, step: Step) -> bool {
    let mut request = ApiRequest::new(step.method, step.path.as_str());
    if !step.body.is_null() {
        request.body = codec::encode(&step.body).unwrap_or_default().into();
    }
    let code = api.handle(IDENTITY, request).await.code;
    // 404, 409: another writer was first.
    let done = matches!(code, 200 | 201 | 404 | 409);
    if !done {
        tracing::warn!(path = step.path, code, "failed to write a default object");
    }
    done
}
