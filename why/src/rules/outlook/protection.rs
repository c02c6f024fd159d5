//! What a working claim would lose with its host, and what it has lost in a failover.

use crate::cache::Filter;
use crate::finding::Finding;
use crate::health::{FAILED_OVER, NO_STANDBY};
use crate::phrase::{Name, Phrase, Quote, phrase};
use crate::rules::stranded::STANDBY;
use crate::rules::{diagnose, node};
use crate::typed::{Claim, Node, OrEmpty, Volume};
use crate::view::{STORAGE_CLASS, View};
use jiff::Timestamp;
use k8s_openapi::api::core::v1;
use k8s_openapi::api::storage::v1::StorageClass;
use kubus_api::outage::{adopt_command, outdated_predicate};
use kubus_api::standby::{Cause, FAILOVER, Failover, Obstacle, Promotion, Protection, VolumeStandby};
use kubus_proto::duration::human;
use kubus_proto::sized_volumes::{Capacity, FORMAT, Format, format_for, supports_thin};
use kubus_proto::storage::{LOCAL_FINALIZER, LOCAL_PROVISIONER};

/// How long a failover that lost writes is a problem, in seconds. It outlasts a change of the controller manager.
const FAILOVER_NOTICE_S: i64 = 600;
/// The built-in class. Earlier releases have created it without parameters.
const STANDARD_CLASS: &str = "standard";
/// How the runtime version of a simulated node starts.
const SIMULATED: &str = "sim://";

fn standby_of<'a>(view: &View<'a>, claim: Claim) -> Option<&'a VolumeStandby> {
    if claim.status.phase.or_empty() != "Bound" {
        return None;
    }
    view.get(STANDBY, "", claim.spec.volume_name.or_empty()).found()?.decoded()
}

/// The news of a recent failover, for the receivers. It leaves nothing to mend, so for a user it is only evidence.
pub fn recent_failover(view: &View, claim: Claim) -> Option<Finding> {
    if !view.cache.is_unattended {
        return None;
    }
    let promotion = lossy_promotion(standby_of(view, claim)?)?;
    let mut next = claim.reference().command_in_namespace("volume deleted");
    if promotion.failure_time.is_some() {
        next += &format!("    # once {} is back", promotion.from);
    }
    (view.age(Some(promotion.time)) < FAILOVER_NOTICE_S)
        .then(|| Finding::unhealthy(FAILED_OVER, loss(promotion)).next(next))
}

fn lossy_promotion(standby: &VolumeStandby) -> Option<&Promotion> {
    standby.spec.promotion.as_ref().filter(|promotion| promotion.cause != Cause::Switchover)
}

/// The text is the same in each diagnosis, so a new text is a new failover.
fn loss(promotion: &Promotion) -> Phrase {
    let second = |time: Timestamp| Name(format!("{time:.0}"));
    let from = Name(&promotion.from);
    // The node was up, and its data was missing or older.
    let Some(failure_time) = promotion.failure_time else {
        return phrase!(
            "has used its standby instead of {} since {}, and has the data of {}",
            from,
            second(promotion.time),
            second(promotion.round.time)
        );
    };
    phrase!(
        "was failed over from {} at {}, and lacks any writes after {}; {} had stopped responding by {}, and keeps them aside",
        from,
        second(promotion.time),
        second(promotion.round.time),
        from,
        second(failure_time)
    )
}

/// A warning about the claim's standby, or else its state as the evidence of a healthy finding.
pub fn of_claim(view: &View, claim: Claim) -> Option<Finding> {
    let Some(standby) = standby_of(view, claim) else {
        return wrong_format(view, claim).or_else(|| lack_of_btrfs(view, claim));
    };
    let state = match standby.protection() {
        Protection::NoStandby => None,
        Protection::Copying => Some(format!("its first copy to the standby {} is not complete", standby.spec.standby)),
        Protection::Current | Protection::Behind(_) => Some(format!("it has a standby on {}", standby.spec.standby)),
    };
    let finding = outdated(view, claim).or_else(|| lag(view, standby)).or_else(|| obstacle(view, claim, standby));
    let finding = finding.unwrap_or_else(|| Finding::healthy("").evidence(state));
    Some(finding.evidence(lossy_promotion(standby).map(|promotion| phrase!("it {}", loss(promotion)))))
}

/// A claim whose node has booted from an older disk.
pub fn outdated(view: &View, claim: Claim) -> Option<Finding> {
    let standby = standby_of(view, claim)?;
    let spec = &standby.spec;
    let predicate = outdated_predicate(&spec.primary, &spec.standby, standby.newer_round()?.time);
    let finding = Finding::unhealthy("VolumeLost", phrase!("has data that {}", Name(predicate)));
    Some(finding.next(adopt_command(&spec.claim, &spec.primary, &spec.standby)))
}

