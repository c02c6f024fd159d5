//! `kubus image load` from a workstation that has only a kubeconfig, to hosts with Docker daemons of their own.
#![allow(clippy::unwrap_used)]

use crate::offsite::bucket::Bucket;
use kubus_tests::cluster::program;
use kubus_tests::testbed::{Host, Size, Testbed, command, form_cluster};
use serde_json::json;
use std::net::Ipv4Addr;
use std::process::Command;

/// Runs a script outside the hosts, with the sandbox's Docker daemon.
fn workstation(testbed: &Testbed, script: &str) -> anyhow::Result<String> {
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).current_dir(std::env::temp_dir()).env("KUBUS", program("kubus"));
    shell.env("KUBUS_HOME", "absent").env("no_proxy", "*").env("NO_PROXY", "*");
    command::output(shell.env("KUBECONFIG", testbed.hosts[0].home().join("kubeconfig")))
}

/// Builds `shop:latest` as one layer, loads it, and returns the uploaded megabytes.
fn release(testbed: &Testbed, version: &str) -> f64 {
    let script = format!(
        "echo {version} >shop/version; tar -cC shop . | docker import - shop
        $KUBUS image load shop --as developer 2>log || {{ cat log >&2; exit 1; }}; cat log"
    );
    let output = workstation(testbed, &script).unwrap();
    output.split_once("Uploaded ").expect(&output).1.split(' ').next().unwrap().parse().unwrap()
}

fn expect_version(testbed: &Testbed, host: &Host, pod: &str, version: &str) {
    let overrides = json!({"spec": {"nodeName": host.name}}).to_string();
    let command = "/busybox cat /version; exec /busybox sleep 999";
    testbed
        .kubus(&["run", pod, "--image=shop", "--overrides", &overrides, "--", "/busybox", "sh", "-c", command])
        .unwrap();
    testbed.wait(pod, || Ok(testbed.kubus(&["logs", pod])?.trim() == version)).unwrap();
}

#[test]
fn loaded_image_reaches_present_and_later_nodes() {
    kubus_tests::require::docker();
    let size = Size { control_planes: 1, workers: 2, has_engines: true, ..Size::default() };
    let mut testbed = Testbed::without_cluster(size, program("kubus").parent().unwrap()).unwrap();
    let late = testbed.hosts.pop().unwrap();
    form_cluster(&testbed, Size { workers: 1, ..size }, &[]).unwrap();
    testbed.hosts.push(late);
    let [first, worker, late] = &testbed.hosts[..] else { panic!("three hosts") };
    workstation(&testbed, "mkdir shop; cp $(command -v busybox) shop; head -c 8M /dev/urandom >shop/data").unwrap();

    let bind =
        |role: &str| testbed.kubus(&["create", "clusterrolebinding", role, "--clusterrole", role, "--user=developer"]);
    bind("admin").unwrap();
    let refusal = workstation(&testbed, "! $KUBUS image load shop --as developer 2>&1").unwrap();
    assert!(refusal.contains("system:kubus:image-loader"), "{refusal}");
    bind("system:kubus:image-loader").unwrap();

    assert!(release(&testbed, "one") > 8.0);
    expect_version(&testbed, worker, "old", "one");
    assert!(release(&testbed, "two") < 2.0);
    expect_version(&testbed, worker, "new", "two");

    // The node that took the upload has lost it, so the late one must turn to the other worker.
    let mut find = Command::new("find");
    let deleted = command::output(find.arg(first.home()).args(["-path", "*/loaded-images/*", "-print", "-delete"]));
    assert!(!deleted.unwrap().is_empty());
    testbed.join(late, first, false).unwrap();
    // The image comes without a pod, and after its removal for one.
    let log = late.home().join(format!("logs/nodeagent-{}.log", late.name));
    testbed.wait("the copy", || Ok(std::fs::read_to_string(&log)?.contains("loaded an image"))).unwrap();
    command::output(late.command("docker").args(["rmi", "shop"])).unwrap();
    expect_version(&testbed, late, "late", "two");

    workstation(&testbed, "$KUBUS image remove docker.io/library/shop --as developer").unwrap();
    assert_eq!(testbed.kubus(&["get", "clusterimages", "-o", "name"]).unwrap(), "");
}

