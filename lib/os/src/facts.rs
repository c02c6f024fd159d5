//! Facts about this host that the node agent and the CLI's preflight checks must agree on.

use crate::docker::{context_socket, default_socket};
use std::path::PathBuf;

/// Exists once the `br_netfilter` kernel module is loaded.
pub const BRIDGE_NETFILTER: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";
/// Bit of `CAP_NET_ADMIN`, see capabilities(7).
const NET_ADMIN: u32 = 12;
/// Directories of system tools, which are often missing from `PATH`.
const SYSTEM_DIRECTORIES: [&str; 2] = ["/usr/sbin", "/sbin"];

/// Whether this process may change routes and packet filter rules.
pub fn can_manage_network() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    has_capability(&status, NET_ADMIN).unwrap_or(false)
}

/// Whether a process with this `/proc/<pid>/status` has the effective capability `bit`.
pub fn has_capability(status: &str, bit: u32) -> Option<bool> {
    let line = status.lines().find_map(|line| line.strip_prefix("CapEff:"))?;
    Some(u64::from_str_radix(line.trim(), 16).ok()? & (1 << bit) != 0)
}

/// Finds a binary in `PATH` or in the `sbin` directories.
pub fn find_tool(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain(SYSTEM_DIRECTORIES.map(PathBuf::from));
    directories.map(|directory| directory.join(name)).find(|file| file.is_file())
}

/// The socket of the Docker daemon; `None` if `$DOCKER_HOST` or the Docker context names a remote one, or the context
/// cannot be read.
pub fn docker_socket() -> Option<PathBuf> {
    context_socket().ok()?.or_else(default_socket)
}
