//! The homes, backups, buckets and logs of earlier releases still work, and a build names its version and commit.
//!
//! Each directory holds what that release wrote. Its Secrets are encrypted with a key of 32 zero bytes, and a
//! bucket's contents come with their recovery key.
#![allow(clippy::unwrap_used)]

mod own_kinds;
mod settings;
mod standbys;
mod volumes;

use crate::offsite::bucket::Bucket;
use kubus_tests::cluster::program;
use kubus_tests::testbed::command::output;
use kubus_tests::{Cluster, images};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const RELEASES: [&str; 6] = ["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0"];
const LIMIT: Duration = Duration::from_secs(90);

/// Runs `script` beside the fixtures of a release, with `path` as `$0`.
fn unpack(release: &str, script: &str, path: &Path) -> String {
    output(
        Command::new("sh")
            .args(["-c", script])
            .arg(path)
            .current_dir(format!("{}/tests/releases/{release}", env!("CARGO_MANIFEST_DIR"))),
    )
    .unwrap()
}

fn write_key(home: &Path) {
    let keys = json!([{"name": "key1", "secret": "A".repeat(43) + "="}]);
    let configuration = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [{"aesgcm": {"keys": keys}}]}]});
    std::fs::create_dir_all(home.join("pki")).unwrap();
    std::fs::write(home.join("pki/encryption.yaml"), configuration.to_string()).unwrap();
}

