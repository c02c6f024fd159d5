//! VolumeBinding: restricts a pod to nodes that can reach its volumes, and binds or provisions `WaitForFirstConsumer`
//! claims. <https://kubernetes.io/docs/concepts/storage/storage-classes/#volume-binding-mode>

use super::local_space::{Image, LocalSpace};
use super::{CycleContext, CycleState, PLAIN, Plugin, Rejection};
use crate::cluster_event::ClusterEvent;
use crate::node::NodeInfo;
use crate::pod::{PodClaim, PodInfo};
use crate::storage_cache::Pool;
use crate::volume::{Claim, Class, Volume};
use std::borrow::Cow;
use std::sync::Arc;

const UNBOUND: &str = "pod has unbound immediate PersistentVolumeClaims";
const UNMADE: &str = "waiting for ephemeral volume controller to create the persistentvolumeclaim";
const MOVING: &str = "is being moved to another node; the pod starts when that ends, or soon after it is interrupted";
const ELSEWHERE: &str = "node(s) didn't match PersistentVolume's node affinity";
const NONE_TO_BIND: &str = "node(s) didn't find available persistent volumes to bind";
pub(super) const NO_SPACE: &str = "node(s) did not have enough free storage";

pub(super) const PLUGIN: Plugin =
    Plugin { name: "VolumeBinding", prepare: Some(prepare), filter: Some(filter), helps, ..PLAIN };

/// How a `WaitForFirstConsumer` claim gets its volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeStep {
    /// Provision a volume for the node.
    Make {
        /// The claim.
        claim: Arc<Claim>,
    },
    /// Reserve an existing volume for the claim.
    Keep {
        /// The volume.
        volume: Arc<Volume>,
        /// The claim.
        claim: Arc<Claim>,
    },
}

/// A claim that waits for the pod's node.
#[derive(Debug)]
struct Waiting {
    claim: Arc<Claim>,
    class: Arc<Class>,
    /// The node for which its volume is being provisioned.
    settled: Option<Box<str>>,
    /// Available volumes that match it, smallest first.
    free: Vec<Arc<Volume>>,
    /// The pools with room for it, if its CSI driver publishes their capacity.
    pools: Option<Vec<Arc<Pool>>>,
    /// What a node would create for it, if its size is enforced.
    image: Option<Image>,
}

/// The volumes of a pod with claims.
#[derive(Debug, Default)]
pub(super) struct Volumes {
    bound: Vec<Arc<Volume>>,
    waiting: Vec<Waiting>,
    /// The nodes that have the snapshots that its claims restore.
    source_nodes: Vec<Box<str>>,
    /// Empty unless a waiting claim has an image.
    local_space: LocalSpace,
}

impl Volumes {
    /// How each waiting claim gets a volume on `node`; an error says why one cannot.
    fn choose(&self, node: &NodeInfo) -> Result<Vec<VolumeStep>, Cow<'static, str>> {
        let mut taken: Vec<&str> = Vec::new();
        let mut steps = Vec::new();
        let mut images = Vec::new();
        for Waiting { claim, class, settled, free, pools, image } in &self.waiting {
            if settled.as_ref().is_some_and(|settled| **settled != *node.spec.name) {
                return Err(NONE_TO_BIND.into());
            }
            let fits = |volume: &&Arc<Volume>| !taken.contains(&&*volume.name) && volume.reaches(&node.spec);
            let found = free.iter().find(fits).filter(|_| settled.is_none());
            steps.push(match found {
                Some(volume) => {
                    taken.push(&volume.name);
                    VolumeStep::Keep { volume: volume.clone(), claim: claim.clone() }
                }
                None if !class.reaches(&node.spec) => return Err(NONE_TO_BIND.into()),
                None if pools.as_ref().is_some_and(|pools| !pools.iter().any(|pool| pool.reaches(&node.spec))) => {
                    return Err(NO_SPACE.into());
                }
                None => {
                    images.extend(image.filter(|_| !self.local_space.has_volume(claim)));
                    VolumeStep::Make { claim: claim.clone() }
                }
            });
        }
        self.local_space.shortage(&node.spec.name, &images).map_or(Ok(steps), |shortage| Err(shortage.into()))
    }

    /// The steps for a feasible node.
    pub(super) fn steps(&self, node: &NodeInfo) -> Vec<VolumeStep> {
        self.choose(node).unwrap_or_default()
    }
}

