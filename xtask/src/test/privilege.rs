//! What some tests need from the machine, and no package provides.

use crate::{build, tools};
use std::fmt;
use std::fs::File;
use std::process::Command;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Privilege {
    /// What `tests/sandbox.sh` needs. Root in an unprivileged container lacks it.
    Sandbox,
    Fuse,
    LoopDevices,
}

impl Privilege {
    /// Those that this process lacks.
    pub fn lacking() -> Vec<Self> {
        if !tools::is_root() || !can_create_namespaces() {
            // The tests of the others are among its tests.
            return vec![Self::Sandbox];
        }
        let devices = [(Self::Fuse, "/dev/fuse"), (Self::LoopDevices, "/dev/loop-control")];
        devices.into_iter().filter(|(_, device)| File::open(device).is_err()).map(|(privilege, _)| privilege).collect()
    }

    /// The profile of nextest that lists the tests that need it.
    pub fn profile(self) -> &'static str {
        match self {
            Self::Sandbox => "needs-sandbox",
            Self::Fuse => "needs-fuse",
            Self::LoopDevices => "needs-loop-devices",
        }
    }
}

impl fmt::Display for Privilege {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Sandbox => "root with the right to create namespaces",
            Self::Fuse => "/dev/fuse",
            Self::LoopDevices => "loop devices",
        })
    }
}

fn can_create_namespaces() -> bool {
    // Root in a user namespace may create others, but no devices, so Docker does not work there.
    let probe = "mount -t tmpfs tmpfs /run && mknod /run/null c 1 3";
    let namespaces = ["--net", "--mount", "--pid", "--fork", "--mount-proc"];
    build::run(Command::new("unshare").args(namespaces).args(["sh", "-c", probe])).is_ok()
}
