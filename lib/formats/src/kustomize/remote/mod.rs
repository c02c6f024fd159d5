//! Fetches remote files over HTTP and remote bases with git, each once per build.

mod git;
mod url;

pub(super) use url::Repository;

use super::Outcome;
use std::cell::RefCell;
use std::collections::HashMap;
use std::path::PathBuf;
use tempfile::TempDir;

/// The most repositories that one build checks out.
const CHECKOUT_LIMIT: usize = 100;
/// The most files that one build downloads.
const DOWNLOAD_LIMIT: usize = 1_000;
/// Their total size.
const DOWNLOAD_LIMIT_BYTES: usize = 256 << 20;

/// What one build has fetched. Dropping it deletes the checkouts.
#[derive(Default)]
pub(super) struct Remotes {
    /// By URL, ref, and whether they have their submodules.
    checkouts: RefCell<HashMap<(String, String, bool), TempDir>>,
    downloads: RefCell<HashMap<String, Outcome<Vec<u8>>>>,
}

/// Whether a name is an HTTP or HTTPS URL.
pub(super) fn is_http(name: &str) -> bool {
    name.split_once("://").is_some_and(|(scheme, _)| ["http", "https"].iter().any(|it| it.eq_ignore_ascii_case(scheme)))
}

impl Remotes {
    /// The canonical path of a checkout of the repository.
    pub(super) fn check_out(&self, repository: &Repository) -> Outcome<PathBuf> {
        let mut checkouts = self.checkouts.borrow_mut();
        let key = (repository.url.clone(), repository.reference.clone(), repository.has_submodules);
        if !checkouts.contains_key(&key) {
            if checkouts.len() >= CHECKOUT_LIMIT {
                return Err(format!("a build can use at most {CHECKOUT_LIMIT} git repositories"));
            }
            checkouts.insert(key.clone(), git::check_out(repository)?);
        }
        checkouts[&key].path().canonicalize().map_err(|error| error.to_string())
    }

    /// The body of a URL.
    pub(super) fn download(&self, url: &str) -> Outcome<Vec<u8>> {
        let mut downloads = self.downloads.borrow_mut();
        if !downloads.contains_key(url) {
            let bytes: usize = downloads.values().flatten().map(Vec::len).sum();
            if downloads.len() >= DOWNLOAD_LIMIT || bytes >= DOWNLOAD_LIMIT_BYTES {
                let mebibytes = DOWNLOAD_LIMIT_BYTES >> 20;
                return Err(format!("a build can download at most {DOWNLOAD_LIMIT} files and {mebibytes} MiB"));
            }
            downloads.insert(url.to_owned(), get(url));
        }
        downloads[url].clone()
    }
}

/// A build is synchronous and may be called from async code, so the request gets a thread and a runtime of its own.
fn get(url: &str) -> Outcome<Vec<u8>> {
    let request = || {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
        runtime.block_on(kubus_http::download::read(url)).map_err(|error| error.to_string())
    };
    std::thread::scope(|scope| scope.spawn(request).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
