//! What a change of settings deletes, and how the backups outlast a shorter interval. Pure.

use super::field::Field;
use super::settings::Settings;
use super::spec::ClusterSpec;
use super::value::{Bytes, Scalar};
use super::{HostConfig, effective, node_arguments};
use crate::Home;
use anyhow::ensure;
use jiff::Timestamp;
use kubus_client::backup_hold::Hold;
use kubus_proto::time_span::TimeSpan;
use serde_json::Value;
use std::time::Duration;

/// The pace at which backups expire that were made while the schedule was off.
const UNSCHEDULED_INTERVAL_S: u64 = 24 * 60 * 60;

/// Each setting that limits stored data, and what a lower value deletes. `{}` is that value.
const LIMITS: [(&str, &str); 11] = [
    ("history-retention", "this deletes the history that is older than {}, which `kubus undo` needs"),
    ("history-size", "this deletes the oldest history beyond {}, which `kubus undo` needs"),
    ("backup-retention", "the next backup deletes the backups beyond the newest {}, on this host and in its bucket"),
    ("backup-keep-daily", "the next upload deletes the bucket's daily backups beyond the newest {}"),
    ("backup-keep-weekly", "the next upload deletes the bucket's weekly backups beyond the newest {}"),
    ("deleted-volume-retention", "this deletes the data of the volumes that were deleted more than {} ago"),
    ("log-retention", "this deletes the stored logs that are older than {}"),
    ("log-disk-limit", "this deletes the oldest stored logs beyond {}"),
    ("usage-retention", "this deletes the resource usage and request counts that are older than {}"),
    ("container-log-max-size", "log rotation deletes the lines of new containers sooner"),
    ("container-log-max-files", "log rotation deletes the lines of new containers sooner"),
];

/// The old interval, if the `planned` one would displace backups faster.
fn shortened_from(before: &Settings, planned: &Settings) -> Option<u64> {
    let old = if before.backup_interval_s == 0 { UNSCHEDULED_INTERVAL_S } else { before.backup_interval_s };
    (1..old).contains(&planned.backup_interval_s).then_some(old)
}

/// Protects the existing backups if the `planned` interval is shorter.
pub fn hold_backups(before: &Settings, planned: &mut Settings, now: Timestamp) {
    let Some(interval_s) = shortened_from(before, planned) else { return };
    // Only here, because a change of the list restarts the API server.
    planned.backup_holds.retain(|hold| hold.remaining(planned.backup_retention.into(), now) > 0);
    planned.backup_holds.push(Hold { changed: now, interval_s });
}

/// The `planned` spec of a restored cluster, with the limits of its `original` on history and backups.
pub fn before_restore(planned: &ClusterSpec, original: &HostConfig) -> ClusterSpec {
    let defaults = Settings::default();
    let mut before = planned.clone();
    let settings = &mut before.settings;
    settings.history_retention_s = original.history_retention.map(|age| age.0);
    settings.history_bytes = original.history_size.map(|size| size.0);
    settings.backup_interval_s = original.backup_interval.map_or(defaults.backup_interval_s, |interval| interval.0);
    settings.backup_retention = original.backup_retention.map_or(defaults.backup_retention, u16::from);
    if let Some(offsite) = &mut before.offsite {
        offsite.keep_daily = original.backup_keep_daily;
        offsite.keep_weekly = original.backup_keep_weekly;
    }
    before
}

/// A limit that a change lowers.
pub struct Lowered {
    pub field: &'static Field,
    /// What that deletes.
    pub consequence: String,
}

