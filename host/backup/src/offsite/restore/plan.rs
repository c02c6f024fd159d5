//! Decides the next step of a claim's restore, from its request, its saved progress and the cluster's state. Pure.

use anyhow::{bail, ensure};
use kubus_api::volume_restore::{RestoreSpec, RestoreStatus, RestoreStep};
use kubus_host::summary;

/// The state of a claim, and of the node that its data goes to.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// `NAMESPACE/NAME`
    pub claim: String,
    /// The node that its volume points at.
    pub node: String,
    /// Whether that node is deleted, or is out of service and not ready.
    pub is_node_lost: bool,
    /// Whether a pod can, or may, reach data there.
    pub has_data: bool,
    /// Whether the node's host has listed the volume's directory.
    pub is_present: bool,
    /// Whether the node keeps the data as a deleted volume, and is about to move it back.
    pub is_returning: bool,
    /// The other nodes that have the volume's directory.
    pub other_copies: Vec<String>,
    pub pods: Vec<String>,
    pub target: String,
    pub target_responds: bool,
    pub target_supports_format: bool,
}

#[derive(Debug, PartialEq)]
pub enum Action {
    /// Succeed without a change, for this reason.
    Skip(String),
    /// Try again later, for this reason.
    Wait(String),
    /// Choose the backup, and save the choice.
    Choose,
    /// Copy the data to the target, and put it in place if this is then still the next action.
    Copy,
    /// Point the volume at the target, and let its pods follow.
    Switch,
    CreateClaim,
}

/// Refuses a request with a field that would have no effect.
pub fn check_request(spec: &RestoreSpec, claims: usize) -> anyhow::Result<()> {
    if spec.with_recovery_key {
        let reservation = RestoreSpec { with_recovery_key: true, ..RestoreSpec::default() };
        ensure!(*spec == reservation, "withRecoveryKey excludes the other fields of spec.restore");
        return Ok(());
    }
    ensure!(claims == 1, "a restore takes one claim; create an operation for each");
    ensure!(spec.at.is_none() || spec.backup.is_none(), "set only one of at and backup");
    ensure!(spec.to_node.is_none() || spec.lost_node.is_none(), "set only one of toNode and lostNode");
    let is_in_place = spec.into.is_none() && spec.lost_node.is_none();
    ensure!(spec.from_volume.is_none() || is_in_place, "fromVolume excludes into and lostNode");
    let modes = [spec.into.is_some(), spec.overwrite, spec.skip_if_present, spec.lost_node.is_some()];
    let count = modes.into_iter().filter(|is_set| *is_set).count();
    ensure!(count <= 1, "set only one of into, overwrite, skipIfPresent and lostNode");
    Ok(())
}

