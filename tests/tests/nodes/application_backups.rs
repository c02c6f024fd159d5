//! Backups that take a pod's claims together, and that one application cannot spoil for the others.

use super::sized_volumes::sized_claim;
use super::*;
use crate::offsite::bucket::Bucket;

const CLAIMS: [&str; 2] = ["data", "wal"];

/// Also returns the flags with which a new cluster finds the bucket.
fn cluster_with_bucket(bucket: &Bucket) -> (Cluster, String) {
    let cluster = cluster(&["--disable=ingress"]);
    let class = json!({"metadata": {"name": "sized"}, "parameters": {"enforceSize": "true"}});
    create(&cluster, &merged(cluster.json("kubus get storageclass standard"), class));
    let [key, credentials] = ["key", "s3.env"].map(|name| sandbox_path("TMPDIR").join(name).display().to_string());
    std::fs::write(&credentials, "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n").unwrap();
    let recipient = cluster.run(&format!("kubus backup key {key}"));
    cluster.run(&format!(
        "kubus up --backup-bucket={} --backup-credentials={credentials} \
         --backup-interval=0 --backup-retention=100 --backup-recipient={}",
        bucket.url,
        recipient.trim()
    ));
    (cluster, format!("--bucket={} --bucket-credentials={credentials} --key={key}", bucket.url))
}

/// Runs `postgres.sh` with the machine's PostgreSQL, on the claims whose names end with `suffix`.
fn postgres_pod(mode: &str, suffix: &str) -> Value {
    let volumes = CLAIMS.map(|name| merged(json!({"name": name}), claimed(&format!("{name}{suffix}"))));
    let mounts = CLAIMS.map(|name| json!({"name": name, "mountPath": format!("/{name}")}));
    let more = json!({"args": ["sh", mode], "volumeMounts": mounts});
    let mut pod = pod(mode, &[container("c", include_str!("postgres.sh"), more)], json!({"volumes": volumes}));
    kubus_tests::tools::add_to_pod(&mut pod["spec"], "pg_amcheck");
    pod
}

/// Checks that the database starts, is intact, and has every row up to `committed`.
fn check(cluster: &Cluster, suffix: &str, committed: u64) {
    create(cluster, &postgres_pod("check", suffix));
    cluster.wait_for("kubus get pod check", LIMIT, |row| row.contains("Completed") || row.contains("Error"));
    let log = cluster.run("kubus logs check");
    let rows = log.lines().find_map(|line| line.strip_prefix("intact ")?.split_once('|'));
    let (count, highest) = rows.unwrap_or_else(|| panic!("{log}"));
    assert!(count == highest && count.parse::<u64>().unwrap() >= committed, "{committed} rows were committed: {log}");
    println!("data{suffix}: {count} rows, of which {committed} were committed before the backup");
    cluster.run("kubus delete pod check");
}

