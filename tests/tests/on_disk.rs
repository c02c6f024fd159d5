//! What a cluster leaves on its disks: no Secret that can be read, and a log of who did what.
#![allow(clippy::unwrap_used)]

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_client::Api;
use kubus_tests::Cluster;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// Stands in a Secret.
const HIDDEN: &str = "correct-horse-battery-staple";
/// The same as the API shows it.
const ENCODED: &str = "Y29ycmVjdC1ob3JzZS1iYXR0ZXJ5LXN0YXBsZQ==";
/// Stands in a ConfigMap.
const OPEN: &str = "to-be-or-not-to-be";
const SOON: Duration = Duration::from_secs(30);

/// Whether a text is in any file below a folder.
fn is_in(folder: &Path, text: &str) -> bool {
    std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).any(|path| {
        if path.is_dir() {
            return is_in(&path, text);
        }
        std::fs::read(&path).unwrap().windows(text.len()).any(|window| window == text.as_bytes())
    })
}

/// The events of the audit log that a request left, waited for.
fn audited(cluster: &Cluster, what: &str, wanted: impl Fn(&Value) -> bool) -> Vec<Value> {
    cluster.wait(what, SOON, || {
        let log = std::fs::read_to_string(cluster.home().join("logs/apiserver-1-audit.log")).unwrap_or_default();
        // The last line may be half there.
        let events = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let found: Vec<Value> = events.filter(&wanted).collect();
        (!found.is_empty()).then_some(found)
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_are_encrypted_and_their_readers_are_noted() {
    let cluster = Cluster::up(&["--runtime", "sim", "--nodes", "0"]);
    let data = cluster.home().join("data");
    let https = cluster.https(1);
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": {"k": HIDDEN}});
    let headers = ["content-type: application/json", "audit-id: made-by-a-test"];
    let made = https.ask("POST", SECRETS, &headers, secret.to_string()).await;
    assert_eq!((made.code, made.header("audit-id")), (201, "made-by-a-test"));
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": {"k": OPEN}});
    https.create(CONFIG_MAPS, &map).await;

    // Who made it, over HTTPS and over the bus, who looked at it, and who was let in with nothing.
    let event = audited(&cluster, "the create", |event| event["auditID"] == "made-by-a-test").remove(0);
    assert_eq!(event["user"]["username"], "kubernetes-admin");
    assert_eq!((&event["level"], &event["stage"]), (&json!("Metadata"), &json!("ResponseComplete")));
    assert_eq!((&event["verb"], &event["responseStatus"]["code"]), (&json!("create"), &json!(201)));
    let reference = json!({"resource": "secrets", "namespace": "default", "name": "s", "apiVersion": "v1"});
    assert_eq!((&event["objectRef"], &event["sourceIPs"]), (&reference, &json!(["127.0.0.1"])));
    assert_eq!(event["annotations"]["authorization.k8s.io/decision"], "allow");
    cluster.run("kubus get secret s");
    let by_bus = |event: &Value| event["user"]["username"] == "admin" && event["objectRef"] == reference;
    assert_eq!(audited(&cluster, "a look at the secret", by_bus)[0]["verb"], "get");
    let stranger = cluster.https(1).showing(None);
    assert_eq!(stranger.ask("GET", SECRETS, &["audit-id: a-stranger"], "").await.code, 403);
    let event = audited(&cluster, "the refusal", |event| event["auditID"] == "a-stranger").remove(0);
    assert_eq!(
        (&event["user"]["username"], &event["responseStatus"]["reason"]),
        (&json!("system:anonymous"), &json!("Forbidden"))
    );
    assert_eq!(event["annotations"]["authorization.k8s.io/decision"], "forbid");

    // A new key: everything is written anew under it.
    let keys = cluster.home().join("pki/encryption.yaml");
    let first = std::fs::read_to_string(&keys).unwrap();
    cluster.run("kubus up --rotate-encryption-key");
    assert_ne!(std::fs::read_to_string(&keys).unwrap(), first);
    let shown = || cluster.json("kubus get secret s")["data"]["k"].clone();
    assert_eq!(shown(), ENCODED);
    cluster.run("kubus down");
    for text in [HIDDEN, ENCODED] {
        assert!(!is_in(&data, text) && !is_in(&cluster.home().join("logs"), text), "the secret can be read as {text}");
    }
    assert!(is_in(&data, OPEN), "a ConfigMap is looked for in the wrong place");

    // Without its key the store is refused, and is still good once the key is back.
    let right = std::fs::read_to_string(&keys).unwrap();
    std::fs::write(&keys, &first).unwrap();
    let said = cluster.fails("kubus up");
    let expected = format!("that is not in {}, which has key1 (", keys.display());
    assert!(
        said.contains("cannot read the store of apiserver 1: it is encrypted with a key") && said.contains(&expected),
        "{said}"
    );
    cluster.run("kubus down");
    std::fs::write(&keys, right).unwrap();
    cluster.run("kubus up");
    assert_eq!(shown(), ENCODED);
}

/// Makes numbered objects one after another while `work` is done; how many there were before and after it.
fn while_counting(cluster: &Cluster, work: impl FnOnce()) -> (usize, usize) {
    let (count, stop) = (AtomicUsize::new(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            tokio::runtime::Runtime::new().unwrap().block_on(async {
                let objects = Api::<ConfigMap>::namespaced(&cluster.bus().await, "default");
                while !stop.load(Ordering::SeqCst) {
                    let name = Some(format!("number-{}", count.load(Ordering::SeqCst)));
                    let object =
                        ConfigMap { metadata: ObjectMeta { name, ..ObjectMeta::default() }, ..ConfigMap::default() };
                    objects.create(&object).await.unwrap();
                    count.fetch_add(1, Ordering::SeqCst);
                }
            });
        });
        cluster.wait("numbers", SOON, || (count.load(Ordering::SeqCst) > 20).then_some(()));
        let before = count.load(Ordering::SeqCst);
        work();
        // One may have been written whose answer is on its way.
        let after = count.load(Ordering::SeqCst) + 1;
        stop.store(true, Ordering::SeqCst);
        (before, after)
    })
}

/// Those of the numbered objects that a cluster has.
fn numbers(cluster: &Cluster) -> BTreeSet<usize> {
    let list = cluster.json("kubectl get configmaps");
    let names = list["items"].as_array().unwrap().iter().filter_map(|object| object["metadata"]["name"].as_str());
    names.filter_map(|name| name.strip_prefix("number-")?.parse().ok()).collect()
}

#[test]
fn a_cluster_begins_with_the_backup_of_another() {
    let size = ["--control-planes", "3", "--nodes", "1", "--runtime", "sim"];
    let old = Cluster::up(&size);
    old.run("kubectl create secret generic password --from-literal=word=Sesame");
    old.run("kubectl create deployment web --image=nginx --replicas=2");
    old.wait_for("kubectl get deployment web --no-headers", SOON, |out| out.contains("2/2"));
    let file = old.manifest("backup", "");
    let counted = while_counting(&old, || drop(old.run(&format!("kubus backup create {file}"))));
    let backup = std::fs::read(&file).expect("a backup");
    assert!(!backup.windows(6).any(|part| part == b"Sesame"), "a Secret stands in the backup in plain");
    old.run("kubectl delete secret password");

    let keys = old.home().join("pki/encryption.yaml");
    let restored = |home: &std::path::Path| {
        std::fs::create_dir_all(home.join("pki")).expect("a home");
        std::fs::copy(&keys, home.join("pki/encryption.yaml")).expect("the keys");
    };
    let new = Cluster::up_prepared(restored, &[&size[..], &["--restore", &file, "--replace"]].concat());
    assert_eq!(new.run("kubectl get secret password -o go-template={{.data.word}}"), "U2VzYW1l");
    new.wait_for("kubectl get deployment web --no-headers", SOON, |out| out.contains("2/2"));
    // What was written while the backup was made is there up to one moment, and nothing after it.
    let kept = numbers(&new);
    assert!(kept.iter().copied().eq(0..kept.len()), "some are missing: {kept:?}");
    assert!(kept.len() >= counted.0 && kept.len() <= counted.1, "{} of {counted:?}", kept.len());
    // A revision that the old cluster gave after the backup means nothing here.
    let version = |cluster: &Cluster| -> u64 {
        let list = cluster.json("kubectl get --raw /api/v1/configmaps");
        list["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).expect("a version")
    };
    assert!(version(&new) > version(&old) + 1_000_000);
    // Whoever falls behind gets what the backup held, too.
    new.signal("apiserver-2", nix::sys::signal::Signal::SIGKILL);
    new.run("kubectl create configmap later --from-literal=a=b");
    new.run("kubus up");
    new.run("kubectl get configmap later");
}
