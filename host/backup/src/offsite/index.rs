//! Publishes what the bucket has, for users without its credentials: the ledger's listing and each claim's ClaimBackup.

use super::catalog::{self, Backup, State};
use super::manifest::{Manifest, fingerprint};
use super::restore::{is_damaged, own_manifest};
use super::signing;
use super::survey::{LocalVolume, Survey};
use super::volume_ledger::{self, Entries};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kubus_api::backups::{
    ClaimBackup, ClaimBackupSpec, ClaimBackupStatus, LedgerStatus, ListedBackup, Listing, RestorePoint,
};
use kubus_api::{Condition, condition};
use kubus_client::Unless;
use kubus_host::{Admin, Offsite, Record};
use kubus_proto::Reason;
use std::collections::{BTreeMap, BTreeSet};

/// How many of the newest backups are published. `kubus backup list` shows all on a control plane.
const BACKUP_LIMIT: usize = 200;
const NODE_LIMIT: usize = 16;
const LAST_IS_GONE: &str = "the bucket does not have the cluster's last backup; run: kubus backup upload";

/// What the cluster's finished backups have.
#[derive(Default)]
struct Index {
    /// By the fingerprint of the volume's directory.
    points: BTreeMap<String, Vec<RestorePoint>>,
    /// The times of the backups whose manifests were not read. Credentials for full backups need no right to get objects.
    unread: BTreeMap<String, Timestamp>,
    newest: Option<String>,
}

impl Index {
    fn add(&mut self, backup: &Backup, manifest: &Manifest) {
        for id in manifest.volumes.keys() {
            let snapshot = manifest.snapshots.get(id);
            let time = snapshot.map_or(backup.time, |snapshot| snapshot.time);
            let point = RestorePoint {
                backup: backup.name(),
                time,
                incremental: snapshot.is_some(),
                point_in_time: manifest.point_in_time.get(id).copied(),
                damaged: None,
            };
            self.points.entry(id.clone()).or_default().push(point);
        }
    }

    /// A volume's restore points, the newest first. `earlier` and `last_backup` stand in for the unread manifests.
    fn points_of(&self, directory: &str, earlier: &[RestorePoint], last_backup: Option<&str>) -> Vec<RestorePoint> {
        let last = last_backup.and_then(|name| self.unread.get_key_value(name));
        let last =
            last.map(|(name, time)| RestorePoint { backup: name.clone(), time: *time, ..RestorePoint::default() });
        let kept = earlier.iter().filter(|point| self.unread.contains_key(&point.backup));
        let read = self.points.get(&fingerprint(directory)).into_iter().flatten();
        let by_name: BTreeMap<_, _> = last.iter().chain(kept).chain(read).map(|point| (&point.backup, point)).collect();
        let mut points: Vec<RestorePoint> = by_name.into_values().rev().cloned().collect();
        // Several backups share the snapshot of a claim that has a longer interval.
        points.dedup_by_key(|point| point.time);
        points
    }

    fn status_of(&self, volume: &LocalVolume, earlier: ClaimBackupStatus, now: Timestamp) -> ClaimBackupStatus {
        let mut restore_points = self.points_of(volume.directory(), &earlier.restore_points, volume.last_backup());
        let damage_found = volume.backups.damage_found();
        for point in restore_points.iter_mut().filter(|point| point.incremental) {
            point.damaged = (Some(point.time.as_second()) < damage_found).then_some(true);
        }
        let is_included = restore_points.first().map(|point| &point.backup) == self.newest.as_ref();
        let (reason, message) = match is_included {
            true => ("Included", "the newest backup has the claim"),
            false => ("Missing", "the newest backup lacks the claim; see the claim's events and annotations"),
        };
        let mut conditions = earlier.conditions;
        condition::set(&mut conditions, Condition::new("InNewestBackup", is_included, reason, message, now));
        ClaimBackupStatus {
            volume: volume.name().to_owned(),
            count: restore_points.len(),
            restore_points,
            conditions,
            ..earlier
        }
    }
}

