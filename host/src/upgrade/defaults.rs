//! Lists what this release's changed defaults do to a cluster that still runs 0.6.0.

mod access;
mod storage;

use crate::config::spec::ClusterSpec;
use crate::installation::release;
use crate::remote::Admin;
use anyhow::Context;
use kubus_client::HasMetadata;
use kubus_proto::json::text;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, typed};
use serde_json::Value;

const HEADING: &str = "Changed defaults (the steps are under \"Upgrades\" in CHANGELOG.md):";
/// The minor version of the first release with these defaults.
const FIRST_MINOR: u32 = 7;
const RESTORED_FROM: &str = "kubus.io/restored-from";
/// How that annotation starts on what `kubus import` has created.
const IMPORTED: &str = "import/";
/// What applies to every cluster, since Kubus cannot see its owner's scripts.
const FOR_SCRIPTS: [&str; 8] = [
    "As root, a new host needs btrfs-progs.",
    "A configuration file without a document is refused; write {} to reset its settings.",
    "`kubus host reboot` needs --delete-data to end emptyDir volumes and pods without a controller.",
    "`kubus drain`, `kubus volume move` and `kubus host` refuse a target where the pod would not fit.",
    "A drain moves no claim beside another replica against the pods' preferred anti-affinity.",
    "The taint out-of-service promotes no standby that is older than the claim's backup; run `kubus host lost`.",
    "`kubus up --restore` needs --replace or --drill, and `kubus down --purge` in a script may need --delete-data.",
    "The clone of a claim that is no Btrfs image waits while a pod writes to its source.",
];

/// The list as text, unless the cluster has these defaults already.
pub fn notice(admin: &Admin) -> anyhow::Result<Option<String>> {
    let version: Value = typed::decode(&admin.wait(admin.bus.request_ok(ApiRequest::new(Method::Get, "/version")))?)?;
    let version = text(&version["gitVersion"]);
    release::check_rolling_upgrade(version)?;
    if !is_earlier(version) {
        return Ok(None);
    }
    let lines = affected(admin).context("cannot check the changed defaults")?;
    Ok(Some(format!("{HEADING}\n  {}", lines.join("\n  "))))
}

fn is_earlier(version: &str) -> bool {
    release::is_before(version, FIRST_MINOR)
}

fn affected(admin: &Admin) -> anyhow::Result<Vec<String>> {
    let spec = ClusterSpec::existing(&admin.home)?;
    let mut lines = storage::Storage::read(admin, &spec)?.affected();
    lines.extend(access::Access::read(admin)?.affected());
    lines.extend(FOR_SCRIPTS.map(str::to_owned));
    Ok(lines)
}

fn is_imported(object: &impl HasMetadata) -> bool {
    object.annotation(RESTORED_FROM).is_some_and(|origin| origin.starts_with(IMPORTED))
}

/// `NAMESPACE/NAME`.
fn full_name(object: &impl HasMetadata) -> String {
    format!("{}/{}", object.namespace(), object.name())
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn objects<K: serde::de::DeserializeOwned>(list: Value) -> Vec<K> {
        serde_json::from_value(list).expect("objects of the kind")
    }

    /// The kind and the name that each line starts with.
    pub(super) fn subjects(lines: &[String]) -> Vec<String> {
        lines.iter().map(|line| Vec::from_iter(line.split(' ').take(2)).join(" ")).collect()
    }

    #[test]
    fn only_releases_before_the_new_defaults_are_affected() {
        assert!(is_earlier("v1.37.0+kubus.0.6.0") && is_earlier("v1.37.0+kubus.0.6.1"));
        assert!(!is_earlier(kubus_proto::VERSION) && !is_earlier("v1.37.0+kubus.0.10.0"));
    }
}
