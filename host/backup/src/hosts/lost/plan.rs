//! Chooses the source and the node of each claim of a lost host. Pure.

use crate::evacuation::{Groups, Objects, Placement};
use crate::offsite::restore::inventory::Offers;
use crate::offsite::restore::standby::Promotable;
use crate::offsite::survey::{LocalVolume, Survey};
use k8s_openapi::api::core::v1::Pod;
use kubus_api::host_operation::{LostClaim, Source, SourceKind};
use kubus_api::standby::{Protection, VolumeStandby};
use kubus_proto::pod::is_finished;
use std::collections::BTreeMap;

const NO_NODE: &str = "no other node is ready and suits it and its pods; add or uncordon one, and run this again";

pub struct Planned {
    pub claim: LostClaim,
    pub unused: Vec<Source>,
    /// Why a source that the user may expect is not among them.
    pub notes: Vec<String>,
}

/// The bound volumes on these nodes. A released one has no pod that waits for it.
pub fn volumes<'a>(survey: &'a Survey, nodes: &'a [String]) -> impl Iterator<Item = &'a LocalVolume> {
    survey.volumes.iter().filter(|volume| nodes.contains(&volume.node) && volume.has_claim())
}

/// The standbys on these nodes that have data which their primary has lost.
pub fn irreplaceable_standbys<'a>(survey: &'a Survey, nodes: &'a [String]) -> impl Iterator<Item = &'a VolumeStandby> {
    survey.standbys.values().filter(|object| {
        nodes.contains(&object.spec.standby)
            && object.primary_lacks_data()
            && object.protection() != Protection::Copying
    })
}

/// `offers` has the sources other than standbys.
pub fn claims(
    survey: &Survey,
    objects: &Objects,
    nodes: &[String],
    offers: impl Fn(&LocalVolume) -> Offers,
) -> Vec<Planned> {
    let lost: Vec<(&LocalVolume, Offers)> = volumes(survey, nodes).map(|volume| (volume, offers(volume))).collect();
    let newest = |offers: &Offers| offers.all.iter().filter_map(|offer| offer.source.time).max();
    // The standbys of a group are promoted together, from one point in time.
    let mut standbys: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for (volume, offers) in &lost {
        if let Some(standby) = Promotable::find(survey, volume) {
            standbys.entry(&standby.object.spec.group).or_default().push((standby, newest(offers)));
        }
    }
    standbys.retain(|_, group| Promotable::are_newest(group));
    let promoted: Vec<&str> = standbys.into_keys().collect();
    let mut planned: BTreeMap<&str, Planned> =
        lost.iter().map(|(volume, offers)| (volume.name(), choose_source(survey, volume, offers, &promoted))).collect();

    let pods = || objects.pods.iter().filter(|pod| !is_finished(pod));
    let mut groups = Groups::default();
    for (volume, _) in &lost {
        let namespace = volume.claim_key().0;
        groups.join(namespace, [volume.name()]);
        for pod in pods().filter(|pod| volume.is_used_by(pod)) {
            groups.join(namespace, survey.volumes.iter().filter(|other| other.is_used_by(pod)).map(LocalVolume::name));
        }
    }
    let mut placement = Placement::new(objects, nodes);
    let mut last_targets = BTreeMap::new();
    for (namespace, names) in groups.0 {
        let group: Vec<&LocalVolume> = survey.volumes.iter().filter(|volume| names.contains(volume.name())).collect();
        let volumes: Vec<_> = group.iter().map(|volume| &volume.decoded).collect();
        let users: Vec<&Pod> = pods().filter(|pod| group.iter().any(|volume| volume.is_used_by(pod))).collect();
        let suits = |node: &&str| placement.suits(node, &volumes, &users);
        let arrived =
            group.iter().map(|volume| volume.node.as_str()).find(|node| !nodes.iter().any(|lost| lost == node));
        let mut sources: Vec<&Source> =
            names.iter().filter_map(|name| Some(&planned.get(name)?.claim.source)).collect();
        sources.sort_by_key(|source| source.kind != SourceKind::Standby);
        let holders = || sources.iter().map(|source| source.node.as_str()).filter(|node| !node.is_empty());
        // Without a pod, nothing shows which claims belong together.
        let neighbour = last_targets.get(namespace).map(String::as_str).filter(|_| users.is_empty());
        let target = arrived
            .or_else(|| holders().chain(neighbour).find(suits))
            .or_else(|| placement.choose(&volumes, &users))
            .or_else(|| holders().next())
            .map(str::to_owned);
        for name in &names {
            let Some(Planned { claim, .. }) = planned.get_mut(name) else { continue };
            match &target {
                Some(target) => claim.to_node.clone_from(target),
                None if claim.error.is_empty() => NO_NODE.clone_into(&mut claim.error),
                None => {}
            }
        }
        if let Some(target) = target {
            placement.assign(&target, &volumes, &users);
            last_targets.insert(namespace, target);
        }
    }
    let mut planned: Vec<Planned> = planned.into_values().collect();
    planned.sort_by(|one, other| one.claim.claim.cmp(&other.claim.claim));
    planned
}

