//! What identifies a release: its archive's checksum, and the version and storage formats of its binary.

use crate::pipe;
use anyhow::{Context, ensure};
use kubus_manifest::SMALL_FILE_LIMIT_BYTES;
use kubus_os::subprocess::QUERY_TIMEOUT;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;
use std::process::Command;

/// The flag with which a binary prints its [`Release`].
pub const FLAG: &str = "--describe-release";
const CHECKSUMS_FILE: &str = "SHA256SUMS";
/// The minor version of the oldest release whose processes can run beside those of this one.
const OLDEST_PEER_MINOR: u32 = 6;
const UPGRADE_STEPS: &str = "docs/operate/earlier-releases.md";

/// A build of Kubus.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// Its version and commit.
    pub version: String,
    /// The format of each kind of file that it writes.
    pub formats: BTreeMap<String, u32>,
}

impl Release {
    /// This build as JSON, given what other crates know about it.
    pub fn describe(version: &str, store_format: u32) -> String {
        let formats = [("home".to_owned(), crate::config::spec::FORMAT), ("store".to_owned(), store_format)].into();
        serde_json::json!(Self { version: version.to_owned(), formats }).to_string()
    }

    pub(crate) fn of(binary: &Path) -> anyhow::Result<Self> {
        let mut command = Command::new("timeout");
        command.args(["-s", "KILL", &QUERY_TIMEOUT.as_secs().to_string()]).arg(binary).arg(FLAG);
        let mut output = Vec::new();
        pipe::drain(command, &mut output, &[0]).with_context(|| format!("{} does not run", binary.display()))?;
        Ok(serde_json::from_slice(&output)?)
    }

    /// Whether it can open what `other` wrote.
    pub(crate) fn can_follow(&self, other: &Self) -> bool {
        other.formats.iter().all(|(kind, format)| self.formats.get(kind) >= Some(format))
    }
}

/// Whether a text with a version, such as `v1.37.0+kubus.0.6.0`, names a release before 0.`minor`.
pub fn is_before(version: &str, minor: u32) -> bool {
    kubus_proto::version::release(version).is_some_and(|release| release < [0, minor, 0])
}

/// Refuses a release whose processes cannot run beside those of this one. The error is one line, because an old
/// `kubus upgrade` shows only the end of a host's output.
pub fn check_rolling_upgrade(version: &str) -> anyhow::Result<()> {
    ensure!(
        !is_before(version, OLDEST_PEER_MINOR),
        "{} cannot run beside this release; pass through 0.{OLDEST_PEER_MINOR}.0, or stop all hosts before you replace \
         their binaries; see {UPGRADE_STEPS}",
        version.trim()
    );
    Ok(())
}

pub fn sha256(input: &mut dyn Read) -> std::io::Result<String> {
    let (mut digest, mut buffer) = (ring::digest::Context::new(&ring::digest::SHA256), vec![0; 1 << 16]);
    while let length @ 1.. = input.read(&mut buffer)? {
        digest.update(&buffer[..length]);
    }
    Ok(hex::encode(digest.finish()))
}

/// The archive's checksum, which must be the `given` one, or else the one in the list beside it.
pub fn verify(archive: &Path, given: Option<&str>) -> anyhow::Result<String> {
    let actual = std::fs::File::open(archive).and_then(|mut file| sha256(&mut file));
    let actual = actual.with_context(|| format!("cannot read {}", archive.display()))?;
    let list = match given {
        None if archive.with_file_name(CHECKSUMS_FILE).exists() => {
            kubus_manifest::read_text(archive.with_file_name(CHECKSUMS_FILE), SMALL_FILE_LIMIT_BYTES)
                .with_context(|| format!("cannot read the {CHECKSUMS_FILE} beside the archive"))?
        }
        _ => String::new(),
    };
    let name = archive.file_name().unwrap_or_default().to_string_lossy();
    let expected = given.or_else(|| listed(&list, &name)).with_context(|| {
        format!("no {CHECKSUMS_FILE} beside the archive lists {name}; download it too, or pass --sha256")
    })?;
    ensure!(
        expected.eq_ignore_ascii_case(&actual),
        "the checksum of {name} is {actual}, not {expected}; download it again"
    );
    Ok(actual)
}

/// The checksum of a file in the output of `sha256sum`.
fn listed<'a>(list: &'a str, name: &str) -> Option<&'a str> {
    let lines = list.lines().filter_map(|line| line.trim().split_once([' ', '\t']));
    lines
        .into_iter()
        .find(|(_, file)| file.trim().trim_start_matches('*').trim_start_matches("./") == name)
        .map(|line| line.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_needs_a_matching_checksum() {
        let directory = tempfile::tempdir().expect("a directory");
        let (archive, list) = (directory.path().join("k.tar.gz"), directory.path().join(CHECKSUMS_FILE));
        std::fs::write(&archive, "abc").expect("a file");
        let sum = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        let error = |given| verify(&archive, given).expect_err("refused").to_string();
        assert!(error(None).contains("--sha256") && error(Some("00")).contains("download it again"));
        for line in [format!("00  k.deb\n{sum}  k.tar.gz\n"), format!("\u{feff}{} *./k.tar.gz\r\n", sum.to_uppercase())]
        {
            std::fs::write(&list, line).expect("a file");
            assert_eq!(verify(&archive, None).expect("listed"), sum);
        }
    }

    #[test]
    fn rolling_upgrade_from_before_0_6_is_refused_with_the_step_to_take() {
        let error =
            check_rolling_upgrade("kubus v1.36.0+kubus.0.5.0 (commit c963ec0c)\n").expect_err("refused").to_string();
        assert!(error.contains("pass through 0.6.0, or stop all hosts") && !error.contains('\n'), "{error}");
        for version in ["v1.37.0+kubus.0.6.0", "v1.37.0+kubus.0.10.0", "v1.37.0+kubus.1.0.0", kubus_proto::VERSION] {
            check_rolling_upgrade(version).expect(version);
        }
    }

    #[test]
    fn a_release_cannot_follow_one_with_a_newer_format() {
        let [old, new]: [Release; 2] =
            [3, 4].map(|store| serde_json::from_str(&Release::describe("v", store)).expect("a release"));
        assert!(new.can_follow(&old) && old.can_follow(&old) && !old.can_follow(&new));
    }
}
