//! Scenarios for the limits of a node's volumes. The verdicts on CSI objects follow kube-scheduler 1.34.

use crate::change::Change;
use crate::decision::Decision;
use crate::explain::{Explainer, csi_change};
use crate::fixtures::{PodFixture, node, pod};
use crate::node::NodeSpec;
use crate::object_cache::{CacheChange, ObjectCache};
use crate::scheduler::Scheduler;
use crate::storage_cache::StorageChange;
use crate::volume::{Claim, Class, SELECTED_NODE, Volume};
use kubus_proto::local_data::MOVING_TO;
use kubus_proto::local_snapshots::SOURCE_NODE;
use kubus_proto::sized_volumes::{CAPACITY, Capacity, EXPAND_TO, FORMAT};
use kubus_proto::storage::{HOSTNAME, LOCAL_PROVISIONER};
use serde_json::{Value, from_value, json};

const GIBIBYTE: u64 = 1 << 30;
const FITS: &str = "fits on n1";
const EXCEEDED: &str = "node(s) exceed max volume count";
const NO_SPACE: &str = "node(s) did not have enough free storage";
/// Longer than a pod's backoff, and shorter than the time after which every pod is retried.
const STEP_MS: u64 = 11_000;

/// A scheduler and its clock.
struct Bed {
    scheduler: Scheduler,
    now_ms: u64,
}

impl Bed {
    fn new(objects: &[Value]) -> Self {
        let mut bed = Self { scheduler: Scheduler::default(), now_ms: 0 };
        ObjectCache::nothing().into_iter().for_each(|change| bed.scheduler.observe_object(change, 0));
        bed.scheduler.observe_storage(StorageChange::Pool(Change::Listed), 0);
        bed.scheduler.observe_node(Change::Listed, 0);
        bed.scheduler.observe_pod(Change::Listed, 0);
        objects.iter().for_each(|object| bed.see(object));
        bed
    }

    fn see(&mut self, object: &Value) {
        fn typed<T: serde::de::DeserializeOwned>(object: &Value) -> T {
            kubus_client::stored::from_value(object).expect("an object of its kind")
        }
        let Self { scheduler, now_ms } = self;
        let change = match object["kind"].as_str().expect("a kind") {
            "PersistentVolumeClaim" => CacheChange::Claim(Change::Seen(Claim::read(&typed(object)).expect("named"))),
            "PersistentVolume" => CacheChange::Volume(Change::Seen(Volume::read(&typed(object)).expect("named"))),
            "StorageClass" => CacheChange::Class(Change::Seen(Class::read(&typed(object)).expect("named"))),
            "Pod" => {
                return scheduler.observe_pod(Change::Seen(PodFixture { json: object.clone() }.observed()), *now_ms);
            }
            "Node" => {
                let spec = NodeSpec::read(&typed(object)).expect("named");
                if let Some(capacity) = Capacity::from_node(&typed(object)) {
                    let change = Change::Seen((spec.name.clone(), capacity));
                    scheduler.observe_storage(StorageChange::LocalCapacity(change), *now_ms);
                }
                return scheduler.observe_node(Change::Seen(spec), *now_ms);
            }
            kind => return scheduler.observe_storage(csi_change(kind, object).expect("a CSI object"), *now_ms),
        };
        scheduler.observe_object(change, *now_ms);
    }

    /// The decisions after a while; of a refusal, the reasons.
    fn decide(&mut self) -> Vec<String> {
        self.now_ms += STEP_MS;
        let text = |decision| match decision {
            Decision::Bind { node, .. } | Decision::PrepareVolumes { node, .. } => format!("fits on {node}"),
            Decision::Evict { victims, .. } => format!("evicts {}", victims[0].name),
            Decision::Refuse { message, .. } => {
                let (_, reasons) = message.split_once("available: ").expect("a summary");
                let reasons = reasons.split(" preemption: ").next().unwrap_or_default();
                reasons.trim_start_matches("1 ").trim_end_matches('.').to_owned()
            }
        };
        self.scheduler.decide(self.now_ms, 1, 100).into_iter().map(text).collect()
    }
}

