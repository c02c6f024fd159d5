//! The script for virtual machines where systemd runs: a container with this machine's own systemd is the machine.

use kubus_tests::cluster::program;
use kubus_tests::testbed::command::output;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const NAME: &str = "kubus-systemd-test";
const SYSTEMD: &str = "/lib/systemd/systemd";
const LIMIT: Duration = Duration::from_secs(60);
const PROGRAMS: [&str; 7] = [
    "kubus",
    "kubus-apiserver",
    "kubus-controllers",
    "kubus-gateway",
    "kubus-ingress",
    "kubus-nodeagent",
    "kubus-scheduler",
];
/// Starts the unit `upgrade`, which installs a release whose restart hangs.
const BROKEN_UPGRADE: &str = r#"
    mkdir /var/bad; cd /var/bad; cp /release/host.sh .
    printf '#!/bin/sh\n[ "$1" != restart ] || { cd /usr/local/bin; : >new; mv new kubus-host; sleep 100; }\necho bad\n' >kubus
    chmod +x kubus; systemd-run --unit upgrade /var/bad/host.sh upgrade"#;
/// Upgrades while a client opens connections to the Ingress, and prints that client's errors. A 503 counts as served.
const UPGRADE_WITH_CLIENT: &str = r#"
    # This machine has no Docker, and a host with simulated nodes gets no controller by itself.
    sed -i 's/^  "ingress": null/  "ingress": {"http": 80, "https": 443}/' /var/lib/kubus/cluster.json
    kubus up >&2
    kubus create ingress web '--rule=/*=web:80' >&2
    request() { curl --silent --show-error --noproxy '*' --max-time 20 --output /dev/null http://127.0.0.1/; }
    for _ in $(seq 300); do if request; then break; fi; sleep 0.2; done
    request
    { until [ -e /tmp/upgraded ]; do request 2>&1 || :; done; } &
    trap ': >/tmp/upgraded; wait' EXIT
    /release/host.sh upgrade >&2"#;

/// A container that boots as a machine does. Its programs and libraries are this machine's, which it cannot change.
struct Machine {
    folder: PathBuf,
}

impl Machine {
    fn boot() -> Self {
        let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{NAME}-{}", std::process::id()));
        let machine = Self { folder };
        machine.remove();
        let release = machine.folder.join("release");
        for part in ["release", "installed"] {
            std::fs::create_dir_all(machine.folder.join(part)).expect("a folder");
        }
        for name in PROGRAMS {
            link(&program(name), &release.join(name));
        }
        let server = output(Command::new("sh").args(["-c", "command -v nats-server"])).expect("nats-server is in PATH");
        std::fs::copy(server.trim(), release.join("nats-server")).expect("a bus server");
        for name in ["host.sh", "kubus.service"] {
            let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/vm").join(name);
            std::fs::copy(source, release.join(name)).expect("the script and its unit");
        }
        let script = r#"
            mkdir -p "$1"; cd "$1"; mkdir proc sys dev run tmp var etc root usr release
            for link in bin sbin lib lib64; do ln -s "usr/$link" "$link"; done
            cp /etc/passwd /etc/group /etc/nsswitch.conf /etc/ld.so.cache etc/
            tar -c . | docker import - "$2""#;
        ok(Command::new("sh").args(["-c", script, "sh"]).arg(machine.folder.join("root")).arg(NAME));
        let shared = |host: PathBuf, inside: &str| format!("{}:{inside}", host.display());
        let mut run = Command::new("docker");
        run.args(["run", "--detach", "--name", NAME, "--cap-add", "SYS_ADMIN", "--security-opt", "seccomp=unconfined"])
            .args(["--tmpfs", "/run", "--tmpfs", "/tmp", "--env", "container=docker", "--volume", "/usr:/usr:ro"])
            .args(cgroup_mounts())
            .args(["--volume", &shared(machine.folder.join("installed"), "/usr/local/bin")])
            .args(["--volume", &shared(release, "/release:ro")])
            // Of what is installed on this machine nothing else starts.
            .args([NAME, SYSTEMD, "--unit=multi-user.target"]);
        ok(&mut run);
        machine
    }

    fn run(&self, words: &[&str]) -> anyhow::Result<String> {
        output(Command::new("docker").args(["exec", NAME]).args(words))
    }

    fn wait(&self, words: &[&str], is_so: impl Fn(&str) -> bool) {
        let deadline = Instant::now() + LIMIT;
        loop {
            let said = self.run(words);
            if said.as_ref().is_ok_and(|said| is_so(said)) {
                return;
            }
            if Instant::now() > deadline {
                let journal = self.run(&["journalctl", "--unit", "kubus", "--no-pager", "--lines", "40"]);
                panic!("{words:?}: {said:?}\n{}", journal.unwrap_or_else(|error| error.to_string()));
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    fn remove(&self) {
        _ = Command::new("docker").args(["rm", "--force", "--volumes", NAME]).output();
        _ = Command::new("docker").args(["image", "rm", NAME]).output();
        _ = std::fs::remove_dir_all(&self.folder);
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.remove();
    }
}

/// With cgroup v1, systemd makes the tmpfs above the hierarchies read-only, so that must not be the machine's own.
fn cgroup_mounts() -> Vec<String> {
    let root = Path::new("/sys/fs/cgroup");
    let volume = |path: &Path| format!("--volume={0}:{0}", path.display());
    if root.join("cgroup.controllers").exists() {
        return vec![volume(root)];
    }
    let entries = std::fs::read_dir(root).expect("the cgroups").flatten().map(|entry| entry.path());
    let hierarchies = entries.filter(|path| !path.is_symlink() && path.join("cgroup.procs").exists());
    hierarchies.map(|path| volume(&path)).chain([format!("--tmpfs={}", root.display())]).collect()
}

fn ok(command: &mut Command) {
    output(command).unwrap_or_else(|error| panic!("{error:#}"));
}

/// Programs are large: a second name costs nothing.
fn link(from: &Path, to: &Path) {
    if std::fs::hard_link(from, to).is_err() {
        std::fs::copy(from, to).expect("a program");
    }
}

#[test]
fn systemd_keeps_a_host_running() {
    kubus_tests::require::docker();
    kubus_tests::require::that("systemd to be installed", Path::new(SYSTEMD).exists());
    let machine = Machine::boot();
    machine.wait(&["systemctl", "is-active", "basic.target"], |out| out.trim() == "active");
    let nodes = ["kubus", "get", "nodes", "--no-headers"];
    let are_ready = |out: &str| out.matches(" Ready").count() == 2;
    machine.run(&["/release/host.sh", "first", "--runtime", "sim", "--nodes", "2"]).expect("a cluster begins");
    assert!(are_ready(&machine.run(&nodes).expect("the script has waited, and kubus finds the service's home")));
    let policy = machine.run(&["systemctl", "show", "--property", "OOMPolicy", "kubus"]).expect("the unit");
    assert_eq!(policy.trim(), "OOMPolicy=continue");
    machine.run(&["kubus", "create", "configmap", "kept"]).expect("a write");

    let exemption = ["cat", "/etc/needrestart/conf.d/kubus.conf"];
    assert!(machine.run(&exemption).expect("a rule for needrestart").contains("override_rc"));
    // Killed with all it runs, as when memory is short.
    machine.run(&["systemctl", "kill", "--signal", "KILL", "kubus"]).expect("it is killed");
    machine.wait(&["systemctl", "show", "--property", "NRestarts", "kubus"], |out| out.trim() == "NRestarts=1");
    machine.wait(&nodes, are_ready);
    let errors = machine.run(&["sh", "-ec", UPGRADE_WITH_CLIENT]).expect("the same programs again");
    assert_eq!(errors.trim(), "", "the Ingress serves throughout");
    machine.wait(&nodes, are_ready);
    let watching = ["sh", "-c", "readlink /proc/$(systemctl show --property MainPID --value kubus)/exe"];
    let program = machine.run(&watching).expect("somebody watches over the processes");
    assert_eq!(program.trim(), "/usr/local/bin/kubus", "the old program would start processes in its old way");

    // An upgrade is killed with the whole service, after it has broken both the binary and the script that starts it.
    machine.run(&["sh", "-ec", BROKEN_UPGRADE]).expect("the upgrade starts");
    machine.wait(&["cat", "/usr/local/bin/kubus-host"], str::is_empty);
    machine.run(&["systemctl", "kill", "--signal", "KILL", "upgrade", "kubus"]).expect("both are killed");
    machine.wait(&["cat", "/var/lib/kubus/upgrade/log"], |log| log.contains("went back to kubus"));
    machine.wait(&nodes, are_ready);
    assert!(machine.run(&["ls", "/etc/systemd/system/kubus.service.d"]).is_err(), "the drop-in is removed");

    ok(Command::new("docker").args(["restart", "--time", "20", NAME]));
    machine.wait(&nodes, are_ready);
    machine.run(&["kubus", "get", "configmap", "kept"]).expect("it is still there after the machine was started again");

    machine.run(&["/release/host.sh", "remove", "--force"]).expect("it leaves");
    assert!(machine.run(&["systemctl", "is-enabled", "kubus"]).is_err(), "no unit is left");
    assert!(machine.run(&exemption).is_err(), "nor the rule for needrestart");
    assert!(machine.run(&["ls", "/var/lib/kubus/cluster.json"]).is_err(), "nor what it kept");
}
