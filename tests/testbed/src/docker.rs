//! A Docker daemon and a containerd for each host, so that all container processes belong to that host.

use crate::command::output;
use crate::host::Host;
use anyhow::{Context, bail};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// How long a daemon may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between readiness checks.
const POLL: Duration = Duration::from_millis(50);

/// The directory of the daemon's binaries, as `tests/sandbox.sh --current-docker` sets it. Without it, they are the system's.
const CURRENT_DOCKER: &str = "KUBUS_CURRENT_DOCKER";

/// The contents of `daemon.json`.
fn configuration() -> &'static str {
    // New installations keep their images in containerd.
    if std::env::var_os(CURRENT_DOCKER).is_some() { r#"{"features": {"containerd-snapshotter": true}}"# } else { "{}" }
}

/// Only the daemons get that directory in their `PATH`, since the reference node must keep the system's containerd.
fn select_binaries(mut daemon: Command) -> Command {
    if let Some(mut path) = std::env::var_os(CURRENT_DOCKER) {
        path.push(":");
        path.push(std::env::var_os("PATH").unwrap_or_default());
        daemon.env("PATH", path);
    }
    daemon
}

/// Starts the Docker daemon of `host` without waiting for it.
pub fn start(host: &Host) -> anyhow::Result<()> {
    let file = |name: &str| host.folder.join(name).display().to_string();
    std::fs::create_dir_all(host.folder.join("docker"))?;
    let log = std::fs::File::create(file("dockerd.log"))?;
    std::fs::write(file("daemon.json"), configuration())?;
    let mut command = select_binaries(host.command("dockerd"));
    command
        .args(["--config-file", &file("daemon.json")])
        .args(["--data-root", &file("docker"), "--exec-root", &file("docker-run"), "--pidfile", &file("docker.pid")])
        .args(["--host", &host.docker_host(), "--bip", &format!("10.{}.{}.1/24", 200 + host.testbed, host.number)])
        .args(["--cgroup-parent", &format!("/{}", host.name)])
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log);
    command.args(["--containerd", &start_containerd(host)?]);
    // A power failure leaves the PID file behind, and the PID may have been reused.
    _ = std::fs::remove_file(file("docker.pid"));
    command.spawn().context("cannot run dockerd")?;
    Ok(())
}

/// Starts a containerd and returns its socket. Otherwise Docker would use the machine's, whose children outlive the
/// host.
fn start_containerd(host: &Host) -> anyhow::Result<String> {
    let file = |name: &str| host.folder.join(name).display().to_string();
    let (socket, configuration) = (file("containerd.sock"), file("containerd.toml"));
    // The CRI plugin is not needed and would open a port.
    let text = format!(
        "version = 2\nroot = {:?}\nstate = {:?}\ndisabled_plugins = [\"io.containerd.grpc.v1.cri\"]\n[grpc]\naddress = {socket:?}\n",
        file("containerd"),
        file("containerd-run")
    );
    std::fs::write(&configuration, text)?;
    _ = std::fs::remove_file(&socket);
    let log = std::fs::File::create(file("containerd.log"))?;
    let mut command = select_binaries(host.command("containerd"));
    command.args(["--config", &configuration]).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    command.spawn().context("cannot run containerd")?;
    let deadline = Instant::now() + START_TIMEOUT;
    while !Path::new(&socket).exists() {
        anyhow::ensure!(Instant::now() < deadline, "containerd did not start on {}", host.name);
        std::thread::sleep(POLL);
    }
    Ok(socket)
}

/// Starts a daemon on the default socket. It ends with the sandbox's PID namespace.
pub fn start_in_sandbox() -> anyhow::Result<()> {
    let directory = std::env::temp_dir();
    std::fs::write(directory.join("daemon.json"), configuration())?;
    let log = std::fs::File::create(directory.join("dockerd.log"))?;
    let mut command = select_binaries(Command::new("dockerd"));
    command.arg("--config-file").arg(directory.join("daemon.json")).arg("--data-root").arg(directory.join("docker"));
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn().context("cannot run dockerd")?;
    wait_for(&|| Command::new("docker"), &directory)
}

/// Waits until the Docker daemon of `host` responds.
pub fn wait(host: &Host) -> anyhow::Result<()> {
    wait_for(&|| command(host), &host.folder)
}

fn wait_for(docker: &dyn Fn() -> Command, directory: &Path) -> anyhow::Result<()> {
    let deadline = Instant::now() + START_TIMEOUT;
    while output(docker().args(["version", "--format", "{{.Server.Version}}"])).is_err() {
        if Instant::now() > deadline {
            let log = std::fs::read_to_string(directory.join("dockerd.log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().rev().take(8).collect();
            bail!("the Docker daemon in {} does not respond:\n{}", directory.display(), lines.join("\n"));
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// The `docker` command for the daemon of `host`.
pub fn command(host: &Host) -> Command {
    let mut command = Command::new("docker");
    command.env("DOCKER_HOST", host.docker_host());
    command
}
