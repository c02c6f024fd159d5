//! The file that lets one identity onto the bus: who it is, where the servers are, its key, and whom to trust.

mod servers;

pub use servers::follow_servers;

use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// Content of a credentials file (JSON), complete in itself so that it can be carried to another host.
#[derive(Clone, Serialize, Deserialize)]
pub struct Credentials {
    /// Identity the NATS server ties to the key (`admin`, `node:n1`).
    pub identity: String,
    /// NATS servers, the nearest first (`tls://127.0.0.1:4222`).
    pub servers: Vec<String>,
    /// PEM of the authority that signed the servers' certificates.
    pub certificate_authority: String,
    /// nkey seed (`SU…`); secret.
    pub seed: String,
    /// What the cluster's bus says of the key, see [`crate::bus_token`]; empty where servers know the key itself.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub token: String,
}

/// A credentials file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// No such file, or no right to read it.
    #[error("cannot read credentials {path}: {source}; run `kubus up` first, or name the file with --credentials")]
    Read {
        /// Which file.
        path: String,
        /// Why.
        source: std::io::Error,
    },
    /// Not what the file should hold.
    #[error("credentials {path} are damaged: {source}")]
    Parse {
        /// Which file.
        path: String,
        /// Why.
        source: serde_json::Error,
    },
    /// No right to write the file, or no room.
    #[error("cannot write credentials {path}: {source}")]
    Write {
        /// Which file.
        path: String,
        /// Why.
        source: std::io::Error,
    },
}

impl Credentials {
    /// Reads a credentials file.
    pub fn load(path: &Path) -> Result<Self, CredentialsError> {
        let name = || path.display().to_string();
        let text = std::fs::read(path).map_err(|source| CredentialsError::Read { path: name(), source })?;
        serde_json::from_slice(&text).map_err(|source| CredentialsError::Parse { path: name(), source })
    }

    /// Writes a credentials file, which only its owner may read.
    pub fn save(&self, path: &Path) -> Result<(), CredentialsError> {
        let written = serde_json::to_vec_pretty(self).map_err(std::io::Error::from);
        let written = written.and_then(|text| write_private(path, &text));
        written.map_err(|source| CredentialsError::Write { path: path.display().to_string(), source })
    }

    /// Whether the servers are all there will ever be: those of a cluster on one machine.
    pub fn names_all_servers(&self) -> bool {
        self.servers.iter().all(|server| server.contains("//127.0.0.1:"))
    }
}

/// Writes a file in one step, so that a reader never sees half of it; only its owner may read it.
pub fn write_private(path: &Path, content: &[u8]) -> std::io::Result<()> {
    use std::io::Write;
    use std::os::unix::fs::OpenOptionsExt;
    let mut temporary = path.as_os_str().to_owned();
    // An agent and a command may write the same file at the same moment.
    temporary.push(format!(".{}.new", uuid::Uuid::new_v4().simple()));
    let temporary = PathBuf::from(temporary);
    let mut file = std::fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    let written =
        file.write_all(content).and_then(|()| file.sync_all()).and_then(|()| std::fs::rename(&temporary, path));
    written.inspect_err(|_| _ = std::fs::remove_file(&temporary))
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Credentials({} at {:?})", self.identity, self.servers)
    }
}