#[test]
fn loaded_image_is_backed_up_once_and_returns_with_the_cluster() {
    kubus_tests::require::docker();
    let size = Size { control_planes: 1, workers: 1, has_engines: true, ..Size::default() };
    let testbed = Testbed::without_cluster(size, program("kubus").parent().unwrap()).unwrap();
    let [first, spare] = &testbed.hosts[..] else { panic!("two hosts") };
    let run = |host: &Host, line: &str| host.kubus(&Vec::from_iter(line.split_whitespace()));
    let [a, b, c, _] = first.address.octets();
    let bucket = Bucket::start(Ipv4Addr::new(a, b, c, 254).into());
    let directory = tempfile::tempdir().unwrap();
    let [key, credentials] = ["key", "s3.env"].map(|name| directory.path().join(name).display().to_string());
    std::fs::write(&credentials, "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n").unwrap();
    let recipient = run(first, &format!("backup key {key}")).unwrap();
    let up = format!(
        "up --runtime=docker --address={} --node-name={} --disable=ingress --backup-bucket={} \
         --backup-credentials={credentials} --backup-recipient={recipient} --backup-interval=0 \
         --backup-retention=1 --backup-keep-daily=0 --backup-keep-weekly=0",
        first.address, first.name, bucket.url
    );
    run(first, &up).unwrap();
    run(first, "create clusterrolebinding developer --clusterrole=cluster-admin --user=developer").unwrap();
    workstation(&testbed, "mkdir shop; cp $(command -v busybox) shop").unwrap();
    let upload = || {
        run(first, "backup upload").unwrap();
        Vec::from_iter(bucket.contents().objects.keys().filter(|name| name.starts_with("images/")).cloned())
    };

    release(&testbed, "one");
    let old = upload();
    assert_eq!(old.len(), 1);
    assert_eq!(upload(), old);

    release(&testbed, "two");
    command::output(Command::new("find").arg(first.home()).args(["-path", "*/loaded-images/*", "-delete"])).unwrap();
    let error = format!("{:#}", run(first, "backup upload").unwrap_err());
    assert!(error.contains("the image shop:latest"), "{error}");
    release(&testbed, "two");
    let new = upload();
    assert!(new.len() == 1 && new != old, "{new:?}");

    run(first, "backup check").unwrap();
    let damage_is_reported = |object: &str| {
        bucket.contents().objects.get_mut(object).unwrap()[100] ^= 1;
        for line in ["backup check", "status", "backup check"] {
            let error = format!("{:#}", run(first, line).unwrap_err());
            assert!(error.contains("is damaged") && error.contains(object), "{error}");
        }
    };
    damage_is_reported(&new[0]);
    let mended = upload();
    assert!(mended.len() == 1 && mended != new, "{mended:?}");
    let archive = bucket.contents().objects.keys().rfind(|name| name.contains("/cluster.")).unwrap().clone();
    damage_is_reported(&archive);
    assert_eq!(upload(), mended);
    run(first, "backup check").unwrap();

    let backup = run(first, "get backupledger offsite -o jsonpath={.status.lastBackup}").unwrap();
    first.lose_disk().unwrap();
    let restore = format!(
        "backup restore --replace --bucket={} --bucket-credentials={credentials} --key={key} \
         --backup={backup} --address={}",
        bucket.url, spare.address
    );
    run(spare, &restore).unwrap();
    run(spare, "run shop --image=shop --restart=Never -- /busybox cat /version").unwrap();
    testbed.wait("the pod", || Ok(run(spare, "logs shop")?.trim() == "two")).unwrap();
}
