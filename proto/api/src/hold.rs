//! A hold keeps the pods of a copy from reaching anything outside it.
//!
//! An annotation of the namespace records the hold, because the namespace's own users cannot change that. The controller
//! manager turns it into a snapshot in `kube-system`, from which nodes learn of the hold and of the copy's addresses.

use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyPeer, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use kubus_proto::network_policy::snapshot;

/// The annotation, whose value is `true` during a hold.
pub const HELD: &str = "kubus.io/held";
/// The hold of this namespace is that of a drill: it applies to every pod, and ends at the cluster's boundary.
pub const WHOLE_CLUSTER: &str = "kube-system";
/// The name of [`policy`], which no stored object can have.
pub const POLICY_NAME: &str = "(hold)";

/// Whether the namespace with this metadata is held.
pub fn is_held(namespace: &ObjectMeta) -> bool {
    namespace.annotations.as_ref().and_then(|annotations| annotations.get(HELD)).is_some_and(|value| value == "true")
}

/// What the pods of a held namespace may reach. Only its snapshot is stored.
pub fn policy(namespace: &str) -> NetworkPolicy {
    let neighbors = NetworkPolicyPeer { pod_selector: Some(LabelSelector::default()), ..NetworkPolicyPeer::default() };
    let metadata = ObjectMeta {
        namespace: Some(namespace.to_owned()),
        name: Some(POLICY_NAME.to_owned()),
        uid: Some(format!("hold-{namespace}")),
        ..ObjectMeta::default()
    };
    let spec = NetworkPolicySpec {
        policy_types: Some(vec!["Egress".to_owned()]),
        egress: Some(vec![NetworkPolicyEgressRule { to: Some(vec![neighbors]), ports: None }]),
        ..NetworkPolicySpec::default()
    };
    NetworkPolicy { metadata, spec: Some(spec) }
}

/// The namespace and name of the snapshot of a namespace's hold.
pub fn snapshot_key(namespace: &str) -> (String, String) {
    (snapshot::NAMESPACE.to_owned(), snapshot::name(&policy(namespace)))
}