/// The limits under which the `planned` settings delete data sooner than those `before`.
pub fn lowered(before: &ClusterSpec, planned: &ClusterSpec, home: &Home) -> Vec<Lowered> {
    let old_limits = limits(before, home);
    let new_limits = limits(planned, home);
    let compare = |(name, consequence): (&str, &str)| {
        let field = Field::find(name)?;
        let (old, old_text) = amount(field, &old_limits)?;
        let (new, new_text) = amount(field, &new_limits)?;
        // A first bucket has no backups to lose. One that is turned off loses them when it returns.
        let applies = before.bucket_settings().is_some() || !name.starts_with("backup-keep-");
        let consequence =
            format!("{name} goes from {old_text} to {new_text}: {}", consequence.replace("{}", &new_text));
        (applies && new < old).then_some(Lowered { field, consequence })
    };
    LIMITS.into_iter().filter_map(compare).collect()
}

/// Fails with what would be deleted, unless that is nothing.
pub fn refuse(lowered: &[Lowered]) -> anyhow::Result<()> {
    let consequences: Vec<&str> = lowered.iter().map(|limit| limit.consequence.as_str()).collect();
    ensure!(lowered.is_empty(), "{}\nNothing was changed; to accept that, add --delete-data", consequences.join("\n"));
    Ok(())
}

/// For a start that must not fail: takes the settings that would lower a limit of existing data out of `config`.
/// Returns a warning for each.
pub fn withhold(
    config: &mut HostConfig,
    saved: &ClusterSpec,
    home: &Home,
    has_data: impl Fn(&Field) -> bool,
) -> Vec<String> {
    let lowered_by = |config: &HostConfig| {
        let mut planned = saved.clone();
        // The start itself reports an invalid setting.
        _ = planned.settings.change(config);
        _ = planned.change_offsite(config);
        let mut found = lowered(saved, &planned, home);
        found.retain(|limit| has_data(limit.field));
        found
    };
    let withheld = lowered_by(config);
    for limit in &withheld {
        (limit.field.copy)(config, &HostConfig::default());
    }
    let mut warnings: Vec<String> = withheld
        .iter()
        .map(|limit| format!("not applied without `kubus up --delete-data`: {}", limit.consequence))
        .collect();
    if !lowered_by(config).is_empty() {
        config.node_arguments = None;
        warnings.push("node-arguments stays as it was, because it would lower that limit".to_owned());
    }
    warnings
}

/// Names the data that the `planned` settings delete sooner than those `before`, and the effect of a shorter interval.
pub fn warnings(before: &ClusterSpec, planned: &ClusterSpec, home: &Home) -> Vec<String> {
    let mut warnings: Vec<String> = lowered(before, planned, home).into_iter().map(|limit| limit.consequence).collect();
    if let Some(old_s) = shortened_from(&before.settings, &planned.settings) {
        let span = |seconds| TimeSpan::from(Duration::from_secs(seconds));
        let Settings { backup_interval_s, backup_retention, .. } = planned.settings;
        warnings.push(format!(
            "backup-interval goes from {} to {}: the {backup_retention} newest backups will reach back only {}; raise \
             backup-retention for more. The earlier backups stay beside them, and one is deleted every {}",
            span(before.settings.backup_interval_s),
            span(backup_interval_s),
            span(backup_interval_s.saturating_mul(backup_retention.into())),
            span(old_s),
        ));
    }
    warnings
}

/// The values that the components use.
fn limits(spec: &ClusterSpec, home: &Home) -> HostConfig {
    let saved = effective::config(spec, home);
    let overrides = node_arguments::overrides(saved.node_arguments.as_deref().unwrap_or_default());
    overrides.or(&saved).or(&HostConfig::defaults())
}

/// A duration, a size or a count, as a number to compare and as text.
fn amount(field: &Field, config: &HostConfig) -> Option<(u128, String)> {
    parse_amount(field, &field.value(config)?)
}

/// Whether the setting `name` limits stored data, and its value `new` keeps less than `old`.
pub fn is_lower(name: &str, new: &Value, old: &Value) -> bool {
    let is_limit = LIMITS.iter().any(|(limit, _)| *limit == name);
    let number = |value: &Value| Some(parse_amount(Field::find(name)?, value)?.0);
    is_limit && number(new).zip(number(old)).is_some_and(|(new, old)| new < old)
}

