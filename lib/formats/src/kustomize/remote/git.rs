//! Checks out one commit with the user's git, and so with their credentials. No shell is involved, and text from a URL
//! is always an argument after `--`.

use super::Repository;
use crate::kustomize::Outcome;
use crate::kustomize::resource::or;
use kubus_os::subprocess::{self, Group};
use std::io::{self, IsTerminal, Read, Seek};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// The longest timeout that a URL may ask for.
const TIMEOUT_LIMIT: Duration = Duration::from_secs(3_600);
/// The size of a checkout with its git directory.
const CHECKOUT_LIMIT_BYTES: u64 = 2 << 30;
/// How much of git's error output is shown.
const OUTPUT_LIMIT_BYTES: u64 = 4 << 10;
/// A git hook sets these, and they would point git at the user's own repository.
const REPOSITORY_VARIABLES: [&str; 6] =
    ["GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_OBJECT_DIRECTORY", "GIT_COMMON_DIR", "GIT_SHALLOW_FILE"];

/// Fetches the repository's ref into a temporary directory.
pub(super) fn check_out(repository: &Repository) -> Outcome<TempDir> {
    check(repository)?;
    let directory = tempfile::Builder::new().prefix("kubus-kustomize-").tempdir();
    let directory = directory.map_err(|error| format!("cannot create a directory for the checkout: {error}"))?;
    let git = |arguments: &[&str]| run(arguments, directory.path(), repository.timeout);
    git(&["init", "--quiet"])?;
    // Relative URLs of submodules start at the origin.
    git(&["remote", "add", "--", "origin", &repository.url])?;
    git(&["fetch", "--quiet", "--depth=1", "--", "origin", or(&repository.reference, "HEAD")])?;
    git(&["checkout", "--quiet", "FETCH_HEAD", "--"])?;
    if repository.has_submodules && directory.path().join(".gitmodules").exists() {
        git(&["submodule", "update", "--quiet", "--init", "--recursive"])?;
    }
    Ok(directory)
}

/// Refuses what git or ssh could take for an option or a refspec.
fn check(Repository { url, reference, timeout, .. }: &Repository) -> Outcome {
    if reference.starts_with(['-', '+']) || reference.contains(|it: char| it.is_control() || " :^~?*[\\".contains(it)) {
        return Err(format!("the ref {reference:?} is not a branch, tag or commit"));
    }
    let authority = url.split_once("://").map_or(url.as_str(), |(_, rest)| rest).split('/').next().unwrap_or_default();
    if url.contains(char::is_control) || authority.split(['@', ':', '[']).any(|part| part.starts_with('-')) {
        return Err(format!("{url:?} is not a valid git URL"));
    }
    if *timeout > TIMEOUT_LIMIT {
        return Err(format!("the timeout can be at most {} seconds", TIMEOUT_LIMIT.as_secs()));
    }
    Ok(())
}

fn run(arguments: &[&str], directory: &Path, timeout: Duration) -> Outcome {
    let failed = |reason: String| format!("git {}: {reason}", arguments[0]);
    // Not a pipe, which a persistent SSH connection would keep open.
    let mut errors = tempfile::tempfile().map_err(|error| failed(error.to_string()))?;
    let mut command = Command::new("git");
    command.args(arguments).current_dir(directory).stdin(Stdio::null()).stdout(Stdio::null());
    command.stderr(errors.try_clone().map_err(|error| failed(error.to_string()))?);
    for name in REPOSITORY_VARIABLES {
        command.env_remove(name);
    }
    // In a process group of its own, git's helpers can be killed with it. At a terminal it has to stay in the
    // foreground group, to ask for a password and to receive Ctrl-C.
    let group = if io::stdin().is_terminal() { Group::Inherited } else { Group::Own };
    if group == Group::Own {
        command.env("GIT_TERMINAL_PROMPT", "0");
    }
    let check_size = || match size(directory) > CHECKOUT_LIMIT_BYTES {
        true => Err(io::Error::other(format!("the checkout is larger than {} GiB", CHECKOUT_LIMIT_BYTES >> 30))),
        false => Ok(()),
    };
    let finished = subprocess::wait(command, group, timeout, check_size).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied => {
            format!("cannot run git, which remote bases need: {error}")
        }
        io::ErrorKind::TimedOut => failed(format!("{error}; add a longer one to the URL, such as ?timeout=120s")),
        _ => failed(error.to_string()),
    });
    let status = finished?.status;
    if status.success() {
        return Ok(());
    }
    let mut output = Vec::new();
    errors
        .rewind()
        .and_then(|()| errors.take(OUTPUT_LIMIT_BYTES).read_to_end(&mut output))
        .map_err(|error| failed(error.to_string()))?;
    // The server writes part of this text, which must not control the user's terminal.
    let output = String::from_utf8_lossy(&output).replace(|it: char| it.is_control() && it != '\n', " ");
    Err(failed(format!("{status}: {}", output.trim())))
}

/// The bytes below a directory, without following links.
fn size(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let size_of =
        |entry: std::fs::DirEntry| entry.metadata().map(|it| if it.is_dir() { size(&entry.path()) } else { it.len() });
    entries.flat_map(size_of).sum()
}
