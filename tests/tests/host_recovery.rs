//! Recovery and credentials in a cluster of several hosts.
#![allow(clippy::unwrap_used)]

use jiff::Timestamp;
use kubus_client::{Bus, BusError, Credentials, bus_token};
use kubus_tests::cluster::program;
use kubus_tests::testbed;
use kubus_tests::testbed::command::{output, run};
use kubus_tests::testbed::{Host, Link, Size, Testbed};
use std::path::PathBuf;
use std::process::Command;

fn testbed(control_planes: u8, flags: &[&str]) -> Testbed {
    Testbed::up_with(Size { control_planes, workers: 1, ..Size::default() }, program("kubus").parent().unwrap(), flags)
        .unwrap()
}

#[track_caller]
fn kubus(host: &Host, line: &str) -> String {
    host.kubus(&line.split_whitespace().collect::<Vec<_>>()).unwrap()
}

fn admin_key(host: &Host) -> Credentials {
    Credentials::load(&host.home().join("credentials/admin.json")).unwrap()
}

fn node_key(host: &Host) -> Credentials {
    Credentials::load(&host.home().join(format!("credentials/node:{}.json", host.name))).unwrap()
}

fn copy_kubeconfig(host: &Host) -> PathBuf {
    let copy = host.folder.join("copied-kubeconfig");
    std::fs::copy(host.home().join("kubeconfig"), &copy).unwrap();
    copy
}

fn kubectl(config: PathBuf, server: &Host) -> anyhow::Result<String> {
    let server = format!("--server=https://{}:6443", server.address);
    output(
        Command::new("kubectl-1.37")
            .args(["get", "--raw=/api/v1/nodes", &server])
            .env("KUBECONFIG", config)
            .env("NO_PROXY", "*"),
    )
}

/// Waits until the NATS server of each of `hosts` refuses `key`.
fn await_refusal(testbed: &Testbed, key: &Credentials, hosts: &[&Host]) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for host in hosts {
        let key = Credentials { servers: vec![format!("tls://{}:4222", host.address)], ..key.clone() };
        let is_refused = || Ok(matches!(runtime.block_on(Bus::connect(&key)), Err(BusError::Refused { .. })));
        testbed.wait(&format!("the refusal of {key:?}"), is_refused).unwrap();
    }
}

