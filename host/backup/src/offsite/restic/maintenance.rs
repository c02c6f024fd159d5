//! Reads repositories back, and removes from them what no backup needs.

use super::repository::{Access, Repository};
use super::trial::{self, Newest, Subject};
use super::{directory, password, repository_of};
use crate::offsite::manifest::fingerprint;
use crate::offsite::restore::signed_manifest;
use crate::offsite::survey::{LocalVolume, Survey};
use crate::offsite::upload::Uploader;
use crate::offsite::{archives, catalog, signing, volume_ledger};
use anyhow::{Context, ensure};
use jiff::{SignedDuration, Timestamp};
use kubus_host::restic::program;
use kubus_host::{Record, step, summary};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::process::Output;

/// The daily check reads one of this many parts, and so all data in a week.
const PARTS: i64 = 7;
const DAY_SECONDS: i64 = 24 * 60 * 60;
/// A younger snapshot may belong to a backup that another control plane has yet to finish.
const UNFINISHED_AGE: SignedDuration = SignedDuration::from_hours(24);

/// A claim needs a new backup.
#[derive(Debug, thiserror::Error)]
#[error("its backups are damaged ({cause}), and the next one starts afresh; run: kubus backup upload")]
struct Damaged {
    cause: String,
}

/// How much data a check reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    Daily,
    All,
}

impl Depth {
    /// Whether today's check reads this object of the bucket.
    pub fn includes(self, object: &str) -> bool {
        self == Self::All || object.bytes().map(i64::from).sum::<i64>() % PARTS == part_of_today()
    }
}

fn part_of_today() -> i64 {
    Timestamp::now().as_second() / DAY_SECONDS % PARTS
}

/// Checks the newest backup's archives, tests the restores, checks and prunes every repository, and records the problems.
pub fn maintain(uploader: &Uploader<'_>, depth: Depth) -> anyhow::Result<()> {
    let Uploader { attempt, admin, controller, spec, offsite, bucket } = uploader;
    let key = signing::signing_key(controller)?;
    let objects = bucket.list()?;
    // After the listing, so that it has the volume of every listed repository.
    let mut survey = Survey::of_objects(admin)?.with_hand_made(admin)?;
    survey.read_policies(admin)?;
    let current: BTreeMap<String, &LocalVolume> =
        survey.volumes.iter().map(|volume| (repository_of(&spec.id, &key, volume), volume)).collect();
    let prefix = directory(&spec.id);
    let repository_name = |object: &str| Some(format!("{prefix}{}", object.strip_prefix(&prefix)?.split_once('/')?.0));
    let listed: BTreeSet<String> = objects.iter().filter_map(|(object, _)| repository_name(object)).collect();
    let backups = catalog::backups(&objects);
    // Repositories that are left after volumes were turned off still have to go.
    let has_repositories = offsite.has_volumes() || !listed.is_empty();
    let needed = Needed::read(uploader, if has_repositories { backups.as_slice() } else { &[] })?;
    for volume in survey.volumes.iter().filter(|volume| offsite.has_volumes() && volume.is_required()) {
        if !needed.newest.contains_key(&fingerprint(volume.directory())) {
            attempt.note(format!("Warning: {} has no backup to test yet; run: kubus backup upload", volume.claim()));
        }
    }

    // A damaged repository is no longer its volume's, and so is not read again.
    let unmended = current.iter().filter(|(name, volume)| needed.is_newest_damaged(volume, name));
    let mut problems: Vec<String> = unmended
        .map(|(_, volume)| {
            format!("{}: its backups are damaged, and it has no newer one; run: kubus backup upload", volume.claim())
        })
        .collect();
    let mut has_damage = !problems.is_empty();
    match archives::check(uploader, &objects, &backups, depth) {
        Ok(damage) => {
            has_damage |= damage.is_some();
            problems.extend(damage);
        }
        Err(error) => {
            attempt.job.check()?;
            problems.push(format!("the newest backup's archives were not checked: {error:#}"));
        }
    }
    let subjects = current.iter().filter_map(|(name, &volume)| {
        let newest = needed.newest_of(volume).filter(|newest| newest.snapshot.repository == *name)?;
        Some(Subject { volume, newest, password: password(&key, name) })
    });
    let failed_tests = trial::run(uploader, &Vec::from_iter(subjects), depth)?;
    problems.extend(failed_tests.values().cloned());
    for name in listed.iter().chain(needed.snapshots.keys()).collect::<BTreeSet<_>>() {
        let maintainer = Maintainer { uploader, name, password: password(&key, name) };
        let snapshots = needed.snapshots.get(name);
        let result = match current.get(name) {
            Some(volume) => {
                // Only the check replaces a damaged repository, and today's part may not have the damage.
                let depth = if failed_tests.contains_key(name) { Depth::All } else { depth };
                maintainer.check(volume, snapshots, depth).and_then(|()| maintainer.prune(snapshots, &needed))
            }
            // No backup is added to it, so it goes with the last one that needs it.
            None if snapshots.is_none() && needed.is_complete => {
                let mut own = objects.iter().filter(|(object, _)| repository_name(object).as_ref() == Some(name));
                own.try_for_each(|(object, _)| bucket.delete(object))
            }
            None => Ok(()),
        };
        if let Err(stopped) = attempt.job.check() {
            if !problems.is_empty() {
                Record::update(controller, |record| {
                    record.check_problems = Some(summary(&problems));
                    record.check_found_damage = has_damage.then_some(true);
                })?;
            }
            return Err(stopped);
        }
        has_damage |= result.as_ref().is_err_and(|error| error.is::<Damaged>());
        let subject = current.get(name).map_or_else(|| name.clone(), |volume| volume.claim());
        problems.extend(result.err().map(|error| format!("{subject}: {error:#}")));
    }
    let problems = (!problems.is_empty()).then(|| summary(&problems));
    Record::update(controller, |record| {
        record.last_check = Some(Timestamp::now());
        record.check_problems.clone_from(&problems);
        record.check_found_damage = has_damage.then_some(true);
    })
}

