//! Tells a node's next agent which addresses this one held. Probing many again would take longer than the other nodes
//! wait for a restart.

use crate::record_file;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// The file in the node's data directory.
const FILE: &str = "held-addresses.json";
/// After this time, another machine may have taken an address.
const VALIDITY: Duration = Duration::from_secs(30);

/// What the previous agent left. The default one has no file.
#[derive(Clone, Default)]
pub struct Handover {
    file: Option<PathBuf>,
    /// When it stopped, and what it held.
    previous: Option<(SystemTime, BTreeSet<IpAddr>)>,
}

impl Handover {
    pub fn load(data_dir: &Path) -> Self {
        let file = data_dir.join(FILE);
        // If the file is unreadable, the addresses are probed.
        Self { previous: record_file::read(&file).ok().flatten(), file: Some(file) }
    }

    /// Whether the previous agent held `address` a moment ago.
    pub fn includes(&self, address: IpAddr) -> bool {
        let Some((stopped, held)) = &self.previous else { return false };
        held.contains(&address) && stopped.elapsed().is_ok_and(|age| age < VALIDITY)
    }

    pub fn save(&self, held: &[IpAddr]) {
        let Some(file) = &self.file else { return };
        if let Err(error) = record_file::write(file, &(SystemTime::now(), held)) {
            tracing::warn!(%error, "the next agent will probe the load balancer addresses again");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recently_held_addresses_are_handed_over() {
        let directory = tempfile::tempdir().expect("a directory");
        let held = IpAddr::from([192, 0, 2, 1]);
        Handover::load(directory.path()).save(&[held]);
        let next = Handover::load(directory.path());
        assert!(next.includes(held) && !next.includes(IpAddr::from([192, 0, 2, 2])));
        record_file::write(&directory.path().join(FILE), &(SystemTime::now() - VALIDITY, [held])).expect("written");
        assert!(!Handover::load(directory.path()).includes(held));
    }
}
