//! Gets rustdoc's JSON of every library from the development build.
//!
//! `cargo doc` would first check every dependency again, but doc tests use that build. So cargo runs the doc tests with
//! xtask in the place of rustdoc, which only notes the calls. They are then made in parallel, for JSON.

use crate::build;
use anyhow::{Context, ensure};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Makes xtask act as rustdoc, and names the directory for its notes.
pub const RUSTDOC_OUTPUT: &str = "KUBUS_RUSTDOC_OUTPUT";
/// Hidden items count, because a moved item keeps its released path as one.
const JSON_FLAGS: &str = "-Zunstable-options --output-format=json --document-hidden-items --cap-lints=allow --output=-";

/// Arguments, and cargo's environment variables.
type Call = (Vec<String>, BTreeMap<String, String>);

pub fn describe_workspace() -> anyhow::Result<Vec<Value>> {
    let directory = build::target().join("compat/api");
    _ = fs::remove_dir_all(&directory);
    fs::create_dir_all(&directory)?;
    // Not `current_exe`, which names a deleted file once a test run beside this one has replaced the binary.
    let xtask = build::target().join("debug/xtask");
    let mut doc_tests = build::strict_command(&["test", "--doc", "--workspace"])?;
    build::run(doc_tests.env("RUSTDOC", xtask).env(RUSTDOC_OUTPUT, &directory))?;

    let notes: Vec<PathBuf> =
        fs::read_dir(&directory)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<_>>()?;
    let next = AtomicUsize::new(0);
    let work = || {
        let taken = std::iter::from_fn(|| notes.get(next.fetch_add(1, Ordering::Relaxed)));
        taken.map(|note| make_call(note)).collect::<Vec<_>>()
    };
    let cores = std::thread::available_parallelism()?.get();
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

/// Saves this process's arguments, without those that ask for doc tests.
pub fn note_rustdoc_call(directory: &Path) -> anyhow::Result<()> {
    let mut kept = Vec::new();
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "--test" => {}
            "--test-run-directory" | "--test-args" => _ = arguments.next(),
            _ => kept.push(argument),
        }
    }
    let is_for_the_crate =
        |name: &str| ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"].iter().any(|prefix| name.starts_with(prefix));
    let call: Call = (kept, std::env::vars().filter(|(name, _)| is_for_the_crate(name)).collect());
    Ok(fs::write(directory.join(std::env::var("CARGO_PKG_NAME")?), serde_json::to_vec(&call)?)?)
}

fn make_call(note: &Path) -> anyhow::Result<Value> {
    eprintln!("Describing {}", note.file_name().unwrap_or_default().display());
    let (arguments, variables): Call = serde_json::from_slice(&fs::read(note)?)?;
    describe(command().args(arguments).envs(variables).current_dir(build::root()))
}

pub fn command() -> Command {
    let mut rustdoc = Command::new(build::cargo_binary().with_file_name("rustdoc"));
    // JSON output is unstable.
    rustdoc.args(JSON_FLAGS.split(' ')).env("RUSTC_BOOTSTRAP", "1");
    rustdoc
}

/// Runs a [`command`] that names a crate.
pub fn describe(rustdoc: &mut Command) -> anyhow::Result<Value> {
    let output = rustdoc.output().context("cannot run rustdoc")?;
    ensure!(output.status.success(), "rustdoc failed: {}", String::from_utf8_lossy(&output.stderr));
    let mut description: Value = serde_json::from_slice(&output.stdout)?;
    // Instances of blanket implementations are most of the memory, and follow from the others.
    let items = description["index"].as_object_mut().context("rustdoc's output has no index")?;
    items.retain(|_, item| item["inner"]["impl"]["blanket_impl"].is_null());
    Ok(description)
}