/// The snapshots that the bucket's backups name.
struct Needed {
    /// The IDs, by repository.
    snapshots: BTreeMap<String, BTreeSet<String>>,
    /// By the volume's fingerprint. `None` if its newest backup is a full one.
    newest: BTreeMap<String, Option<Newest>>,
    /// Whether no other snapshot can be needed. Otherwise nothing is deleted.
    is_complete: bool,
}

impl Needed {
    fn read(uploader: &Uploader<'_>, backups: &[catalog::Backup]) -> anyhow::Result<Self> {
        let Uploader { spec, bucket, .. } = uploader;
        // A later epoch is a copy of the cluster, whose volumes this one does not know.
        let own = || backups.iter().filter(|backup| backup.cluster == spec.id);
        let is_alone = own().all(|backup| backup.epoch <= Some(spec.epoch));
        let mut needed = Self { snapshots: BTreeMap::new(), newest: BTreeMap::new(), is_complete: is_alone };
        for backup in own().filter(|backup| backup.is_finished() && backup.epoch.is_some()) {
            let manifest = signed_manifest(bucket, backup)?;
            needed.is_complete &= manifest.is_some();
            let Some(manifest) = manifest else { continue };
            for id in manifest.volumes.into_keys() {
                let is_point_in_time = manifest.point_in_time.get(&id) == Some(&true);
                let snapshot = manifest.snapshots.get(&id).cloned();
                let newest = snapshot.map(|snapshot| Newest { backup: backup.name(), snapshot, is_point_in_time });
                needed.newest.insert(id, newest);
            }
            for snapshot in manifest.snapshots.into_values() {
                needed.snapshots.entry(snapshot.repository).or_default().insert(snapshot.id);
            }
        }
        Ok(needed)
    }

    fn newest_of(&self, volume: &LocalVolume) -> Option<&Newest> {
        self.newest.get(&fingerprint(volume.directory()))?.as_ref()
    }

    /// Whether the volume's newest backup is in a repository that `current` has replaced because of damage.
    fn is_newest_damaged(&self, volume: &LocalVolume, current: &str) -> bool {
        let newest = self.newest_of(volume);
        volume.backups.generation.is_some() && newest.is_some_and(|newest| newest.snapshot.repository != current)
    }
}

/// An entry of `restic snapshots --json`.
#[derive(Deserialize)]
struct ListedSnapshot {
    id: String,
    time: Timestamp,
}

/// The listed snapshots that no backup needs.
fn unneeded(listing: Vec<ListedSnapshot>, needed: Option<&BTreeSet<String>>, now: Timestamp) -> Vec<String> {
    let settled = listing.into_iter().filter(|snapshot| now.duration_since(snapshot.time).abs() > UNFINISHED_AGE);
    settled.map(|snapshot| snapshot.id).filter(|id| needed.is_none_or(|needed| !needed.contains(id))).collect()
}

/// What `restic check` has found. A check that was locked out, was interrupted or has crashed is an error, and not damage.
fn reports_damage(check: &Output) -> anyhow::Result<bool> {
    // Before 0.17, this has no exit code of its own.
    let is_locked = String::from_utf8_lossy(&check.stderr).contains("already locked");
    ensure!(!is_locked, "it was not checked, since another restic has locked its repository");
    match check.status.code() {
        Some(0) => Ok(false),
        Some(code) if program::DAMAGE_CODES.contains(&code) => Ok(true),
        _ => Err(program::failure(check).context("it was not checked")),
    }
}