/// An error ends the restore.
pub fn next(spec: &RestoreSpec, status: Option<&RestoreStatus>, facts: &Facts) -> anyhow::Result<Action> {
    let Facts { claim, node, target, .. } = facts;
    let is_in_place = spec.into.is_none();
    let may_be_placed =
        is_in_place && node == target && status.is_some_and(|status| status.step == RestoreStep::Placing);
    // A lost directory that is back is the restored one, and its pods may have written to it since.
    let is_placed = status.is_some_and(|status| {
        status.step == RestoreStep::Placed || (may_be_placed && !status.had_data && facts.is_present)
    });
    if is_placed && !is_in_place {
        return Ok(Action::CreateClaim);
    }
    if is_placed && node == target {
        return Ok(Action::Switch);
    }
    if status.is_some() && !facts.target_responds {
        return Ok(Action::Wait(format!("no host with the node {target} responds")));
    }
    if is_in_place {
        ensure!(status.is_none_or(|status| status.from_node == *node), "{claim} was moved to {node} meanwhile");
        if facts.is_returning {
            return Ok(Action::Wait(format!(
                "{node} keeps the data of {claim} as a deleted volume, and has not moved it back; see: kubus why node/{node}"
            )));
        }
        if let Some(lost) = &spec.lost_node {
            ensure!(lost == node && facts.is_node_lost, "{node} is in service, and keeps the claim");
        } else if facts.has_data && !spec.overwrite {
            let message = format!("{claim} has data on {node}; --overwrite replaces it with the backup's");
            ensure!(spec.skip_if_present && status.is_none(), message);
            return Ok(Action::Skip(message));
        } else if facts.has_data && !facts.pods.is_empty() {
            bail!("first stop the pods that use it: {}", summary(&facts.pods));
        }
        // Once a backup is chosen, the copy on the target may be the restore's own.
        if let Some(other) = facts.other_copies.iter().find(|other| status.is_none() || *other != target)
            && !spec.overwrite
        {
            let (namespace, name) = claim.split_once('/').unwrap_or_default();
            bail!(
                "{other} has a copy of {claim}, which may be newer than the backup; use it with \
                 `kubus volume adopt {name} -n {namespace} --node {other}`, or take the backup with --overwrite"
            );
        }
    }
    ensure!(facts.target_responds, "no host with the node {target} responds; choose a node with --to-node NODE");
    // An older agent would give the pod the directory of the image.
    ensure!(
        facts.target_supports_format,
        "{target} cannot hold sized volumes; it needs a current agent that runs as root"
    );
    Ok(match status {
        None => Action::Choose,
        Some(_) if is_placed => Action::Switch,
        Some(_) => Action::Copy,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The plan for a claim that was on the node `a`, in the situation that the words describe.
    fn outcome(words: &str) -> String {
        let has = |word: &str| words.split(' ').any(|found| found == word);
        let node = |word: &str| if has(word) { "b" } else { "a" }.to_owned();
        let spec = RestoreSpec {
            into: has("into").then(|| "copy".to_owned()),
            from_volume: has("other").then(|| "uid".to_owned()),
            overwrite: has("overwrite"),
            skip_if_present: has("skip"),
            lost_node: has("automatic").then(|| "a".to_owned()),
            ..RestoreSpec::default()
        };
        let steps = [RestoreStep::Copying, RestoreStep::Placing, RestoreStep::Placed];
        let status = steps.into_iter().find(|step| has(&format!("{step:?}"))).map(|step| RestoreStatus {
            step,
            from_node: "a".to_owned(),
            had_data: has("overwrite"),
            ..RestoreStatus::default()
        });
        let facts = Facts {
            claim: "shop/data".to_owned(),
            node: node("on-b"),
            is_node_lost: has("node-lost"),
            has_data: has("data"),
            is_present: has("data"),
            is_returning: has("returning"),
            other_copies: Vec::from_iter(has("copy-on-b").then(|| "b".to_owned())),
            pods: Vec::from_iter(has("pod").then(|| "db".to_owned())),
            target: node("to-b"),
            target_responds: !has("silent"),
            target_supports_format: true,
        };
        let action = check_request(&spec, 1).and_then(|()| next(&spec, status.as_ref(), &facts));
        action.map_or_else(|error| format!("error: {error}"), |action| format!("{action:?}"))
    }

    #[test]
    fn restore_resumes_at_every_step_and_replaces_no_data_in_use() {
        for (words, expected) in [
            ("pod", "Choose"),
            ("data", "error: shop/data has data"),
            ("data skip", "Skip"),
            ("returning", "Wait"),
            ("copy-on-b", "error: b has a copy"),
            ("copy-on-b to-b automatic node-lost", "error: b has a copy"),
            ("copy-on-b overwrite", "Choose"),
            ("copy-on-b into", "Choose"),
            ("Placed copy-on-b to-b", "Switch"),
            ("silent", "error: no host"),
            ("into overwrite", "error: set only one"),
            ("other skip pod", "Choose"),
            ("other automatic node-lost", "error: fromVolume excludes"),
            ("Copying pod", "Copy"),
            ("Copying silent data", "Wait"),
            ("Copying data", "error: shop/data has data"),
            ("Copying overwrite data pod", "error: first stop"),
            ("Copying on-b to-b", "error: shop/data was moved"),
            ("Placing pod", "Copy"),
            ("Placing data pod", "Switch"),
            ("Placing overwrite data", "Copy"),
            ("Placing overwrite data pod", "error: first stop"),
            ("Placing into data pod", "Copy"),
            ("Placed into data pod", "CreateClaim"),
            ("Placed overwrite data pod", "Switch"),
            ("Placed overwrite to-b data pod", "error: first stop"),
            ("Placed overwrite to-b data silent", "Wait"),
            ("Placed automatic to-b node-lost pod", "Switch"),
            ("Placed automatic to-b", "error: a is in service"),
            ("Placed automatic to-b on-b data pod", "Switch"),
        ] {
            assert!(outcome(words).starts_with(expected), "{words}: {}", outcome(words));
        }
    }
}
