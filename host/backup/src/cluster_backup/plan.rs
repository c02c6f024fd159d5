//! Decides what the backup controller does next. Pure.

use crate::offsite::attempt::FINALIZER;
use crate::runner::Plan;
use jiff::Timestamp;
use kubus_api::Phase;
use kubus_api::backups::{Action, ClusterBackup};
use kubus_host::Offsite;
use kubus_os::retry::Backoff;
use std::time::Duration;

// The jobs that are not ClusterBackups, whose names have no slash.
pub const SCHEDULE: &str = "/schedule";
pub const INDEX: &str = "/index";
pub const PRUNE: &str = "/prune";

/// The pause after a failure. It doubles with each further one.
const FIRST_RETRY: Duration = Duration::from_secs(30);
const LONGEST_RETRY: Duration = Duration::from_secs(15 * 60);
/// How long a host without a bucket leaves a request to the others before it fails the request.
const UNCLAIMED_TIMEOUT: Duration = Duration::from_secs(60);
/// How many finished ClusterBackups stay.
const HISTORY_LIMIT: usize = 24;
/// How often the work is started, since it may be what kills the process.
pub const ATTEMPT_LIMIT: u32 = 5;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub offsite: Option<Offsite>,
    pub interval: Duration,
    /// The number of control planes before this one.
    pub rank: u32,
    pub is_alone: bool,
}

impl Settings {
    /// A later control plane waits longer, and then finds the backup of an earlier one.
    fn stagger(&self) -> Duration {
        (self.interval / 10).saturating_mul(self.rank)
    }
}

/// What one control plane remembers. Losing it costs a look at the bucket.
#[derive(Debug, Default)]
pub struct HostState {
    pub settings: Settings,
    /// Failures from before this time had other settings, and delay nothing.
    settings_since: Timestamp,
    /// The schedule looks at the bucket again when `pause` has passed since `paused_at`.
    paused_at: Timestamp,
    pause: Duration,
    pub is_index_due: bool,
}

impl HostState {
    pub fn observe(&mut self, settings: Settings, now: Timestamp) {
        if settings != self.settings {
            let is_index_due = settings.offsite.is_some();
            *self = Self { pause: settings.stagger(), paused_at: now, settings_since: now, is_index_due, settings };
        }
    }

    /// Notes that the schedule has looked at the bucket with these settings, and whether it found a recent complete backup.
    pub fn postpone(&mut self, settings: &Settings, last_complete: Option<Timestamp>, now: Timestamp) {
        if *settings == self.settings {
            let pause = if last_complete.is_some() { settings.interval } else { FIRST_RETRY.min(settings.interval) };
            self.paused_at = last_complete.unwrap_or(now);
            self.pause = pause.saturating_add(settings.stagger());
        }
    }
}

/// What the executor does with a ClusterBackup, after the owed commands that are due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    Start,
    Cancel,
    GiveUp,
    Nothing,
}

pub fn next(backup: &ClusterBackup) -> Next {
    if backup.status.phase.is_finished() {
        Next::Nothing
    } else if backup.is_cancelled() {
        Next::Cancel
    } else if backup.status.attempts >= ATTEMPT_LIMIT {
        Next::GiveUp
    } else {
        Next::Start
    }
}

pub fn plan(host: &HostState, objects: &[&ClusterBackup], now: Timestamp) -> Plan {
    let settings = &host.settings;
    let is_for_this_host = |backup: &&ClusterBackup| match next(backup) {
        Next::Start => {
            settings.offsite.is_some() || settings.is_alone || age(created(backup), now) >= UNCLAIMED_TIMEOUT
        }
        Next::Cancel | Next::GiveUp => true,
        Next::Nothing => needs_release(backup, now),
    };
    let mut queue: Vec<&ClusterBackup> = objects.iter().copied().filter(is_for_this_host).collect();
    // Releases come first, and then the backup that was interrupted, because an application may be locked.
    queue.sort_by_key(|backup| (next(backup) == Next::Start, backup.status.phase != Phase::Running, revision(backup)));
    let name = |backup: &&ClusterBackup| backup.name().to_owned();
    let mut jobs: Vec<String> = queue.iter().map(name).collect();
    let chores = [
        (SCHEDULE, is_schedule_due(host, objects, now)),
        (INDEX, host.is_index_due),
        (PRUNE, !expired(objects).is_empty()),
    ];
    jobs.extend(chores.into_iter().filter(|(_, is_due)| *is_due).map(|(job, _)| job.to_owned()));
    // The runner keeps no order.
    jobs.truncate(1);
    let cancelled = queue.iter().filter(|backup| next(backup) == Next::Cancel).map(name).collect();
    Plan { jobs, cancelled, ..Plan::default() }
}

/// The finished objects to delete. That deletes nothing in the bucket.
pub fn expired<'a>(objects: &[&'a ClusterBackup]) -> Vec<&'a ClusterBackup> {
    let old = finished(objects).into_iter().skip(HISTORY_LIMIT);
    old.filter(|backup| backup.status.owed_commands.is_empty() && !backup.is_deleted()).collect()
}

/// The newest first.
fn finished<'a>(objects: &[&'a ClusterBackup]) -> Vec<&'a ClusterBackup> {
    let mut finished: Vec<_> = objects.iter().copied().filter(|backup| backup.status.phase.is_finished()).collect();
    finished.sort_by_key(|backup| std::cmp::Reverse(revision(backup)));
    finished
}