fn parse_amount(field: &Field, value: &Value) -> Option<(u128, String)> {
    let word = field.word(value);
    if field.definition.value_name == "DURATION" {
        return word.parse().ok().map(|span: TimeSpan| (span.length.as_nanos(), span.to_string()));
    }
    let Bytes(number) = Bytes::parse(&word).ok()?;
    let is_in_mebibytes = field.definition.value_name == "SIZE" && number.is_multiple_of(1 << 20);
    Some((number.into(), if is_in_mebibytes { format!("{}Mi", number >> 20) } else { word }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::FIELDS;
    use crate::config::tests::{from_flags, spec_of};

    #[test]
    fn lower_limit_is_announced_however_it_is_set() {
        for (file, flags, expected) in [
            ("{}", "--history-retention 30s", Some("history-retention goes from 7d to 30s")),
            ("{}", "--history-size 8Mi", Some("from 256Mi to 8Mi")),
            ("{}", "--backup-retention 3", Some("beyond the newest 3")),
            ("{}", "--backup-interval 6s", Some("reach back only 2m24s")),
            ("{}", "--node-arguments=--deleted-volume-retention=0", Some("from 7d to 0s")),
            ("log-retention: 2w", "--log-retention=", Some("from 14d to 7d")),
            ("node-arguments: --log-disk-limit 2Gi", "--node-arguments=", Some("from 2048Mi to 1024Mi")),
            ("node-arguments: --usage-retention=9d", "--usage-retention=1d", None),
            ("{}", "--history-retention 1w --backup-interval 0 --log-retention 8d", None),
        ] {
            let before = spec_of(file).expect(file);
            let mut planned = before.clone();
            planned.change(&from_flags(flags).expect(flags), |port| port).expect(flags);
            let printed = warnings(&before, &planned, &Home::at("/home".into())).concat();
            assert!(expected.map_or(printed.is_empty(), |text| printed.contains(text)), "{flags}: {printed}");
        }
    }

    #[test]
    fn start_without_consent_keeps_each_limit_and_applies_the_rest() {
        let home = Home::at("/home".into());
        let saved =
            spec_of("{backup-bucket: '', backup-keep-daily: 30, node-arguments: --usage-retention=9d}").expect("valid");
        for (flags, expected) in [
            ("--history-retention=1d --max-pods=9", "--max-pods=9"),
            ("--backup-keep-daily=7 --log-retention=8d", "--log-retention=8d"),
            ("--node-arguments= --cpus=1", "--cpus=1"),
            ("--node-arguments= --usage-retention=9d", "--node-arguments= --usage-retention=9d"),
        ] {
            let mut config = from_flags(flags).expect(flags);
            let warnings = withhold(&mut config, &saved, &home, |_| true);
            assert_eq!(config, from_flags(expected).expect(expected));
            assert_eq!(warnings.is_empty(), flags == expected, "{warnings:?}");
        }
    }

    #[test]
    fn every_retention_is_among_the_limits() {
        assert!(LIMITS.iter().all(|(name, _)| Field::find(name).is_some()));
        for field in FIELDS.iter().filter(|field| field.name.ends_with("-retention") || field.name.contains("-keep-")) {
            assert!(LIMITS.iter().any(|(name, _)| *name == field.name), "{}", field.name);
        }
    }

    #[test]
    fn hold_outlasts_later_changes_of_the_interval() {
        let mut settings = Settings::default();
        for (second, interval_s) in [(0, 6), (10, 3), (20, 60), (1_000, 30)] {
            let before = settings.clone();
            settings.backup_interval_s = interval_s;
            hold_backups(&before, &mut settings, Timestamp::constant(second, 0));
        }
        assert_eq!(Vec::from_iter(settings.backup_holds.iter().map(|hold| hold.interval_s)), [3_600, 60]);
    }
}
