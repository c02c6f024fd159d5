//! Chooses the backup to restore, or refuses to guess. Pure.

use crate::offsite::catalog::{Backup, State};
use crate::offsite::manifest::{Manifest, Snapshot, fingerprint};
use crate::offsite::survey::LocalVolume;
use anyhow::{Context, bail, ensure};
use jiff::Timestamp;
use std::collections::BTreeMap;

/// A backup knows a volume by the uid of its first claim.
pub const IF_RECREATED: &str = ". If the claim was deleted and created again, run: \
    kubus backup restore-namespace NAMESPACE --key FILE --claim NAME --at TIME --overwrite";

/// What shows who wrote a backup.
#[derive(Clone, Debug)]
pub enum Proof {
    /// As release 0.3.0 wrote them.
    Unsigned,
    Invalid(String),
    Signed {
        manifest: Manifest,
        signer: String,
    },
}

/// The refusal to choose between a volume's newest data, which may be unusable, and older data.
#[derive(Debug, thiserror::Error)]
#[error(
    "it changed while the backup {backup} was taken, so that data may be unusable; take it with --backup {backup}{alternative}"
)]
pub struct Inconsistent {
    backup: String,
    /// The end of the message.
    alternative: String,
    /// The time of the refused data.
    pub time: Timestamp,
}

/// A finished backup.
#[derive(Clone, Debug)]
pub struct Candidate {
    pub backup: Backup,
    pub proof: Proof,
}

impl Candidate {
    pub fn manifest(&self) -> Option<&Manifest> {
        if let Proof::Signed { manifest, .. } = &self.proof { Some(manifest) } else { None }
    }

    pub fn signer(&self) -> Option<&str> {
        if let Proof::Signed { signer, .. } = &self.proof { Some(signer) } else { None }
    }

    /// Greater for a newer backup.
    pub fn rank(&self) -> (Option<(u64, u64)>, Timestamp) {
        (self.manifest().map(|manifest| (manifest.epoch, manifest.revision)), self.backup.time)
    }

    /// Whether it is a later backup of the same cluster and signer.
    pub fn follows(&self, other: &Self) -> bool {
        let is_related = self.backup.cluster == other.backup.cluster && self.signer() == other.signer();
        is_related && self.signer().is_some() && self.rank() > other.rank()
    }

    /// The node whose archive has the volume in `directory`. Without a manifest, that can only be its present `node`.
    pub fn holder<'a>(&'a self, directory: &str, node: &str) -> Option<&'a String> {
        match self.manifest() {
            Some(manifest) => manifest.volumes.get(&fingerprint(directory)),
            None => self.backup.nodes.iter().find(|archived| *archived == node),
        }
    }

    /// The volume's snapshot, if this is an incremental backup that has one.
    pub fn snapshot_of(&self, volume: &LocalVolume) -> Option<&Snapshot> {
        self.manifest()?.snapshots.get(&fingerprint(volume.directory()))
    }

    /// The time that its data of the volume is from.
    pub fn time_of(&self, volume: &LocalVolume) -> Timestamp {
        self.snapshot_of(volume).map_or(self.backup.time, |snapshot| snapshot.time)
    }

    /// Whether the volume changed while this backup read it.
    pub fn is_inconsistent(&self, volume: &LocalVolume) -> bool {
        self.manifest().is_some_and(|manifest| manifest.inconsistent.contains(&fingerprint(volume.directory())))
    }

    /// An [`Inconsistent`] that offers the newest consistent copy among `others`, which all have the volume.
    pub fn refuse_inconsistent<'a>(
        &self,
        volume: &LocalVolume,
        others: impl IntoIterator<Item = &'a Self>,
    ) -> anyhow::Error {
        let older = others.into_iter().filter(|other| !other.is_inconsistent(volume)).max_by_key(|other| other.rank());
        let alternative = older.map(|older| format!(", or the older data of --backup {}", older.backup.name()));
        let alternative = alternative.unwrap_or_default();
        Inconsistent { backup: self.backup.name(), alternative, time: self.time_of(volume) }.into()
    }

    pub fn is_incremental(&self) -> bool {
        self.manifest().is_some_and(|manifest| !manifest.snapshots.is_empty())
    }

    /// Fails unless it is intact, and has the wanted signer if there is one.
    pub fn check(&self, signer: Option<&str>) -> anyhow::Result<()> {
        let name = self.backup.name();
        if let Proof::Invalid(reason) = &self.proof {
            bail!(
                "the backup {name} cannot be trusted: {reason}; choose another from `kubus backup list` with --backup NAME"
            );
        }
        match signer.filter(|wanted| Some(*wanted) != self.signer()) {
            Some(wanted) => bail!("the backup {name} is not signed by {wanted}"),
            None => Ok(()),
        }
    }

    pub fn describe(&self, now: Timestamp) -> String {
        let Backup { state, bytes, time, .. } = &self.backup;
        let age = kubus_proto::duration::human(now.duration_since(*time).as_secs());
        let signature = match &self.proof {
            Proof::Signed { signer, .. } => format!("signed by {signer}"),
            Proof::Unsigned => "NOT SIGNED, so anyone with write access to the bucket may have written it".to_owned(),
            Proof::Invalid(reason) => format!("NOT TRUSTED: {reason}"),
        };
        format!("{} ({state:?}, {age} old, {:.1} MB, {signature})", self.backup.name(), *bytes as f64 / 1e6)
    }
}