/// `KUBUS_CASES` is the number of backups.
#[test]
fn postgresql_on_two_claims_starts_from_every_backup_in_a_new_cluster() {
    let count: usize = std::env::var("KUBUS_CASES").map_or(3, |count| count.parse().unwrap());
    let bucket = Bucket::start([127, 0, 0, 1].into());
    let (cluster, bucket_flags) = cluster_with_bucket(&bucket);
    CLAIMS.iter().for_each(|name| _ = create(&cluster, &sized_claim(name, "sized", "256Mi", json!({}))));
    create(&cluster, &postgres_pod("write", ""));

    let mut committed = 0;
    let mut backups = Vec::new();
    for _ in 0..count {
        let query = "kubus exec write -- psql -h /wal -U test -qAtc 'SELECT count(*) FROM orders' postgres";
        let has_grown = |rows: &str| rows.trim().parse().is_ok_and(|rows: u64| rows > committed);
        committed = cluster.wait_for(query, 2 * LIMIT, has_grown).trim().parse().unwrap();
        cluster.run("kubus backup upload");
        let [data, wal] = CLAIMS
            .map(|name| cluster.json(&format!("kubus get claimbackup {name}"))["status"]["restorePoints"][0].take());
        assert!(data == wal && data["pointInTime"] == true, "{data} {wal}");
        backups.push((data["time"].as_str().unwrap().to_owned(), committed));
    }
    println!(
        "{}",
        cluster.run(r#"kubus get clusterbackups -o 'jsonpath={range .items[*]}{.status.log[0]}{"\n"}{end}'"#)
    );

    cluster.run("kubus down --purge");
    cluster.run(&format!("kubus backup restore {bucket_flags} --replace --all-volumes"));
    cluster.run("kubus delete pod write --ignore-not-found");
    check(&cluster, "", committed);
    for (number, (time, committed)) in backups[..count - 1].iter().enumerate() {
        for name in CLAIMS {
            cluster.run(&format!("kubus volume restore {name} --at={time} --into={name}-{number}"));
        }
        check(&cluster, &format!("-{number}"), *committed);
        cluster.run(&format!("kubus delete pvc data-{number} wal-{number}"));
        cluster.run(&format!("kubus volume purge data-{number} wal-{number}"));
    }
}

#[test]
fn directory_that_changes_is_backed_up_at_one_moment_or_makes_the_backup_partial() {
    let bucket = Bucket::start([127, 0, 0, 1].into());
    let (cluster, _) = cluster_with_bucket(&bucket);
    CLAIMS.iter().for_each(|name| _ = create(&cluster, &sized_claim(name, "directory", "1Mi", json!({}))));
    let script = "trap exit TERM; while sleep 0.01; do for n in a z; do echo row >>/v/$n; done; done";
    create(&cluster, &pod_with_volume("alone", script, claimed("data"), json!({})));
    reaches(&cluster, "alone", "Running");
    cluster.wait_for("kubus exec alone -- ls /v", LIMIT, |files| files.contains('z'));
    cluster.run("kubus backup upload");
    shows(&cluster, "claimbackup/data", ".status.restorePoints[0].pointInTime", "true");
    cluster.run("kubus volume restore data --into=copy");
    let compare = "echo $(($(busybox wc -l </v/a) - $(busybox wc -l </v/z)))";
    let lead = output_of(&cluster, &pod_with_volume("compare", compare, claimed("copy"), json!({})));
    assert!(["0", "1"].contains(&lead.trim()), "{lead}");

    // Two directories have no common last pass.
    let volumes = CLAIMS.map(|name| merged(json!({"name": name}), claimed(name)));
    let mounts = CLAIMS.map(|name| json!({"name": name, "mountPath": format!("/{name}")}));
    let idle = container("c", IDLE, json!({"volumeMounts": mounts}));
    create(&cluster, &pod("both", &[idle], json!({"volumes": volumes})));
    reaches(&cluster, "both", "Running");
    let error = cluster.fails("kubus backup upload");
    assert!(error.contains("a consistent copy of the claim default/data"), "{error}");
    assert!(error.contains("kubus volume convert data -n default"), "{error}");
    let events = cluster.run("kubus get events --field-selector=involvedObject.name=data");
    assert!(events.contains("BackupNotPointInTime"), "{events}");
    shows(&cluster, "claimbackup/data", ".status.restorePoints[0].pointInTime", "false");
    cluster.run("kubus annotate pod alone kubus.io/backup-before=true");
    cluster.run("kubus backup upload");
}

#[test]
fn probes_of_a_paused_pod_do_not_count() {
    let cluster = cluster(&["--disable=ingress"]);
    let probe = json!({"httpGet": {"port": 8080, "path": "/hostname"}, "periodSeconds": 1, "failureThreshold": 4});
    let server = container("c", "exec busybox httpd -f -p 8080 -h /etc", json!({"livenessProbe": probe}));
    create(&cluster, &pod("web", &[server], json!({})));
    reaches(&cluster, "web", "Running");
    let uid = cluster.run("kubus get pod web -o jsonpath={.metadata.uid}");
    let freeze = |v1: &str, v2: &str| {
        for (file, value) in [("freezer.state", v1), ("cgroup.freeze", v2)] {
            // Other tests' cgroups vanish meanwhile, so its exit status says nothing.
            let pattern = format!("*/pod{}/{file}", uid.trim());
            let find = std::process::Command::new("find").args(["/sys/fs/cgroup", "-path", &pattern]).output();
            let found = String::from_utf8(find.expect("find runs").stdout).expect("paths");
            found.lines().for_each(|path| std::fs::write(path, value).expect("the freezer takes it"));
        }
    };
    freeze("FROZEN", "1");
    let counts = "kubus get events --field-selector=reason=Unhealthy -o jsonpath={.items[*].count}";
    cluster.wait_for(counts, LIMIT, |counts| {
        counts.split(' ').any(|count| count.trim().parse().is_ok_and(|n: u32| n > 5))
    });
    freeze("THAWED", "0");
    let events = cluster.run("kubus get events");
    assert!(events.contains("paused for a backup") && !events.contains("Killing"), "{events}");
}

#[test]
fn troubled_claims_are_reported_and_cost_the_others_nothing() {
    let bucket = Bucket::start([127, 0, 0, 1].into());
    let (cluster, _) = cluster_with_bucket(&bucket);
    for (name, class, script) in
        [("frozen", "sized", IDLE), ("crashing", "directory", "exit 1"), ("live", "directory", IDLE)]
    {
        create(&cluster, &sized_claim(name, class, "256Mi", json!({})));
        let mut pod = pod_with_volume(name, script, claimed(name), json!({"restartPolicy": "Always"}));
        pod["spec"]["containers"][0]["securityContext"] = json!({"capabilities": {"add": ["SYS_ADMIN"]}});
        create(&cluster, &pod);
    }
    let directory = sandbox_path("TMPDIR").join("manual");
    std::fs::create_dir(&directory).and_then(|()| std::fs::write(directory.join("photo"), "pixels")).unwrap();
    for (name, source) in [
        ("manual", json!({"hostPath": {"path": directory}})),
        ("foreign", json!({"nfs": {"server": "nas", "path": "/"}})),
    ] {
        let spec = json!({"storageClassName": name, "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"]});
        let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}});
        create(&cluster, &merged(volume, json!({"spec": merged(spec, source)})));
        create(&cluster, &sized_claim(name, name, "1Gi", json!({})));
        shows(&cluster, &format!("pvc/{name}"), ".status.phase", "Bound");
    }
    ["frozen", "crashing", "live"].iter().for_each(|name| reaches(&cluster, name, "Running"));
    // Only the claim's own image may be frozen.
    assert!(cluster.run("kubus exec frozen -- cat /proc/mounts").contains(" /v btrfs "));
    cluster.run(
        "kubus annotate pod frozen 'kubus.io/backup-before=busybox fsfreeze --freeze /v' \
         'kubus.io/backup-after=busybox fsfreeze --unfreeze /v'",
    );
    cluster.run("kubus annotate pod crashing kubus.io/backup-before=false");

    cluster.run("kubus backup upload");
    cluster.run("kubus exec frozen -- touch /v/row");
    let status = String::from_utf8(cluster.kubus(&["status"]).stdout).unwrap();
    assert!(status.contains("Kubus cannot back up: default/foreign\n"), "{status}");
    for (claim, warning) in
        [("frozen", "remove fsfreeze"), ("crashing", "BackupCommandSkipped"), ("foreign", "BackupSkipped")]
    {
        let events = cluster.run(&format!("kubus get events --field-selector=involvedObject.name={claim}"));
        assert!(events.contains(warning), "{events}");
    }

    assert!(cluster.fails("kubus volume restore manual --overwrite").contains("--into"));
    cluster.run("kubus volume restore manual --into copy");
    assert_eq!(output_of(&cluster, &pod_with_volume("copy", "cat /v/photo", claimed("copy"), json!({}))), "pixels");

    cluster.run("kubus annotate pod live kubus.io/backup-before=false");
    assert!(cluster.fails("kubus backup upload").contains("lacks the claim default/live"));
    cluster.run("kubus up --backup-interval=1h");
    shows(&cluster, "clusterbackups", ".items[*].status.log", "Kept the last backup");
    assert_eq!(cluster.run("kubus backup list").matches("Partial").count(), 1);
    cluster.run("kubus annotate pod live kubus.io/backup-before-");
    cluster.wait_for("kubus backup list", 2 * LIMIT, |list| list.matches("Complete").count() == 2);
}
