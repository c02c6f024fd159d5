//! Tests of the guard in `deploy/vm/host.sh`, with scripts in place of the binaries.

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The release NAME, whose restart runs RESTART and records which release runs.
const KUBUS: &str = r#"#!/bin/sh
case $1 in
--version) echo kubus NAME ;;
--describe-release) echo '{"formats":{"home":2,"store":FORMAT}}' ;;
status) printf 'PROCESS STATE PID\nnats-1 Running 7\n\n' ;;
up) echo NAME >"$KUBUS_HOME/started" ;;
restart) RESTART; echo NAME >"$KUBUS_HOME/running" ;;
esac
"#;

struct Host(tempfile::TempDir);

impl Host {
    /// A host that runs the release "old".
    fn new() -> Self {
        let host = Self(tempfile::tempdir().expect("a directory"));
        std::fs::rename(host.release("old", ":", 3), host.path("bin")).expect("installed");
        std::fs::create_dir(host.path("home")).expect("a home");
        write(&host.path("home/cluster.json"), "{}");
        write(&host.path("home/running"), "old\n");
        host
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap_or_default().trim().to_owned()
    }

    fn release(&self, name: &str, restart: &str, format: u32) -> PathBuf {
        let directory = self.path(name);
        std::fs::create_dir(&directory).expect("a directory");
        let kubus = KUBUS.replace("NAME", name).replace("RESTART", restart).replace("FORMAT", &format.to_string());
        write(&directory.join("kubus"), &kubus);
        write(&directory.join("host.sh"), include_str!("../../../deploy/vm/host.sh"));
        directory
    }

    fn script(&self, release: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new("sh");
        command.arg(self.path(release).join("host.sh")).args(arguments).current_dir(self.path(""));
        command.env("KUBUS_HOME", self.path("home")).env("KUBUS_PROGRAMS", self.path("bin")).env("KUBUS_SYSTEMD", "no");
        command
    }

    /// The error holds what the script printed.
    fn run(&self, release: &str, arguments: &[&str]) -> Result<(), String> {
        let output = self.script(release, arguments).output().expect("a shell");
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
    }

    #[track_caller]
    fn assert_runs(&self, name: &str) {
        assert!(self.read("bin/kubus").contains(&format!("echo kubus {name} ")), "{}", self.read("bin/kubus"));
        assert_eq!(self.read("home/running"), name);
        assert!(!self.path("home/upgrade/fallback").exists());
    }
}