pub fn named<'a>(all: &'a [Candidate], name: &str) -> anyhow::Result<&'a Candidate> {
    let found = all.iter().find(|candidate| candidate.backup.name() == name);
    found.with_context(|| format!("the bucket has no finished backup {name:?}; see: kubus backup list"))
}

/// Fails with the newest backup of each value of `key`, if there are several values.
fn ensure_one<'a>(
    pool: &[&'a Candidate],
    key: impl Fn(&'a Candidate) -> Option<&'a str>,
    noun: &str,
    flag: &str,
) -> anyhow::Result<()> {
    let newest: BTreeMap<&str, String> =
        pool.iter().filter_map(|candidate| Some((key(candidate)?, candidate.backup.name()))).collect();
    let choices: String =
        newest.iter().map(|(value, name)| format!("  --{flag} {value}    # newest: {name}\n")).collect();
    ensure!(
        newest.len() <= 1,
        "the bucket has the backups of several {noun}s:\n{choices}pass one of these, or --backup NAME"
    );
    Ok(())
}

/// The newest backup of one cluster. [`as_of`] makes up for what a partial one lacks. `all` is ordered by time.
pub fn newest<'a>(all: &'a [Candidate], cluster: Option<&str>, signer: Option<&str>) -> anyhow::Result<&'a Candidate> {
    let newest = newest_of(all, cluster, signer, "cluster")?;
    let inconsistent = newest.manifest().map_or(0, |manifest| manifest.inconsistent.len());
    if inconsistent > 0 {
        let complete = series(all, cluster, signer)?.into_iter().find(|other| other.backup.state == State::Complete);
        let older =
            complete.map(|older| format!(", or the older objects and data of --backup {}", older.backup.name()));
        let name = newest.backup.name();
        bail!(
            "{inconsistent} claim(s) changed while the backup {name} was taken, so their data may be unusable; \
             take it with --backup {name}, whose restore names them{}",
            older.unwrap_or_default()
        );
    }
    Ok(newest)
}

