//! Reads what the planner of a restore needs to know.

use super::plan::Facts;
use crate::offsite::copies;
use crate::offsite::survey::{LocalVolume, NodeFacts, Presence, Survey};
use kubus_client::HasMetadata;
use kubus_host::{Admin, Request};
use kubus_proto::sized_volumes::is_sized;

pub fn read(admin: &Admin, survey: &Survey, volume: &LocalVolume, target: &str) -> anyhow::Result<Facts> {
    let is_present = survey.presence(volume) == Presence::Present;
    let listing = survey.listings.get(&volume.node);
    Ok(Facts {
        claim: volume.claim(),
        node: volume.node.clone(),
        is_node_lost: survey.nodes.get(&volume.node).is_none_or(NodeFacts::is_lost),
        has_data: has_data(survey, volume),
        is_present,
        is_returning: !is_present && listing.is_some_and(|listing| listing.deleted.contains(volume.directory())),
        other_copies: copies::holders(survey, volume).into_iter().map(str::to_owned).collect(),
        pods: volume.pods(admin)?.iter().map(|pod| pod.name().to_owned()).collect(),
        target: target.to_owned(),
        target_responds: survey.host_of(target).is_some(),
        target_supports_format: !is_sized(&volume.decoded)
            || survey.nodes.get(target).is_some_and(|node| node.has_sized_volumes),
    })
}

/// Whether a pod can, or may, reach the volume's data where it is.
pub fn has_data(survey: &Survey, volume: &LocalVolume) -> bool {
    match survey.presence(volume) {
        Presence::Present => true,
        Presence::Lost => false,
        Presence::Unreachable => survey.nodes.get(&volume.node).is_some_and(|node| node.is_ready),
    }
}

/// Reads the objects and one node's directories again. A whole survey would wait for every host that is down.
pub fn refresh(admin: &Admin, earlier: &Survey, node: &str) -> anyhow::Result<Survey> {
    let mut survey = Survey::of_objects(admin)?;
    if earlier.has_hand_made {
        survey = survey.with_hand_made(admin)?;
    }
    survey.hosts.clone_from(&earlier.hosts);
    survey.listings.clone_from(&earlier.listings);
    if let (Some(host), Some(listing)) = (earlier.host_of(node), survey.listings.get_mut(node)) {
        *listing = admin.call(host, Request::ListVolumes { node: node.to_owned() }, &mut std::io::empty())?;
    }
    Ok(survey)
}
