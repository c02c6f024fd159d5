//! Keeps two upgrades from restarting hosts at the same time, which could cost the quorum.

use crate::config::spec::ClusterSpec;
use crate::file_lock;
use crate::refusal::unless;
use crate::remote::Admin;
use anyhow::{Context, ensure};
use kubus_proto::Reason;
use kubus_proto::json::text;
use kubus_proto::request::Method;
use nix::fcntl::Flock;
use serde_json::{Value, json};
use std::fs::File;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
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
        match unless(Reason::AlreadyExists, admin.api(Method::Post, LEASES, &lease)) {
            Ok(Some(_)) => {}
            Ok(None) => {
                let held = admin.api(Method::Get, &format!("{LEASES}/{NAME}"), &Value::Null)?;
                let holder = text(&held["spec"]["holderIdentity"]);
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
        _ = self.admin.api(Method::Delete, &format!("{LEASES}/{NAME}"), &Value::Null);
    }
}
