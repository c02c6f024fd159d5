//! Chooses where the data of a claim comes from: a backup, or an old copy on a node. Pure.
//!
//! A directory that is in place on a node comes before both; see `plan` and `copies`. The unfinished copy of a move
//! is in no listing, and a purge renames a copy before it removes a file.

use super::choice::{Candidate, Inconsistent};
use super::facts::has_data;
use super::standby::Promotable;
use crate::offsite::survey::{LocalVolume, Presence, Survey};
use anyhow::{anyhow, bail, ensure};
use jiff::Timestamp;
use kubus_api::volume_restore::RestoreSpec;
use kubus_host::archive::OldCopy;

#[derive(Clone, Copy, Debug)]
pub enum Origin<'a> {
    /// `holder` is the node whose archive has the volume.
    Backup {
        from: &'a Candidate,
        holder: &'a str,
    },
    OldCopy {
        node: &'a str,
        copy: &'a OldCopy,
    },
}

impl<'a> Origin<'a> {
    /// The node that has had the data.
    pub fn node(&self) -> &'a str {
        match self {
            Self::Backup { holder: node, .. } | Self::OldCopy { node, .. } => node,
        }
    }

    /// The time that its data is from. An old copy may lack one.
    pub fn time(&self, volume: &LocalVolume) -> Option<Timestamp> {
        match self {
            Self::Backup { from, .. } => Some(from.time_of(volume)),
            Self::OldCopy { copy, .. } => Timestamp::from_millisecond(copy.moved_ms?).ok(),
        }
    }

    /// Whether it is the archive of `node` in `backup`.
    pub fn is_archive(&self, backup: &Candidate, node: &str) -> bool {
        matches!(self, Self::Backup { from, holder } if from.backup.name() == backup.backup.name() && *holder == node)
    }

    /// Fails if the host of `target` cannot read it.
    pub fn check_target(&self, survey: &Survey, target: &str) -> anyhow::Result<()> {
        let needs_restic = matches!(self, Self::Backup { from, .. } if from.is_incremental());
        ensure!(
            !needs_restic || survey.listings.get(target).is_none_or(|listing| !listing.lacks_restic),
            "restic is not installed on the host of {target}; install Kubus there from its package or archive, or restic"
        );
        Ok(())
    }

    pub fn describe(&self, now: Timestamp) -> String {
        match self {
            Self::Backup { from, .. } => from.describe(now),
            Self::OldCopy { node, .. } => format!("the old copy on {node}"),
        }
    }
}

/// The old copies that a restore may use.
#[derive(Clone, Copy, Debug)]
pub enum Copies<'a> {
    All,
    OnNode(&'a str),
    Ignored,
}

/// What there is of one volume.
pub struct Sources<'a> {
    pub volume: &'a LocalVolume,
    pub chosen: Origin<'a>,
    others: Vec<Origin<'a>>,
    /// The node of a standby that could take over instead.
    standby: Option<&'a str>,
}

/// The newest of the volume's old copies and `backup`, which is from `choice`. Its error counts unless there is a
/// copy, which must be newer than any data that was refused as [`Inconsistent`].
pub fn choose<'a>(
    volume: &'a LocalVolume,
    survey: &'a Survey,
    backup: anyhow::Result<(&'a Candidate, &'a str)>,
    copies: Copies<'_>,
) -> anyhow::Result<Sources<'a>> {
    let mut others = Vec::new();
    for (node, listing) in &survey.listings {
        // The directory's name has the claim's UID.
        let own = listing.old_copies.iter().filter(|copy| copy.name == volume.directory());
        others.extend(own.map(|copy| Origin::OldCopy { node, copy }));
    }
    if let Ok((from, holder)) = backup {
        others.push(Origin::Backup { from, holder });
    }
    let is_usable = |origin: &Origin<'_>| match (origin, copies) {
        (Origin::Backup { .. }, _) | (_, Copies::All) => true,
        (Origin::OldCopy { node, .. }, Copies::OnNode(target)) => *node == target,
        (Origin::OldCopy { .. }, Copies::Ignored) => false,
    };
    // Some backups know their time only in seconds. Among equals the last wins, which is the backup.
    let usable = others.iter().enumerate().filter(|(_, origin)| is_usable(origin));
    let newest = usable.filter_map(|(index, origin)| Some((origin.time(volume)?.as_second(), index))).max();
    let refusal = backup.as_ref().err().and_then(|error| error.downcast_ref::<Inconsistent>());
    let refused_second = refusal.map(|refusal| refusal.time.as_second());
    let Some((_, index)) = newest.filter(|(second, _)| Some(*second) > refused_second) else {
        backup?;
        bail!("no backup has its data");
    };
    let chosen = others.remove(index);
    Ok(Sources { volume, chosen, others, standby: None })
}