/// A row of `kubus backup list`.
pub fn listed(backup: &Backup, is_damaged: bool) -> ListedBackup {
    let state = if is_damaged { "Damaged".to_owned() } else { format!("{:?}", backup.state) };
    ListedBackup { name: backup.name(), state, bytes: backup.bytes, nodes: backup.nodes.clone() }
}

pub fn publish(controller: &Admin, offsite: &Offsite, cluster: &str) -> anyhow::Result<()> {
    let bucket = offsite.bucket()?;
    let all = catalog::backups(&bucket.list()?);
    let omitted = all.len().saturating_sub(BACKUP_LIMIT);
    let mut listing = Listing { bucket: offsite.url.clone(), time: Timestamp::now(), backups: Vec::new(), omitted };
    let key = signing::stored_key(controller)?;
    let mut index = Index::default();
    for backup in &all[omitted..] {
        let mut is_suspect = false;
        if let Some(key) = key.as_ref().filter(|_| backup.is_finished() && backup.cluster == cluster) {
            index.newest = Some(backup.name());
            // Each failure can take minutes of retries.
            match index.unread.is_empty().then(|| own_manifest(&bucket, backup, key)) {
                Some(Ok(Some(manifest))) => index.add(backup, &manifest),
                Some(Ok(None)) => is_suspect = true,
                Some(Err(_)) | None => _ = index.unread.insert(backup.name(), backup.time),
            }
        }
        let mut row = listed(backup, is_suspect && is_damaged(&bucket, backup));
        row.nodes.truncate(NODE_LIMIT);
        listing.backups.push(row);
    }
    Record::update(controller, |record| {
        record.listing = Some(listing.clone());
        compare_with_bucket(record, &all, cluster);
    })?;

    let survey = Survey::of_objects(controller)?.with_hand_made(controller)?;
    let volumes: BTreeSet<&str> = survey.volumes.iter().map(LocalVolume::name).collect();
    let backups: BTreeSet<String> = all.iter().filter(|backup| backup.is_finished()).map(Backup::name).collect();
    volume_ledger::update(controller, |entries| compare_volumes_with_bucket(entries, &volumes, &backups))?;
    publish_claims(controller, &index, &survey)
}

/// Marks the volumes whose newest backup is not among `backups`, and forgets them if they are not among `volumes` either.
fn compare_volumes_with_bucket(entries: &mut Entries, volumes: &BTreeSet<&str>, backups: &BTreeSet<String>) {
    entries.retain(|volume, entry| {
        entry.missing_backup = entry.newest_backup.clone().filter(|name| !backups.contains(name));
        volumes.contains(volume.as_str()) || entry.restorable_backup().is_some()
    });
}

/// Keeps the record from vouching for the backups of an earlier bucket.
fn compare_with_bucket(record: &mut LedgerStatus, all: &[Backup], cluster: &str) {
    let is_gone = record.last_backup.as_ref().is_some_and(|name| all.iter().all(|backup| backup.name() != *name));
    let was_gone = record.missing_backup.is_some() && record.missing_backup == record.last_backup;
    record.missing_backup = if is_gone { record.last_backup.clone() } else { None };
    if is_gone || was_gone {
        let complete = all.iter().rfind(|backup| backup.state == State::Complete && backup.cluster == cluster);
        record.last_complete = complete.map(|backup| backup.time);
        record.warning = is_gone.then(|| LAST_IS_GONE.to_owned());
    }
}

fn publish_claims(controller: &Admin, index: &Index, survey: &Survey) -> anyhow::Result<()> {
    let mut stored = BTreeMap::new();
    for object in controller.all::<ClaimBackup>().list()? {
        stored.insert(format!("{}/{}", object.namespace(), object.name()), object);
    }
    for volume in survey.volumes.iter().filter(|volume| volume.is_bound()) {
        // A namespace that is being deleted must not keep the others from their lists.
        if let Err(error) = publish_claim(controller, index, volume, stored.remove(&volume.claim())) {
            eprintln!("Cannot publish the restore points of {}: {error:#}", volume.claim());
        }
    }
    Ok(())
}

