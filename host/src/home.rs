//! The layout of a cluster's home directory, with one method per path, and its lock.

use crate::file_lock;
use anyhow::{Context, bail};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use kubus_os::files::write_private;

/// The file that an API server leaves in its data directory when it moves a damaged store aside.
pub(crate) const DAMAGED_MARKER: &str = "DAMAGED";
/// The directory in the home for files on their way to or from the bucket.
pub const OFFSITE_DIRECTORY: &str = "offsite";
/// Polling interval while another command holds the lock.
const LOCK_POLL: Duration = Duration::from_millis(100);

/// The user's directory for notes that must outlive a cluster's home. Without `HOME`, as in a systemd service, it is
/// below the account's directory.
pub fn state_directory() -> Option<PathBuf> {
    Some(std::env::home_dir()?.join(".local/state/kubus"))
}

/// The home directory of one cluster (`$KUBUS_HOME`, `~/.kubus`).
#[derive(Clone, Debug)]
pub struct Home {
    root: PathBuf,
}

impl Home {
    /// The home at `root`; a relative path is resolved against the working directory.
    pub fn at(root: PathBuf) -> Self {
        Self { root: std::path::absolute(&root).unwrap_or(root) }
    }

    /// The directory itself.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The cluster's saved configuration.
    pub fn spec(&self) -> PathBuf {
        self.root.join("cluster.json")
    }

    /// Credentials of one identity. A `:` in the identity is kept, since it is valid in Linux file names.
    pub fn credentials(&self, identity: &str) -> PathBuf {
        self.credentials_directory().join(format!("{identity}.json"))
    }

    /// The directory of all credentials files.
    pub fn credentials_directory(&self) -> PathBuf {
        self.root.join("credentials")
    }

    /// A certificate or key file.
    pub fn pki(&self, file: &str) -> PathBuf {
        self.root.join("pki").join(file)
    }

    /// The audit policy.
    pub fn audit_policy(&self) -> PathBuf {
        self.root.join("audit-policy.yaml")
    }

    /// The kubeconfig for kubectl and client libraries.
    pub fn kubeconfig(&self) -> PathBuf {
        self.root.join("kubeconfig")
    }

    /// Configuration of NATS server `id`.
    pub fn nats_config(&self, id: u64) -> PathBuf {
        self.root.join("nats").join(format!("nats-{id}.conf"))
    }

    /// Data directory of one process.
    pub fn data(&self, process: &str) -> PathBuf {
        self.root.join("data").join(process)
    }

    /// The watermark of API server `id`. It is outside `data/`, so that it outlasts the loss of that directory.
    pub(crate) fn watermark(&self, id: u64) -> PathBuf {
        self.root.join(format!("apiserver-{id}.watermark"))
    }

    /// Size of the store of API server `id`, if it has one. It alternates between two directories.
    pub(crate) fn store_bytes(&self, id: u64) -> Option<u64> {
        let data = self.data(&format!("apiserver-{id}"));
        ["store/db", "store.2/db"].iter().filter_map(|file| Some(data.join(file).metadata().ok()?.len())).max()
    }

    /// Whether API server `id` has moved its store aside as damaged, or has a watermark and no store.
    pub(crate) fn has_lost_store(&self, id: u64) -> bool {
        let is_damaged = self.data(&format!("apiserver-{id}")).join(DAMAGED_MARKER).exists();
        is_damaged || (self.watermark(id).exists() && self.store_bytes(id).is_none())
    }

    /// Why API server `id` could not open its store at its last start.
    pub(crate) fn store_error(&self, id: u64) -> PathBuf {
        self.data(&format!("apiserver-{id}")).join("store.error")
    }

    /// Scheduled backups.
    pub(crate) fn backups(&self) -> PathBuf {
        self.root.join("backups")
    }

    /// Log of one process.
    pub fn log(&self, process: &str) -> PathBuf {
        self.root.join("logs").join(format!("{process}.log"))
    }

    /// PID file of one process.
    pub fn pid(&self, process: &str) -> PathBuf {
        self.run_directory().join(format!("{process}.pid"))
    }

    /// Start time of one process, in clock ticks since boot.
    pub fn started(&self, process: &str) -> PathBuf {
        self.run_directory().join(format!("{process}.started"))
    }

    /// Command line of one process. It exists from just before the spawn until the PID file is written.
    pub fn starting(&self, process: &str) -> PathBuf {
        self.run_directory().join(format!("{process}.starting"))
    }

    /// The directory of PID files.
    pub fn run_directory(&self) -> PathBuf {
        self.root.join("run")
    }

    /// Creates the directories with owner-only permissions, because they hold keys.
    pub fn create(&self) -> std::io::Result<()> {
        use std::os::unix::fs::DirBuilderExt;
        for directory in ["", "credentials", "pki", "nats", "data", "logs", "run", "backups"] {
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(self.root.join(directory))?;
        }
        Ok(())
    }
}

/// The names in a directory; none if it does not exist.
pub fn names(directory: &Path) -> anyhow::Result<Vec<String>> {
    let names = std::fs::read_dir(directory)
        .and_then(|all| all.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect());
    match names {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(Vec::new()),
        names => names.with_context(|| format!("cannot read {}", directory.display())),
    }
}

/// Removes a file or a whole directory, if it exists.
pub fn remove(path: &Path) -> anyhow::Result<()> {
    match if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) } {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", path.display())),
    }
}

/// Takes the home's lock, which serializes the lifecycle commands.
pub fn lock(home: &Home) -> anyhow::Result<Flock<File>> {
    file_lock::lock(&lock_file(home))
}

/// Like [`lock`], without blocking the runtime. The supervisor must keep handling signals, because the lock's holder
/// may be waiting for it to exit.
pub async fn lock_async(home: &Home) -> anyhow::Result<Flock<File>> {
    let path = lock_file(home);
    let mut file = File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
    loop {
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => return Ok(lock),
            Err((back, Errno::EAGAIN)) => file = back,
            Err((_, error)) => bail!("cannot lock {}: {error}", path.display()),
        }
        tokio::time::sleep(LOCK_POLL).await;
    }
}

/// Takes the home's lock, unless it is held.
pub fn try_lock(home: &Home) -> Option<Flock<File>> {
    file_lock::try_lock(&lock_file(home))
}

pub fn lock_file(home: &Home) -> PathBuf {
    home.root().join("lock")
}