/// [`choose`] for the restore of one claim to `target`.
pub fn for_request<'a>(
    spec: &RestoreSpec,
    volume: &'a LocalVolume,
    survey: &'a Survey,
    backup: anyhow::Result<(&'a Candidate, &'a str)>,
    target: &str,
) -> anyhow::Result<Sources<'a>> {
    let copies = if spec.backup.is_some() || spec.at.is_some() || spec.into.is_some() || spec.overwrite {
        Copies::Ignored
    } else if spec.lost_node.is_some() {
        // No user is there to choose another node, and the choice of this one has considered the copies.
        Copies::OnNode(target)
    } else {
        Copies::All
    };
    let (namespace, name) = volume.claim_key();
    let sources = choose(volume, survey, backup, copies);
    let takes_own_data = spec.into.is_none() && spec.from_volume.is_none();
    let standby = Promotable::find(survey, volume).filter(|_| takes_own_data && !has_data(survey, volume));
    let time = sources.as_ref().ok().and_then(|sources| sources.chosen.time(volume));
    if let Some(standby) = standby
        && Promotable::are_newest(&[(standby, time)])
        && !matches!(copies, Copies::Ignored)
    {
        let promotion = match survey.presence(volume) {
            Presence::Unreachable => format!("kubus host lost {}", volume.node),
            _ => format!("kubus volume adopt {name} -n {namespace} --node {}", standby.node),
        };
        bail!(
            "{} has a standby on {}, which is newer than any backup; use it with `{promotion}`, or take the backup with \
             --overwrite",
            volume.claim(),
            standby.node
        );
    }
    let mut sources = sources.map_err(|error| {
        if spec.lost_node.is_some() && error.is::<Inconsistent>() {
            return anyhow!(
                "{error}; to choose, run: kubus volume restore {name} -n {namespace} --to-node {target} --backup NAME"
            );
        }
        error
    })?;
    if let Origin::OldCopy { node, .. } = sources.chosen
        && node != target
    {
        bail!(
            "{node} keeps an old copy of {}, which is newer than any backup; use it with \
             `kubus volume restore {name} -n {namespace} --to-node {node}`, or take the backup with --overwrite",
            volume.claim()
        );
    }
    sources.chosen.check_target(survey, target)?;
    sources.standby = standby.map(|standby| standby.node);
    Ok(sources)
}