/// Only a Btrfs volume gets a VolumeStandby, so nothing else reports that the others ignore the setting.
fn wrong_format(view: &View, claim: Claim) -> Option<Finding> {
    if claim.status.phase.or_empty() != "Bound" || !asks_for_automatic_failover(view, claim) {
        return None;
    }
    let volume = view.get_of::<v1::PersistentVolume>("", claim.spec.volume_name.or_empty()).found()?;
    let format = volume.object.annotation(FORMAT);
    if format == Some(Format::Btrfs.name()) {
        return None;
    }
    let summary = phrase!("asks for automatic failover, but would not get it: only a Btrfs claim has a standby");
    let is_directory = format.is_none() && (volume.spec.local.is_some() || volume.spec.host_path.is_some());
    let name = claim.object.name();
    let next = match is_directory {
        true => format!("volume convert {name}"),
        false => format!("annotate pvc {name} --overwrite {FAILOVER}=none"),
    };
    Some(Finding::unhealthy("FailoverUnavailable", summary).next(claim.reference().command_in_namespace(&next)))
}

/// The claim's local volume, if the claim's class promises a standby and its owner has not declined it.
fn volume_to_protect<'a>(view: &View<'a>, claim: Claim) -> Option<Volume<'a>> {
    let is_ephemeral = claim.object.controller().is_some_and(|owner| owner.kind == "Pod");
    if claim.status.phase.or_empty() != "Bound" || is_ephemeral {
        return None;
    }
    let class: &StorageClass =
        view.get(STORAGE_CLASS, "", claim.spec.storage_class_name.or_empty()).found()?.decoded()?;
    let is_old_standard = class.metadata.name.or_empty() == STANDARD_CLASS
        && class.provisioner == LOCAL_PROVISIONER
        && class.parameters.is_none();
    let promises_standby = is_old_standard || format_for(class, claim.whole) == Ok(Some(Format::Btrfs));
    if !promises_standby || requested_failover(view, claim) == Some(Failover::None) {
        return None;
    }
    let volume: Volume = view.get_of("", claim.spec.volume_name.or_empty()).found()?;
    volume.object.finalizers().contains(&LOCAL_FINALIZER).then_some(volume)
}

fn is_directory(volume: Volume) -> bool {
    volume.object.annotation(FORMAT).is_none()
}

/// Whether a standby would be possible if the nodes had Btrfs. Only a node that runs as root reports a capacity.
fn has_two_root_nodes(nodes: &[Node]) -> bool {
    nodes.iter().filter(|node| Capacity::from_node(node.whole).is_some()).nth(1).is_some()
}

fn is_simulated(node: &Node) -> bool {
    node.status.node_info.as_ref().is_some_and(|info| info.container_runtime_version.starts_with(SIMULATED))
}

/// A claim that gets no VolumeStandby, because it is a directory or because no second node has Btrfs.
fn lack_of_btrfs(view: &View, claim: Claim) -> Option<Finding> {
    let volume = volume_to_protect(view, claim)?;
    let nodes: Vec<Node> = view.list_of("", Filter::All)?;
    let has_second_node = has_two_root_nodes(&nodes);
    let btrfs_nodes = nodes.iter().filter(|node| supports_thin(node.whole) == Some(true)).count();
    let doctor = "kubus doctor    # on each host".to_owned();
    if !is_directory(volume) {
        if !has_second_node || btrfs_nodes > 1 {
            return None;
        }
        return Some(notice(view, phrase!("has no standby: no other node has Btrfs"), doctor));
    }
    if nodes.iter().all(is_simulated) {
        return None;
    }
    let summary = phrase!("has no standby: it is a directory, and not a Btrfs image");
    let convert = claim.reference().command_in_namespace(&format!("volume convert {}", claim.object.name()));
    let next = if btrfs_nodes == 0 { doctor } else { convert };
    if has_second_node {
        return Some(Finding::unhealthy(NO_STANDBY, summary).next(next));
    }
    Some(notice(view, summary, next))
}

/// A standby that the cluster has no node for is a problem, but fails no command.
fn notice(view: &View, summary: Phrase, next: String) -> Finding {
    if view.cache.is_unattended {
        Finding::unhealthy(NO_STANDBY, summary).next(next)
    } else {
        Finding::healthy("").evidence([phrase!("it {}", summary)])
    }
}