/// `cluster_flag` is the command's flag for `cluster`.
fn newest_of<'a>(
    all: &'a [Candidate],
    cluster: Option<&str>,
    signer: Option<&str>,
    cluster_flag: &str,
) -> anyhow::Result<&'a Candidate> {
    let mut pool: Vec<&Candidate> = all
        .iter()
        .filter(|candidate| cluster.is_none_or(|cluster| cluster == candidate.backup.cluster))
        .filter(|candidate| signer.is_none() || signer == candidate.signer())
        .collect();
    ensure_one(&pool, |candidate| Some(candidate.backup.cluster.as_str()), "cluster", cluster_flag)?;
    ensure_one(&pool, Candidate::signer, "signer", "signer")?;
    if pool.iter().any(|candidate| candidate.signer().is_some()) {
        // Once a cluster signs, an unsigned backup proves nothing.
        pool.retain(|candidate| candidate.signer().is_some());
    }
    pool.iter().rev().try_for_each(|candidate| candidate.check(signer))?;
    if let Some(pair) = pool.windows(2).find(|pair| pair[0].backup.epoch > pair[1].backup.epoch) {
        bail!(
            "two copies of this cluster have uploaded backups, such as {} and {}; choose one with --backup NAME",
            pair[0].backup.name(),
            pair[1].backup.name()
        );
    }
    let best = pool.into_iter().max_by_key(|candidate| candidate.rank());
    best.context("the bucket has no such finished backup; see: kubus backup list")
}

/// The backups among which [`newest`] chooses, newest first.
pub fn series<'a>(
    all: &'a [Candidate],
    cluster: Option<&str>,
    signer: Option<&str>,
) -> anyhow::Result<Vec<&'a Candidate>> {
    // For `restore-namespace`, `--cluster` is the kubeconfig's.
    let best = newest_of(all, cluster, signer, "from-cluster")?;
    let is_related =
        |other: &&Candidate| other.backup.cluster == best.backup.cluster && other.signer() == best.signer();
    let mut series: Vec<&Candidate> = all.iter().filter(is_related).collect();
    series.sort_by_key(|candidate| std::cmp::Reverse(candidate.rank()));
    Ok(series)
}

/// The backup with the data of a volume whose object is from `chosen`: that one, or the newest before it if the volume's
/// backup has failed there. It depends on nothing later, so a repeated restore makes the same choice.
pub fn as_of<'a>(
    volume: &LocalVolume,
    chosen: &'a Candidate,
    all: &'a [Candidate],
) -> anyhow::Result<(&'a Candidate, &'a str)> {
    let may_have_failed = chosen.backup.state == State::Partial && volume.is_used() && !volume.policy.is_excluded;
    let is_earlier = |other: &&Candidate| may_have_failed && chosen.follows(other);
    let with_holder =
        |candidate: &'a Candidate| Some((candidate, candidate.holder(volume.directory(), &volume.node)?.as_str()));
    if let Some(found) = with_holder(chosen) {
        return Ok(found);
    }
    let earlier: Vec<(&Candidate, &str)> = all.iter().filter(is_earlier).filter_map(with_holder).collect();
    let newest = earlier.iter().copied().max_by_key(|(candidate, _)| candidate.rank());
    let (from, holder) = newest.context("no backup has its data")?;
    if from.is_inconsistent(volume) {
        return Err(from.refuse_inconsistent(volume, earlier.iter().map(|(candidate, _)| *candidate)));
    }
    Ok((from, holder))
}