/// The scheduler's verdict on a pod with these claims, in a cluster of one node. `kubus why` must agree.
fn verdict(objects: &[Value], claims: &[&str]) -> String {
    let pod = using("p", claims).json;
    let mut explainer = Explainer::default();
    explainer.add("CSIStorageCapacity", &[]);
    let mut bed = Bed::new(objects);
    objects.iter().for_each(|object| explainer.add(object["kind"].as_str().expect("a kind"), &[object]));
    bed.see(&pod);
    let verdict = bed.decide().concat();
    let against = explainer.ask(&from_value(pod).expect("a pod")).remove(0).against;
    assert_eq!(if against.is_empty() { FITS.to_owned() } else { against.join(", 1 ") }, verdict);
    verdict
}

fn with(mut object: Value, path: &[&str], value: Value) -> Value {
    *path.iter().fold(&mut object, |parent, key| &mut parent[key]) = value;
    object
}

fn annotated(object: Value, key: &str, value: &str) -> Value {
    with(object, &["metadata", "annotations", key], json!(value))
}

fn plain_node(name: &str) -> Value {
    with(node(name).0, &["kind"], json!("Node"))
}

fn using(name: &str, claims: &[&str]) -> PodFixture {
    let volume = |(index, claim)| json!({"name": format!("v{index}"), "persistentVolumeClaim": {"claimName": claim}});
    let fixture = pod(name).spec("volumes", claims.iter().enumerate().map(volume).collect());
    PodFixture { json: with(fixture.json, &["kind"], json!("Pod")) }
}

fn class(provisioner: &str) -> Value {
    json!({"kind": "StorageClass", "metadata": {"name": "class"}, "provisioner": provisioner,
        "volumeBindingMode": "WaitForFirstConsumer"})
}

fn claim(name: &str, size: &str) -> Value {
    json!({"kind": "PersistentVolumeClaim", "metadata": {"namespace": "default", "name": name, "uid": name},
        "spec": {"storageClassName": "class", "resources": {"requests": {"storage": size}}}})
}

fn bound(claim: Value) -> Value {
    let name = claim["metadata"]["name"].clone();
    with(with(claim, &["spec", "volumeName"], name), &["status", "phase"], json!("Bound"))
}

fn csi_volume(name: &str) -> Value {
    json!({"kind": "PersistentVolume", "metadata": {"name": name},
        "spec": {"storageClassName": "class", "capacity": {"storage": "1Gi"}, "csi": {"driver": "d", "volumeHandle": name}}})
}

fn limit(driver: &str, count: i32) -> Value {
    json!({"kind": "CSINode", "metadata": {"name": "n1"},
        "spec": {"drivers": [{"name": driver, "nodeID": "1", "allocatable": {"count": count}}]}})
}

/// A node, the bound claims `a` and `b` and the unbound `x` and `y` of the driver `d`, and `more`.
fn csi_cluster(more: &[Value]) -> Vec<Value> {
    let mut objects = vec![plain_node("n1"), class("d"), claim("x", "1Gi"), claim("y", "1Gi")];
    for name in ["a", "b"] {
        objects.push(with(csi_volume(name), &["status", "phase"], json!("Bound")));
        objects.push(bound(claim(name, "1Gi")));
    }
    [&objects, more].concat()
}

fn attachment(volume: &str) -> Value {
    json!({"kind": "VolumeAttachment", "metadata": {"name": volume},
        "spec": {"attacher": "d", "nodeName": "n1", "source": {"persistentVolumeName": volume}}})
}

