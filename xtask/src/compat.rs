//! `cargo xtask compat`: upgrades a cluster of the last release to this tree.

use crate::{build, dist, tools};
use anyhow::{Context, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The commit of the last release.
const LAST_RELEASE: &str = "85ff6275";
const LAST_VERSION: &str = "0.6.0";

/// Runs the upgrade tests.
pub fn run() -> anyhow::Result<()> {
    ensure!(tools::is_root(), "the upgrade needs root");
    tools::ensure(&[tools::SANDBOX, tools::LONG_NODE_TESTS, tools::CLUSTER_TESTS, &[&tools::NEXTEST]].concat())?;
    let binaries = released_binaries()?;
    let scope = ["-p", "kubus-tests", "-p", "kubus", "-p", crate::features::CRATE];
    build::strict_cargo(&[&["build", "--tests", "--bins"], &scope[..]].concat())?;
    let test = ["--run-ignored=only", "--no-capture", "--filterset=kind(test) & test(/^upgrade::/)"];
    let mut nextest = build::strict_command(&[&["nextest", "run"], &scope[..], &test].concat())?;
    build::run(nextest.env("KUBUS_LAST_RELEASE", binaries))
}

/// The Debian package of the last release, with the binaries of a development build.
pub fn released_package() -> anyhow::Result<PathBuf> {
    let directory = cached("package", |directory| {
        let sources = released_sources()?;
        let binaries = released_binaries()?;
        let release = dist::Release {
            version: LAST_VERSION,
            target: dist::Target::Native,
            sources: &sources,
            binaries: &binaries,
        };
        Ok(fs::rename(dist::debian_package(&release, directory)?, directory.join("kubus.deb"))?)
    })?;
    Ok(directory.join("kubus.deb"))
}

/// A directory with the last release's binaries and `host.sh`.
pub fn released_binaries() -> anyhow::Result<PathBuf> {
    cached("binaries", |directory| {
        // With examples, the libraries get the features that they have in tests, and are not compiled again.
        build::run(&mut released_cargo(&["build", "--workspace", "--bins", "--examples"])?)?;
        let sources = released_sources()?;
        let binaries = dist::BINARIES.map(|name| sources.join("target/debug").join(name));
        for file in binaries.into_iter().chain([sources.join("deploy/vm/host.sh")]) {
            fs::copy(&file, directory.join(file.file_name().unwrap_or_default()))?;
        }
        Ok(())
    })
}

/// The sources of the last release.
fn released_sources() -> anyhow::Result<PathBuf> {
    cached("sources", |directory| {
        let archive = directory.with_extension("tar");
        build::run(Command::new("git").args(["archive", LAST_RELEASE, "--output"]).arg(&archive))
            .with_context(|| format!("this clone lacks commit {LAST_RELEASE}; run `git fetch --unshallow`"))?;
        build::run(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(directory))?;
        fs::remove_file(archive)?;
        // With this tree's profiles, the release shares its compiled libraries.
        let [ours, theirs] = [&build::root(), directory].map(|root| fs::read_to_string(root.join("Cargo.toml")));
        let (ours, theirs) = (ours?, theirs?);
        let profiles = |manifest: &str| manifest.find("\n[profile.").context("Cargo.toml has no profiles");
        Ok(fs::write(
            directory.join("Cargo.toml"),
            [&theirs[..profiles(&theirs)?], &ours[profiles(&ours)?..]].concat(),
        )?)
    })
}

/// A directory with something of the last release, which `fill` creates on first use.
fn cached(name: &str, fill: impl FnOnce(&Path) -> anyhow::Result<()>) -> anyhow::Result<PathBuf> {
    let directory = build::target().join("compat").join(LAST_RELEASE).join(name);
    let _lock = build::lock(&format!("released-{name}"))?;
    if !directory.exists() {
        let partial = directory.with_extension("partial");
        _ = fs::remove_dir_all(&partial);
        fs::create_dir_all(&partial)?;
        fill(&partial)?;
        fs::rename(&partial, &directory)?;
    }
    Ok(directory)
}

/// Cargo for the last release. Its intermediate files go beside this tree's, and its binaries beside its sources.
fn released_cargo(arguments: &[&str]) -> anyhow::Result<Command> {
    eprintln!(
        "Building {LAST_RELEASE}. This is done once, and takes up to 5 minutes on 2 cores after the suite's build"
    );
    let sources = released_sources()?;
    let mut command = Command::new(build::cargo_binary());
    command.args(arguments).arg("--locked").arg("--manifest-path").arg(sources.join("Cargo.toml"));
    command.env("CARGO_TARGET_DIR", sources.join("target")).env("CARGO_BUILD_BUILD_DIR", build::target());
    command.env("CARGO_INCREMENTAL", "0");
    Ok(command)
}
