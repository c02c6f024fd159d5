//! Chooses the version of a difference's send stream.
//!
//! In version 1, a file with a new hole costs as many zeros as that hole has bytes. Version 2 has a command for it, from
//! Linux 6.17. A standby does not report which versions it reads, so the primary tries.

use super::frames::PeerFailure;
use crate::image::btrfs;
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use std::{fs, io};

/// How long version 1 is sent after a failure of the standby, whose btrfs-progs may be older than 6.0.
const FALLBACK_PERIOD: Duration = Duration::from_hours(1);

/// Whether the kernel and btrfs-progs can send version 2. Btrfs is loaded before the first use.
static IS_SUPPORTED: LazyLock<bool> = LazyLock::new(|| {
    let newest = fs::read_to_string("/sys/fs/btrfs/features/send_stream_version").unwrap_or_default();
    newest.trim().parse::<u32>().is_ok_and(|version| version >= 2)
        && btrfs(&["version"], &[]).is_ok_and(|text| major_version(&text) >= Some(6))
});

fn major_version(text: &str) -> Option<u32> {
    text.split_once(" v")?.1.split('.').next()?.parse().ok()
}

/// What the primary knows about the streams that a volume's standby reads.
#[derive(Clone, Copy, Debug, Default)]
pub struct StreamVersion {
    refused_at: Option<Instant>,
}

impl StreamVersion {
    /// The options of `btrfs send`.
    pub fn options(self) -> &'static [&'static str] {
        if self.is_refused() || !*IS_SUPPORTED { &[] } else { &["--proto", "2"] }
    }

    pub fn record_failure(&mut self, error: &io::Error) {
        if error.get_ref().is_some_and(|cause| cause.is::<PeerFailure>()) {
            self.refused_at = Some(Instant::now());
        }
    }

    fn is_refused(self) -> bool {
        self.refused_at.is_some_and(|time| time.elapsed() < FALLBACK_PERIOD)
    }

    #[cfg(test)]
    pub fn first() -> Self {
        Self { refused_at: Some(Instant::now()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::standby::frames::{Frame, Link};

    #[test]
    fn only_a_failure_of_the_standby_falls_back_to_version_1() {
        let failure = rmp_serde::to_vec_named(&Frame::Failed("btrfs failed".to_owned())).expect("encoded");
        for (received, is_refused) in [(failure, true), (Vec::new(), false)] {
            let mut version = StreamVersion::default();
            version.record_failure(&Link::new(io::Cursor::new(received)).receive().expect_err("no frame"));
            assert_eq!(version.is_refused(), is_refused);
        }
        assert_eq!(["btrfs-progs v5.16.2", "btrfs-progs v6.14\n-LZO"].map(major_version), [Some(5), Some(6)]);
    }
}