fn open_home(release: &str, flags: &[&str]) -> Cluster {
    let prepare = |home: &Path| {
        write_key(home);
        unpack(release, r#"tar -xf store.tar.xz -C "$0""#, home);
    };
    Cluster::up_prepared(prepare, flags)
}

/// Serves what a release has uploaded.
struct ReleasedBucket {
    bucket: Bucket,
    /// Has the recovery key and the credentials.
    files: tempfile::TempDir,
}

impl ReleasedBucket {
    fn start(release: &str, archive: &str) -> Self {
        let files = tempfile::tempdir().unwrap();
        let bucket = Bucket::start([127, 0, 0, 1].into());
        let names = unpack(release, &format!(r#"tar -xvf {archive} -C "$0""#), files.path());
        for name in names.lines().filter(|name| !name.ends_with('/') && *name != "recovery.key") {
            bucket.contents().objects.insert(name.to_owned(), std::fs::read(files.path().join(name)).unwrap());
        }
        std::fs::write(files.path().join("s3.env"), "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n").unwrap();
        Self { bucket, files }
    }

    fn restore(&self, home: &Path, flags: &str) {
        let run = |trust: Option<String>| {
            let mut command = Command::new(program("kubus"));
            command.args(["backup", "restore", "--bucket", &self.bucket.url]).args(trust);
            command.arg("--bucket-credentials").arg(self.files.path().join("s3.env"));
            command.arg("--key").arg(self.files.path().join("recovery.key"));
            output(command.args(flags.split(' ')).env("KUBUS_HOME", home))
        };
        if !home.join("cluster.json").exists() {
            // This machine did not upload these backups, so the command asks for their signer or an unsigned one's name.
            let refusal = format!("{:#}", run(None).unwrap_err());
            let after = |text: &str| refusal.split_once(text)?.1.split([',', ' ', '\n']).next();
            let signer = after("is signed by ").map(|signer| format!("--signer={signer}"));
            run(Some(signer.unwrap_or_else(|| format!("--backup={}", after("pass --backup ").expect(&refusal)))))
                .unwrap();
        } else {
            run(None).unwrap();
        }
    }
}

fn wait_for_orders(cluster: &Cluster, pod: &str, orders: u32) {
    cluster.wait_for(&format!("kubus exec {pod} -- cat /data/orders"), LIMIT, |found| found == format!("{orders}\n"));
}

fn assert_whole(release: &str, cluster: &Cluster) {
    let list = cluster.json("kubus get cm,secret,deploy,svc,cj,role,widgets -n kept -l kept=yes");
    let found = list["items"].as_array().unwrap().iter().map(|item| {
        json!({"kind": item["kind"], "name": item["metadata"]["name"], "uid": item["metadata"]["uid"],
            "spec": item["spec"], "data": item["data"], "rules": item["rules"]})
    });
    let expected = unpack(release, "xz -dc objects.jsonl.xz", cluster.home());
    assert_eq!(found.collect::<Vec<_>>(), expected.lines().map(|line| line.parse().unwrap()).collect::<Vec<Value>>());
}

#[test]
fn a_home_opens_whole_and_a_newer_one_is_refused() {
    for release in RELEASES {
        let cluster = open_home(release, &[]);
        assert_whole(release, &cluster);
        cluster.run("kubus restart");
        assert_whole(release, &cluster);

        let spec = std::fs::read_to_string(cluster.home().join("cluster.json")).unwrap();
        cluster.manifest("cluster.json", &spec.replace(r#""format": 2"#, r#""format": 3"#));
        assert!(cluster.fails("kubus up").contains("home directory has format 3"));
        cluster.manifest("cluster.json", &spec);
    }
}

#[test]
fn a_backup_is_restored_whole() {
    for release in RELEASES {
        let file = std::env::temp_dir().join("release.backup");
        unpack(release, r#"xz -dc backup.xz >"$0""#, &file);
        assert_whole(
            release,
            &Cluster::up_prepared(write_key, &["--runtime=sim", "--restore", file.to_str().unwrap(), "--replace"]),
        );
    }
}

#[test]
fn a_bucket_is_restored_with_the_released_command_and_stored_logs_are_found() {
    images::ensure();
    ["0.3.0", "0.4.0"].into_iter().for_each(restore_bucket_and_logs);
}

fn restore_bucket_and_logs(release: &str) {
    let released = ReleasedBucket::start(release, "bucket.tar.xz");
    let prepare = |home: &Path| {
        unpack(release, r#"mkdir -p "$0"; tar -xf logs.tar.xz -C "$0""#, home);
        released.restore(home, "--drill -- --disable=none --node-arguments=--log-retention=36500d");
    };
    let cluster = Cluster::up_prepared(prepare, &[]);
    wait_for_orders(&cluster, "db", 42);
    assert_eq!(cluster.run("kubus logs --search ^order.(1|60000)$ --since 36500d").lines().count(), 2);

    cluster.fails("kubus backup upload");
    released.restore(cluster.home(), "--replace");
    wait_for_orders(&cluster, "db", 42);
    cluster.run("kubus backup upload");
    let list = cluster.run("kubus backup list");
    let clusters: Vec<_> =
        list.lines().filter_map(|line| line.split_once(" Complete")?.0.trim().split('-').next_back()).collect();
    // The overdue scheduled backup is one more if it ended before the pod was back.
    assert!(matches!(clusters.len(), 2 | 3) && clusters.iter().all(|cluster| *cluster == clusters[0]), "{list}");
    cluster.run("kubus status");
}

#[test]
fn version_status_and_api_name_the_same_commit() {
    let cluster = Cluster::up(&["--runtime=sim"]);
    let versions = cluster.json("kubus version");
    let commit = versions["serverVersion"]["gitCommit"].as_str().unwrap();
    assert_eq!(versions["clientVersion"]["gitCommit"], commit);
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    if root.join(".git").exists() {
        assert_eq!(output(Command::new("git").args(["rev-parse", "HEAD"]).current_dir(root)).unwrap().trim(), commit);
    }
    let version = format!("{} (commit {})\n", kubus_proto::VERSION, commit.get(..12).unwrap_or("unknown"));
    for name in ["kubus", "kubus-nodeagent"] {
        assert_eq!(output(Command::new(program(name)).arg("--version")).unwrap(), format!("{name} {version}"));
    }
    let status = cluster.run("kubus status");
    assert!(status.starts_with(&format!("kubus {version}")), "{status}");
    // As in `kubus status | head -1`.
    let (_, closed_pipe) = std::io::pipe().unwrap();
    assert!(cluster.command(&["status"]).stdout(closed_pipe).status().unwrap().success());
}