#[test]
fn volume_limit_counts_each_volume_of_a_driver_once() {
    let user = using("user", &["a"]).on("n1").json;
    for (more, claims, expected) in [
        (vec![], &["a", "b"][..], FITS),
        (vec![limit("other", 0)], &["a"], FITS),
        (vec![limit("d", 0)], &["a"], EXCEEDED),
        (vec![limit("d", 1)], &["a", "a"], FITS),
        (vec![limit("d", 1)], &["x", "y"], EXCEEDED),
        (vec![limit("d", 1), user.clone()], &["a"], FITS),
        (vec![limit("d", 1), user.clone()], &["b"], EXCEEDED),
        (vec![limit("d", 1), attachment("a")], &["b"], EXCEEDED),
        (vec![limit("d", 2), attachment("a"), user], &["b"], FITS),
    ] {
        assert_eq!(verdict(&csi_cluster(&more), claims), expected, "{more:?} {claims:?}");
    }
}

#[test]
fn pod_over_the_volume_limit_waits_for_a_detachment_or_preempts() {
    let mut bed = Bed::new(&csi_cluster(&[limit("d", 1), attachment("a"), using("p", &["b"]).json]));
    assert_eq!(bed.decide(), [EXCEEDED]);
    assert_eq!(bed.decide(), [""; 0]);
    bed.scheduler.observe_storage(StorageChange::Attachment(Change::Gone("a".into())), bed.now_ms);
    assert_eq!(bed.decide(), [FITS]);
    bed.see(&using("p", &["b"]).on("n1").json);
    bed.see(&using("important", &["a"]).priority(10).json);
    assert_eq!(bed.decide(), [EXCEEDED, "evicts p"]);
}

fn tracked_driver() -> Value {
    json!({"kind": "CSIDriver", "metadata": {"name": "d"}, "spec": {"storageCapacity": true}})
}

#[test]
fn tracked_driver_needs_a_pool_that_reaches_the_node_and_has_room() {
    let here = json!({"matchLabels": {HOSTNAME: "n1"}});
    for (topology, class, capacity, largest, expected) in [
        (&here, "class", Some("1Gi"), None, FITS),
        (&here, "class", Some("1023Mi"), None, NO_SPACE),
        (&here, "class", Some("9Gi"), Some("1Mi"), NO_SPACE),
        (&here, "class", Some("1Mi"), Some("2Gi"), FITS),
        (&here, "class", None, None, NO_SPACE),
        (&here, "other", Some("9Gi"), None, NO_SPACE),
        (&json!({}), "class", Some("9Gi"), None, FITS),
        (&Value::Null, "class", Some("9Gi"), None, NO_SPACE),
        (&json!({"matchLabels": {HOSTNAME: "n2"}}), "class", Some("9Gi"), None, NO_SPACE),
    ] {
        let pool = json!({"kind": "CSIStorageCapacity", "metadata": {"namespace": "a", "name": "pool"},
            "storageClassName": class, "nodeTopology": topology, "capacity": capacity, "maximumVolumeSize": largest});
        // The claims are not added up: a pool may stand for several disks.
        assert_eq!(verdict(&csi_cluster(&[tracked_driver(), pool.clone()]), &["x", "y"]), expected, "{pool}");
    }
    assert_eq!(verdict(&csi_cluster(&[tracked_driver()]), &["x"]), NO_SPACE);
    assert_eq!(verdict(&csi_cluster(&[tracked_driver()]), &["a"]), FITS);
    assert_eq!(verdict(&csi_cluster(&[with(tracked_driver(), &["spec"], json!({}))]), &["x"]), FITS);
}

#[test]
fn scheduling_waits_for_the_csi_lists() {
    let mut bed = Bed::new(&csi_cluster(&[using("p", &["x"]).json]));
    bed.scheduler.observe_storage(StorageChange::CsiAwaited, 0);
    assert_eq!(bed.decide(), [""; 0]);
}

