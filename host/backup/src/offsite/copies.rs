//! Finds a claim's data on other nodes than the one that its volume names, as after a restore of older objects.
//!
//! The name of a volume's directory has its claim's UID, and is the same on every node.

use super::restore::node_loss::LEFT_ON;
use super::restore::{earlier_contents, hostname, is_reserved, release_pods, volumes_directory};
use super::survey::{LocalVolume, Presence, Survey};
use crate::volume_move::repoint;
use anyhow::Context;
use jiff::Timestamp;
use kubus_api::volume_operation::VolumeOperation;
use kubus_client::Unless;
use kubus_host::{Admin, Host, Request, step, summary};
use kubus_proto::Reason;
use kubus_proto::local_data::MOVING_TO;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const NODES_IN_FLIGHT: usize = 16;
/// How long a recovery waits for the hosts that may have a missing claim.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A survey that also has the directories of the nodes without volumes.
pub fn survey(admin: &Admin) -> anyhow::Result<Survey> {
    let mut survey = Survey::take(admin)?;
    let is_unasked = |node: &&String| !survey.volumes.is_empty() && survey.volumes_of(node).next().is_none();
    let nodes: Vec<&String> = survey.hosts.iter().flat_map(Host::nodes).filter(is_unasked).collect();
    let list = |node: &String| Some((node.clone(), survey.list(admin, node)?));
    let mut listings = Vec::new();
    for batch in nodes.chunks(NODES_IN_FLIGHT) {
        std::thread::scope(|scope| {
            let requests: Vec<_> = batch.iter().map(|node| scope.spawn(move || list(node))).collect();
            listings.extend(requests.into_iter().filter_map(|request| request.join().ok().flatten()));
        });
    }
    survey.listings.extend(listings);
    Ok(survey)
}

/// The other nodes that have the volume's directory, in place or as a deleted volume.
pub fn holders<'a>(survey: &'a Survey, volume: &LocalVolume) -> Vec<&'a str> {
    let name = volume.directory();
    let listings = survey.listings.iter().map(|(node, listing)| (node.as_str(), listing));
    let holding = listings.filter(|(_, listing)| listing.names.contains(name) || listing.deleted.contains(name));
    holding.map(|(node, _)| node).filter(|node| *node != volume.node).collect()
}

/// The node that a volume has gone to since `time`, if there is no doubt about that.
fn moved_to<'a>(survey: &'a Survey, volume: &LocalVolume, time: Timestamp) -> Option<&'a str> {
    let [node] = holders(survey, volume)[..] else { return None };
    let listing = survey.listings.get(node)?;
    let is_newer = listing.changed.get(volume.directory()).is_some_and(|second| *second >= time.as_second());
    let is_missing = matches!(survey.presence(volume), Presence::Lost | Presence::Unreachable);
    (is_missing && is_newer && volume.annotation(LEFT_ON) != Some(node)).then_some(node)
}

/// Points the volumes at the nodes that they have gone to since `time`. Returns whether there were any.
pub fn follow_moves<'a>(
    admin: &Admin,
    survey: &Survey,
    volumes: impl Iterator<Item = &'a LocalVolume>,
    time: Timestamp,
) -> anyhow::Result<bool> {
    let mut has_found = false;
    for volume in volumes {
        let Some(node) = moved_to(survey, volume, time) else { continue };
        point_at(&admin.as_controller()?, survey, volume, node)?;
        eprintln!("{} has moved to {node} since the backup, and keeps its newer data there", volume.claim());
        release_pods(admin, volume, node)?.iter().for_each(|note| eprintln!("{note}"));
        has_found = true;
    }
    Ok(has_found)
}

