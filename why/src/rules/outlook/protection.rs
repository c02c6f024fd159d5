//! What a working claim would lose with its host, and what it has lost in a failover.

use crate::cache::Filter;
use crate::finding::Finding;
use crate::health::{FAILED_OVER, NO_STANDBY};
use crate::phrase::{Name, Phrase, Quote, phrase};
use crate::rules::stranded::STANDBY;
use crate::rules::{diagnose, node};
use crate::typed::{Claim, Node, OrEmpty};
use crate::view::{STORAGE_CLASS, View};
use jiff::Timestamp;
use k8s_openapi::api::core::v1;
use kubus_api::standby::{Cause, FAILOVER, Failover, Obstacle, Promotion, Protection, VolumeStandby};
use kubus_proto::duration::human;
use kubus_proto::sized_volumes::{FORMAT, Format};

/// How long a failover that lost writes is a problem, in seconds. It outlasts a change of the controller manager.
const FAILOVER_NOTICE_S: i64 = 600;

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
    let next =
        format!("{}    # once {} is back", claim.reference().command_in_namespace("volume deleted"), promotion.from);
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
    phrase!(
        "was failed over from {} at {}, and lacks any writes after {}; {} had stopped responding by {}, and keeps them aside",
        from,
        second(promotion.time),
        second(promotion.round.time),
        from,
        second(promotion.failure_time.unwrap_or(promotion.time))
    )
}

/// A warning about the claim's standby, or else its state as the evidence of a healthy finding.
pub fn of_claim(view: &View, claim: Claim) -> Option<Finding> {
    let Some(standby) = standby_of(view, claim) else { return wrong_format(view, claim) };
    let state = match standby.protection() {
        Protection::NoStandby => None,
        Protection::Copying => Some(format!("its first copy to the standby {} is not complete", standby.spec.standby)),
        Protection::Current | Protection::Behind(_) => Some(format!("it has a standby on {}", standby.spec.standby)),
    };
    let finding = lag(view, standby).or_else(|| obstacle(view, claim, standby));
    let finding = finding.unwrap_or_else(|| Finding::healthy("").evidence(state));
    Some(finding.evidence(lossy_promotion(standby).map(|promotion| phrase!("it {}", loss(promotion)))))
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
    let summary = match obstacle {
        Obstacle::NotFenced | Obstacle::TooOld | Obstacle::StandbyUnavailable | Obstacle::NewerCopy => return None,
        Obstacle::NoSuitableNode if is_any_rebooting(view) => return None,
        Obstacle::NoSuitableNode | Obstacle::VolumeWithoutStandby if !asks_for_automatic_failover(view, claim) => {
            let summary = phrase!("has no standby: {}", obstacle.explanation());
            // Nobody has asked for this standby, so its absence fails no command.
            return Some(match view.cache.is_unattended {
                true => Finding::unhealthy(NO_STANDBY, summary).next(describe_command(standby)),
                false => Finding::healthy("").evidence([phrase!("it {}", summary)]),
            });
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

/// The VolumeStandby has only the mode that is in effect.
fn asks_for_automatic_failover(view: &View, claim: Claim) -> bool {
    let of_class =
        || view.get(STORAGE_CLASS, "", claim.spec.storage_class_name.or_empty()).found()?.annotation(FAILOVER);
    claim.object.annotation(FAILOVER).or_else(of_class).is_some_and(|mode| mode.parse() == Ok(Failover::Automatic))
}

/// The claims whose standbys may have a warning.
pub fn suspects<'a>(view: &View<'a>) -> Vec<Claim<'a>> {
    let standbys = view.list(STANDBY, "", Filter::All).unwrap_or_default();
    let standbys = standbys.into_iter().filter_map(|standby| standby.decoded::<VolumeStandby>());
    let is_suspect = |standby: &&VolumeStandby| {
        standby.spec.obstacle.is_some()
            || standby.newer_round().is_some()
            || standby.status.primary.as_ref().is_some_and(|own| own.behind_since.is_some())
    };
    let claims = standbys.filter(is_suspect).map(|standby| &standby.spec.claim);
    claims.filter_map(|claim| view.get_of(&claim.namespace, &claim.name).found()).collect()
}