impl Sources<'_> {
    /// The plan of the volume's restore.
    pub fn describe(&self, target: &str, now: Timestamp) -> Vec<String> {
        let title = format!("{} goes to {target}, from {}", self.volume.claim(), self.chosen.describe(now));
        std::iter::once(title).chain(self.ages(now).iter().map(|line| format!("  {line}"))).collect()
    }

    /// The age of the chosen data, and of all other.
    pub fn ages(&self, now: Timestamp) -> Vec<String> {
        let mut lines = vec![format!("Its data is from {}", self.age(self.chosen, now))];
        if matches!(self.chosen, Origin::Backup { from, .. } if from.is_inconsistent(self.volume)) {
            lines.push("Warning: it changed while it was read, so this data may be unusable".to_owned());
        }
        for other in &self.others {
            lines.push(format!("Not used: {}, with data from {}", other.describe(now), self.age(*other, now)));
        }
        lines.extend(self.standby.map(|node| format!("Not used: its standby on {node}")));
        lines
    }

    fn age(&self, origin: Origin<'_>, now: Timestamp) -> String {
        match origin.time(self.volume) {
            Some(time) => {
                format!("{time:.0}, {} ago", kubus_proto::duration::human(now.duration_since(time).as_secs()))
            }
            None => "an unknown time; see: kubus volume deleted -A".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evacuation::fixture::objects;
    use crate::offsite::catalog::Backup;
    use crate::offsite::manifest::{Manifest, Snapshot};
    use crate::offsite::restore::choice::Proof;
    use anyhow::Context;
    use serde_json::json;

    /// The source of a claim that goes to `a`. Its backup is from the second 10. A copy is `NODE:DIRECTORY:SECOND`.
    fn outcome(words: &str) -> String {
        let has = |word: &str| words.split(' ').any(|found| found == word);
        let volume = LocalVolume::example(json!({}), "lost", "/v/uid");
        let mut survey = Survey::default();
        for word in words.split(' ') {
            let [node, name, second] = word.split(':').collect::<Vec<_>>()[..] else { continue };
            let moved_ms = second.parse::<i64>().ok().map(|second| second * 1_000);
            let copy = json!({"path": "", "time_ms": 99_000, "moved_ms": moved_ms, "name": name, "expires": true});
            let listing = json!({"directory": "/v", "names": [], "deleted": [], "old_copies": [copy]});
            survey.listings.insert(node.to_owned(), serde_json::from_value(listing).expect("a listing"));
        }
        if let Some(flag) = words.split(' ').find_map(|word| word.strip_prefix("standby")) {
            let mut objects = objects(&format!("node:b standby:x:lost:b{}", flag.replace('-', ":")));
            let mut standby = objects.standbys.remove(0);
            standby.status.standby.iter_mut().for_each(|report| report.round = None);
            standby
                .status
                .primary
                .iter_mut()
                .flat_map(|report| &mut report.behind_since)
                .for_each(|time| *time = Timestamp::UNIX_EPOCH);
            survey.standbys.insert(String::new(), standby);
            survey.nodes = Survey::new(&objects.nodes, Vec::new()).expect("a survey").nodes;
        }
        let from = Candidate { backup: Backup::new(Timestamp::constant(10, 0), "own"), proof: Proof::Unsigned };
        let backup = match has("inconsistent") {
            true => Err(from.refuse_inconsistent(&volume, None)),
            false => (!has("unsaved")).then_some((&from, "lost")).context("never backed up"),
        };
        let spec = RestoreSpec {
            overwrite: has("overwrite"),
            backup: has("named").then(|| from.backup.name()),
            lost_node: has("automatic").then(|| "lost".to_owned()),
            ..RestoreSpec::default()
        };
        match for_request(&spec, &volume, &survey, backup, "a") {
            Ok(Sources { chosen: Origin::Backup { .. }, others, .. }) => format!("backup, {} more", others.len()),
            Ok(Sources { chosen: Origin::OldCopy { node, .. }, .. }) => format!("copy on {node}"),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn host_without_restic_takes_only_full_backups() {
        let listing = json!({"directory": "/v", "names": [], "deleted": [], "lacks_restic": true});
        let mut survey = Survey::default();
        survey.listings.insert("a".to_owned(), serde_json::from_value(listing).expect("a listing"));
        let snapshot = Snapshot { repository: String::new(), id: String::new(), time: Timestamp::UNIX_EPOCH };
        let incremental = Manifest { snapshots: [(String::new(), snapshot)].into(), ..Manifest::default() };
        for (manifest, is_accepted) in [(Manifest::default(), true), (incremental, false)] {
            let proof = Proof::Signed { manifest, signer: String::new() };
            let from = Candidate { backup: Backup::new(Timestamp::UNIX_EPOCH, "own"), proof };
            assert_eq!(Origin::Backup { from: &from, holder: "a" }.check_target(&survey, "a").is_ok(), is_accepted);
        }
    }

    #[test]
    fn claim_gets_its_newest_source_of_known_age() {
        for (words, expected) in [
            ("a:uid:11", "copy on a"),
            ("a:uid:10", "backup, 1 more"),
            ("a:uid:unknown", "backup, 1 more"),
            ("a:other-uid:11", "backup, 0 more"),
            ("a:uid:12 b:uid:11", "copy on a"),
            ("a:uid:11 b:uid:12", "--to-node b"),
            ("a:uid:11 b:uid:12 automatic", "copy on a"),
            ("b:uid:12 automatic", "backup, 1 more"),
            ("a:uid:11 overwrite", "backup, 1 more"),
            ("a:uid:11 named", "backup, 1 more"),
            ("a:uid:1 unsaved", "copy on a"),
            ("a:uid:11 inconsistent", "copy on a"),
            ("a:uid:9 inconsistent", "may be unusable"),
            ("b:uid:9 inconsistent", "may be unusable"),
            ("a:uid:9 inconsistent automatic", "--to-node a --backup NAME"),
            ("a:uid:unknown unsaved", "never backed up"),
            ("standby", "kubus host lost lost"),
            ("standby unsaved", "has a standby on b"),
            ("standby-behind", "backup, 0 more"),
            ("standby-copying", "backup, 0 more"),
            ("standby overwrite", "backup, 0 more"),
        ] {
            assert!(outcome(words).contains(expected), "{words}: {}", outcome(words));
        }
    }
}
