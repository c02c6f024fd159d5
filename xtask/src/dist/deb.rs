//! Lays out the archive's files as a Debian package.

use super::{BINARIES, Release, copy};
use anyhow::Context;
use kubus_testbed::command::output;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Files of the archive and where they are installed.
const LAYOUT: [(&str, &str); 13] = [
    ("host.sh", "usr/bin/kubus-host"),
    // Not in `PATH`, so that it does not conflict with the nats-server package.
    ("nats-server", "usr/lib/kubus/nats-server"),
    ("kubus-restic", "usr/bin/kubus-restic"),
    ("kubus.service", UNIT),
    ("completions/kubus.bash", "usr/share/bash-completion/completions/kubus"),
    ("completions/kubus.zsh", "usr/share/zsh/vendor-completions/_kubus"),
    ("completions/kubus.fish", "usr/share/fish/vendor_completions.d/kubus.fish"),
    ("NOTICE", "usr/share/doc/kubus/copyright"),
    ("LICENSE", "usr/share/doc/kubus/LICENSE"),
    ("LICENSE.nats-server", "usr/share/doc/kubus/LICENSE.nats-server"),
    ("LICENSE.restic", "usr/share/doc/kubus/LICENSE.restic"),
    ("LICENSE.dependencies", "usr/share/doc/kubus/LICENSE.dependencies"),
    ("README.md", "usr/share/doc/kubus/README.md"),
];
const UNIT: &str = "usr/lib/systemd/system/kubus.service";

/// Builds the package from `contents` by way of the scratch directory `tree`, and returns its path in `directory`.
pub fn build(release: &Release<'_>, contents: &Path, tree: &Path, directory: &Path) -> anyhow::Result<PathBuf> {
    let version = release.version;
    let architecture = release.target.debian_name();
    BINARIES.iter().try_for_each(|name| copy(&contents.join(name), &tree.join("usr/bin").join(name)))?;
    LAYOUT.iter().try_for_each(|(from, to)| copy(&contents.join(from), &tree.join(to)))?;
    for file in fs::read_dir(release.sources.join("deploy/deb"))? {
        let file = file?;
        copy(&file.path(), &tree.join("DEBIAN").join(file.file_name()))?;
    }
    fill(&tree.join(UNIT), &[("@PROGRAMS@", "/usr/bin"), ("@HOME@", "/var/lib/kubus")])?;
    let libc = required_glibc(&contents.join("kubus"))?;
    fill(&tree.join("DEBIAN/control"), &[("@VERSION@", version), ("@ARCHITECTURE@", architecture), ("@LIBC@", &libc)])?;
    output(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(tree))?;
    let package = directory.join(format!("kubus_{version}_{architecture}.deb"));
    output(Command::new("dpkg-deb").args(["--root-owner-group", "-z1", "--build"]).arg(tree).arg(&package))
        .context("cannot build the Debian package, which needs dpkg")?;
    Ok(package)
}

fn fill(template: &Path, values: &[(&str, &str)]) -> std::io::Result<()> {
    let text = fs::read_to_string(template)?;
    fs::write(template, values.iter().fold(text, |text, (placeholder, value)| text.replace(placeholder, value)))
}

fn required_glibc(binary: &Path) -> anyhow::Result<String> {
    let headers = output(Command::new("objdump").arg("-p").arg(binary))?;
    let minors = headers.split_whitespace().filter_map(|word| word.strip_prefix("GLIBC_2.")?.parse::<u32>().ok());
    Ok(format!("2.{}", minors.max().context("the binary names no glibc version")?))
}
