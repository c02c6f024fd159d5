//! What `kubus status` says about off-site backups, restores and lost volumes.

use super::restore::namespace::Unfinished;
use super::restore::standby::Promotable;
use super::survey::{LocalVolume, Presence, Survey};
use super::{Coverage, attempt, copies, run_file, volume_ledger};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kubus_api::backups::{ClusterBackup, LedgerStatus};
use kubus_api::settings::{self, ClusterSettings};
use kubus_client::{Bus, Unless};
use kubus_host::{Admin, ClusterSpec, Home, Progress, Record, is_overdue, operations, print_line, summary};
use kubus_proto::Reason;
use kubus_proto::duration::human;

/// How long a request may be without a controller before that is a problem.
const STALL_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);

/// Prints the state of the off-site backups, and returns the problems. `bus` is `None` if no API server responds.
pub async fn status(spec: &ClusterSpec, home: &Home, bus: Option<&Bus>) -> Vec<String> {
    let mut problems = Vec::from_iter(Progress::problem(spec, home));
    let has_bucket = spec.offsite.is_some();
    let read = match bus {
        Some(bus) => Record::read(bus).await,
        None => Err(anyhow::anyhow!("no API server responds")),
    };
    let record = match read {
        Ok(record) => record,
        Err(_) if bus.is_none() && !has_bucket => return problems,
        Err(error) => {
            problems.push(unknown(first_failed_read(home), &format!("{error:#}")));
            return problems;
        }
    };
    _ = std::fs::remove_file(run_file(home, "unknown"));
    // Turning the bucket off clears this.
    let expects_uploads = record.since.is_some();
    let coverage = match &spec.offsite {
        Some(offsite) if offsite.has_volumes() => Coverage::Volumes,
        Some(_) => Coverage::Objects,
        None => Coverage::Nothing,
    };
    let checked = Admin::run(home, move |admin| {
        let stalled = match has_bucket {
            true => stalled_work(admin)?,
            false if expects_uploads => Vec::from_iter(lost_bucket(admin)?),
            false => Vec::new(),
        };
        Ok((Vec::from_iter(lost_volumes(admin)?.into_iter().chain(stalled)), uncovered_claims(admin, coverage)?))
    });
    let (failed, notices) =
        checked.await.unwrap_or_else(|error| (vec![format!("cannot check the local volumes: {error:#}")], Vec::new()));
    problems.extend(failed);
    if let Some(original) = &record.drill_of {
        print_line!("This cluster is a drill: a copy from {original}");
    }
    let age_s = |time: Timestamp| Timestamp::now().duration_since(time).as_secs();
    let bucket = spec.offsite.as_ref().map(|offsite| offsite.url.as_str());
    if let Some(line) = last_backup_line(&record, bucket, Timestamp::now()) {
        print_line!("{line}");
    }
    for line in notices {
        print_line!("{line}");
    }
    let mut failures = record.problems();
    let is_late = record.last_complete.or(record.since).is_some_and(|time| is_overdue(spec, age_s(time)));
    if is_late && failures.is_empty() && has_bucket {
        failures.push(format!("the off-site backup is overdue; see {}", home.log(operations::PROCESS).display()));
    }
    [problems, failures].concat()
}

fn uncovered_claims(admin: &Admin, coverage: Coverage) -> anyhow::Result<Vec<String>> {
    let claims = admin.all::<PersistentVolumeClaim>().list()?;
    if claims.is_empty() {
        return Ok(Vec::new());
    }
    Ok(coverage.notices(&claims, &admin.all::<PersistentVolume>().list()?, &volume_ledger::read(admin)?))
}

/// `bucket` is the one that this host uploads to.
fn last_backup_line(record: &LedgerStatus, bucket: Option<&str>, now: Timestamp) -> Option<String> {
    let age = |time: Timestamp| format!("{} ago", human(now.duration_since(time).as_secs()));
    let paused = record.paused_bucket.as_deref();
    let mut last = record.last_complete;
    if bucket.is_none() || bucket == paused {
        last = last.or(record.paused_last_complete);
    }
    let text = match (last, &record.signer) {
        (Some(time), Some(signer)) => format!("{}, signed by {signer}", age(time)),
        (Some(time), None) => age(time),
        (None, _) if bucket.is_some() || paused.is_some() => "none yet".to_owned(),
        (None, _) => return None,
    };
    let line = format!("Last complete off-site backup: {text}");
    match paused {
        Some(url) if bucket.is_none() => {
            Some(format!("{line}\nThe off-site backups are paused; to resume them: kubus up --backup-bucket {url}"))
        }
        _ => Some(line),
    }
}

fn unknown(since: Timestamp, cause: &str) -> String {
    format!("the state of the off-site backups is unknown since {since:.0}: {cause}")
}

/// When this host first failed to read the state. A file keeps the time until a read succeeds.
fn first_failed_read(home: &Home) -> Timestamp {
    let file = run_file(home, "unknown");
    _ = std::fs::File::create_new(&file);
    let modified = std::fs::metadata(&file).and_then(|metadata| metadata.modified());
    modified.ok().and_then(|time| Timestamp::try_from(time).ok()).unwrap_or_else(Timestamp::now)
}