/// The named backup, or else the newest one up to `at` that the cluster signed and that has the volume.
pub fn for_volume<'a>(
    volume: &LocalVolume,
    named: Option<&'a Candidate>,
    at: Option<Timestamp>,
    all: &'a [Candidate],
    signer: Option<&str>,
) -> anyhow::Result<(&'a Candidate, &'a str)> {
    let with_holder =
        |candidate: &'a Candidate| Some((candidate, candidate.holder(volume.directory(), &volume.node)?.as_str()));
    if let Some(named) = named {
        return with_holder(named)
            .with_context(|| format!("the backup {} does not have its data{IF_RECREATED}", named.backup.name()));
    }
    let is_trusted = |candidate: &&Candidate| match &candidate.proof {
        Proof::Signed { .. } => candidate.signer() == signer,
        Proof::Unsigned => volume.last_backup() == Some(&candidate.backup.name()),
        Proof::Invalid(_) => false,
    };
    let trusted = || all.iter().filter(is_trusted).filter_map(with_holder);
    // Times are printed in whole seconds.
    let is_early = |candidate: &Candidate| at.is_none_or(|at| candidate.time_of(volume).as_second() <= at.as_second());
    let newest = trusted().filter(|(candidate, _)| is_early(candidate)).max_by_key(|(candidate, _)| candidate.rank());
    if let Some(oldest) = trusted().map(|(candidate, _)| candidate.time_of(volume)).min().filter(|_| newest.is_none()) {
        bail!("--at: its oldest backup is from {oldest:.0}{IF_RECREATED}");
    }
    let unsigned =
        all.iter().filter(|candidate| matches!(candidate.proof, Proof::Unsigned)).filter_map(with_holder).next_back();
    match (newest, unsigned) {
        (Some((newest, _)), _) if newest.is_inconsistent(volume) => {
            let others = trusted().map(|(candidate, _)| candidate).filter(|candidate| is_early(candidate));
            Err(newest.refuse_inconsistent(volume, others))
        }
        (Some(newest), _) => Ok(newest),
        (None, Some((unsigned, _))) => {
            bail!("no signed backup has its data; to try an unsigned one, pass --backup {}", unsigned.backup.name())
        }
        (None, None) if volume.policy.is_excluded => {
            bail!("it has no backup, since its annotation kubus.io/backup is false")
        }
        (None, None) => bail!("no backup of this cluster has its data{IF_RECREATED}"),
    }
}

