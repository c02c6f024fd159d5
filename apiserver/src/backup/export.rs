//! `kubus-apiserver export FILE NAMESPACE`: prints one namespace of a backup, for `kubus backup restore-namespace`.

use kubus_proto::kinds::{cluster_role_binding, namespace, persistent_volume};
use kubus_storage::backup_excerpt;
use kubus_storage::encryption::Keyring;
use kubus_storage::state::Key;
use serde_json::json;
use std::io::Write;
use std::path::PathBuf;

/// The first argument that selects this command.
pub const COMMAND: &str = "export";

/// Print a namespace of a backup, its objects, and the cluster's volumes and role bindings
#[derive(Debug, clap::Parser)]
pub struct Export {
    /// Backup file
    file: PathBuf,
    /// Name of the namespace
    namespace: String,
    /// The cluster's EncryptionConfiguration
    #[arg(long, value_name = "FILE")]
    encryption_provider_config: Option<PathBuf>,
}

impl Export {
    /// Prints a line of JSON for each object.
    pub fn run(&self) -> anyhow::Result<()> {
        let keyring = self.encryption_provider_config.as_deref().map(Keyring::load).transpose()?.unwrap_or_default();
        let related = [&persistent_volume::ROW, &cluster_role_binding::ROW].map(|row| row.resource_key());
        let namespace = Key::new(namespace::ROW.resource_key(), "", self.namespace.as_str());
        let is_wanted =
            |key: &Key| key.namespace == self.namespace || *key == namespace || related.contains(&key.resource);
        let mut output = std::io::stdout().lock();
        for (key, stored) in backup_excerpt(&self.file, &keyring, is_wanted)?.snapshot().objects {
            writeln!(output, "{}", json!({"plural": key.resource.rsplit('/').next(), "object": stored.decode()?}))?;
        }
        Ok(())
    }
}