/// Through another process: a file that this one has open while another test forks could not be executed.
fn write(path: &Path, text: &str) {
    let status = Command::new("sh").args(["-c", r#"printf %s "$1" >"$0""#]).arg(path).arg(text).status();
    assert!(status.expect("a shell").success());
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).expect("executable");
}

fn wait(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn release_with_a_binary_that_does_not_run_changes_nothing() {
    let host = Host::new();
    for (index, (binary, content)) in [("nats-server", ""), ("kubus-scheduler", "#!/bin/sh\nexit 3")].iter().enumerate()
    {
        let name = format!("bad{index}");
        write(&host.release(&name, ":", 3).join(binary), content);
        let error = host.run(&name, &["upgrade"]).expect_err("refused");
        assert!(error.contains(binary) && error.contains("nothing was changed"), "{error}");
        host.assert_runs("old");
    }
}

#[test]
fn failed_upgrade_returns_to_the_last_good_release_and_rollback_to_the_one_before() {
    let host = Host::new();
    host.release("good", ":", 3);
    write(&host.release("bad", "echo it crashed; exit 1", 3).join("nats-server"), "#!/bin/sh\necho v2");
    for _ in 0..2 {
        host.run("good", &["upgrade"]).expect("upgraded");
        let error = host.run("bad", &["upgrade"]).expect_err("taken back");
        assert!(error.contains("it crashed") && error.contains("went back to kubus good"), "{error}");
        host.assert_runs("good");
        assert!(!host.path("bin/nats-server").exists());
    }
    host.run("bad", &["rollback"]).expect("rolled back");
    assert!(host.run("bad", &["rollback"]).expect_err("none is left").contains("no previous binaries"));
    host.assert_runs("old");
}

#[test]
fn upgrade_brings_restic_unless_it_does_not_run() {
    let host = Host::new();
    write(&host.release("bad", ":", 3).join("kubus-restic"), "#!/bin/sh\nexit 3");
    assert!(host.run("bad", &["upgrade"]).expect_err("refused").contains("kubus-restic does not run"));
    write(&host.release("good", ":", 3).join("kubus-restic"), "#!/bin/sh\n[ $1 = version ] && echo restic 0.18.0");
    host.run("good", &["upgrade"]).expect("upgraded");
    assert!(host.path("bin/kubus-restic").exists());
}

#[test]
fn upgrade_keeps_a_running_binary_that_was_installed_again_as_a_hard_link() {
    let host = Host::new();
    let installed = host.path("bin/nats-server");
    let spare = host.path("spare");
    // A binary that also prints a version. As in `write`, another process writes it.
    assert!(Command::new("cp").arg("/bin/bash").arg(&installed).status().expect("cp").success());
    let mut server = Command::new(&installed).stdin(Stdio::piped()).spawn().expect("a process");
    std::fs::create_dir(host.path("home/run")).expect("a directory");
    write(&host.path("home/run/nats-1.pid"), &format!("{}\n", server.id()));
    // The kernel now reports the process's binary as deleted, although it is the installed file.
    std::fs::hard_link(&installed, &spare).expect("linked");
    std::fs::remove_file(&installed).expect("removed");
    std::fs::rename(&spare, &installed).expect("renamed");
    host.release("good", ":", 3);
    let upgraded = host.run("good", &["upgrade"]);
    server.wait().expect("it ends with its input");
    upgraded.expect("upgraded");
    host.assert_runs("good");
}

#[test]
fn guard_takes_back_what_a_broken_script_has_installed() {
    let host = Host::new();
    write(
        &host.release("bad", ":", 3).join("host.sh"),
        r#": >"$KUBUS_PROGRAMS/new"; mv "$KUBUS_PROGRAMS/new" bin/kubus"#,
    );
    let error = host.run("bin", &["guard", "bad"]).expect_err("taken back");
    assert!(error.contains("went back to kubus old"), "{error}");
    host.assert_runs("old");
}

#[test]
fn killed_upgrade_is_taken_back() {
    let host = Host::new();
    host.release("hangs", r#"echo hangs >"$KUBUS_HOME/running"; sleep 100"#, 3);
    let mut upgrade =
        host.script("hangs", &["upgrade"]).process_group(0).stdout(Stdio::null()).spawn().expect("a shell");
    wait("the restart", || {
        host.read("home/running") == "hangs" && !host.read("home/upgrade/fallback/.installer").is_empty()
    });
    killpg(Pid::from_raw(upgrade.id().cast_signed()), Signal::SIGKILL).expect("killed");
    upgrade.wait().expect("its end");
    wait("the rollback", || !host.path("home/upgrade/fallback").exists());
    host.assert_runs("old");
}

#[test]
fn host_that_lost_power_during_an_upgrade_starts_with_the_previous_binaries() {
    let original = Host::new();
    let host = Host(tempfile::tempdir().expect("a directory"));
    // The copy has the files of that moment, and none of the processes.
    original.release("new", &format!("cp -a home bin new {}", host.path("").display()), 3);
    original.run("new", &["upgrade"]).expect("upgraded");
    host.run("new", &["run"]).expect("started");
    host.assert_runs("old");
}

#[test]
fn service_waits_for_a_missing_home() {
    let host = Host::new();
    std::fs::rename(host.path("home"), host.path("disk")).expect("unmounted");
    std::fs::create_dir(host.path("home")).expect("a mount point");
    let log = std::fs::File::create(host.path("log")).expect("a file");
    let mut service = host.script("bin", &["run"]).stderr(log).spawn().expect("a shell");
    wait("the message", || host.read("log").contains(&format!("Waiting for the home {}", host.path("home").display())));
    // This fails if the service has written to the mount point.
    std::fs::rename(host.path("disk"), host.path("home")).expect("mounted");
    assert!(service.wait().expect("its end").success());
    assert_eq!(host.read("home/started"), "old");
}

#[test]
fn release_that_has_changed_the_storage_format_stays() {
    let host = Host::new();
    write(
        &host.path("bin/kubus"),
        &host.read("bin/kubus").replace("restart) :", "restart) [ ! -e migrated ] || exit 1"),
    );
    host.release("new", "[ -e migrated ] || { touch migrated; exit 1; }", 4);
    let error = host.run("new", &["upgrade"]).expect_err("failed");
    assert!(error.contains("going back needs a backup"), "{error}");
    host.assert_runs("new");
}
