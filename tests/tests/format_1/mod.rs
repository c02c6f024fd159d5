//! A home and a backup that d658b4f wrote. Their Secrets are encrypted with a key of 32 zero bytes.
#![allow(clippy::unwrap_used)]

use kubus_tests::Cluster;
use kubus_tests::testbed::command::output;
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;

/// Runs `script` beside the fixtures, with `path` as `$0`.
fn unpack(script: &str, path: &Path) -> String {
    output(
        Command::new("sh")
            .args(["-c", script])
            .arg(path)
            .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/format_1")),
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

fn assert_whole(cluster: &Cluster) {
    let list = cluster.json("kubus get cm,secret,deploy,svc,cj,role,widgets -n kept -l kept=yes");
    let found = list["items"].as_array().unwrap().iter().map(|item| {
        json!({"kind": item["kind"], "name": item["metadata"]["name"], "uid": item["metadata"]["uid"],
            "spec": item["spec"], "data": item["data"], "rules": item["rules"]})
    });
    let expected = unpack("xz -dc objects.jsonl.xz", cluster.home());
    assert_eq!(found.collect::<Vec<_>>(), expected.lines().map(|line| line.parse().unwrap()).collect::<Vec<Value>>());
}

#[test]
fn a_home_opens_whole_and_a_newer_one_is_refused() {
    let prepare = |home: &Path| {
        write_key(home);
        unpack(r#"tar -xf store.tar.xz -C "$0""#, home);
    };
    let cluster = Cluster::up_prepared(prepare, &[]);
    assert_whole(&cluster);
    cluster.run("kubus restart");
    assert_whole(&cluster);

    let spec = std::fs::read_to_string(cluster.home().join("cluster.json")).unwrap();
    cluster.manifest("cluster.json", &spec.replace(r#""format": 2"#, r#""format": 3"#));
    assert!(cluster.fails("kubus up").contains("home directory has format 3"));
    cluster.manifest("cluster.json", &spec);
}

#[test]
fn a_backup_is_restored_whole() {
    let file = std::env::temp_dir().join("format-1.backup");
    unpack(r#"xz -dc backup.xz >"$0""#, &file);
    assert_whole(&Cluster::up_prepared(write_key, &["--runtime=sim", "--restore", file.to_str().unwrap()]));
}
