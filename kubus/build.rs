//! Finds the commit that is built. Only this crate knows it, so that a new commit recompiles no other. Also
//! chooses linker arguments.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The files of a repository that can move `HEAD`. The current branch has no file of its own while it is packed.
const REFERENCES: [&str; 4] = ["HEAD", "refs/heads", "packed-refs", "reftable"];
/// Identical code folding. Crates and codegen units each compile their own copies of generic functions and drop glue.
const FOLD_IDENTICAL_CODE: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=COMMIT");
    println!("cargo::rustc-env=KUBUS_COMMIT={}", from_archive().or_else(from_clone).unwrap_or_default());
    // Not with debug info: a profile would charge a folded function to any of its names.
    let is_plain_release =
        env::var("PROFILE").as_deref() == Ok("release") && env::var("DEBUG").as_deref() == Ok("false");
    if is_plain_release && linker_accepts(FOLD_IDENTICAL_CODE) == Some(true) {
        println!("cargo::rustc-link-arg-bin=kubus={FOLD_IDENTICAL_CODE}");
    }
}

/// Links an empty program with `argument`. The default linker is rust-lld on x86_64, but GNU ld on arm64 and in some
/// distributions' Rust.
fn linker_accepts(argument: &str) -> Option<bool> {
    let directory = PathBuf::from(env::var_os("OUT_DIR")?);
    let source = directory.join("probe.rs");
    std::fs::write(&source, "fn main() {}").ok()?;
    let mut rustc = Command::new(env::var_os("RUSTC")?);
    rustc.arg(&source).arg("--out-dir").arg(&directory).arg("--target").arg(env::var_os("TARGET")?);
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    rustc.args(flags.split('\x1f').filter(|flag| !flag.is_empty()));
    rustc.args(env::var("RUSTC_LINKER").ok().map(|linker| format!("-Clinker={linker}")));
    Some(rustc.arg(format!("-Clink-arg={argument}")).output().ok()?.status.success())
}

/// `git archive` replaces the placeholder in this file.
fn from_archive() -> Option<String> {
    let text = std::fs::read_to_string("COMMIT").ok()?;
    (!text.starts_with('$')).then(|| text.trim().to_owned())
}

fn from_clone() -> Option<String> {
    // Otherwise git would name the commit of a repository that merely contains the sources.
    if !Path::new("../.git").exists() {
        return None;
    }
    let paths = REFERENCES.iter().filter_map(|name| git(&["rev-parse", "--git-path", name]));
    // Cargo treats a missing file as changed in every build.
    for path in paths.filter(|path| Path::new(path).exists()) {
        println!("cargo::rerun-if-changed={path}");
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
