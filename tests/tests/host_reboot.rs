//! `kubus host reboot` on hosts with simulated containers. A script stands in for `systemctl`, and the test for the firmware.
#![allow(clippy::unwrap_used)]

use kubus_tests::cluster::program;
use kubus_tests::testbed::{self, Host, Size, Testbed};
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

const SYSTEMCTL: &str = r#"#!/bin/sh
case $1 in
show) printf 'MainPID=%s\nUnitFileState=enabled\n' "$(cat "$KUBUS_HOME/supervisor")" ;;
reboot) touch "$KUBUS_HOME.reboot" ;;
esac
"#;
const KERNEL_BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
const BOOT_ID: &str = "/run/boot_id";
const DATABASE: &str = "---
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}},
  template: {metadata: {labels: {app: db}}, spec: {terminationGracePeriodSeconds: 0, volumes: [{name: spool, emptyDir: {}}],
    containers: [{name: db, image: db, volumeMounts: [{name: data, mountPath: /d}]}]}},
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]}}";

/// Gives each host the script, first in its `PATH`.
pub fn install_systemctl(testbed: &Testbed) {
    for host in &testbed.hosts {
        let path = host.programs.join("systemctl");
        std::fs::write(&path, SYSTEMCTL).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    }
}

/// Makes the sandbox look as if systemd had booted it. All hosts share its boot ID, which the test can then change.
pub fn pretend_systemd() {
    kubus_tests::require::sandbox();
    std::fs::create_dir_all("/run/systemd/system").unwrap();
    std::fs::write(BOOT_ID, std::fs::read(KERNEL_BOOT_ID).unwrap()).unwrap();
    testbed::command::run(&format!("mount --bind {BOOT_ID} {KERNEL_BOOT_ID}")).unwrap();
}

/// Holds dpkg's lock as dpkg does, in a directory that only the sandbox sees.
fn lock_dpkg() -> File {
    testbed::command::run("mount -t tmpfs tmpfs /var/lib/dpkg").unwrap();
    let file = File::create("/var/lib/dpkg/lock").unwrap();
    let whole =
        libc::flock { l_type: libc::F_WRLCK as i16, l_whence: libc::SEEK_SET as i16, l_start: 0, l_len: 0, l_pid: 0 };
    fcntl(&file, FcntlArg::F_SETLK(&whole)).unwrap();
    file
}

fn request_file(host: &Host) -> PathBuf {
    host.home().with_extension("reboot")
}

/// Starts the host again, if its supervisor has asked for a reboot.
pub fn obey_reboot(host: &Host) -> bool {
    if std::fs::remove_file(request_file(host)).is_err() {
        return false;
    }
    if host.has_engine { testbed::cut_power(host) } else { host.power_off() }.unwrap();
    std::fs::write(BOOT_ID, uuid::Uuid::new_v4().to_string()).unwrap();
    if host.has_engine { testbed::boot(host) } else { host.power_on() }.unwrap();
    true
}

#[test]
fn hosts_reboot_in_turn_and_the_only_control_plane_resumes_after_its_own_reboot() {
    kubus_tests::require::sandbox();
    let size = Size { control_planes: 1, workers: 2, ..Size::default() };
    let testbed = Testbed::up(size, &program("kubus").with_file_name("")).unwrap();
    let [control, worker, cordoned] = &testbed.hosts[..] else { panic!("three hosts") };
    let kubus = |line: &str| testbed.kubus(&line.split(' ').collect::<Vec<_>>());
    let refusal = |line: &str| format!("{:#}", kubus(line).unwrap_err());
    install_systemctl(&testbed);
    assert!(refusal("host reboot --all").contains("not a systemd service"));
    pretend_systemd();

    std::fs::write(control.folder.join("db.yaml"), DATABASE).unwrap();
    kubus(&format!("cordon {} {}", control.name, cordoned.name)).unwrap();
    control.kubus(&["create", "-f", "db.yaml"]).unwrap();
    kubus("rollout status statefulset/db --timeout=60s").unwrap();
    kubus(&format!("uncordon {}", control.name)).unwrap();
    let file = || kubus("get pv -o jsonpath={.items[0].spec.local.path}").unwrap() + "/file";
    std::fs::write(file(), "orders").unwrap();
    assert!(refusal("host reboot --all").contains("would take down the API"));
    assert!(refusal("host reboot --all --allow-downtime").contains("delete the emptyDir volume spool of default/db-0"));
    std::fs::write("/run/reboot-required", "").unwrap();
    let pending = "get clusterhost control-plane-1 -o jsonpath={.status.rebootRequired}";
    testbed.wait("the report of a pending reboot", || Ok(kubus(pending)? == "true")).unwrap();

    let mut command = Command::new(program("kubus"));
    command.args(["host", "reboot", "--all", "--if-required", "--allow-downtime", "--delete-data"]);
    let dpkg_lock = lock_dpkg();
    let mut command = command.env("KUBUS_HOME", control.home()).spawn().unwrap();
    let waits = || Ok(kubus("get hostoperations -o yaml")?.contains("dpkg must not be interrupted"));
    testbed.wait("the wait for dpkg", waits).unwrap();
    assert!(!request_file(worker).exists());
    drop(dpkg_lock);
    for host in [worker, cordoned, control] {
        testbed.wait("a reboot", || Ok(request_file(host).exists())).unwrap();
        let node = kubus(&format!("get node {} -o yaml", host.name)).unwrap();
        assert!(node.contains("kubus.io/rebooting-until") && node.contains("unschedulable: true"), "{node}");
        assert_ne!(kubus("get pods -o jsonpath={.items[*].spec.nodeName}").unwrap(), host.name);
        assert!(obey_reboot(host));
    }
    testbed.wait("the end of the command", || Ok(command.try_wait()?.is_some())).unwrap();
    assert!(command.wait().unwrap().success());
    assert!(!testbed.hosts.iter().any(obey_reboot), "no host reboots twice");
    assert_eq!(testbed.ready_nodes().unwrap(), [control.name.clone(), worker.name.clone()]);
    assert!(!kubus("get nodes -o yaml").unwrap().contains("rebooting-until"));
    assert_eq!(std::fs::read_to_string(file()).unwrap(), "orders");
    assert!(kubus("get pod db-0").unwrap().contains("1/1"));
}