fn choose_source(survey: &Survey, volume: &LocalVolume, offers: &Offers, promoted_groups: &[&str]) -> Planned {
    let mut claim = LostClaim { claim: volume.claim(), volume: volume.name().to_owned(), ..LostClaim::default() };
    let mut notes = Vec::new();
    for (node, listing) in &survey.listings {
        if listing.old_copies.iter().any(|copy| copy.name == volume.directory() && copy.moved_ms.is_none()) {
            notes.push(format!("Not used: an old copy of unknown age on {node}; see: kubus volume deleted -A"));
        }
    }
    let mut others = offers.all.clone();
    // Some backups know their time only in seconds. Among equals, the backup is the last.
    others.sort_by_key(|offer| offer.source.time.map(|time| time.as_second()));
    let standby = Promotable::find(survey, volume).map(|standby| {
        let source = Source {
            kind: SourceKind::Standby,
            node: standby.node.to_owned(),
            name: String::new(),
            time: standby.time,
        };
        (source, promoted_groups.contains(&standby.object.spec.group.as_str()))
    });
    let mut unused = Vec::new();
    if let Some((source, true)) = standby {
        claim.source = source;
    } else {
        let assigned =
            survey.standbys.get(volume.name()).map(|object| &object.spec.standby).filter(|node| !node.is_empty());
        match (standby, assigned) {
            (Some((source, _)), _) => unused.push(source),
            (None, Some(node)) => notes.push(format!("Its standby on {node} is not ready, or has no complete copy")),
            (None, None) => {}
        }
        let no_backup = offers.no_backup.clone().unwrap_or_default();
        match others.pop() {
            // The bucket may have newer data than a copy.
            Some(offer) if offers.is_incomplete => {
                unused.push(offer.source);
                claim.error = no_backup;
            }
            Some(offer) => {
                claim.source = offer.source;
                claim.error = offer.obstacle.unwrap_or_default();
            }
            None => claim.error = format!("no other node has its data, and {no_backup}"),
        }
    }
    unused.extend(others.into_iter().rev().map(|offer| offer.source));
    Planned { claim, unused, notes }
}

/// Whether a claim would lose more than the user has accepted.
pub fn is_worse(source: &Source, accepted: Option<&Source>) -> bool {
    let Some(accepted) = accepted else { return true };
    match (source.kind, accepted.kind) {
        (SourceKind::Standby, SourceKind::Standby) | (_, SourceKind::None) => false,
        (_, SourceKind::Standby) if accepted.time.is_none() => true,
        (SourceKind::Standby, _) if source.time.is_none() => false,
        _ => source.time < accepted.time,
    }
}

