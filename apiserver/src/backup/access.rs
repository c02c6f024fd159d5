//! `kubus-apiserver access FILE`: prints what gives access to the cluster in a backup. The CLI compares two of them to
//! find the revocations that a restore would undo.

use crate::pipeline::stored_registry;
use kubus_proto::kinds::{
    cluster_role, cluster_role_binding, namespace, node, role, role_binding, secret, service_account,
};
use kubus_proto::time::timestamp;
use kubus_storage::encryption::Keyring;
use kubus_storage::state::Key;
use kubus_storage::{Timeline, backup_excerpt};
use serde_json::{Value, json};
use std::path::PathBuf;

/// The first argument that selects this command.
pub const COMMAND: &str = "access";

/// Print the namespaces, identities, roles, bindings and public keys in a backup as JSON
#[derive(Debug, clap::Parser)]
pub struct Access {
    /// Backup file
    file: PathBuf,
    /// The cluster's EncryptionConfiguration
    #[arg(long, value_name = "FILE")]
    encryption_provider_config: Option<PathBuf>,
}

impl Access {
    /// Prints one JSON object.
    pub fn run(&self) -> anyhow::Result<()> {
        let keyring = self.encryption_provider_config.as_deref().map(Keyring::load).transpose()?.unwrap_or_default();
        let rows = [
            &namespace::ROW,
            &node::ROW,
            &service_account::ROW,
            &secret::ROW,
            &role::ROW,
            &role_binding::ROW,
            &cluster_role::ROW,
            &cluster_role_binding::ROW,
        ];
        // The registry of keys and the timeline are in `kube-system`.
        let resources = rows.map(|row| row.resource_key());
        let is_wanted = |key: &Key| key.namespace == "kube-system" || resources.contains(&key.resource);
        let state = backup_excerpt(&self.file, &keyring, is_wanted)?;
        let mut objects = Vec::new();
        for row in rows {
            for (name, stored) in state.list(&row.resource_key(), None, None) {
                let object = stored.decode()?;
                if row.plural == secret::ROW.plural && object["type"] != "kubernetes.io/service-account-token" {
                    continue;
                }
                // It is losing its objects, as part of its own deletion.
                if row.plural == namespace::ROW.plural && !object["metadata"]["deletionTimestamp"].is_null() {
                    continue;
                }
                let (namespace, name) = (&*name.namespace, &*name.name);
                let (resource, uid, grants) = (row.plural, &stored.uid, grants(&object));
                objects.push(
                    json!({"resource": resource, "namespace": namespace, "name": name, "uid": uid, "grants": grants}),
                );
            }
        }
        let time = jiff::Timestamp::from_millisecond(Timeline::of(&state).date(state.now_ms())).unwrap_or_default();
        let (revision, keys) = (state.revision(), stored_registry(&state).unwrap_or_default().0);
        println!("{}", json!({"revision": revision, "time": timestamp(time), "keys": keys, "objects": objects}));
        Ok(())
    }
}

/// The rules of a role, or the subjects of a binding with its role.
fn grants(object: &Value) -> Vec<String> {
    let items = ["rules", "subjects"].into_iter().filter_map(|field| object[field].as_array()).flatten();
    items.map(|item| json!([item, object["roleRef"]]).to_string()).collect()
}
