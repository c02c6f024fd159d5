//! Whether the engine may protect a container from the kernel's out-of-memory killer: lowering a process' score takes
//! CAP_SYS_RESOURCE, which an engine that itself runs in a container may lack, and then such a container cannot start.

use std::path::Path;
use tokio::net::UnixStream;

/// Bit of CAP_SYS_RESOURCE in a capability set, see capabilities(7).
const SYS_RESOURCE: u32 = 24;
/// The lowest score there is.
const LOWEST: i64 = -1_000;

/// The lowest score that containers of the engine behind `socket` may have. An engine that cannot be looked
/// at, from within a container above all, is taken for one that may lower none: a pod that starts without protection is
/// better than one that never starts.
pub async fn floor(socket: Option<&Path>) -> i64 {
    let socket = socket.map(Path::to_owned).or_else(kubus_client::host::docker_socket);
    let engine = async {
        let peer = UnixStream::connect(socket?).await.ok()?.peer_cred().ok()?.pid()?;
        std::fs::read_to_string(format!("/proc/{peer}/status")).ok()
    };
    match engine.await.as_deref().and_then(may_lower) {
        Some(true) => LOWEST,
        Some(false) | None => 0,
    }
}

/// Whether a process with this `/proc/<pid>/status` has the capability.
fn may_lower(status: &str) -> Option<bool> {
    kubus_client::host::has_capability(status, SYS_RESOURCE)
}

#[cfg(test)]
mod tests {
    use super::may_lower;

    #[test]
    fn the_capability_is_read() {
        for (line, expected) in [
            ("CapEff:\t000001ffffffffff\n", Some(true)),
            ("Name:\tdockerd\nCapEff:\t000001fffeffffff\n", Some(false)),
            ("CapEff:\tnonsense", None),
            ("", None),
        ] {
            assert_eq!(may_lower(line), expected, "{line}");
        }
    }
}