fn needs_release(backup: &ClusterBackup, now: Timestamp) -> bool {
    match backup.status.owed_commands.as_slice() {
        [] => backup.metadata.finalizers.iter().flatten().any(|name| name == FINALIZER),
        owed => owed.iter().any(|command| command.retry_time.is_none_or(|time| time <= now)),
    }
}

fn is_schedule_due(host: &HostState, objects: &[&ClusterBackup], now: Timestamp) -> bool {
    let interval = host.settings.interval;
    let is_busy = objects.iter().any(|backup| !backup.status.phase.is_finished());
    if host.settings.offsite.is_none() || interval.is_zero() || is_busy || age(host.paused_at, now) < host.pause {
        return false;
    }
    let mut uploads = finished(objects);
    uploads.retain(|backup| {
        backup.spec.scheduled
            && backup.spec.action == Action::Upload
            && backup.status.start_time >= Some(host.settings_since)
    });
    let Some(last) = uploads.first() else { return true };
    let pause = match last.status.phase {
        Phase::Cancelled => interval,
        Phase::Failed => {
            let earlier = uploads[1..].iter().take_while(|backup| backup.status.phase == Phase::Failed).count();
            Backoff::new(FIRST_RETRY, LONGEST_RETRY).delay(u32::try_from(earlier).unwrap_or_default()).min(interval)
        }
        _ => Duration::ZERO,
    };
    last.status.completion_time.is_none_or(|time| age(time, now) >= pause)
}

/// Unlike times, revisions also order the changes of one second, and those around a jump of the clock.
fn revision(backup: &ClusterBackup) -> Option<u64> {
    backup.metadata.resource_version.as_ref()?.parse().ok()
}

fn created(backup: &ClusterBackup) -> Timestamp {
    backup.metadata.creation_timestamp.as_ref().map(|time| time.0).unwrap_or_default()
}

/// Without a sign, so that a time from a clock that was far ahead delays nothing.
fn age(time: Timestamp, now: Timestamp) -> Duration {
    now.duration_since(time).unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_api::backups::OwedCommand;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).expect("a time")
    }

    fn hourly() -> HostState {
        let settings =
            Settings { offsite: Some(Offsite::default()), interval: Duration::from_secs(3_600), ..Settings::default() };
        HostState { settings, ..HostState::default() }
    }

    /// A scheduled upload that is named after the second of its last change.
    fn upload(second: i64, phase: Phase) -> ClusterBackup {
        let mut backup = ClusterBackup::request(Action::Upload, true);
        backup.metadata.name = Some(second.to_string());
        backup.metadata.resource_version = Some(second.to_string());
        backup.status.phase = phase;
        backup.status.start_time = Some(at(second));
        backup.status.completion_time = phase.is_finished().then(|| at(second));
        backup
    }

    #[test]
    fn owed_commands_and_interrupted_backups_come_before_new_ones() {
        let mut owing = upload(3, Phase::Failed);
        owing.status.owed_commands.push(OwedCommand { retry_time: Some(at(10)), ..OwedCommand::default() });
        let objects = [&upload(1, Phase::Pending), &upload(2, Phase::Running), &owing];
        assert_eq!(plan(&hourly(), &objects, at(9)).jobs, ["2"]);
        assert_eq!(plan(&hourly(), &objects, at(10)).jobs, ["3"]);
        let without_bucket = HostState::default();
        assert!(plan(&without_bucket, &objects, at(9)).jobs.is_empty());
        assert_eq!(plan(&without_bucket, &objects, at(10)).jobs, ["3"]);
    }

    #[test]
    fn cancelled_and_often_interrupted_backups_do_not_start_again() {
        let mut backup = upload(1, Phase::Running);
        backup.status.attempts = ATTEMPT_LIMIT;
        assert_eq!(next(&backup), Next::GiveUp);
        backup.spec.cancel = true;
        assert_eq!(plan(&hourly(), &[&backup], at(2)).cancelled, ["1"]);
    }

    #[test]
    fn schedule_backs_off_until_the_settings_change() {
        let mut host = hourly();
        let failed = [&upload(10, Phase::Failed), &upload(100, Phase::Failed)];
        assert_eq!([159, 160].map(|now| is_schedule_due(&host, &failed, at(now))), [false, true]);
        assert!(!is_schedule_due(&host, &[&upload(100, Phase::Cancelled)], at(3_699)));
        let settings = Settings { interval: Duration::from_secs(600), ..hourly().settings };
        host.observe(settings.clone(), at(101));
        assert!(is_schedule_due(&host, &failed, at(101)));
        host.postpone(&settings, Some(at(9_000)), at(9_050));
        assert_eq!([9_599, 9_600, 200].map(|now| is_schedule_due(&host, &[], at(now))), [false, true, true]);
    }

    #[test]
    fn pruning_spares_the_newest_backups_and_those_that_owe_commands() {
        let mut all: Vec<_> = (1..).take(HISTORY_LIMIT + 2).map(|second| upload(second, Phase::Succeeded)).collect();
        all[0].status.owed_commands.push(OwedCommand::default());
        assert_eq!(expired(&Vec::from_iter(&all)), [&all[1]]);
    }
}
