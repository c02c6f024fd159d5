//! Keeps two upgrades from restarting hosts at the same time, which could cost the quorum.

use crate::config::spec::ClusterSpec;
use crate::connection::SYSTEM_NAMESPACE;
use crate::file_lock;
use crate::remote::Admin;
use anyhow::{Context, ensure};
use k8s_openapi::api::coordination::v1::Lease;
use kubus_client::Unless;
use kubus_proto::Reason;
use nix::fcntl::Flock;
use serde_json::json;
use std::fs::File;

const NAME: &str = "kubus-upgrade";

/// A Lease excludes other hosts, and a file this host's other commands. So a command that was killed can be repeated on
/// its host at once. The Lease does not expire, because it cannot be renewed while the only API server restarts.
pub struct UpgradeLock<'a> {
    admin: &'a Admin,
    _file: Flock<File>,
}

impl<'a> UpgradeLock<'a> {
    pub fn take(admin: &'a Admin) -> anyhow::Result<Self> {
        let file = file_lock::try_lock(&admin.home.run_directory().join("upgrade.lock"));
        let file = file.context("another `kubus upgrade` is running on this host")?;
        let host = ClusterSpec::existing(&admin.home)?.address.to_string();
        let lease = json!({"metadata": {"name": NAME}, "spec": {"holderIdentity": host}});
        let leases = admin.namespaced::<Lease>(SYSTEM_NAMESPACE);
        match leases.create(&lease).unless(Reason::AlreadyExists) {
            Ok(Some(_)) => {}
            Ok(None) => {
                let holder = leases.get(NAME)?.spec.and_then(|spec| spec.holder_identity).unwrap_or_default();
                ensure!(
                    holder == host,
                    "{holder} is upgrading the cluster. If that was interrupted, repeat it there, or first run: \
                     kubus delete lease -n kube-system {NAME}"
                );
            }
            // A cluster that refuses writes may need the upgrade.
            Err(error) => eprintln!("Warning: start no other upgrade; the Lease {NAME} cannot be written: {error:#}"),
        }
        Ok(Self { admin, _file: file })
    }
}

impl Drop for UpgradeLock<'_> {
    fn drop(&mut self) {
        // If this fails, the next upgrade from another host names the Lease.
        _ = self.admin.namespaced::<Lease>(SYSTEM_NAMESPACE).delete(NAME);
    }
}