/// The pods on the lost nodes that wait for none of these claims any longer.
pub fn is_free(pod: &Pod, survey: &Survey, claims: &[LostClaim]) -> bool {
    let is_open = |volume: &&LocalVolume| {
        claims.iter().any(|claim| claim.volume == volume.name() && !claim.is_done && claim.error.is_empty())
    };
    !survey.volumes.iter().filter(is_open).any(|volume| volume.is_used_by(pod))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evacuation::fixture::{objects, survey};
    use crate::offsite::restore::inventory::Offer;
    use jiff::Timestamp;

    fn source(kind: SourceKind, node: &str, second: &str) -> Source {
        let time = second.parse().ok().and_then(|second| Timestamp::from_second(second).ok());
        Source { kind, node: node.to_owned(), name: String::new(), time }
    }

    /// Also reads `backup:CLAIM:SECOND`, `copy:CLAIM:NODE:SECOND` and `unreadable`. The node `a` is lost.
    fn outcome(words: &str) -> String {
        let objects = objects(&format!("node:a:down {words}"));
        let offers = |volume: &LocalVolume| {
            let offer = |word: &str| match word.split(':').collect::<Vec<_>>()[..] {
                ["backup", claim, second] if claim == volume.name() => Some(source(SourceKind::Backup, "", second)),
                ["copy", claim, node, second] if claim == volume.name() => Some(source(SourceKind::Copy, node, second)),
                _ => None,
            };
            let all = words.split(' ').filter_map(offer).map(|source| Offer { source, obstacle: None }).collect();
            Offers { all, no_backup: Some("no backup".to_owned()), is_incomplete: words.contains("unreadable") }
        };
        let describe = |Planned { claim, .. }: Planned| match claim.error.is_empty() {
            true => format!("{} {:?}{} to {}", claim.volume, claim.source.kind, claim.source.node, claim.to_node),
            false => format!("{} waits", claim.volume),
        };
        let planned = claims(&survey(&objects), &objects, &["a".to_owned()], offers);
        planned.into_iter().map(describe).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn each_claim_gets_its_newest_source_and_the_node_of_its_pod() {
        for (words, expected) in [
            ("node:b claim:x:a claim:y:b", "x waits"),
            ("node:b claim:x:a claim:y:a backup:y:5", "x waits; y Backup to b"),
            ("node:b:cordoned claim:x:a backup:x:5", "x waits"),
            ("node:b node:c claim:x:a standby:x:a:b backup:x:50", "x Standbyb to b"),
            ("node:b claim:x:a standby:x:a:b backup:x:5000", "x Backup to b"),
            ("node:b node:c claim:x:a standby:x:a:b:behind backup:x:5", "x Standbyb to b"),
            ("node:b claim:x:a standby:x:a:b:behind backup:x:50", "x Backup to b"),
            ("node:b claim:x:a standby:x:a:b:copying backup:x:5", "x Backup to b"),
            ("node:b:down node:c claim:x:a standby:x:a:b backup:x:5", "x Backup to c"),
            ("node:b claim:x:a standby:x:a:b unreadable", "x Standbyb to b"),
            ("node:b claim:x:a copy:x:b:9 unreadable", "x waits"),
            ("node:b node:c claim:x:a copy:x:b:9 backup:x:5", "x Copyb to b"),
            ("node:b claim:x:a copy:x:b:4 backup:x:5", "x Backup to b"),
            (
                "node:b claim:x:a claim:y:a standby:x:a:b:behind:joined standby:y:a:b:behind:joined backup:y:50",
                "x Standbyb to b; y Standbyb to b",
            ),
            ("node:b node:c claim:x:a claim:y:a pod:db:a:x,y copy:x:b:9 backup:y:5", "x Copyb to b; y Backup to b"),
            ("node:b node:c claim:x:a claim:y:a pod:db:a:x,y copy:x:b:9 copy:y:c:9", "x Copyb to b; y Copyc to b"),
            ("node:b node:c claim:x:b claim:y:a pod:db::x,y backup:y:5", "y Backup to b"),
            ("node:b node:c claim:x:a claim:y:a backup:x:5 backup:y:5", "x Backup to c; y Backup to c"),
            (
                "node:b node:c claim:x:a claim:y:a pod:one:a:x pod:two:a:y backup:x:5 backup:y:5",
                "x Backup to c; y Backup to b",
            ),
        ] {
            assert_eq!(outcome(words), expected, "{words}");
        }
    }

    #[test]
    fn lost_standby_is_named_only_if_its_primary_lacks_the_data() {
        let mut objects = objects("claim:x:b claim:y:b standby:x:b:a standby:y:b:a");
        objects.standbys[1].status.primary.get_or_insert_default().is_data_missing = true;
        let survey = survey(&objects);
        let nodes = ["a".to_owned()];
        assert_eq!(Vec::from_iter(irreplaceable_standbys(&survey, &nodes).map(VolumeStandby::name)), ["y"]);
    }

    #[test]
    fn source_that_is_older_than_the_accepted_one_is_refused() {
        use SourceKind::{Backup, Standby};
        for (now, accepted, expected) in [
            ((Standby, "9"), (Standby, ""), false),
            ((Backup, "9"), (Standby, ""), true),
            ((Backup, "9"), (Standby, "10"), true),
            ((Backup, "9"), (Backup, "9"), false),
            ((Standby, ""), (Backup, "9"), false),
            ((SourceKind::None, ""), (Backup, "9"), true),
            ((Backup, "9"), (SourceKind::None, ""), false),
        ] {
            let [found, wanted] = [now, accepted].map(|(kind, second)| source(kind, "", second));
            assert_eq!(is_worse(&found, Some(&wanted)), expected, "{now:?} {accepted:?}");
        }
    }
}