struct Maintainer<'a> {
    uploader: &'a Uploader<'a>,
    name: &'a str,
    password: String,
}

impl Maintainer<'_> {
    fn restic(&self, repository: &mut Repository<'_>, arguments: &[&str]) -> anyhow::Result<Output> {
        let mut restic = program::command(&self.uploader.admin.home, &self.password)?;
        restic.args(arguments);
        program::run(restic, |request| self.uploader.attempt.job.check().and_then(|()| repository.respond(request)))
    }

    /// Gives a volume whose repository is damaged a new one, since later snapshots would share the damaged data.
    fn check(&self, volume: &LocalVolume, needed: Option<&BTreeSet<String>>, depth: Depth) -> anyhow::Result<()> {
        let Some(needed) = needed else { return Ok(()) };
        let progress = self.uploader.attempt.begin(&format!("Checking the backups of {}", volume.claim()))?;
        let mut repository =
            Repository::new(self.uploader.admin, &self.uploader.bucket, self.name, Access::Full, &progress);
        if !repository.list("locks/")?.is_empty() {
            self.restic(&mut repository, &["unlock"])?;
        }
        let part = part_of_today() + 1;
        let subset =
            if depth == Depth::All { "--read-data".to_owned() } else { format!("--read-data-subset={part}/{PARTS}") };
        let output = self.restic(&mut repository, &["check", &subset])?;
        let is_damaged = reports_damage(&output)?;
        let listed: BTreeSet<String> = repository.list("snapshots/")?.into_iter().map(|(id, _)| id).collect();
        drop(repository);
        let damage = match needed.difference(&listed).next() {
            _ if is_damaged => program::failure(&output).to_string(),
            Some(missing) => format!("the snapshot {missing} is missing"),
            None => {
                self.uploader.attempt.done(progress, format!("The backups of {} are intact", volume.claim()));
                return Ok(());
            }
        };
        let generation = Timestamp::now().as_second().to_string();
        volume_ledger::change(self.uploader.controller, &[volume.name()], |entry| {
            entry.generation = Some(generation.clone())
        })?;
        Err(Damaged { cause: damage }.into())
    }

    fn prune(&self, snapshots: Option<&BTreeSet<String>>, needed: &Needed) -> anyhow::Result<()> {
        let progress = step("Removing the data of expired backups");
        let mut repository =
            Repository::new(self.uploader.admin, &self.uploader.bucket, self.name, Access::Full, &progress);
        if !needed.is_complete || repository.list("snapshots/")?.len() <= snapshots.map_or(0, BTreeSet::len) {
            return Ok(());
        }
        let listing = program::succeeded(self.restic(&mut repository, &["snapshots", "--json", "--no-lock"])?)?;
        let unneeded = unneeded(serde_json::from_slice(&listing)?, snapshots, Timestamp::now());
        if unneeded.is_empty() {
            return Ok(());
        }
        let arguments = ["forget", "--prune", "--"].into_iter().chain(unneeded.iter().map(String::as_str));
        program::succeeded(self.restic(&mut repository, &Vec::from_iter(arguments))?)
            .map(drop)
            .context("cannot prune it")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::os::unix::process::ExitStatusExt;

    #[test]
    fn only_a_finished_check_reports_damage() {
        let verdict = |code: i32, errors: &str| {
            let status = ExitStatusExt::from_raw(code << 8);
            reports_damage(&Output { status, stdout: Vec::new(), stderr: errors.into() }).ok()
        };
        assert_eq!([0, 1, 10, 12].map(|code| verdict(code, "")), [false, true, true, true].map(Some));
        assert_eq!([2, 11, 130].map(|code| verdict(code, "")), [None; 3]);
        assert_eq!(verdict(1, "repository is already locked by PID 7"), None);
    }

    #[test]
    fn a_snapshot_stays_while_a_backup_names_it_or_may_yet_do_so() {
        let listing = [("named", "01"), ("expired", "01"), ("recent", "05"), ("future", "20")]
            .map(|(id, day)| json!({"id": id, "time": format!("2030-01-{day}T00:00:00+02:00")}));
        let now = "2030-01-05T12:00:00Z".parse().expect("a time");
        let listing = serde_json::from_value(json!(listing)).expect("a listing");
        assert_eq!(unneeded(listing, Some(&["named".to_owned()].into()), now), ["expired", "future"]);
    }
}
