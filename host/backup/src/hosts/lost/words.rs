//! Words the plan for a lost host, and the steps that remain for the user.

use super::plan::Planned;
use jiff::Timestamp;
use kubus_api::host_operation::{LostStatus, Source, SourceKind};
use kubus_api::standby::{VolumeStandby, VolumeStandbySpec};
use kubus_host::summary;
use kubus_proto::duration::human;

pub fn source(source: &Source) -> String {
    match source.kind {
        SourceKind::None => "none".to_owned(),
        SourceKind::Backup => format!("the backup {}", source.name),
        SourceKind::Copy => format!("the copy on {}", source.node),
        SourceKind::Standby => format!("its standby on {}", source.node),
    }
}

/// `failure` is when the host's node turned NotReady.
fn loss(source: &Source, failure: Option<Timestamp>) -> String {
    let Some(time) = source.time else { return "at most the last minute of writes".to_owned() };
    let gap = failure.map(|failure| failure.duration_since(time).as_secs()).filter(|seconds| *seconds > 0);
    let gap = gap.map(|seconds| format!(", {} before the failure was noticed", human(seconds)));
    format!("any writes after {time:.0}{}", gap.unwrap_or_default())
}

/// `bare_pods` are those that no controller creates again.
pub fn plan(
    name: &str,
    host: &LostStatus,
    claims: &[Planned],
    failure: Option<Timestamp>,
    bare_pods: &[String],
) -> Vec<String> {
    let since = failure.map(|time| format!("; it has been NotReady since {time:.0}")).unwrap_or_default();
    let mut lines = vec![format!("{name} does not respond{since}")];
    if claims.is_empty() {
        lines.push("No claim has its data there".to_owned());
    }
    for Planned { claim, unused, notes } in claims {
        let from = source(&claim.source);
        if claim.error.is_empty() {
            lines.push(format!("{} goes to {}, from {from}", claim.claim, claim.to_node));
        } else {
            lines.push(format!("{} stays down, and gets no empty volume. Its source: {from}", claim.claim));
            lines.push(format!("  Because {}", claim.error));
        }
        if claim.source.kind != SourceKind::None {
            lines.push(format!("  Lost: {}", loss(&claim.source, failure)));
        }
        for other in unused {
            let time = other.time.map(|time| format!(", with data from {time:.0}")).unwrap_or_default();
            lines.push(format!("  Not used: {}{time}", source(other)));
        }
        lines.extend(notes.iter().map(|note| format!("  {note}")));
    }
    if !bare_pods.is_empty() {
        lines.push(format!("These pods are deleted, and no controller creates them again: {}", summary(bare_pods)));
    }
    let member = if host.member.is_some() { " and from the Raft cluster" } else { "" };
    lines.push(format!("{name} is removed from the nodes{member}, and its keys are revoked. Its disk is not touched"));
    if host.member.is_some() {
        lines.push(format!(
            "A kubeconfig that was copied from {name} stops working; copy that of another control plane"
        ));
    }
    lines
}

/// For a standby on the lost host whose primary lacks its data.
pub fn lost_standby(object: &VolumeStandby) -> String {
    let VolumeStandbySpec { claim, primary, standby, .. } = &object.spec;
    format!("Warning: {claim} loses its standby on {standby}, which has data that {primary} lacks")
}

/// `control_plane` is a host that can create a token, and `domains` are the Ingresses' names that resolve to the host.
pub fn next_steps(host: &LostStatus, control_plane: &str, domains: &[String]) -> Vec<String> {
    let addresses = if host.addresses.is_empty() { "the host".to_owned() } else { host.addresses.join(" or ") };
    let dns = match domains {
        [] => format!("Next:  if you have DNS records that point to {addresses}, point them to another host"),
        _ => format!("Next:  change the DNS records that point to {addresses}, such as those of: {}", summary(domains)),
    };
    let flag = if host.member.is_some() { " --control-plane" } else { "" };
    vec![
        dns,
        // The token would give every reader of this object the cluster's keys.
        format!(
            "Next:  kubus token create{flag}    # on {control_plane}; it prints the `kubus join` for the new or repaired host"
        ),
    ]
}