fn prepare(context: &CycleContext<'_>, state: &mut CycleState) -> Result<(), Rejection> {
    let CycleContext { pod, snapshot, .. } = *context;
    if pod.rules.claims.is_empty() {
        return Ok(());
    }
    let object_cache = snapshot.object_cache();
    let mut volumes = Volumes::default();
    for (PodClaim { name, ephemeral }, key) in pod.rules.claims.iter().zip(pod.claim_keys()) {
        let refuse = |why: &str| Err(Rejection::unresolvable(format!("persistentvolumeclaim \"{name}\" {why}")));
        let Some(claim) = object_cache.claims.get(&key) else {
            if *ephemeral {
                return Err(Rejection::unresolvable(format!("{UNMADE} \"{name}\"")));
            }
            return refuse("not found");
        };
        if claim.terminating {
            return refuse("is being deleted");
        }
        // An ephemeral volume must not expose the data of a claim that the pod does not own.
        if *ephemeral && claim.owner.as_deref() != Some(&*pod.uid) {
            let why = format!("PVC {key} was not created for pod {} (pod is not owner)", pod.full_name());
            return Err(Rejection::unresolvable(why));
        }
        if let Some(bound) = &claim.volume {
            match object_cache.volumes.get(bound) {
                Some(volume) if volume.is_held => return refuse(MOVING),
                Some(volume) => volumes.bound.push(volume.clone()),
                None => return refuse(&format!("bound to non-existent persistentvolume \"{bound}\"")),
            }
            continue;
        }
        // A claim that names its volume would release any other volume reserved for it, endlessly.
        let class = object_cache.classes.get(&claim.class).filter(|class| class.waits_for_pod && !claim.is_promised);
        let Some(class) = class else { return Err(Rejection::unresolvable(UNBOUND)) };
        // Two of a pod's volumes can name one claim, which needs only one volume.
        if volumes.waiting.iter().any(|other| other.claim.name == claim.name) {
            continue;
        }
        if let Some(source) = claim.snapshot.as_ref().filter(|_| class.is_local()) {
            match &claim.source_node {
                Some(node) => volumes.source_nodes.push(node.clone()),
                None => {
                    return refuse(&format!("restores the VolumeSnapshot \"{source}\", which is missing or not ready"));
                }
            }
        }
        if let Some(source) = &claim.source {
            // A clone is created where its source is.
            let volume =
                object_cache.claims.get(&format!("{}/{source}", claim.namespace)).and_then(|c| c.volume.as_ref());
            match volume.and_then(|name| object_cache.volumes.get(name)) {
                Some(volume) => volumes.bound.push(volume.clone()),
                None => return refuse(&format!("is a clone of \"{source}\", which is missing or not bound")),
            }
        }
        let all = object_cache.volumes.iter().map(|(_, volume)| volume);
        let mut free: Vec<Arc<Volume>> = all.filter(|volume| volume.suits(claim)).cloned().collect();
        if free.iter().any(|volume| volume.is_reserved()) {
            free.retain(|volume| volume.is_reserved());
        }
        free.sort_by(|a, b| (a.bytes, &a.name).cmp(&(b.bytes, &b.name)));
        // A node that is gone no longer holds the claim.
        let settled = claim.selected_node.clone().filter(|node| snapshot.position(node).is_some());
        let pools = snapshot.storage_cache().pools_for(&class.provisioner, &claim.class, claim.bytes);
        let image = Image::for_claim(snapshot, claim);
        volumes.waiting.push(Waiting { claim: claim.clone(), class: class.clone(), settled, free, pools, image });
    }
    if volumes.waiting.iter().any(|waiting| waiting.image.is_some()) {
        volumes.local_space = LocalSpace::new(snapshot, &pod.claim_keys().collect::<Vec<_>>());
    }
    state.volumes = Some(volumes);
    Ok(())
}

fn filter(state: &CycleState, _: &PodInfo, node: &NodeInfo) -> Result<(), Rejection> {
    let Some(volumes) = &state.volumes else { return Ok(()) };
    let has_data = volumes.bound.iter().all(|volume| volume.reaches(&node.spec))
        && volumes.source_nodes.iter().all(|source| **source == *node.spec.name);
    let mut reasons = (!has_data).then_some(Cow::Borrowed(ELSEWHERE)).into_iter().chain(volumes.choose(node).err());
    match reasons.next() {
        Some(first) => Err(Rejection { more: reasons.collect(), ..Rejection::unresolvable(first) }),
        None => Ok(()),
    }
}