fn lag(view: &View, standby: &VolumeStandby) -> Option<Finding> {
    let name = standby.spec.standby.as_str();
    let report = standby.status.primary.as_ref().filter(|report| report.node == standby.spec.primary)?;
    let age = Name(human(view.age(Some(report.behind_since?)).max(0)));
    let state = match standby.protection() {
        Protection::Behind(_) => phrase!("lacks the writes of the last {}", age),
        // A large claim's first copy takes long without any fault.
        Protection::Copying if !report.error.is_empty() => phrase!("has no complete copy after {}", age),
        Protection::Copying | Protection::Current | Protection::NoStandby => return None,
    };
    let error = (!report.error.is_empty()).then(|| phrase!("{}", Quote(&report.error)));
    let summary = phrase!("has a standby on {} that {}{}", Name(name), state, error);
    match view.get_of::<v1::Node>("", name).found() {
        Some(node) if node::reboot_deadline(view, node).is_some() => None,
        Some(node) if !node.has_condition("Ready") => Some(Finding::through(summary, diagnose(view, &node))),
        _ => Some(Finding::unhealthy("StandbyBehind", summary).next(describe_command(standby))),
    }
}

/// The obstacles of a primary that is down are part of that outage.
fn obstacle(view: &View, claim: Claim, standby: &VolumeStandby) -> Option<Finding> {
    let obstacle = standby.spec.obstacle?;
    let is_unsuitable = obstacle == Obstacle::NoSuitableNode && !standby.spec.standby.is_empty();
    let summary = match obstacle {
        Obstacle::NotFenced | Obstacle::TooOld | Obstacle::StandbyUnavailable | Obstacle::NewerCopy => return None,
        Obstacle::NoSuitableNode if is_any_rebooting(view) => return None,
        Obstacle::NoSuitableNode | Obstacle::VolumeWithoutStandby if !asks_for_automatic_failover(view, claim) => {
            let summary = if is_unsuitable {
                let node = Name(&standby.spec.standby);
                phrase!("has a standby on {}, which has no room for it or could not run its pods", node)
            } else if !standby.spec.standby.is_empty() {
                let node = Name(&standby.spec.standby);
                phrase!("has a standby on {}, but its pod could not follow: {}", node, obstacle.explanation())
            } else {
                phrase!("has no standby: {}", obstacle.explanation())
            };
            return Some(notice(view, summary, describe_command(standby)));
        }
        _ => phrase!("asks for automatic failover, but would not get it: {}", obstacle.explanation()),
    };
    Some(Finding::unhealthy("FailoverUnavailable", summary).next(describe_command(standby)))
}

fn describe_command(standby: &VolumeStandby) -> String {
    format!("kubus describe volumestandby {}", standby.name())
}

fn is_any_rebooting(view: &View) -> bool {
    let nodes: Vec<Node> = view.list_of("", Filter::All).unwrap_or_default();
    nodes.into_iter().any(|node| node::reboot_deadline(view, node).is_some())
}

fn asks_for_automatic_failover(view: &View, claim: Claim) -> bool {
    requested_failover(view, claim) == Some(Failover::Automatic)
}

/// The VolumeStandby has only the mode that is in effect.
fn requested_failover(view: &View, claim: Claim) -> Option<Failover> {
    let of_class =
        || view.get(STORAGE_CLASS, "", claim.spec.storage_class_name.or_empty()).found()?.annotation(FAILOVER);
    claim.object.annotation(FAILOVER).or_else(of_class)?.parse().ok()
}

/// The directories that should be Btrfs images, in a cluster that could give them standbys.
fn unchosen_directories<'a>(view: &View<'a>) -> Option<Vec<Claim<'a>>> {
    let nodes: Vec<Node> = view.list_of("", Filter::All)?;
    if !has_two_root_nodes(&nodes) {
        return None;
    }
    // The list also serves the reads of single volumes below.
    let volumes: Vec<Volume> = view.list_of("", Filter::All)?;
    if !volumes.into_iter().any(is_directory) {
        return None;
    }
    let mut claims: Vec<Claim> = view.list_of("", Filter::All)?;
    claims.retain(|claim| volume_to_protect(view, *claim).is_some_and(is_directory));
    Some(claims)
}

/// The claims whose standbys may have a warning, or are missing.
pub fn suspects<'a>(view: &View<'a>) -> Vec<Claim<'a>> {
    let standbys = view.list(STANDBY, "", Filter::All).unwrap_or_default();
    let standbys = standbys.into_iter().filter_map(|standby| standby.decoded::<VolumeStandby>());
    let is_suspect = |standby: &&VolumeStandby| {
        standby.spec.obstacle.is_some()
            || standby.newer_round().is_some()
            || standby.status.primary.as_ref().is_some_and(|own| own.behind_since.is_some())
    };
    let claims = standbys.filter(is_suspect).map(|standby| &standby.spec.claim);
    let claims = claims.filter_map(|claim| view.get_of(&claim.namespace, &claim.name).found());
    claims.chain(unchosen_directories(view).unwrap_or_default()).collect()
}
