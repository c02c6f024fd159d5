//! Keeps the manifests of a directory applied. `kubus apply` does the work, so they are read as they are everywhere else.

use crate::config::spec::ClusterSpec;
use crate::processes::process::binary_path;
use crate::progress::{step, summary};
use crate::{Home, home};
use anyhow::{Context, bail, ensure};
use kubus_formats::path_list;
use kubus_os::retry::Backoff;
use kubus_os::subprocess;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const FIELD_MANAGER: &str = "kubus-manifests";
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
/// The most files and directories.
const ENTRIES_LIMIT: usize = 2_000;
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The longest pause after a failure. It starts at the interval of the checks, and doubles.
const RETRY_LIMIT: Duration = Duration::from_secs(60);
const APPLY_TIMEOUT: Duration = Duration::from_secs(120);
/// The attempts of `kubus up`. An object may come before its namespace or its CRD.
const FIRST_ATTEMPTS: usize = 3;
const FIRST_RETRY: Duration = Duration::from_millis(300);

/// What changes when a file does: its inode, its size and the time of its last change.
type Version = (u64, u64, i64, i64);
/// The manifests in the order in which they are applied. An entry that cannot be used has the reason instead.
type Listing = BTreeMap<PathBuf, Result<Version, String>>;

/// Follows links, and leaves out hidden entries, such as an editor's files. It fails only for the directory as a whole.
fn list(directory: &Path) -> anyhow::Result<Listing> {
    let root = directory.metadata().with_context(|| format!("cannot read {}", directory.display()))?;
    ensure!(root.is_dir(), "{} is not a directory", directory.display());
    let mut pending = entries(directory, &root)?;
    // A link may lead back to a directory.
    let mut visited = BTreeSet::from([(root.dev(), root.ino())]);
    let mut listing = Listing::new();
    for _ in 0..ENTRIES_LIMIT {
        let Some(path) = pending.pop() else { return Ok(listing) };
        let is_manifest = path.extension().is_some_and(|extension| EXTENSIONS.iter().any(|known| extension == *known));
        let version = match path.metadata() {
            Ok(found) if found.is_dir() && !visited.insert((found.dev(), found.ino())) => continue,
            Ok(found) if found.is_dir() => match entries(&path, &found) {
                Ok(more) => {
                    pending.extend(more);
                    continue;
                }
                Err(error) => Err(error),
            },
            _ if !is_manifest => continue,
            Ok(found) => version(&path, &found),
            Err(error) => Err(anyhow::Error::new(error).context(format!("cannot read {}", path.display()))),
        };
        listing.insert(path, version.map_err(|error| format!("{error:#}")));
    }
    bail!("{} has over {ENTRIES_LIMIT} entries", directory.display())
}

fn entries(directory: &Path, metadata: &Metadata) -> anyhow::Result<Vec<PathBuf>> {
    check_writers(directory, metadata)?;
    let entries = std::fs::read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))?;
    let visible = entries.flatten().filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    Ok(visible.map(|entry| entry.path()).take(ENTRIES_LIMIT).collect())
}

fn version(file: &Path, metadata: &Metadata) -> anyhow::Result<Version> {
    ensure!(metadata.is_file(), "{} is not a regular file", file.display());
    check_writers(file, metadata)?;
    Ok((metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec()))
}

fn check_writers(path: &Path, metadata: &Metadata) -> anyhow::Result<()> {
    let shown = path.display();
    ensure!(metadata.mode() & 0o002 == 0, "any user could make {shown} control the cluster; run: chmod o-w {shown}");
    Ok(())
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
    let directory = spec.manifests_dir.as_ref()?;
    let error = std::fs::read_to_string(error_file(home)).ok()?;
    Some(format!("the manifests in {} are not all applied; the supervisor keeps trying: {error}", directory.display()))
}

/// The files that have been applied. Only a change applies one again, so another file's retries revert no manual edit.
#[derive(Default)]
struct Applied(BTreeMap<PathBuf, Version>);

impl Applied {
    /// Applies the files that are new, changed or have failed, and records the result for [`problem`].
    async fn update(&mut self, home: &Home, listing: &Result<Listing, String>) -> Result<(), String> {
        let errors = match listing {
            Ok(listing) => self.apply_pending(home, listing).await,
            Err(error) => vec![error.clone()],
        };
        let outcome = if errors.is_empty() { Ok(()) } else { Err(summary(&errors)) };
        _ = match &outcome {
            Ok(()) => std::fs::remove_file(error_file(home)),
            Err(errors) => home::write_private(&error_file(home), errors.as_bytes()),
        };
        outcome
    }

