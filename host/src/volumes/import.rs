//! Makes another cluster's directory a local volume. The source runs the two scripts, which need only GNU's or BusyBox's tools.

use super::archive::{self, Guarded};
use super::unpacked::arrange;
use crate::config::spec::ClusterSpec;
use crate::{Home, pipe};
use anyhow::ensure;
use kubus_volumes::{ReserveGuard, Staging, rename_durably, set_aside};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Prints a digest of the working directory: names, types, modes, owners, link targets, and files' times and contents.
pub const CHECKSUM_SCRIPT: &str = r#"export LC_ALL=C
{
    find . ! -type s -print0 | sort -z | xargs -0 -r stat -c '%n %f %u %g'
    find . -type l -print0 | sort -z | xargs -0 -r -n 1 readlink
    find . -type f -print0 | sort -z | xargs -0 -r stat -c '%s %Y'
    find . -type f -print0 | sort -z | xargs -0 -r cat
} | sha256sum"#;

/// Prints an archive of the working directory, without the attributes that belong to its host or file system.
pub const ARCHIVE_SCRIPT: &str = r#"if tar --version 2>&1 | grep -q GNU; then
    tar -cf - --numeric-owner --sparse --xattrs --xattrs-include='*' --xattrs-exclude=security.selinux \
        --xattrs-exclude='system.nfs4*' --xattrs-exclude='btrfs.*' --xattrs-exclude='trusted.SGI_*' .
else
    tar -cf - .
fi"#;

const CHECKSUM_DIGITS: usize = 64;
const CHECKSUM_OUTPUT_LIMIT_BYTES: u64 = 1024;

#[derive(Debug, Serialize, Deserialize)]
pub struct ImportRequest {
    pub node: String,
    /// The name of the volume's directory.
    pub directory: String,
    /// From before the archive was read, so a match also shows that nothing wrote in between.
    pub checksum: String,
}

pub fn shell(script: &str, directory: &Path) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", script]).current_dir(directory);
    shell
}

/// The digest in the output of [`CHECKSUM_SCRIPT`].
pub fn read_checksum(output: &mut dyn Read) -> anyhow::Result<String> {
    let mut text = String::new();
    output.take(CHECKSUM_OUTPUT_LIMIT_BYTES).read_to_string(&mut text)?;
    let checksum: String = text.chars().take_while(char::is_ascii_hexdigit).collect();
    ensure!(checksum.len() == CHECKSUM_DIGITS, "sha256sum printed no checksum");
    Ok(checksum)
}

fn checksum(directory: &Path) -> anyhow::Result<String> {
    let mut output = Vec::new();
    pipe::drain(shell(CHECKSUM_SCRIPT, directory), &mut output, &[0])?;
    read_checksum(&mut output.as_slice())
}

/// The volume appears only once its files match the checksum. Returns where its earlier contents are now.
pub(crate) fn receive(
    spec: &ClusterSpec,
    home: &Home,
    request: &ImportRequest,
    input: &mut dyn Read,
) -> anyhow::Result<Option<PathBuf>> {
    let root = archive::directory(spec, home, &request.node)?;
    let volume = archive::volume(spec, home, &request.node, &request.directory)?;
    let staging = Staging::new(&root)?;
    let files = staging.path().join("files");
    let wrapper = staging.path().join("wrapper");
    [&files, &wrapper].into_iter().try_for_each(fs::create_dir)?;

    let extract = archive::tar(&files, &["--extract", "--preserve-permissions", "--warning=no-timestamp"]);
    let messages = pipe::feed(extract, &mut Guarded { archive: &mut *input, reserve: ReserveGuard::new(&root) })?;
    // The sender reports a failure of its own at the end.
    io::copy(input, &mut io::sink())?;
    // tar succeeds without the attributes that the disk refuses.
    let refused = messages.lines().find(|line| line.contains("Cannot set")).unwrap_or_default();
    ensure!(refused.is_empty(), "the node cannot store an attribute ({refused:?}); remove it, or use a node with XFS");
    ensure!(
        checksum(&files)? == request.checksum,
        "the copy differs from its source, and was discarded; {}",
        match nix::unistd::geteuid().is_root() {
            true => "stop whatever still writes to the source",
            false => "the node must run as root to keep the files' owners",
        }
    );

    let complete = arrange(&files, &wrapper, &volume)?;
    nix::unistd::syncfs(File::open(staging.path())?)?;
    let earlier = if volume.directory().exists() { set_aside(volume.directory())? } else { None };
    rename_durably(&complete, volume.directory())?;
    Ok(earlier)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::spec::NodeSpec;

    #[test]
    fn imported_volume_appears_only_if_it_matches_its_source() {
        let spec = ClusterSpec { nodes: vec![NodeSpec::new("n")], ..ClusterSpec::new("c".to_owned()) };
        let same_size_and_time = "echo b >file; touch -d @1 file";
        for change in ["true", same_size_and_time, "touch file", "chmod 400 file", "ln -sfn b link", "rmdir 'a b'"] {
            let source = tempfile::tempdir().expect("a directory");
            let root = tempfile::tempdir().expect("a directory");
            let home = Home::at(root.path().to_owned());
            let run = |script: &str| shell(script, source.path()).output().expect("runs").stdout;
            run("echo a >file; touch -d @1 file; ln file hard; ln -s /a link; mkdir 'a b'; mkfifo pipe");
            let checksum = checksum(source.path()).expect("a checksum");
            run(change);
            let request = ImportRequest { node: "n".to_owned(), directory: "data".to_owned(), checksum };
            let sent = run(ARCHIVE_SCRIPT);
            assert!(receive(&spec, &home, &request, &mut &sent[..1536]).is_err());
            let result = receive(&spec, &home, &request, &mut &sent[..]);
            let exists = archive::directory(&spec, &home, "n").expect("exists").join("data").exists();
            assert_eq!([result.is_ok(), exists], [change == "true"; 2], "{change}: {result:?}");
        }
    }
}
