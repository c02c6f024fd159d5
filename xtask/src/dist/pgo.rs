//! The build with profile-guided optimization: an instrumented build, a training run, and a build with its profile.

use crate::{build, tools};
use anyhow::{Context, ensure};
use kubus_testbed::command::output;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A process that is killed writes no profile, and its code would be compiled as cold. So each of these must have run.
const TRAINED_CRATES: [&str; 7] = [
    "kubus_apiserver",
    "kubus_controllers",
    "kubus_gateway",
    "kubus_ingress",
    "kubus_nodeagent",
    "kubus_scheduler",
    "kubus_storage",
];
/// Cargo ignores its configured flags while one of these is set.
const FLAG_VARIABLES: [&str; 2] = ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS"];
/// Keeps the functions that never ran in the training apart, so that their pages stay on disk. GNU ld does so anyway.
const GROUP_COLD_CODE: &str = "-Clink-arg=-Wl,-z,keep-text-section-prefix";

/// Builds the optimized binaries, and returns their directory.
pub(super) fn build() -> anyhow::Result<PathBuf> {
    for name in FLAG_VARIABLES {
        ensure!(std::env::var_os(name).is_none(), "{name} would replace the flags of this build; unset it");
    }
    let compiler = output(Command::new("rustc").arg("-vV"))?;
    let host = field(&compiler, "host:").context("rustc -vV names no host")?;
    let profdata = find_profdata(host)?;
    check_versions(&compiler, &output(Command::new(&profdata).arg("--version"))?)?;
    tools::ensure(tools::TRAINING)?;

    eprintln!("Step 1 of 3: the instrumented build. docs/reference/benchmarks.md has the time; --quick is faster");
    let instrumented = compile_instrumented(host)?;
    eprintln!("Step 2 of 3: training");
    let profile = train(&instrumented, &profdata)?;
    eprintln!("Step 3 of 3: the optimized build");
    compile(host, &[&format!("-Cprofile-use={}", profile.display()), GROUP_COLD_CODE], "build", &[])
}

/// The libraries get their counters before the link, so optimizing at link time would only speed up the short training.
/// Only the few functions of `main.rs` lose their profile.
fn compile_instrumented(host: &str) -> anyhow::Result<PathBuf> {
    let flags = ["-Cprofile-generate"];
    let [main, launchers @ ..] = super::BINARIES;
    compile(host, &flags, "build", launchers.map(|name| ["--bin", name]).as_flattened())?;
    compile(host, &flags, "rustc", &["--bin", main, "--", "-Copt-level=0"])
}

/// With an explicit target, `flags` do not apply to build scripts and macros.
fn compile(host: &str, flags: &[&str], command: &str, arguments: &[&str]) -> anyhow::Result<PathBuf> {
    let flags = format!("build.rustflags={flags:?}");
    let common = [command, "--profile", "dist", "--package", "kubus", "--target", host, "--config", &flags];
    build::cargo(&[&common, arguments].concat())?;
    Ok(build::target().join(host).join("dist"))
}

/// Runs the training workload on `binaries`, and returns the path of its profile.
fn train(binaries: &Path, profdata: &Path) -> anyhow::Result<PathBuf> {
    let directory = std::path::absolute(build::target().join("pgo"))?;
    if directory.exists() {
        fs::remove_dir_all(&directory)?;
    }
    let counters = directory.join("counters");
    fs::create_dir_all(&counters)?;
    let mut training = Command::new(build::root().join("xtask/src/dist/training/run.sh"));
    // With `%m`, all processes of one binary add to one file.
    build::run(training.arg(binaries).env("LLVM_PROFILE_FILE", counters.join("%m.profraw")))?;

    let profile = directory.join("kubus.profdata");
    output(Command::new(profdata).args(["merge", "--output"]).arg(&profile).arg(&counters))?;
    let covered = output(Command::new(profdata).args(["show", "--covered"]).arg(&profile))?;
    for name in TRAINED_CRATES {
        ensure!(covered.contains(name), "the profile covers no function of {name}; check the output of the training");
    }
    Ok(profile)
}

/// Prefers the toolchain's own, from `rustup component add llvm-tools`.
fn find_profdata(host: &str) -> anyhow::Result<PathBuf> {
    let sysroot = output(Command::new("rustc").args(["--print", "sysroot"]))?;
    let own = Path::new(sysroot.trim()).join("lib/rustlib").join(host).join("bin/llvm-profdata");
    if own.exists() {
        return Ok(own);
    }
    tools::ensure(&[&tools::LLVM_PROFDATA]).context("no llvm-profdata; run: rustup component add llvm-tools")?;
    Ok(tools::folder().join(tools::PROFDATA_BINARY))
}

/// The formats of a profile change with LLVM's major version, and rustc may silently ignore one that it cannot read.
fn check_versions(compiler: &str, profdata: &str) -> anyhow::Result<()> {
    let needed = llvm_major(compiler).context("rustc -vV names no LLVM version")?;
    let found = llvm_major(profdata).context("llvm-profdata --version names no LLVM version")?;
    ensure!(
        needed == found,
        "rustc uses LLVM {needed}, and llvm-profdata is of LLVM {found}; run: rustup component add llvm-tools"
    );
    Ok(())
}

fn llvm_major(text: &str) -> Option<&str> {
    field(text, "LLVM version")?.trim_start_matches([':', ' ']).split('.').next()
}

/// The rest of the line that has `label`.
fn field<'a>(text: &'a str, label: &str) -> Option<&'a str> {
    text.lines().find_map(|line| Some(line.split_once(label)?.1.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn installed_llvm_profdata_fits_the_release_toolchain() {
        let compiler = output(Command::new("rustc").arg("-vV")).expect("rustc runs");
        let major = llvm_major(&compiler).expect("an LLVM version");
        let release = field(&compiler, "release:").expect("a release");
        // A newer toolchain needs its own llvm-tools.
        let is_release_toolchain = release.starts_with(env!("CARGO_PKG_RUST_VERSION"));
        assert!(!is_release_toolchain || tools::PROFDATA_BINARY == format!("llvm-profdata-{major}"), "LLVM {major}");
    }

    #[test]
    fn llvm_profdata_must_have_the_major_version_of_rustc() {
        let compiler = "rustc 1.95.0\nhost: x86_64-unknown-linux-gnu\nLLVM version: 22.1.2\n";
        assert!(check_versions(compiler, "LLVM (http://llvm.org/):\n  LLVM version 22.1.0-rust-1.95.0\n").is_ok());
        let error = check_versions(compiler, "Debian LLVM version 14.0.6\n").expect_err("too old").to_string();
        assert!(error.starts_with("rustc uses LLVM 22, and llvm-profdata is of LLVM 14"), "{error}");
    }
}
