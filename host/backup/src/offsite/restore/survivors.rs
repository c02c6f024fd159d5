//! Compares a restored cluster's objects with the nodes that have survived, before any volume comes from the backup.

use super::reservation::is_reserved;
use crate::offsite::copies;
use crate::offsite::survey::{LocalVolume, Survey};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kubus_api::volume_operation::VolumeOperation;
use kubus_client::Patch;
use kubus_host::{Admin, Progress, summary};
use kubus_proto::time::timestamp;
use serde_json::json;

/// Corrects the objects, which are from `time`, and returns the survey of the result.
pub fn settle(
    admin: &Admin,
    progress: &Progress,
    operations: &[VolumeOperation],
    time: Timestamp,
) -> anyhow::Result<Survey> {
    let mut survey = Survey::take_settled(admin)?;
    let is_open = |volume: &&LocalVolume| !progress.nodes.contains(&volume.node) && !is_reserved(volume, operations);
    if copies::follow_moves(admin, &survey, survey.volumes.iter().filter(is_open), time)? {
        survey = Survey::take_settled(admin)?;
    }
    let absent: Vec<String> = survey.nodes.keys().filter(|node| survey.host_of(node).is_none()).cloned().collect();
    if absent.is_empty() || !progress.is_running {
        return Ok(survey);
    }
    let controller = admin.as_controller()?;
    for (name, node) in survey.nodes.iter_mut().filter(|(name, node)| node.is_ready && absent.contains(name)) {
        forget_readiness(&controller, name)?;
        node.is_ready = false;
    }
    if !progress.is_drill() && survey.missing().next().is_some() {
        eprintln!(
            "Warning: these nodes cannot be asked for claims that have moved since the backup: {}. If one returns with \
             a claim's data, `kubus status` reports that",
            summary(&absent)
        );
    }
    Ok(survey)
}

/// Replaces the readiness that a Node had in the backup. Its agent's next heartbeat makes it Ready again.
fn forget_readiness(controller: &Admin, name: &str) -> anyhow::Result<()> {
    let ready = json!({"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown",
        "message": "The node has not reported since the cluster was restored.",
        "lastTransitionTime": timestamp(Timestamp::now())});
    let patch = json!({"status": {"conditions": [ready]}});
    controller.all::<Node>().patch_status(name, Patch::Strategic(&patch)).map(drop)
}