/// Waits until the agent on `worker` runs a new pod.
fn runs_a_pod(testbed: &Testbed, admin: &Host, worker: &Host, name: &str) {
    kubus(admin, &format!(r#"run {name} --image=nginx --overrides={{"spec":{{"nodeName":"{}"}}}}"#, worker.name));
    testbed.wait(name, || Ok(admin.kubus(&["get", "pod", name])?.contains("Running"))).unwrap();
}

/// Waits until the cluster knows the keys of the control plane on `host`.
fn await_registration(testbed: &Testbed, host: &Host) {
    let key = bus_token::public_key(&admin_key(host).token).unwrap();
    testbed.wait("its keys", || Ok(testbed.kubus(&["get", "--raw=/kubus/credentials"])?.contains(&key))).unwrap();
}

/// Whether the configuration that `host` has written for its NATS server revokes `key`.
fn has_revoked(host: &Host, key: &Credentials) -> bool {
    let revoked = std::fs::read_to_string(host.home().join("pki/revoked-keys")).unwrap_or_default();
    revoked.contains(&bus_token::public_key(&key.token).unwrap())
}

/// Whether the supervisor of `host` no longer competes for the API address.
fn has_yielded(host: &Host) -> bool {
    host.supervisor_log().contains("recovered without this host has it")
}

fn join_again(worker: &Host, through: &Host) {
    kubus(worker, kubus(through, "token create").trim_start_matches("kubus"));
}

#[test]
fn a_survivor_recovers_and_refuses_the_old_members() {
    let testbed = testbed(3, &[]);
    let [first, second, survivor, worker] = &testbed.hosts[..] else { panic!("four hosts") };
    await_registration(&testbed, second);
    let [a, b, c, _] = first.address.octets();
    let api_address = format!("{a}.{b}.{c}.100");
    kubus(first, &format!("up --api-address {api_address}"));
    for host in [second, survivor] {
        let knows_address = || Ok(host.kubus(&["status"])?.contains(&api_address));
        testbed.wait("the API address on every control plane", knows_address).unwrap();
    }
    kubus(first, "create configmap before");
    testbed.wait("replication", || Ok(kubus(first, "member list").matches(" 0 ").count() == 3)).unwrap();
    assert!(survivor.kubus(&["recover"]).unwrap_err().to_string().contains("has a quorum"));
    testbed::block_port(survivor, 6222).unwrap();
    testbed
        .wait("the blocked port in the status", || {
            let status = survivor.kubus(&["status"]).unwrap_or_else(|error| error.to_string());
            assert!(!status.contains("kubus recover") && !status.contains("member remove"), "{status}");
            Ok(status.contains("but not on 6222"))
        })
        .unwrap();
    let link =
        format!("to {} ({}): it responds on port 4222, 6443, 7222, but not on 6222", survivor.name, survivor.address);
    let names_link = || Ok(worker.kubus(&["status"]).is_err_and(|error| error.to_string().contains(&link)));
    testbed.wait("the link in a worker's status", names_link).unwrap();
    let refusal = survivor.kubus(&["recover"]).unwrap_err().to_string();
    assert!(refusal.contains(&format!("({}) responds on 4222, 6443, 7222, but not", first.address)), "{refusal}");
    [first, second].iter().for_each(|host| host.power_off().unwrap());
    survivor.set_link(&Link::default()).unwrap();
    kubus(survivor, "backup create without-quorum");
    let refusal = survivor.kubus(&["recover", "--lost=1"]).unwrap_err().to_string();
    assert!(refusal.contains("--lost 1,2"), "{refusal}");
    kubus(survivor, "recover --lost 1,2");
    assert!(has_revoked(survivor, &admin_key(second)));
    kubus(survivor, "create configmap after");
    runs_a_pod(&testbed, survivor, worker, "recovered");
    await_refusal(&testbed, &admin_key(second), &[survivor]);

    [first, second].iter().for_each(|host| host.power_on().unwrap());
    testbed
        .wait("the old quorum", || first.kubus(&["label", "configmap", "before", "stale=yes"]).map(|_| true))
        .unwrap();
    assert!(!kubus(survivor, "get configmap before after --show-labels").contains("stale"));
    let names_split = || Ok(first.kubus(&["status"]).is_err_and(|error| error.to_string().contains("is split")));
    testbed.wait("the split in the status", names_split).unwrap();
    let only_survivor_has_address = || {
        let holders = testbed.hosts.iter().filter(|host| host.has_address(&api_address).unwrap());
        Ok(holders.map(|host| &host.name).eq([&survivor.name]) && [first, second].into_iter().all(has_yielded))
    };
    testbed.wait("the dropped hosts to leave the API address", only_survivor_has_address).unwrap();
    let volume = first.home().join(format!("data/nodeagent-{}/local-volumes/shop_data_1", first.name));
    std::fs::create_dir_all(&volume).unwrap();
    let refusal = first.kubus(&["leave", "--force"]).unwrap_err().to_string();
    assert!(refusal.contains("claim shop/data"), "{refusal}");
    // The old API server on `second` keeps looking for a NATS server at this address.
    let join = kubus(survivor, "token create --control-plane");
    kubus(first, &format!("{} --node-name {} --stage prepare", join.trim_start_matches("kubus"), first.name));
    assert!(has_revoked(first, &admin_key(second)), "before any process starts");
    testbed.join(first, survivor, true).unwrap();
    let members = kubus(first, "member list");
    assert_eq!(members.matches("Healthy").count(), 2, "{members}");
    kubus(first, "get configmap after");
    assert!(volume.exists() && !kubus(first, "get configmap before --show-labels").contains("stale"));

    testbed.join(second, survivor, false).unwrap();
    assert!(!second.home().join("pki/ca.key").exists(), "a worker has none of the cluster's keys");
    runs_a_pod(&testbed, survivor, second, "demoted");
}

#[test]
fn removed_and_rotated_credentials_stop_working_everywhere() {
    let testbed = testbed(3, &[]);
    let [first, second, third, worker] = &testbed.hosts[..] else { panic!("four hosts") };
    [second, third].iter().for_each(|host| await_registration(&testbed, host));
    let repeated = messages(third, kubus(first, "token create --control-plane").trim().trim_start_matches("kubus "));
    assert!(repeated.contains("already joined"), "{repeated}");
    runs_a_pod(&testbed, first, worker, "joined");
    let (runtime, old) = (tokio::runtime::Runtime::new().unwrap(), node_key(worker));
    let connected = runtime.block_on(Bus::connect(&old)).unwrap();
    kubus(first, &format!("delete node {}", worker.name));
    let deleted = std::time::Instant::now();
    await_refusal(&testbed, &old, &[first, second, third]);
    println!("revoked on three servers after {:?}", deleted.elapsed());
    testbed.wait("the open connection to be closed", || Ok(!connected.is_connected())).unwrap();
    assert!(!kubus(first, "get nodes").contains(&worker.name));

    let line = kubus(first, "token create");
    let (token, before) = (line.split_whitespace().last().unwrap(), kubus(second, "token list").lines().count());
    kubus(second, &format!("token delete {token}"));
    assert_eq!(kubus(third, "token list").lines().count(), before - 1);
    assert!(worker.kubus(&["join", token]).unwrap_err().to_string().contains("was deleted"));

    for (host, operator, line) in [(second, second, "rotate admin"), (third, first, "member remove 3")] {
        let (key, config) = (admin_key(host), copy_kubeconfig(host));
        kubectl(config.clone(), first).unwrap();
        kubus(operator, line);
        await_refusal(&testbed, &key, &[first, second]);
        assert!(kubectl(config, first).unwrap_err().to_string().contains("Unauthorized"), "{line}");
    }

    // Its own NATS server accepts it until it learns of the revocation.
    kubus(third, "down");
    let refusal = third.kubus(&["leave"]).unwrap_err().to_string();
    assert!(refusal.contains("once member 3 is removed"), "{refusal}");

    let old = admin_key(first);
    kubus(first, "token create");
    kubus(first, "rotate ca");
    kubus(second, &format!("rotate ca --from {}/pki", first.home().display()));
    let authority = admin_key(first).certificate_authority;
    await_refusal(&testbed, &Credentials { certificate_authority: authority.clone(), ..old }, &[first, second]);
    let published = || first.kubus(&["get", "configmap", "kube-root-ca.crt", r"-o=jsonpath={.data.ca\.crt}"]);
    testbed.wait("the new CA for pods", || Ok(published()? == authority)).unwrap();
    kubectl(copy_kubeconfig(second), first).unwrap();
    assert_eq!(kubus(second, "token list").lines().count(), 1, "only the heading");
    join_again(worker, second);
    runs_a_pod(&testbed, first, worker, "rotated");
}

#[test]
fn credentials_renew_while_running_and_after_expiry() {
    let testbed = testbed(1, &["--credential-lifetime=20s"]);
    let [control, worker] = &testbed.hosts[..] else { panic!("two hosts") };
    testbed.wait("an expiring token", || Ok(bus_token::expiry(&node_key(worker).token).is_some())).unwrap();
    let processes = || {
        [
            control.process("apiserver-1").unwrap(),
            control.process("nats-1").unwrap(),
            worker.process("nodeagent-sim").unwrap(),
        ]
    };
    let before = processes();
    await_refusal(&testbed, &node_key(worker), &[control]);
    runs_a_pod(&testbed, control, worker, "renewed");
    kubus(control, &format!("delete node {}", control.name));
    let has_role = || Ok(control.kubus(&["get", "node", &control.name])?.contains("control-plane"));
    testbed.wait("the role of a node that registers again", has_role).unwrap();
    kubectl(copy_kubeconfig(control), control).unwrap();
    assert_eq!(processes(), before);

    [control, worker].iter().for_each(|host| host.power_off().unwrap());
    let expiry = bus_token::expiry(&admin_key(control).token).max(bus_token::expiry(&node_key(worker).token)).unwrap();
    testbed.wait("the expiry", || Ok(Timestamp::now().as_second() > expiry.as_second())).unwrap();
    [worker, control].iter().for_each(|host| host.power_on().unwrap());
    testbed.wait("the control plane", || control.kubus(&["status"]).map(|_| true)).unwrap();
    runs_a_pod(&testbed, control, worker, "restarted");
}

#[test]
fn hosts_change_their_addresses() {
    let testbed = testbed(2, &[]);
    let [first, second, worker] = &testbed.hosts[..] else { panic!("three hosts") };
    let knows_second =
        || Ok(std::fs::read_to_string(first.home().join("cluster.json"))?.contains(&second.address.to_string()));
    testbed.wait("the list of control planes", knows_second).unwrap();
    let copy = worker.folder.join("copy");
    std::fs::create_dir(&copy).unwrap();
    let files = ["cluster.json", "credentials", "pki"].map(|name| first.home().join(name));
    output(Command::new("cp").arg("-a").args(files).arg(&copy)).unwrap();
    let moved = ["up", "--address", &worker.address.to_string()];
    let refusal = output(worker.command("kubus").args(moved).env("KUBUS_HOME", &copy)).unwrap_err().to_string();
    assert!(refusal.contains(&format!("member 1 is running at {}", first.address)), "{refusal}");
    for host in [first, worker] {
        let (name, old, new) = (&host.name, host.address, format!("{}0", host.address));
        run(&format!("ip -n {name} address del {old}/24 dev eth0")).unwrap();
        run(&format!("ip -n {name} address add {new}/24 dev eth0")).unwrap();
        kubus(host, &format!("up --address {new}"));
    }
    let members = kubus(second, "member list");
    assert!(members.contains(&format!("{}0 ", first.address)) && members.matches("Healthy").count() == 2, "{members}");
    runs_a_pod(&testbed, first, worker, "moved");
}

/// Runs a command that must succeed, and returns its stderr.
fn messages(host: &Host, line: &str) -> String {
    let output = host.command("kubus").args(line.split(' ')).output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{line}: {text}");
    text
}

#[test]
fn a_clock_jump_keeps_history_and_a_restore_keeps_revoked_keys() {
    let testbed = testbed(1, &[]);
    let [first, worker] = &testbed.hosts[..] else { panic!("two hosts") };
    kubus(first, "create serviceaccount leaked --request-timeout=30s");
    kubus(first, "create rolebinding revoked --clusterrole=view --user=jane");
    kubus(first, "create configmap old --request-timeout=30s");
    kubus(first, "delete configmap old");
    first.set_clock(300 * 86_400).unwrap();
    let problem = format!("the clock of {} is 300d ahead", first.name);
    let is_named = |error: anyhow::Error| error.to_string().contains(&problem);
    testbed.wait("the wrong clock", || Ok(first.kubus(&["status"]).is_err_and(is_named))).unwrap();
    kubus(first, "create configmap meanwhile");
    kubus(first, "backup create earlier");
    first.set_clock(0).unwrap();
    testbed.wait("the correction", || Ok(first.kubus(&["status"])?.contains("was 300d ahead until"))).unwrap();

    let old = node_key(worker);
    let account = "get serviceaccount leaked -o jsonpath={.metadata.uid}";
    let leaked = kubus(first, account);
    kubus(first, "delete serviceaccount leaked");
    kubus(first, "delete rolebinding revoked");
    kubus(first, &format!("delete node {}", worker.name));
    await_refusal(&testbed, &old, &[first]);
    kubus(first, "down");
    let report = messages(first, "recover --backup earlier");
    let node = &worker.name;
    for line in [
        &format!("a key of node {node}"),
        &format!("delete nodes/{node}"),
        "serviceaccounts/leaked -n default is created again",
    ] {
        assert!(report.contains(line), "{report}");
    }
    await_refusal(&testbed, &old, &[first]);
    let registry: serde_json::Value = serde_json::from_str(&kubus(first, "get --raw=/kubus/credentials")).unwrap();
    assert_eq!(registry[bus_token::public_key(&old.token).unwrap()]["revoked"], true);

    assert_ne!(kubus(first, account), leaked);
    assert_eq!(kubus(first, "get rolebinding revoked --ignore-not-found"), "");
    kubus(first, "undo rolebinding/revoked");

    // The backup was taken with the wrong clock.
    kubus(first, "undo configmap/old");
    let history: serde_json::Value =
        serde_json::from_str(&kubus(first, "history configmap/meanwhile -o json")).unwrap();
    let date: Timestamp = history["items"][0]["time"].as_str().unwrap().parse().unwrap();
    assert!((0..600).contains(&Timestamp::now().duration_since(date).as_secs()), "{date}");
}