#[test]
fn volume_must_have_the_attributes_class_of_the_claim() {
    let none = "node(s) didn't find available persistent volumes to bind";
    for (of_volume, of_claim, expected) in [
        (Some("gold"), Some("gold"), FITS),
        (Some("gold"), None, none),
        (None, Some("gold"), none),
        (None, Some(""), FITS),
    ] {
        let path = ["spec", "volumeAttributesClassName"];
        let volume = with(csi_volume("v"), &path, json!(of_volume));
        let claim = with(claim("x", "1Gi"), &path, json!(of_claim));
        assert_eq!(
            verdict(&[plain_node("n1"), class("kubernetes.io/no-provisioner"), volume, claim], &["x"]),
            expected
        );
    }
}

fn sized_class() -> Value {
    with(class(LOCAL_PROVISIONER), &["parameters", "enforceSize"], json!("true"))
}

fn node_with_space(gibibytes: u64, deleted: u64) -> Value {
    let capacity = json!({"bytes": gibibytes * GIBIBYTE, "deletedBytes": deleted * GIBIBYTE, "formats": ["btrfs"]});
    annotated(with(plain_node("n1"), &["metadata", "labels", HOSTNAME], json!("host")), CAPACITY, &capacity.to_string())
}

/// The volume of the claim `name`.
fn sized_volume(name: &str, size: &str, hostname: &str) -> Value {
    let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [hostname]}]});
    json!({"kind": "PersistentVolume", "metadata": {"name": name, "annotations": {FORMAT: "btrfs"}},
        "spec": {"capacity": {"storage": size}, "local": {"path": "/v.sized"},
            "claimRef": {"namespace": "default", "name": name, "uid": name},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}})
}

#[test]
fn a_pod_is_placed_without_backoff_when_its_volume_has_moved() {
    let held = annotated(sized_volume("x", "1Gi", "elsewhere"), MOVING_TO, "n1");
    let pod = using("p", &["x"]).json;
    let mut bed = Bed::new(&[node_with_space(3, 0), sized_class(), bound(claim("x", "1Gi")), held, pod]);
    assert_ne!(bed.decide(), [FITS]);
    bed.see(&sized_volume("x", "1Gi", "host"));
    assert!(matches!(bed.scheduler.decide(bed.now_ms, 1, 100)[..], [Decision::Bind { .. }]));
}

#[test]
fn sized_claim_fits_where_its_image_does() {
    let selected = |name, size| annotated(claim(name, size), SELECTED_NODE, "n1");
    let short = |amounts: &str| format!("{NO_SPACE} (2Gi requested, {amounts})");
    let fits = || FITS.to_owned();
    let one = sized_volume("other", "1Gi", "host");
    for (more, expected) in [
        (vec![one.clone()], fits()),
        (vec![sized_volume("other", "2Gi", "host")], short("1Gi free")),
        (vec![sized_volume("other", "2Gi", "elsewhere")], fits()),
        (vec![annotated(sized_volume("other", "2Gi", "elsewhere"), MOVING_TO, "n1")], short("1Gi free")),
        (vec![annotated(one.clone(), EXPAND_TO, &(4 * GIBIBYTE).to_string())], short("0 free")),
        (vec![claim("other", "2Gi")], fits()),
        (vec![selected("other", "2Gi")], short("1Gi free")),
        (vec![bound(selected("other", "2Gi"))], short("1Gi free")),
        (vec![with(selected("other", "2Gi"), &["status", "phase"], json!("Lost"))], fits()),
        (vec![one.clone(), selected("tiny", "1Mi")], short("1792Mi free")),
        // A claim and its volume count once.
        (vec![one, selected("other", "1Gi")], fits()),
        (vec![selected("x", "2Gi")], fits()),
        (vec![selected("x", "2Gi"), sized_volume("x", "2Gi", "host")], fits()),
        (vec![node_with_space(1, 1)], short("1Gi free; `kubus volume purge` can free 1Gi")),
        (vec![node_with_space(0, 1)], short("0 free")),
        (
            vec![with(claim("x", "1Gi"), &["spec", "volumeMode"], json!("Block"))],
            "node(s) lack the tools or the kernel support for block volumes".to_owned(),
        ),
    ] {
        let objects = [&[node_with_space(3, 0), sized_class(), claim("x", "2Gi")], &more[..]].concat();
        assert_eq!(verdict(&objects, &["x"]), expected, "{more:?}");
    }
    let two = [node_with_space(3, 0), sized_class(), claim("x", "2Gi"), claim("y", "2Gi")];
    assert_eq!(verdict(&two, &["x", "y"]), format!("{NO_SPACE} (4Gi requested, 3Gi free)"));
    assert_eq!(verdict(&two, &["x", "x"]), FITS);
    let on_plain_node = |class| verdict(&[plain_node("n1"), class, claim("x", "2Gi")], &["x"]);
    assert_eq!(on_plain_node(sized_class()), "node(s) cannot create volumes with an enforced size");
    assert_eq!(on_plain_node(class(LOCAL_PROVISIONER)), FITS);
}