fn helps(_: &PodInfo, event: &ClusterEvent<'_>) -> bool {
    match event {
        // An assumed pod holds space for its claims.
        ClusterEvent::PodRemoved { pod, .. } => !pod.rules.claims.is_empty(),
        _ => matches!(event, ClusterEvent::SurroundingsChanged) || event.changes_topology(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::refusals;
    use super::*;
    use crate::change::Change;
    use crate::fixtures::{PodFixture, cluster, node, pod};
    use crate::object_cache::CacheChange;
    use crate::profile::Profile;
    use crate::snapshot::Snapshot;
    use kubus_proto::storage::CLASS_ANNOTATION;
    use serde_json::{Value, json};

    fn claim(name: &str, class: &str, changes: Value) -> CacheChange {
        let mut claim = json!({"metadata": {"namespace": "default", "name": name, "annotations": {}},
            "spec": {"storageClassName": class, "accessModes": ["ReadWriteOnce"],
                "resources": {"requests": {"storage": "1Gi"}}},
            "status": {"phase": "Pending"}});
        if let Some(volume) = changes["volume"].as_str() {
            claim["spec"]["volumeName"] = json!(volume);
            claim["status"]["phase"] = json!("Bound");
        }
        if let Some(volume) = changes["wants"].as_str() {
            claim["spec"]["volumeName"] = json!(volume);
        }
        if let Some(node) = changes["node"].as_str() {
            claim["metadata"]["annotations"] = json!({"volume.kubernetes.io/selected-node": node});
        }
        if let Some(owner) = changes["owner"].as_str() {
            claim["metadata"]["ownerReferences"] = json!([{"kind": "Pod", "uid": owner, "controller": true}]);
        }
        if let Some(mode) = changes["mode"].as_str() {
            claim["spec"]["volumeMode"] = json!(mode);
        }
        if let Some(class) = changes["older"].as_str() {
            claim["metadata"]["annotations"] = json!({CLASS_ANNOTATION: class});
        }
        CacheChange::Claim(Change::Seen(Claim::read(&serde_json::from_value(claim).expect("claim")).expect("k")))
    }

    fn volume(name: &str, class: &str, size: &str, host: &str) -> CacheChange {
        volume_for(None, name, class, size, host)
    }

    /// One that may be kept for a claim.
    fn volume_for(claim: Option<&str>, name: &str, class: &str, size: &str, host: &str) -> CacheChange {
        let expression = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [host]});
        let reference = claim.map(|name| json!({"namespace": "default", "name": name}));
        let volume = json!({"metadata": {"name": name}, "spec": {"storageClassName": class, "claimRef": reference,
            "accessModes": ["ReadWriteOnce"], "capacity": {"storage": size},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}}},
            "status": {"phase": "Available"}});
        let read = Volume::read(&serde_json::from_value(volume).expect("volume")).expect("named");
        CacheChange::Volume(Change::Seen(read))
    }

    fn class(name: &str, mode: &str, provisioner: &str) -> CacheChange {
        let class = json!({"metadata": {"name": name}, "provisioner": provisioner, "volumeBindingMode": mode});
        CacheChange::Class(Change::Seen(Class::read(&serde_json::from_value(class).expect("class")).expect("n")))
    }

    fn using(claims: &[&str]) -> PodFixture {
        let volumes = claims.iter().map(|c| json!({"name": c, "persistentVolumeClaim": {"claimName": c}}));
        pod("p").spec("volumes", volumes.collect())
    }

    fn with(changes: Vec<CacheChange>) -> Snapshot {
        let mut snapshot = cluster([(node("n1"), vec![]), (node("n2"), vec![])]);
        let classes = [
            class("standard", "WaitForFirstConsumer", "kubus.io/local-path"),
            class("manual", "WaitForFirstConsumer", "kubernetes.io/no-provisioner"),
            class("early", "Immediate", "x/y"),
        ];
        classes.into_iter().chain(changes).for_each(|change| _ = snapshot.observe(change));
        snapshot
    }

    #[test]
    fn pods_go_where_their_volumes_are() {
        for (changes, expected) in [
            (vec![], vec!["all: persistentvolumeclaim \"data\" not found"]),
            (vec![claim("data", "early", json!({}))], vec!["all: pod has unbound immediate PersistentVolumeClaims"]),
            (vec![claim("data", "standard", json!({}))], vec!["", ""]),
            (vec![claim("data", "early", json!({"older": "standard"}))], vec!["", ""]),
            (vec![claim("data", "standard", json!({"node": "n2"}))], vec![NONE_TO_BIND, ""]),
            (vec![claim("data", "standard", json!({"node": "gone"}))], vec!["", ""]),
            (
                vec![claim("data", "early", json!({"volume": "v"}))],
                vec!["all: persistentvolumeclaim \"data\" bound to non-existent persistentvolume \"v\""],
            ),
            (
                vec![claim("data", "early", json!({"volume": "v"})), volume("v", "early", "1Gi", "n1")],
                vec!["", ELSEWHERE],
            ),
            (vec![claim("data", "manual", json!({}))], vec![NONE_TO_BIND, NONE_TO_BIND]),
            (vec![claim("data", "manual", json!({})), volume("v", "manual", "1Gi", "n2")], vec![NONE_TO_BIND, ""]),
            (vec![claim("data", "manual", json!({})), volume("v", "manual", "1Mi", "n2")], vec![NONE_TO_BIND; 2]),
            (
                vec![claim("data", "manual", json!({"mode": "Block"})), volume("v", "manual", "1Gi", "n2")],
                vec![NONE_TO_BIND; 2],
            ),
            (
                vec![claim("data", "manual", json!({"wants": "small"})), volume("v", "manual", "1Gi", "n2")],
                vec!["all: pod has unbound immediate PersistentVolumeClaims"],
            ),
            (
                // The free one does not matter if another is reserved for the claim, whatever its class.
                vec![
                    claim("data", "manual", json!({})),
                    volume("v", "manual", "1Gi", "n1"),
                    volume_for(Some("data"), "kept", "", "1Gi", "n2"),
                ],
                vec![NONE_TO_BIND, ""],
            ),
            (
                vec![claim("data", "manual", json!({})), volume_for(Some("other"), "kept", "manual", "1Gi", "n2")],
                vec![NONE_TO_BIND; 2],
            ),
        ] {
            assert_eq!(refusals(&PLUGIN, &with(changes), &using(&["data"])), expected);
        }
    }

    #[test]
    fn a_pod_waits_for_the_claims_that_are_made_for_it() {
        let wants = pod("p").spec("volumes", json!([{"name": "data", "ephemeral": {}}]));
        let owned = |owner: &str| vec![claim("p-data", "standard", json!({"owner": owner}))];
        for (changes, expected) in [
            (vec![], vec![format!("all: {UNMADE} \"p-data\"")]),
            (
                owned("uid-former-p"),
                vec!["all: PVC default/p-data was not created for pod default/p (pod is not owner)".to_owned()],
            ),
            (owned("uid-p"), vec![String::new(); 2]),
        ] {
            assert_eq!(refusals(&PLUGIN, &with(changes), &wants), expected);
        }
    }

    #[test]
    fn each_claim_gets_a_volume_of_its_own() {
        let one = || vec![claim("a", "manual", json!({})), claim("b", "manual", json!({}))];
        let steps = |volumes: Vec<CacheChange>| -> Option<Vec<String>> {
            let snapshot = with(one().into_iter().chain(volumes).collect());
            let (pod, profile) = (using(&["a", "b"]).info(), Profile::default());
            let mut state = CycleState::default();
            prepare(&CycleContext { pod: &pod, snapshot: &snapshot, profile: &profile }, &mut state)
                .expect("no refusal");
            let steps = state.volumes.expect("claims").choose(&snapshot.nodes()[0]).ok()?;
            let text = |step| match step {
                VolumeStep::Make { claim } => format!("{}: new", claim.name),
                VolumeStep::Keep { volume, claim } => format!("{}: {}", claim.name, volume.name),
            };
            Some(steps.into_iter().map(text).collect())
        };
        let (large, small) = (volume("large", "manual", "9Gi", "n1"), volume("small", "manual", "1Gi", "n1"));
        assert_eq!(steps(vec![large.clone()]), None);
        assert_eq!(steps(vec![large, small]), Some(vec!["a: small".to_owned(), "b: large".to_owned()]));
    }
}
