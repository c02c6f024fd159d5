//! Gives the class `standard` of release 0.5.0 or earlier, whose claims are directories, the parameters of today's.

use crate::controller::{Controller, Observation, Watch, no_first_keys};
use crate::informer::{Caches, Change};
use crate::object::{self, Key};
use crate::plan::{Action, Plan, Target};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_proto::kinds::{node, storage_class};
use kubus_proto::sized_volumes::{AUTOMATIC, ENFORCE_SIZE};
use kubus_proto::storage::LOCAL_PROVISIONER;
use kubus_proto::version::release;
use serde_json::json;
use std::sync::Arc;

const STANDARD: &str = "standard";
/// The class that release 0.6.0 has added.
const DIRECTORY: &str = "directory";

/// Row of the controllers table.
pub static CONTROLLER: Controller = Controller {
    name: "standard-storageclass",
    watches: &[Watch { row: Some(&storage_class::ROW), keys }, Watch { row: Some(&node::ROW), keys }],
    plan: reconcile,
    workers: 1,
    first_keys: no_first_keys,
};

fn keys(caches: &Caches, _: &Change) -> Vec<Key> {
    outdated(caches).iter().map(|class| Key::of(&class.metadata)).collect()
}

/// The class, if it is as an earlier release has created it. One that is newer than [`DIRECTORY`] is a user's choice.
fn outdated(caches: &Caches) -> Option<Arc<StorageClass>> {
    let class = caches.storage_classes.get(&Key::new("", STANDARD)).filter(|class| is_unedited(class))?;
    let directory = caches.storage_classes.get(&Key::new("", DIRECTORY))?;
    (object::created(&class.metadata) < object::created(&directory.metadata)).then_some(class)
}

fn is_unedited(class: &StorageClass) -> bool {
    class.provisioner == LOCAL_PROVISIONER
        && class.parameters.iter().flatten().next().is_none()
        && class.reclaim_policy.as_deref() == Some("Delete")
        && class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer")
        && class.mount_options.is_none()
        && class.allowed_topologies.is_none()
        && class.metadata.finalizers.is_none()
}

fn awaits_upgrade(node: &Node) -> bool {
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    let version = info.and_then(|info| release(&info.kubelet_version));
    version.is_some() && version < release(kubus_proto::VERSION)
}

fn reconcile(o: &Observation<'_>, _: &Key) -> Plan {
    let mut plan = Plan::nothing();
    let Some(class) = outdated(o.caches) else { return plan };
    if !o.in_flight.is_empty() || o.caches.nodes.all().iter().any(|node| awaits_upgrade(node)) {
        return plan;
    }
    // Parameters are immutable. If the second step fails, the API server creates the class, as after any deletion.
    let target = Target::exact(&storage_class::ROW, &class.metadata);
    plan.act(Action::Delete { target, grace_seconds: None, propagation: None });
    let metadata = ObjectMeta {
        name: class.metadata.name.clone(),
        labels: class.metadata.labels.clone(),
        annotations: class.metadata.annotations.clone(),
        ..ObjectMeta::default()
    };
    let parameters = Some([(ENFORCE_SIZE.to_owned(), AUTOMATIC.to_owned())].into());
    let object = json!(StorageClass { metadata, parameters, ..StorageClass::clone(&class) });
    plan.act(Action::Create { row: &storage_class::ROW, namespace: String::new(), name: STANDARD.to_owned(), object });
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::Simulation;
    use serde_json::Value;

    /// Creates the classes in this order, with `standard` under the given reclaim policy.
    fn cluster(order: [&str; 2], policy: &str, node_version: &str) -> Simulation {
        let mut cluster = Simulation::new(&[CONTROLLER.name]);
        let status = json!({"nodeInfo": {"kubeletVersion": node_version}});
        cluster.create(&node::ROW, json!({"metadata": {"name": "n1"}, "status": status}));
        for name in order {
            let class = json!({"metadata": {"name": name, "annotations": {"note": "kept"}},
                "provisioner": LOCAL_PROVISIONER, "reclaimPolicy": policy, "volumeBindingMode": "WaitForFirstConsumer"});
            cluster.create(&storage_class::ROW, class);
            cluster.pass(2);
        }
        cluster.settle();
        cluster
    }

    fn class(cluster: &Simulation, name: &str) -> Value {
        cluster.get(&storage_class::ROW, "", name).expect("the class")
    }

    #[test]
    fn released_standard_class_gives_btrfs_once_every_node_is_upgraded() {
        let mut cluster = cluster([STANDARD, DIRECTORY], "Delete", "v1.37.0+kubus.0.6.0");
        assert_eq!(class(&cluster, STANDARD)["parameters"], Value::Null);
        cluster.patch(&node::ROW, "", "n1", json!({"status": {"nodeInfo": {"kubeletVersion": kubus_proto::VERSION}}}));
        cluster.settle();
        assert_eq!(class(&cluster, STANDARD)["parameters"], json!({ENFORCE_SIZE: AUTOMATIC}));
        assert_eq!(class(&cluster, STANDARD)["metadata"]["annotations"]["note"], "kept");
        assert_eq!(class(&cluster, DIRECTORY)["parameters"], Value::Null);
    }

    #[test]
    fn edited_or_replaced_standard_class_stays() {
        for (order, policy) in [([STANDARD, DIRECTORY], "Retain"), ([DIRECTORY, STANDARD], "Delete")] {
            let cluster = cluster(order, policy, kubus_proto::VERSION);
            assert_eq!(class(&cluster, STANDARD)["parameters"], Value::Null, "{order:?} {policy}");
        }
    }
}
