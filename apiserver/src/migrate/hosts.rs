//! What hosts reported before they had ClusterHosts: their failed checks and their settings.

use super::{Commits, Input, objects};
use kubus_api::host::{ClusterHost, ClusterHostSpec, FailedCheck, Role, control_plane_name};
use kubus_proto::ApiError;
use kubus_proto::kinds::node;
use std::collections::BTreeMap;

/// It has a key for each member's failed checks, and one for the cluster's.
pub(super) const FINDINGS: &str = "kubus-failed-checks";
const CONTROL_PLANE_REPORTS: &str = "kubus-host-settings";
const WORKER_REPORT: &str = "kubus.io/host-settings";

/// Without the findings, their problems would be resolved and then opened again.
pub(super) fn convert_findings(input: &Input<'_>) -> Result<Commits, ApiError> {
    let Some(config_map) = objects::config_maps(input.state, |name| name == FINDINGS)?.pop() else {
        return Ok(Commits::new());
    };
    let mut hosts: BTreeMap<u64, ClusterHost> = BTreeMap::new();
    for (key, checks) in config_map.entries::<Vec<FailedCheck>>() {
        let owner: Option<u64> = key.parse().ok();
        // The leader's host checks the cluster.
        let member = owner.unwrap_or(input.member);
        let stored = objects::get_or_new::<ClusterHostSpec>(input.state, &control_plane_name(member))?;
        let status = &mut hosts.entry(member).or_insert(stored).status;
        status.role = Role::ControlPlane;
        if owner.is_some() {
            status.failed_checks = checks;
        } else {
            status.failed_cluster_checks = checks;
        }
    }
    let mut ops = vec![config_map.delete()];
    for host in hosts.values() {
        ops.push(objects::put(input, host)?);
    }
    Ok(vec![ops])
}

/// Reports of settings are not converted, because each host writes its ClusterHost from its own settings.
pub(super) fn remove_reports(input: &Input<'_>) -> Result<Commits, ApiError> {
    let mut commits = Commits::new();
    for config_map in objects::config_maps(input.state, |name| name == CONTROL_PLANE_REPORTS)? {
        commits.push(vec![config_map.delete()]);
    }
    for worker in objects::all(input.state, &node::ROW)? {
        commits.push(Vec::from_iter(worker.remove_annotations(&node::ROW, |key| key == WORKER_REPORT)?));
    }
    Ok(commits)
}
