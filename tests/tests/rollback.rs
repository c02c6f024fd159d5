//! `kubus upgrade` with an archive that is broken, over a connection that breaks. Needs root.
#![allow(clippy::unwrap_used)]

use kubus_tests::cluster::program;
use kubus_tests::testbed::{Host, Size, Testbed, command};
use nix::sys::signal::Signal;
use std::path::Path;
use std::process::{Command, Stdio};

/// Its NATS server passes the trial and then exits. The padding makes the transfer last.
const PACK: &str = r#"
    mkdir release; ln -s "$1" release/kubus; cp "$2" release; head -c 20000000 /dev/urandom >release/padding
    printf '#!/bin/sh\n[ "$1" = --version ] && echo nats-server: v2.15.1 && exit\nsleep 0.2; echo no good; exit 1\n' >release/nats-server
    chmod +x release/nats-server; tar -c release | gzip -1 >release.tar.gz; sha256sum release.tar.gz >SHA256SUMS"#;

fn received_bytes(host: &Host) -> u64 {
    std::fs::read_to_string(format!("/sys/class/net/{}/statistics/tx_bytes", host.name))
        .unwrap()
        .trim()
        .parse()
        .unwrap()
}

#[test]
fn transfer_resumes_and_a_host_whose_processes_exit_goes_back() {
    let size = Size { control_planes: 1, workers: 1, ..Size::default() };
    let testbed = Testbed::up(size, program("kubus").parent().unwrap()).unwrap();
    let [first, worker] = &testbed.hosts[..] else { panic!("two hosts") };
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/vm/host.sh");
    let mut pack = Command::new("sh");
    command::output(pack.args(["-ec", PACK, "sh"]).arg(program("kubus")).arg(script).current_dir(&first.folder))
        .unwrap();
    let agent = worker.process("nodeagent-sim").unwrap();
    let shape = |action: &str| command::run(&format!("tc qdisc {}", action.replace("LINK", &worker.name))).unwrap();
    shape("replace dev LINK root tbf rate 40mbit burst 64kb latency 50ms");

    let before = received_bytes(worker);
    let upgrade = first.command("kubus").args(["upgrade", "release.tar.gz"]).stderr(Stdio::piped()).spawn().unwrap();
    testbed.wait("the transfer to the worker", || Ok(received_bytes(worker) > before + 3_000_000)).unwrap();
    first.signal("nats-1", Signal::SIGKILL).unwrap();
    shape("delete dev LINK root");
    let output = upgrade.wait_with_output().unwrap();

    let printed = String::from_utf8_lossy(&output.stderr);
    let expected =
        [&format!("Sent the archive to {}", worker.name), "nats-1 keeps exiting", "no good", "went back to kubus"];
    assert!(!output.status.success() && expected.iter().all(|part| printed.contains(part)), "{printed}");
    assert!(!printed.contains("Starting the transfer again"), "{printed}");
    assert!(!first.programs.join("nats-server").exists());
    assert_eq!(worker.process("nodeagent-sim").unwrap(), agent);
    first.kubus(&["create", "configmap", "after"]).unwrap();

    // This also shows that the failed command has released the Lease.
    let lease = "{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: kubus-upgrade}, spec: {holderIdentity: elsewhere}}";
    std::fs::write(first.folder.join("lease.yaml"), format!("---\n{lease}")).unwrap();
    first.kubus(&["create", "-n", "kube-system", "-f", "lease.yaml"]).unwrap();
    let error = first.kubus(&["upgrade", "release.tar.gz"]).unwrap_err().to_string();
    assert!(error.contains("nothing was changed: elsewhere is upgrading"), "{error}");
}
