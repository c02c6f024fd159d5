//! The credentials file of one identity: NATS server URLs, CA certificate, key and token.

mod servers;

pub use servers::follow_servers;

use kubus_os::files::write_private;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// The content of a credentials file (JSON). It is self-contained, so it can be copied to another host.
#[derive(Clone, Serialize, Deserialize)]
pub struct Credentials {
    /// Identity the NATS server ties to the key (`admin`, `node:n1`).
    pub identity: String,
    /// NATS servers, the nearest first (`tls://127.0.0.1:4222`).
    pub servers: Vec<String>,
    /// The CA certificate that signed the servers' certificates, as PEM.
    pub certificate_authority: String,
    /// nkey seed (`SU…`); secret.
    pub seed: String,
    /// The user JWT, see [`crate::bus_token`]; empty if the servers are configured with the key itself.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub token: String,
}

/// A credentials file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The file is missing or not readable.
    #[error("cannot read credentials {path}: {source}; run `kubus up` first, or name the file with --credentials")]
    Read {
        /// The file.
        path: String,
        /// The cause.
        source: std::io::Error,
    },
    /// The content is invalid.
    #[error("cannot parse credentials {path}: {source}")]
    Parse {
        /// The file.
        path: String,
        /// The cause.
        source: serde_json::Error,
    },
    /// The file cannot be written.
    #[error("cannot write credentials {path}: {source}")]
    Write {
        /// The file.
        path: String,
        /// The cause.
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

    /// Whether the server list can never change, as in a single-host cluster.
    pub fn names_all_servers(&self) -> bool {
        self.servers.iter().all(|server| server.contains("//127.0.0.1:"))
    }
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Credentials({} at {:?})", self.identity, self.servers)
    }
}
