//! The objects that every cluster has. The leader creates them, and creates them again when they are deleted.

mod api_services;
pub(crate) mod built_ins;
mod core_objects;
mod default_roles;
mod object;
pub(crate) mod records;

use crate::aggregation::authentication_config_map;
use crate::pipeline::Api;
use crate::pipeline::strategy::service_cidr as cidrs;
use built_ins::Disabled;
use futures::future::{join, join_all};
use futures::{FutureExt, StreamExt, stream};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use kubus_os::retry::Backoff;
use kubus_proto::kinds::{config_map, namespace, service};
use kubus_proto::network::DEFAULT_SERVICE_CIDR;
use kubus_proto::{ApiError, ApiRequest, Reason, codec};
use kubus_storage::state::{Key, State};
use object::{Policy, Step, SystemObject, Trigger};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// The identity of bootstrap requests. It needs no RBAC objects.
const IDENTITY: &str = "admin";
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// The least time between checks for changed objects. An unchanged store is not checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a deleted object stays away, so that `kubectl replace --force` can create the user's version.
const REPLACEMENT_DELAY: Duration = Duration::from_secs(3);
/// Maximum number of concurrent writes of a new cluster's roles, bindings and APIServices.
const WRITES_IN_FLIGHT_LIMIT: usize = 32;

/// Maintains the objects while this API server leads. With `ipv6` a new cluster is dual-stack.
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
        let objects = Objects::new(&api, ipv4, ipv6, disabled);
        tokio::select! {
            biased;
            is_closed = leadership.wait_for(|leads| !*leads).map(|lost| lost.is_err()) => if is_closed { return },
            () = lead(&api, &objects) => {}
        }
    }
}

/// Creates the missing objects once. Returns whether all of them exist.
pub async fn ensure(api: &Api, ipv6: Option<Ipv6Net>) -> bool {
    create_in_order(api, &Objects::new(api, DEFAULT_SERVICE_CIDR, ipv6, Disabled::default())).await
}

/// Whether all default roles and bindings exist. Without them users cannot even review their own access.
pub fn has_default_roles(state: &State) -> bool {
    default_roles::DEFAULTS.iter().all(|object| object.plan(state, Trigger::Election).is_empty())
}

/// All system objects.
struct Objects {
    /// A new cluster gets these first, one after the other, because it counts as started once it has its roles.
    ordered: Vec<SystemObject>,
    others: Vec<SystemObject>,
}

impl Objects {
    fn new(api: &Api, ipv4: Ipv4Net, ipv6: Option<Ipv6Net>, disabled: Disabled) -> Self {
        // The stored ranges count: a host that joined or restored the cluster may have other flags.
        let state = api.current();
        let mut ordered = match (cidrs::stored(&state, false), cidrs::stored(&state, true)) {
            (Some(IpNet::V4(ipv4)), Some(IpNet::V6(ipv6))) => core_objects::objects(ipv4, Some(ipv6)),
            (Some(IpNet::V4(ipv4)), _) => core_objects::objects(ipv4, None),
            _ => core_objects::objects(ipv4, ipv6),
        };
        if !api.ca_certificate().is_empty() {
            let authentication = authentication_config_map(api.ca_certificate());
            ordered.push(SystemObject::new(&config_map::ROW, authentication, Policy::FixedData));
        }
        ordered.extend(built_ins::objects(disabled));
        let flow_control =
            crate::flow_control::default_objects().map(|(row, body)| SystemObject::new(row, body, Policy::Exists));
        Self { ordered, others: flow_control.chain(api_services::objects()).chain(records::objects()).collect() }
    }

    fn unordered(&self) -> Vec<&SystemObject> {
        self.others.iter().chain(default_roles::DEFAULTS.iter()).collect()
    }
}

/// Never returns.
async fn lead(api: &Api, objects: &Objects) {
    let system_namespace = Key::new(namespace::ROW.resource_key(), "", "kube-system");
    for delay in RETRY.delays() {
        let is_new = api.current().get(&system_namespace).is_none();
        if !is_new || create_in_order(api, objects).await {
            break;
        }
        tokio::time::sleep(delay).await;
    }
    let changed = Notify::new();
    let announce_changes = async {
        loop {
            let revision = api.revision();
            changed.notify_waiters();
            api.changed_since(revision, CHECK_INTERVAL).await;
        }
    };
    // Each object has its own loop, so that a webhook or quota that holds up one delays no other.
    let all = objects.ordered.iter().chain(objects.unordered());
    let loops = join_all(all.map(|object| maintain(api, object, &changed)));
    join(announce_changes, loops).await;
}

/// Returns whether all objects exist.
async fn create_in_order(api: &Api, objects: &Objects) -> bool {
    for object in &objects.ordered {
        if !create(api, object).await {
            return false;
        }
    }
    let writes: Vec<_> = objects.unordered().into_iter().map(|object| create(api, object)).collect();
    stream::iter(writes).buffer_unordered(WRITES_IN_FLIGHT_LIMIT).all(std::future::ready).await
}

async fn create(api: &Api, object: &SystemObject) -> bool {
    let steps = object.plan(&api.current(), Trigger::Election);
    execute(api, steps).await.inspect_err(|error| warn(object, error)).is_ok()
}

/// Reconciles `object` now and after each change to it. Never returns.
async fn maintain(api: &Api, object: &SystemObject, changed: &Notify) {
    let revision = || object.revision(&api.current());
    let mut settled = reconcile(api, object, Trigger::Election).await;
    loop {
        changed.notified().await;
        match revision() {
            // It may have been created and deleted since the last check.
            None if object.policy == Policy::Record => {}
            current if current == settled => continue,
            // A container that starts without this Service never gets `KUBERNETES_SERVICE_HOST`.
            None if object.key == Key::new(service::ROW.resource_key(), "default", "kubernetes") => {}
            None => tokio::time::sleep(REPLACEMENT_DELAY).await,
            Some(_) => {}
        }
        settled = reconcile(api, object, Trigger::Change).await;
    }
}

/// Writes until the stored object needs nothing, and returns its revision then.
async fn reconcile(api: &Api, object: &SystemObject, mut trigger: Trigger) -> Option<u64> {
    let mut backoff = RETRY.delays();
    let mut logged = None;
    loop {
        let revision = object.revision(&api.current());
        let steps = object.plan(&api.current(), trigger);
        if steps.is_empty() {
            return revision;
        }
        match execute(api, steps).await {
            Ok(()) => trigger = Trigger::Change,
            Err(error) if logged.replace(error.reason) != Some(error.reason) => warn(object, &error),
            Err(_) => {}
        }
        // Also after a success, which a mutating webhook may have undone.
        tokio::time::sleep(backoff.next().unwrap_or(RETRY.limit)).await;
    }
}

async fn execute(api: &Api, steps: Vec<Step>) -> Result<(), ApiError> {
    for step in steps {
        let mut request = ApiRequest::new(step.method, step.path);
        if !step.body.is_null() {
            request.body = codec::encode(&step.body).unwrap_or_default().into();
        }
        // Boxed, so that the idle loops do not each hold the memory of a request.
        let response = api.handle(IDENTITY, request).boxed().await;
        if response.code >= 300 {
            let error = ApiError::from_status(&codec::decode(&response.body).unwrap_or_default());
            if error.reason != Reason::AlreadyExists {
                return Err(error);
            }
        }
    }
    Ok(())
}

fn warn(object: &SystemObject, error: &ApiError) {
    tracing::warn!(object = %object.key, %error, "cannot write a system object; retrying");
}