/// One line for each damaged backup.
pub fn warnings(all: &[Candidate], now: Timestamp) -> impl Iterator<Item = String> {
    let damaged = all.iter().filter(|candidate| matches!(candidate.proof, Proof::Invalid(_)));
    damaged.map(move |candidate| format!("Warning: skipping {}", candidate.describe(now)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `CLUSTER STATE SIGNER EPOCH REVISION`, where the signer `-` is none and `!` is invalid.
    fn candidate((day, row): (usize, &&str)) -> Candidate {
        let [cluster, state, signer, epoch, revision] = row.split(' ').collect::<Vec<_>>()[..] else { panic!("{row}") };
        let [epoch, revision] = [epoch, revision].map(|number| number.parse().expect("a number"));
        let state = if state == "partial" { State::Partial } else { State::Complete };
        let time = Timestamp::from_second(86_400 * day as i64).expect("a time");
        let proof = match signer {
            "-" => Proof::Unsigned,
            "!" => Proof::Invalid("damaged".to_owned()),
            _ => Proof::Signed {
                manifest: Manifest { epoch, revision, ..Manifest::default() },
                signer: signer.to_owned(),
            },
        };
        Candidate {
            backup: Backup { state, epoch: (signer != "-").then_some(epoch), ..Backup::new(time, cluster) },
            proof,
        }
    }

    #[test]
    fn claim_that_a_partial_backup_lacks_comes_from_the_newest_earlier_one() {
        let rows =
            ["a full k 0 1", "a partial k 0 2", "a full x 0 3", "b full k 0 4", "a partial k 0 5", "a full k 0 6"];
        let mut all: Vec<Candidate> = rows.iter().enumerate().map(candidate).collect();
        for (name, holders) in [("data", &[0, 1, 4][..]), ("cache", &[0, 1, 2, 3, 5]), ("new", &[5])] {
            for index in holders {
                let Proof::Signed { manifest, .. } = &mut all[*index].proof else { panic!("unsigned") };
                manifest.volumes.insert(fingerprint(name), "node".to_owned());
            }
        }
        for (name, chosen, expected) in
            [("data", 4, Some(4)), ("cache", 4, Some(1)), ("new", 4, None), ("data", 5, None)]
        {
            let volume = LocalVolume::example(serde_json::json!({}), "node", name);
            let found = as_of(&volume, &all[chosen], &all).ok().map(|(from, _)| from.rank());
            assert_eq!(found, expected.map(|index: usize| all[index].rank()), "{name} as of {chosen}");
        }
    }

    #[test]
    fn data_that_changed_while_it_was_read_is_restored_only_by_name() {
        let mut all: Vec<Candidate> =
            ["a full k 0 1", "a partial k 0 2", "a partial k 0 3"].iter().enumerate().map(candidate).collect();
        for (index, candidate) in all[..2].iter_mut().enumerate() {
            let Proof::Signed { manifest, .. } = &mut candidate.proof else { panic!("unsigned") };
            manifest.volumes.insert(fingerprint("data"), "node".to_owned());
            manifest.inconsistent.extend((index == 1).then(|| fingerprint("data")));
        }
        let volume = LocalVolume::example(serde_json::json!({}), "node", "data");
        let refusals = [
            newest(&all[..2], None, None).err(),
            for_volume(&volume, None, None, &all, Some("k")).err(),
            for_volume(&volume, None, Some(all[1].backup.time), &all, Some("k")).err(),
            as_of(&volume, &all[2], &all).err(),
        ];
        for refusal in refusals.map(|error| error.expect("refused").to_string()) {
            let is_offered = |candidate: &Candidate| refusal.contains(&format!("--backup {}", candidate.backup.name()));
            assert!(all[..2].iter().all(is_offered), "{refusal}");
        }
        assert!(for_volume(&volume, Some(&all[1]), None, &all, Some("k")).is_ok());
        assert!(for_volume(&volume, None, Some(all[0].backup.time), &all, Some("k")).is_ok());
        assert_eq!(as_of(&volume, &all[1], &all).expect("found").0.rank(), all[1].rank());
    }

    #[test]
    fn the_default_is_the_newest_signed_backup_or_an_error() {
        for (rows, cluster, signer, expected) in [
            (&["a full - 0 0", "a full - 0 0"][..], None, None, Ok(1)),
            (&["a full k 0 1", "a full k 0 2", "a partial k 0 3"], None, None, Ok(2)),
            (&["a partial k 0 1", "a partial k 0 2"], None, None, Ok(1)),
            // The second is older, but was taken by a clock that was ahead.
            (&["a full k 0 9", "a full k 0 2"], None, None, Ok(0)),
            (&["a full k 0 9", "a full k 5 2"], None, None, Ok(1)),
            (&["a full k 0 1", "a full - 0 0", "a full ! 0 0"], None, None, Ok(0)),
            (&["a full ! 0 0", "a full ! 0 0"], None, None, Err("cannot be trusted")),
            (&["a full ! 0 0", "a full - 0 0"], None, None, Err("--backup")),
            (&["a full k 0 1", "a full k 5 2", "a full k 0 3"], None, None, Err("two copies")),
            (&["a full k 0 1", "b full k 0 2"], None, None, Err("--cluster b")),
            (&["a full k 0 1", "b full k 0 2"], Some("a"), None, Ok(0)),
            (&["a full k 0 1", "a full x 0 2"], None, None, Err("--signer x")),
            (&["a full k 0 1", "b full x 0 2"], None, Some("k"), Ok(0)),
            (&["a full - 0 0"], None, Some("k"), Err("no such finished backup")),
        ] {
            let all: Vec<Candidate> = rows.iter().enumerate().map(candidate).collect();
            match (newest(&all, cluster, signer), expected) {
                (Ok(chosen), Ok(index)) => assert_eq!(chosen.backup.name(), all[index].backup.name(), "{rows:?}"),
                (Err(error), Err(text)) => assert!(error.to_string().contains(text), "{rows:?}: {error}"),
                (chosen, _) => panic!("{rows:?}: {chosen:?}"),
            }
        }
    }
}