#[test]
fn thin_claim_needs_a_node_with_btrfs_if_the_cluster_has_one() {
    let thin_class = with(class(LOCAL_PROVISIONER), &["parameters", "enforceSize"], json!("auto"));
    let node = |name, formats: &[&str]| annotated(plain_node(name), CAPACITY, &json!({"formats": formats}).to_string());
    let on_first = |nodes: &[Value]| verdict(&[nodes, &[thin_class.clone(), claim("x", "2Gi")]].concat(), &["x"]);
    assert_eq!(on_first(&[node("n1", &[])]), FITS);
    assert_eq!(on_first(&[node_with_space(0, 0), sized_volume("other", "2Gi", "host")]), FITS);
    let cordoned = with(node("n2", &["btrfs"]), &["spec", "unschedulable"], json!(true));
    let mut bed = Bed::new(&[node("n1", &[]), cordoned, thin_class.clone(), claim("x", "2Gi")]);
    bed.see(&using("p", &["x"]).json);
    let refusal = bed.decide().concat();
    assert!(refusal.contains("lack the tools or the kernel support for btrfs"), "{refusal}");
}

#[test]
fn last_space_goes_to_one_pod_and_the_other_is_retried_when_there_is_more() {
    let releases: [fn(&mut Bed); 2] = [
        |bed| bed.see(&node_with_space(4, 0)),
        |bed| bed.scheduler.observe_pod(Change::Gone("uid-a".into()), bed.now_ms),
    ];
    for release in releases {
        let mut bed = Bed::new(&[node_with_space(3, 0), sized_class(), claim("x", "2Gi"), claim("y", "2Gi")]);
        bed.see(&using("a", &["x"]).priority(1).json);
        bed.see(&using("b", &["y"]).json);
        assert_eq!(bed.decide(), [FITS.to_owned(), format!("{NO_SPACE} (2Gi requested, 1Gi free)")]);
        assert_eq!(bed.decide(), [""; 0]);
        release(&mut bed);
        assert_eq!(bed.decide(), [FITS]);
    }
}

#[test]
fn restored_local_claim_waits_for_the_node_of_its_snapshot() {
    let source = json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "monday"});
    let restored = with(claim("x", "1Gi"), &["spec", "dataSource"], source);
    assert_eq!(verdict(&[plain_node("n1"), class("d"), restored.clone()], &["x"]), FITS);
    for node in ["n1", "n2"] {
        let mut bed = Bed::new(&[plain_node("n1"), plain_node("n2"), class(LOCAL_PROVISIONER), restored.clone()]);
        bed.see(&using("p", &["x"]).json);
        let waiting =
            r#"persistentvolumeclaim "x" restores the VolumeSnapshot "monday", which is missing or not ready"#;
        assert_eq!(bed.decide(), [waiting]);
        bed.see(&annotated(restored.clone(), SOURCE_NODE, node));
        assert_eq!(bed.decide(), [format!("fits on {node}")]);
    }
}