/// The last step of `kubus recover --backup`.
pub fn find_moved_claims(admin: &Admin, time: Timestamp) -> anyhow::Result<()> {
    let began = Instant::now();
    let mut found = survey(admin)?;
    let awaits_hosts = |found: &Survey| {
        found.missing().any(|volume| found.presence(volume) == Presence::Lost)
            && found.hosts.iter().any(|host| host.description.is_err())
    };
    while awaits_hosts(&found) && began.elapsed() < RECONNECT_TIMEOUT {
        let _progress = step("Waiting for the other hosts, which may have the missing claims");
        std::thread::sleep(POLL_INTERVAL);
        found = survey(admin)?;
    }
    // A host that has yet to reconnect may still run the claim's pod.
    let lost = found.volumes.iter().filter(|volume| found.presence(volume) == Presence::Lost);
    let current = if follow_moves(admin, &found, lost, time)? { survey(admin)? } else { found };
    problem(admin, &current)?.iter().for_each(|problem| eprintln!("Warning: {problem}"));
    Ok(())
}

pub fn point_at(controller: &Admin, survey: &Survey, volume: &LocalVolume, node: &str) -> anyhow::Result<()> {
    repoint(controller, volume, hostname(survey, node), &volumes_directory(controller, node)?)
}

/// Has a node keep its copy of a volume where no pod finds it, until it expires. Returns a line for the user.
pub fn set_aside(admin: &Admin, survey: &Survey, directory: &str, node: &str) -> anyhow::Result<Option<String>> {
    let host = survey.host_of(node).with_context(|| format!("{node} may still have {directory}"))?;
    let request = Request::EndMove {
        node: node.to_owned(),
        directory: directory.to_owned(),
        sets_aside: true,
        keeps_until_purged: Some(false),
    };
    let path: Option<PathBuf> = admin.call(host, request, &mut std::io::empty())?;
    Ok(path.map(|path| earlier_contents(&path, node)))
}

/// Names the claims that have a copy on another node, which no operation is about to use or to set aside.
pub fn problem(admin: &Admin, survey: &Survey) -> anyhow::Result<Option<String>> {
    let mut found = Vec::new();
    for volume in &survey.volumes {
        let is_moving = volume.annotation(MOVING_TO).is_some();
        let is_present = survey.presence(volume) == Presence::Present;
        let mut nodes = holders(survey, volume);
        nodes.retain(|node| !(is_moving || (is_present && volume.annotation(LEFT_ON) == Some(*node))));
        let state = if is_present { "in use" } else { "missing" };
        if !nodes.is_empty() {
            found.push((
                volume,
                format!("{} ({state} on {}, a copy on {})", volume.claim(), volume.node, nodes.join(", ")),
            ));
        }
    }
    if !found.is_empty() {
        let operations = admin.all::<VolumeOperation>().list().unless(Reason::NotFound)?.unwrap_or_default();
        found.retain(|(volume, _)| !is_reserved(volume, &operations));
    }
    let claims: Vec<String> = found.into_iter().map(|(_, description)| description).collect();
    Ok((!claims.is_empty()).then(|| {
        format!(
            "another node may have newer data of these claims: {}; choose the copy to use with \
             `kubus volume adopt CLAIM -n NAMESPACE --node NODE`",
            summary(&claims)
        )
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_single_copy_from_after_the_backup_is_followed() {
        let volume =
            LocalVolume::example(json!({"metadata": {"annotations": {LEFT_ON: "abandoned"}}}), "own", "/v/data");
        let listing = |names: &[&str], deleted: &[&str], changed| json!({"directory": "/v", "names": names, "deleted": deleted, "changed": changed});
        let copy = |second: i64| listing(&["data"], &[], json!({"data": second}));
        for (listings, expected) in [
            (json!({"own": listing(&[], &[], json!({})), "b": copy(11)}), Some("b")),
            (json!({"b": copy(11)}), Some("b")),
            (json!({"b": listing(&[], &["data"], json!({"data": 11}))}), Some("b")),
            (json!({"b": copy(9)}), None),
            (json!({"b": listing(&["data"], &[], json!({}))}), None),
            (json!({"b": copy(11), "c": copy(12)}), None),
            (json!({"own": copy(1), "b": copy(11)}), None),
            (json!({"abandoned": copy(11)}), None),
        ] {
            let survey =
                Survey { listings: serde_json::from_value(listings.clone()).expect("listings"), ..Survey::default() };
            assert_eq!(moved_to(&survey, &volume, Timestamp::constant(10, 0)), expected, "{listings}");
        }
    }
}