/// Under 0.4.0, only one host may have had the bucket, and it can be lost before it has shared its settings.
fn lost_bucket(admin: &Admin) -> anyhow::Result<Option<String>> {
    let shared = admin.all::<ClusterSettings>().get_opt(settings::NAME)?.unwrap_or_default().spec.values;
    let problem = "the off-site backups have stopped, because no remaining control plane has their bucket; set it again \
        with `kubus up --backup-bucket URL`, or turn them off with `kubus up --backup-bucket ''`";
    Ok(shared.get("backup-bucket").is_some_and(|bucket| bucket == "").then(|| problem.to_owned()))
}

/// Names the pods that may still be locked, and a request that no controller works on.
fn stalled_work(admin: &Admin) -> anyhow::Result<Vec<String>> {
    let requests = admin.all::<ClusterBackup>().list().unless(Reason::NotFound)?.unwrap_or_default();
    let now = Timestamp::now();
    let owed = requests.iter().flat_map(|request| &request.status.owed_commands);
    let locked = owed.filter(|owed| attempt::is_overdue(owed, now));
    let locked: Vec<String> = locked.map(|owed| format!("{}/{}", owed.namespace, owed.pod)).collect();
    let mut problems = Vec::new();
    if !locked.is_empty() {
        let advice = "it is retried until the pod is reachable or deleted";
        problems.push(format!("the command after a backup has not run in these pods: {}; {advice}", summary(&locked)));
    }
    let created = |request: &ClusterBackup| request.metadata.creation_timestamp.as_ref().map(|time| time.0);
    let waiting_since = requests.iter().filter(|request| !request.status.phase.is_finished()).filter_map(created).min();
    if let Some(waiting_since) = waiting_since {
        let lease = admin.namespaced::<Lease>("kube-system").get_opt(attempt::LEASE)?;
        let renewed = lease.and_then(|lease| lease.spec?.renew_time);
        let since = renewed.map_or(waiting_since, |time| waiting_since.max(time.0));
        if now.duration_since(since) > STALL_TIMEOUT {
            problems
                .push(unknown(since, "no control plane works on the ClusterBackups; see logs/operations.log on each"));
        }
    }
    Ok(problems)
}

/// Names the volumes that their hosts have lost, whose nodes have left the cluster, or that other nodes have too.
fn lost_volumes(admin: &Admin) -> anyhow::Result<Vec<String>> {
    let unfinished = Unfinished::read(admin)?;
    if Survey::of_objects(admin)?.volumes.is_empty() {
        return Ok(unfinished.problems);
    }
    let survey = copies::survey(admin)?;
    let is_lost =
        |volume: &&LocalVolume| survey.presence(volume) == Presence::Lost || !survey.nodes.contains_key(&volume.node);
    let is_restoring = Progress::is_running(&admin.home);
    let describe = |volume: &LocalVolume| {
        let backup = match (volume.backups.restorable_backup(), volume.last_backup()) {
            // The restored ledger is older than the backup that it came from.
            _ if is_restoring => "the cluster's restore has not finished".to_owned(),
            (Some(name), _) => format!("last backup {name}"),
            (None, Some(name)) => format!("last backup {name}, which the present bucket lacks"),
            (None, None) => "no backup is known".to_owned(),
        };
        format!("{} on {} ({backup})", volume.claim(), volume.node)
    };
    let has_no_copy = |volume: &&LocalVolume| copies::holders(&survey, volume).is_empty();
    let missing = survey.missing().filter(|volume| !unfinished.claims.contains(&volume.claim()));
    let mut on_standby = Vec::new();
    let mut without_copy = Vec::new();
    for volume in missing.filter(is_lost).filter(has_no_copy) {
        let (namespace, name) = volume.claim_key();
        match Promotable::find(&survey, volume) {
            Some(Promotable { node, .. }) if volume.has_claim() => on_standby.push(format!(
                "the data of {} is missing on {}, and its standby has a copy; run: \
                 kubus volume adopt {name} -n {namespace} --node {node}",
                volume.claim(),
                volume.node
            )),
            _ => without_copy.push(volume),
        }
    }
    let (lost, released): (Vec<_>, Vec<_>) = without_copy.into_iter().partition(|volume| volume.has_claim());
    let [lost, released] = [lost, released].map(|volumes| Vec::from_iter(volumes.into_iter().map(describe)));
    let released = (!released.is_empty()).then(|| {
        format!(
            "these released volumes, which no claim uses, have lost their data: {}; give one up with `kubus delete \
             persistentvolume/NAME`, or restore it with `kubus backup restore --key FILE --volumes-of NODE`",
            summary(&released)
        )
    });
    let advice = "restore it with `kubus backup restore --claim NAMESPACE/NAME`, give it up with \
        `kubus volume start-empty`, or delete the claim";
    let lost = (!lost.is_empty()).then(|| format!("the data of these claims is missing: {}; {advice}", summary(&lost)));
    let missing = on_standby.into_iter().chain(lost).chain(released);
    Ok(missing.chain(unfinished.problems).chain(copies::problem(admin, &survey)?).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_names_a_paused_bucket_and_keeps_its_last_backup() {
        let record = LedgerStatus {
            paused_bucket: Some("s3://a".to_owned()),
            paused_last_complete: Some(Timestamp::constant(0, 0)),
            ..LedgerStatus::default()
        };
        let now = Timestamp::constant(30, 0);
        let line = |bucket| last_backup_line(&record, bucket, now).expect("a line");
        assert!(line(None).ends_with("paused; to resume them: kubus up --backup-bucket s3://a"));
        assert!(line(Some("s3://a")).ends_with(" ago"));
        assert!(line(Some("s3://b")).ends_with("none yet"));
        assert_eq!(last_backup_line(&LedgerStatus::default(), None, now), None);
    }
}
