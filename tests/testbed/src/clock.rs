//! Clock skew through libfaketime, which adds an offset from a file to the wall clock. The monotonic clock is
//! unchanged.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Debian's paths of libfaketime.
const LIBRARIES: [&str; 2] =
    ["/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1", "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1"];

fn library() -> Option<&'static str> {
    LIBRARIES.into_iter().find(|library| Path::new(library).exists())
}

/// Whether libfaketime is installed.
pub(crate) fn is_available() -> bool {
    library().is_some()
}

fn file(directory: &Path) -> PathBuf {
    directory.join("clock")
}

/// Makes `command` and its children use the clock offset stored in `directory`.
pub(crate) fn follow(command: &mut Command, directory: &Path) {
    let Some(library) = library() else { return };
    command.env("LD_PRELOAD", library).env("FAKETIME_TIMESTAMP_FILE", file(directory));
    // libfaketime re-reads the file once per second.
    command.env("FAKETIME_CACHE_DURATION", "1").env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
}

/// The shared memory files that libfaketime leaves behind if these processes are killed.
pub(crate) fn remains(processes: &[i32]) -> BTreeSet<PathBuf> {
    let mut found = BTreeSet::new();
    for process in processes {
        let environment = std::fs::read(format!("/proc/{process}/environ")).unwrap_or_default();
        let environment = String::from_utf8_lossy(&environment).into_owned();
        let names = environment.split('\0').find_map(|variable| variable.strip_prefix("FAKETIME_SHARED=/"));
        if let Some((semaphore, memory)) = names.and_then(|names| names.split_once(" /")) {
            found.extend([format!("/dev/shm/sem.{semaphore}").into(), format!("/dev/shm/{memory}").into()]);
        }
    }
    found
}

/// Sets the clock offset in seconds. A negative value sets the clock back.
pub(crate) fn set(directory: &Path, ahead_s: i32) -> anyhow::Result<()> {
    anyhow::ensure!(is_available(), "clock skew needs libfaketime; install the Debian package faketime");
    // Rename, so that no reader sees a partial file.
    let new = directory.join("clock.new");
    std::fs::write(&new, format!("{ahead_s:+}\n"))?;
    Ok(std::fs::rename(new, file(directory))?)
}
