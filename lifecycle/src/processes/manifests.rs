//! Keeps the manifests of a directory applied. `kubus apply` does the work, so they are read as they are everywhere else.

use crate::config::spec::ClusterSpec;
use crate::processes::process::binary_path;
use crate::progress::step;
use crate::{Home, home};
use anyhow::{Context, bail, ensure};
use kubus_host::internal::subprocess;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const FIELD_MANAGER: &str = "kubus-manifests";
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
/// The most files and directories, which also ends a cycle of links.
const ENTRIES_LIMIT: usize = 2_000;
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The longest pause after a failure. It starts at the interval of the checks, and doubles.
const RETRY_LIMIT: Duration = Duration::from_secs(60);
const APPLY_TIMEOUT: Duration = Duration::from_secs(120);
/// The attempts of `kubus up`. An object may come before its namespace or its CRD.
const FIRST_ATTEMPTS: usize = 3;
const FIRST_RETRY: Duration = Duration::from_millis(300);

/// The manifests, and a hash that changes with any of them.
#[derive(Clone, PartialEq, Eq)]
struct Listing(Vec<PathBuf>, u64);

/// Follows links, and leaves out hidden entries, such as an editor's files.
fn list(directory: &Path) -> anyhow::Result<Listing> {
    let (mut pending, mut files, mut hash) = (vec![directory.to_owned()], Vec::new(), DefaultHasher::new());
    for _ in 0..ENTRIES_LIMIT {
        let Some(path) = pending.pop() else { return Ok(Listing(files, hash.finish())) };
        let unreadable = || format!("cannot read {}", path.display());
        let found = path.metadata().with_context(unreadable)?;
        if found.is_dir() {
            let entries = std::fs::read_dir(&path).with_context(unreadable)?.flatten();
            let visible = entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
            let mut entries: Vec<PathBuf> = visible.map(|entry| entry.path()).take(ENTRIES_LIMIT).collect();
            entries.sort_by(|a, b| b.cmp(a));
            pending.extend(entries);
        } else if found.is_file() && path.extension().is_some_and(|own| EXTENSIONS.iter().any(|known| own == *known)) {
            (&path, found.ino(), found.len(), found.ctime(), found.ctime_nsec()).hash(&mut hash);
            files.push(path.clone());
        } else {
            ensure!(path != directory, "{} is not a directory", path.display());
            continue;
        }
        let shown = path.display();
        ensure!(found.mode() & 0o002 == 0, "any user could make {shown} control the cluster; run: chmod o-w {shown}");
    }
    bail!("{} has over {ENTRIES_LIMIT} entries", directory.display())
}

/// Fails if the directory cannot be used.
pub fn check(spec: &ClusterSpec) -> anyhow::Result<()> {
    spec.manifests_dir.as_deref().map(list).transpose().context("--manifests-dir").map(drop)
}

fn error_file(home: &Home) -> PathBuf {
    home.root().join("run/manifests.error")
}

/// Why the manifests are not applied, if they are not.
pub fn problem(spec: &ClusterSpec, home: &Home) -> Option<String> {
    let (directory, error) = (spec.manifests_dir.as_ref()?, std::fs::read_to_string(error_file(home)).ok()?);
    Some(format!("the manifests in {} are not all applied; the supervisor keeps trying: {error}", directory.display()))
}

/// Applies the files, and records the result for [`problem`]. A file that fails does not hold back the others.
async fn apply(home: &Home, listing: anyhow::Result<Listing>) -> anyhow::Result<()> {
    let mut command = Command::new(binary_path("kubus"));
    command.args(["apply", "--server-side", "--force-conflicts", "--field-manager", FIELD_MANAGER]);
    // Neither the environment nor the kubeconfig's current context may choose the cluster, user or namespace.
    command.env_clear().env("KUBUS_HOME", home.root()).env("KUBUS_CREDENTIALS", home.credentials("admin"));
    let result = async {
        let Listing(files, _) = listing?;
        if files.is_empty() {
            return Ok(());
        }
        files.iter().for_each(|file| _ = command.arg("-f").arg(file));
        let _waiting = crate::processes::pipe::WAITING.read().await;
        let output = tokio::task::spawn_blocking(move || subprocess::output(command, APPLY_TIMEOUT)).await??;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(())
    };
    let result = result.await;
    _ = match &result {
        Ok(()) => std::fs::remove_file(error_file(home)),
        Err(error) => home::write_private(&error_file(home), format!("{error:#}").as_bytes()),
    };
    result
}

/// The first application, by `kubus up`. A failure is only a warning, since the cluster is up.
pub async fn apply_at_start(spec: &ClusterSpec, home: &Home) {
    let Some(directory) = &spec.manifests_dir else { return };
    let progress = step(format!("Applying the manifests in {}", directory.display()));
    for _ in 0..FIRST_ATTEMPTS {
        if apply(home, list(directory)).await.is_ok() {
            return progress.done(format!("Applied the manifests in {}", directory.display()));
        }
        tokio::time::sleep(FIRST_RETRY).await;
    }
    drop(progress);
    eprintln!("Warning: {}", problem(spec, home).unwrap_or_default());
}

/// Applies the manifests whenever they change, for as long as the host has a directory for them.
pub async fn follow(home: Home) {
    let (mut seen, mut due, mut pause) = (None, None, CHECK_INTERVAL);
    while let Some(directory) = ClusterSpec::existing(&home).ok().and_then(|spec| spec.manifests_dir) {
        let listing = list(&directory);
        if seen.as_ref() != Some(&listing.as_ref().ok().cloned()) {
            // They are applied at the next check, if they have stayed the same and so are not being written.
            (seen, due, pause) = (Some(listing.ok()), Some(Instant::now()), CHECK_INTERVAL);
        } else if due.is_some_and(|due| due <= Instant::now()) {
            let result = apply(&home, listing).await;
            match &result {
                Ok(()) => eprintln!("Applied the manifests in {}", directory.display()),
                Err(error) => eprintln!("Cannot apply the manifests, retrying in {} s: {error:#}", pause.as_secs()),
            }
            (due, pause) = (result.err().map(|_| Instant::now() + pause), RETRY_LIMIT.min(2 * pause));
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