    /// Returns the errors.
    async fn apply_pending(&mut self, home: &Home, listing: &Listing) -> Vec<String> {
        self.0.retain(|file, version| listing.get(file) == Some(&Ok(*version)));
        let mut errors: Vec<String> = listing.values().filter_map(|version| version.clone().err()).collect();
        let usable = listing.iter().filter_map(|(file, version)| Some((file.clone(), version.clone().ok()?)));
        let pending: Vec<(PathBuf, Version)> = usable.filter(|(file, _)| !self.0.contains_key(file)).collect();
        // One command for all of them is faster, but does not say which file has failed.
        if pending.len() > 1 && apply(home, &pending).await.is_ok() {
            self.0.extend(pending);
            return errors;
        }
        for (file, version) in pending {
            match apply(home, &[(file.clone(), version)]).await {
                Ok(()) => _ = self.0.insert(file, version),
                Err(error) => errors.push(format!("{}: {error:#}", file.display())),
            }
        }
        errors
    }
}

async fn apply(home: &Home, files: &[(PathBuf, Version)]) -> anyhow::Result<()> {
    let mut command = Command::new(binary_path("kubus"));
    command.args(["apply", "--server-side", "--force-conflicts", "--field-manager", FIELD_MANAGER]);
    // Neither the environment nor the kubeconfig's current context may choose the cluster, user or namespace.
    command.env_clear().env("KUBUS_HOME", home.root()).env("KUBUS_CREDENTIALS", home.credentials("admin"));
    for (file, _) in files {
        command.arg("-f").arg(path_list::quote(file.to_str().context("its name is not UTF-8; rename it")?));
    }
    let _waiting = crate::pipe::WAITING.read().await;
    let output = tokio::task::spawn_blocking(move || subprocess::output(command, APPLY_TIMEOUT)).await??;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

/// The first application, by `kubus up`. A failure is only a warning, since the cluster is up.
pub async fn apply_at_start(spec: &ClusterSpec, home: &Home) {
    let Some(directory) = &spec.manifests_dir else { return };
    let progress = step(format!("Applying the manifests in {}", directory.display()));
    let listing = list(directory).map_err(|error| format!("{error:#}"));
    let mut applied = Applied::default();
    for _ in 0..FIRST_ATTEMPTS {
        if applied.update(home, &listing).await.is_ok() {
            return progress.done(format!("Applied the manifests in {}", directory.display()));
        }
        tokio::time::sleep(FIRST_RETRY).await;
    }
    drop(progress);
    eprintln!("Warning: {}", problem(spec, home).unwrap_or_default());
}

/// Applies the manifests whenever they change, for as long as the host has a directory for them.
pub async fn follow(home: Home) {
    let mut applied = Applied::default();
    let mut previous = None;
    let mut due = None;
    let mut pause = CHECK_INTERVAL;
    while let Some(directory) = ClusterSpec::existing(&home).ok().and_then(|spec| spec.manifests_dir) {
        let listing = list(&directory).map_err(|error| format!("{error:#}"));
        if previous.as_ref() != Some(&listing) {
            // They are applied at the next check, if they have stayed the same and so are not being written.
            previous = Some(listing);
            due = Some(Instant::now());
            pause = CHECK_INTERVAL;
        } else if due.is_some_and(|due| due <= Instant::now()) {
            let outcome = applied.update(&home, &listing).await;
            match &outcome {
                Ok(()) => eprintln!("Applied the manifests in {}", directory.display()),
                Err(errors) => eprintln!("Cannot apply some manifests, retrying in {} s: {errors}", pause.as_secs()),
            }
            due = outcome.err().map(|_| Instant::now() + pause);
            pause = Backoff::new(CHECK_INTERVAL, RETRY_LIMIT).after(pause);
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{PermissionsExt, symlink};

    #[test]
    fn an_unusable_entry_affects_only_itself() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name);
        std::fs::create_dir(path("open")).expect("a directory");
        for file in ["good.yaml", "open.yaml", "open/inside.yaml"] {
            std::fs::write(path(file), "").expect("a file");
        }
        for open in ["open", "open.yaml"] {
            std::fs::set_permissions(path(open), std::fs::Permissions::from_mode(0o777)).expect("changed");
        }
        for (link, target) in [("README", "gone"), ("gone.yaml", "gone"), ("cycle", "."), ("self.yaml", "self.yaml")] {
            symlink(target, path(link)).expect("a link");
        }
        nix::unistd::mkfifo(&path("pipe.yaml"), nix::sys::stat::Mode::S_IRWXU).expect("a pipe");
        let listing = list(directory.path()).expect("a listing");
        let (usable, unusable): (Vec<_>, Vec<_>) = listing.keys().cloned().partition(|file| listing[file].is_ok());
        assert_eq!(usable, [path("good.yaml")]);
        assert_eq!(unusable, ["gone.yaml", "open", "open.yaml", "pipe.yaml", "self.yaml"].map(path));
    }
}
