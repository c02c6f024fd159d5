//! `cargo xtask dist`: the release archive and the Debian package, with checksums.

mod code_size;
mod deb;
mod licences;
mod pgo;
mod target;

pub use target::Target;

use crate::build::{self, root};
use anyhow::{Context, ensure};
use kubus_testbed::command::output;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const VERSION: &str = env!("CARGO_PKG_VERSION");
pub const BINARIES: [&str; 7] = [
    "kubus",
    "kubus-apiserver",
    "kubus-controllers",
    "kubus-gateway",
    "kubus-ingress",
    "kubus-nodeagent",
    "kubus-scheduler",
];
/// Files of the repository that the archive includes.
const FILES: [&str; 5] = ["LICENSE", "NOTICE", "README.md", "deploy/vm/host.sh", "deploy/vm/kubus.service"];
const ARCHIVE_LIMIT_BYTES: u64 = 68_000_000;

/// Paths of the packages.
pub struct Packages {
    pub archive: PathBuf,
    pub deb: PathBuf,
}

/// How the binaries of the packages are built.
#[derive(Clone, Copy)]
pub enum Build {
    /// With link-time and profile-guided optimization. Its training must run on the target, so that is this machine.
    Optimized,
    /// As `cargo build --release` builds them.
    Quick(Target),
}

/// What goes into packages.
pub struct Release<'a> {
    pub version: &'a str,
    pub target: Target,
    /// The top directory of its sources.
    pub sources: &'a Path,
    pub binaries: &'a Path,
}

/// Builds the release and writes the packages to `target/dist`.
pub fn run(kind: Build) -> anyhow::Result<Packages> {
    let (target, binaries) = match kind {
        Build::Optimized => (Target::Native, pgo::build()?),
        Build::Quick(target) => (target, target.build()?),
    };
    code_size::report(&binaries.join("kubus"))?;
    let release = Release { version: VERSION, target, sources: &root(), binaries: &binaries };
    let directory = build::target().join("dist");
    let name = archive_name(target);
    let staging = directory.join("staging");
    _ = fs::remove_dir_all(&staging);
    let contents = staging.join(&name);
    stage(&release, &contents)?;

    eprintln!("Compressing the packages");
    let archive = archive(target);
    let mut tar = Command::new("tar");
    output(
        tar.args(["--owner=0", "--group=0", "--sort=name", "-czf"]).arg(&archive).arg("-C").arg(&staging).arg(&name),
    )?;
    let size = fs::metadata(&archive)?.len();
    ensure!(size <= ARCHIVE_LIMIT_BYTES, "{} has {size} bytes; the limit is {ARCHIVE_LIMIT_BYTES}", archive.display());
    let deb = deb::build(&release, &contents, &staging.join("deb"), &directory)?;
    fs::remove_dir_all(&staging)?;

    // `kubus upgrade` reads the checksums of both architectures from one file.
    let checksums = format!("sha256sum kubus-{VERSION}-*.tar.gz kubus_{VERSION}_*.deb >SHA256SUMS");
    output(Command::new("sh").args(["-c", &checksums]).current_dir(&directory))?;
    for path in [&archive, &deb] {
        println!("{} ({} MB)", path.display(), fs::metadata(path)?.len() / 1_000_000);
    }
    Ok(Packages { archive, deb })
}

/// Where [`run`] writes the archive.
pub fn archive(target: Target) -> PathBuf {
    build::target().join(format!("dist/{}.tar.gz", archive_name(target)))
}

fn archive_name(target: Target) -> String {
    format!("kubus-{VERSION}-{}", target.name())
}

/// Writes only the Debian package of a release to `directory`, and returns its path.
pub fn debian_package(release: &Release<'_>, directory: &Path) -> anyhow::Result<PathBuf> {
    let staging = directory.join("staging");
    let contents = staging.join("contents");
    stage(release, &contents)?;
    let deb = deb::build(release, &contents, &staging.join("deb"), directory)?;
    fs::remove_dir_all(&staging)?;
    Ok(deb)
}

/// Fills `contents` with the files of the archive.
fn stage(release: &Release<'_>, contents: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(contents.join("completions"))?;
    let binaries = BINARIES.map(|name| release.binaries.join(name));
    let others = FILES.map(|path| release.sources.join(path));
    for file in binaries.into_iter().chain(release.target.nats_server()?).chain(release.target.restic()?).chain(others)
    {
        copy(&file, &contents.join(file.file_name().unwrap_or_default()))?;
    }
    for shell in ["bash", "zsh", "fish"] {
        let script = output(release.target.command(&contents.join("kubus")).args(["completion", shell]))?;
        fs::write(contents.join(format!("completions/kubus.{shell}")), script)?;
    }
    Ok(fs::write(contents.join("LICENSE.dependencies"), licences::of_dependencies()?)?)
}

fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    to.parent().map(fs::create_dir_all).transpose()?;
    fs::copy(from, to).map(drop).with_context(|| format!("cannot copy {}", from.display()))
}