fn publish_claim(
    controller: &Admin,
    index: &Index,
    volume: &LocalVolume,
    stored: Option<ClaimBackup>,
) -> anyhow::Result<()> {
    let own = stored.clone().filter(|stored| stored.status.volume == volume.name());
    let mut object = own.unwrap_or_else(|| new_object(volume));
    object.status = index.status_of(volume, object.status.clone(), Timestamp::now());
    let is_new = object.uid().is_empty();
    let is_empty = object.status.count == 0;
    let api = controller.namespaced::<ClaimBackup>(object.namespace());
    if stored.is_some() && (is_new || is_empty) {
        api.delete(object.name()).unless(Reason::NotFound)?;
    }
    if is_empty || stored.as_ref() == Some(&object) {
        return Ok(());
    }
    let written = if is_new { api.create(&object) } else { api.replace_status(object.name(), &object) };
    written.map(drop)
}

/// It is deleted with its claim, so a later claim of that name does not show another's restore points.
fn new_object(volume: &LocalVolume) -> ClaimBackup {
    let (namespace, name) = volume.claim_key();
    let mut object = ClaimBackup::new(namespace, name, ClaimBackupSpec {});
    object.metadata.owner_references = Some(vec![OwnerReference {
        api_version: "v1".to_owned(),
        kind: "PersistentVolumeClaim".to_owned(),
        name: name.to_owned(),
        uid: volume.claim_uid().unwrap_or_default().to_owned(),
        ..OwnerReference::default()
    }]);
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_without_the_last_backup_is_a_problem_until_it_is_changed_back() {
        let backup = Backup { state: State::Complete, ..Backup::new(Timestamp::UNIX_EPOCH, "c") };
        let healthy = LedgerStatus {
            last_backup: Some(backup.name()),
            last_complete: Some(backup.time),
            ..LedgerStatus::default()
        };
        let mut record = healthy.clone();
        compare_with_bucket(&mut record, &[], "c");
        assert!(record.last_complete.is_none() && record.problems() == [LAST_IS_GONE]);
        compare_with_bucket(&mut record, &[backup], "c");
        assert_eq!(record, healthy);
    }

    #[test]
    fn volume_names_no_backup_of_a_former_bucket_until_that_is_set_again() {
        let mut entries = Entries::new();
        for volume in ["live", "deleted"] {
            entries.entry(volume.to_owned()).or_default().newest_backup = Some("b1".to_owned());
        }
        let volumes = BTreeSet::from(["live"]);
        compare_volumes_with_bucket(&mut entries, &volumes, &BTreeSet::new());
        assert!(entries["live"].restorable_backup().is_none() && !entries.contains_key("deleted"));
        compare_volumes_with_bucket(&mut entries, &volumes, &BTreeSet::from(["b1".to_owned()]));
        assert_eq!(entries["live"].restorable_backup(), Some("b1"));
    }

    #[test]
    fn restore_points_follow_the_bucket_also_without_the_right_to_read_it() {
        let backups = [1, 2, 3, 4].map(|second| Backup::new(Timestamp::from_second(second).expect("a time"), "c"));
        let [expired, read, unread, newest] = backups.each_ref().map(|backup| RestorePoint {
            backup: backup.name(),
            time: backup.time,
            ..RestorePoint::default()
        });
        let mut index = Index::default();
        index.add(
            &backups[1],
            &Manifest { volumes: [(fingerprint("d"), "n".to_owned())].into(), ..Manifest::default() },
        );
        index.unread.extend(backups[2..].iter().map(|backup| (backup.name(), backup.time)));
        let points = index.points_of("d", &[unread.clone(), expired], Some(&newest.backup));
        assert_eq!(points, [newest, unread, read]);
        assert!(index.points_of("other", &[], None).is_empty());
    }
}
