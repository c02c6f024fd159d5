//! Adds latency and reordering to a host's link in user space, because not every kernel has netem. Packets pass through
//! a bridge, a tap device, VDE's `wirefilter` and a second tap device.

use crate::cgroup::Cgroup;
use crate::cleanup;
use crate::command::{output, run};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// One-way packet latency.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delay {
    /// The mean in milliseconds.
    pub mean_ms: u32,
    /// The jitter in milliseconds, which also reorders packets.
    pub spread_ms: u32,
}

/// How long the tap devices may take to appear.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// The shell script that starts `wirefilter`. It exits at EOF on stdin, so `sleep` keeps that open.
const WIREFILTER: &str = "echo $$ >\"$1\" && sleep infinity | wirefilter -N -v \"$2\" -d \"$3\"";

/// The name of the cgroup, bridge and socket that delay a host's link.
pub(crate) fn name(host: &str) -> String {
    format!("{host}w")
}

/// Sets the latency of a host's link. `None` removes it.
pub(crate) fn set(number: u8, host: &str, delay: Option<Delay>) -> anyhow::Result<()> {
    let (bridge, link) = (cleanup::bridge(number), name(host));
    if Path::new("/sys/class/net").join(&link).exists() {
        run(&format!("ip link set {host} master {bridge}"))?;
        Cgroup::named(&link)?.remove()?;
        // The tap devices disappear with their processes.
        run(&format!("ip link del {link}"))?;
    }
    let Some(delay) = delay else { return Ok(()) };
    let socket = cleanup::directory(number).join(&link);
    let (near, far) = (format!("{host}a"), format!("{host}b"));
    let group = Cgroup::named(&link)?.entry();
    let entry = "echo $$ >\"$1\" && shift && exec \"$@\"";
    output(
        Command::new("sh")
            .args(["-c", entry, "sh"])
            .arg(&group)
            .args(["vde_switch", "--daemon", "--hub", "--tap", &near, "--sock"])
            .arg(&socket)
            .stdout(Stdio::null()),
    )?;
    let ways = format!("{}:tap://{far}", socket.display());
    let times = format!("{}+{}", delay.mean_ms, delay.spread_ms);
    let mut program = Command::new("setsid");
    program.args(["-f", "sh", "-c", WIREFILTER, "sh"]).arg(&group).args([&ways, &times]);
    program.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status()?;
    let deadline = Instant::now() + START_TIMEOUT;
    while ![&near, &far].iter().all(|tap| Path::new("/sys/class/net").join(tap).exists()) {
        anyhow::ensure!(
            Instant::now() < deadline,
            "wirefilter did not start; install the Debian package vde-wirefilter"
        );
        std::thread::sleep(Duration::from_millis(10));
    }
    run(&format!("ip link add {link} type bridge"))?;
    run(&format!("ip link set {near} master {link} up"))?;
    run(&format!("ip link set {far} master {bridge} up"))?;
    run(&format!("ip link set {link} up"))?;
    run(&format!("ip link set {host} master {link}")).map(drop)
}
