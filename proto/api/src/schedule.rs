//! Cron schedules: five crontab fields in a time zone, or `@every <duration>`.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/#schedule-syntax>

use croner::Cron;
use croner::parser::CronParser;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, Zoned};
use kubus_proto::cron::{self, Values};

/// The annotation of a CronJob with the time before which no run counts as missed. Only the API server writes it.
pub const SCHEDULED_SINCE: &str = "kubus.io/scheduled-since";
/// Shortest time between two moments.
const SHORTEST: SignedDuration = SignedDuration::from_secs(1);
/// An expression for a day that does not exist.
const NEVER: &str = "0 0 31 2 *";

/// A parsed schedule.
pub enum Schedule {
    /// Crontab's fields, read in a zone.
    Crontab(Box<Cron>, TimeZone),
    /// Counted from the last moment.
    Every(SignedDuration),
}

/// Why there is no schedule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// No such zone.
    #[error("invalid timeZone: {zone:?}: {reason}")]
    Zone {
        /// What was asked for.
        zone: String,
        /// The error of the time zone lookup.
        reason: String,
    },
    /// Not a schedule.
    #[error("unparseable schedule: {schedule:?} : {reason}")]
    Schedule {
        /// What was read.
        schedule: String,
        /// The parser's error.
        reason: String,
    },
}

impl Schedule {
    /// Reads a schedule. Without a zone it is UTC: replicas on several hosts may have several local times.
    pub fn parse(text: &str, zone: Option<&str>) -> Result<Self, ScheduleError> {
        let unreadable = |reason: String| ScheduleError::Schedule { schedule: text.to_owned(), reason };
        let fields = match cron::parse(text).map_err(|error| unreadable(error.to_string()))? {
            cron::Schedule::Fields(fields) => fields,
            cron::Schedule::Every(nanoseconds) => {
                let whole_seconds = SignedDuration::from_secs(SignedDuration::from_nanos(nanoseconds).as_secs());
                return Ok(Self::Every(whole_seconds.max(SHORTEST)));
            }
        };
        let zone = match zone {
            None => TimeZone::UTC,
            Some(name) => {
                TimeZone::get(name).map_err(|e| ScheduleError::Zone { zone: name.to_owned(), reason: e.to_string() })?
            }
        };
        let expression = explicit(&fields).unwrap_or_else(|| NEVER.to_owned());
        let cron = CronParser::builder().build().parse(&expression).map_err(|e| unreadable(e.to_string()))?;
        Ok(Self::Crontab(Box::new(cron), zone))
    }

    /// The first moment after `since`; none for a day that never comes.
    pub fn next(&self, since: Timestamp) -> Option<Timestamp> {
        match self {
            Self::Every(every) => since.checked_add(*every).ok(),
            Self::Crontab(cron, zone) => found(cron.find_next_occurrence(&since.to_zoned(zone.clone()), false)),
        }
    }

    /// The last moment after `since` and not after `now`.
    pub fn last(&self, since: Timestamp, now: Timestamp) -> Option<Timestamp> {
        match self {
            Self::Every(every) => {
                let passed = now.duration_since(since).as_secs() / every.as_secs().max(1);
                let passed = i32::try_from(passed).unwrap_or(i32::MAX);
                (passed > 0).then(|| since.checked_add(*every * passed).ok()).flatten()
            }
            Self::Crontab(cron, zone) => {
                found(cron.find_previous_occurrence(&now.to_zoned(zone.clone()), true)).filter(|at| *at > since)
            }
        }
    }

    /// Whether more than `most` moments lie between.
    pub fn has_more_than(&self, most: usize, since: Timestamp, now: Timestamp) -> bool {
        std::iter::successors(self.next(since), |at| self.next(*at)).take_while(|at| *at <= now).nth(most).is_some()
    }
}

/// The fields as plain lists of numbers, because `croner`, which searches the calendar, has another dialect. `None` if
/// no time matches.
fn explicit(fields: &[Values]) -> Option<String> {
    let [minutes, hours, days, months, weekdays] = fields else { return None };
    let list = |values: &Values| {
        let numbers: Vec<String> = values.all.iter().map(u32::to_string).collect();
        (!numbers.is_empty()).then(|| if values.is_wildcard { "*".to_owned() } else { numbers.join(",") })
    };
    let (days, weekdays) = match (list(days), list(weekdays)) {
        (Some(days), Some(weekdays)) => (days, weekdays),
        (Some(days), None) if days != "*" => (days, "*".to_owned()),
        (None, Some(weekdays)) if weekdays != "*" => ("*".to_owned(), weekdays),
        _ => return None,
    };
    Some([list(minutes)?, list(hours)?, days, list(months)?, weekdays].join(" "))
}

fn found(at: Result<Zoned, croner::errors::CronError>) -> Option<Timestamp> {
    at.ok().map(|at| at.timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_those_of_the_zone() {
        let at = |text: &str| text.parse::<Timestamp>().expect("a time");
        for (schedule, zone, now, last, next) in [
            ("*/15 * * * *", None, "2026-03-01T10:20:00Z", "2026-03-01T10:15:00Z", "2026-03-01T10:30:00Z"),
            ("5/15 * * * *", None, "2026-03-01T10:20:00Z", "2026-03-01T10:20:00Z", "2026-03-01T10:35:00Z"),
            ("0 0 ? * MON", None, "2026-03-04T00:00:00Z", "2026-03-02T00:00:00Z", "2026-03-09T00:00:00Z"),
            // Both days are given: either will do.
            ("0 0 13 * 5", None, "2026-03-07T00:00:00Z", "2026-03-06T00:00:00Z", "2026-03-13T00:00:00Z"),
            ("@daily", Some("Asia/Shanghai"), "2026-03-01T17:00:00Z", "2026-03-01T16:00:00Z", "2026-03-02T16:00:00Z"),
            ("@midnight", None, "2026-03-01T17:00:00Z", "2026-03-01T00:00:00Z", "2026-03-02T00:00:00Z"),
            // Summer time begins at 2 in the morning of the 29th.
            (
                "30 8 * * *",
                Some("Europe/Berlin"),
                "2026-03-28T12:00:00Z",
                "2026-03-28T07:30:00Z",
                "2026-03-29T06:30:00Z",
            ),
            ("@every 1h30m", None, "2026-03-01T04:00:00Z", "2026-03-01T03:00:00Z", "2026-03-01T05:30:00Z"),
        ] {
            let read = Schedule::parse(schedule, zone).expect("a schedule");
            let since =
                if schedule.starts_with("@every") { at("2026-03-01T00:00:00Z") } else { at("2026-01-01T00:00:00Z") };
            assert_eq!(read.last(since, at(now)), Some(at(last)), "{schedule}");
            assert_eq!(read.next(at(now)), Some(at(next)), "{schedule}");
            assert_eq!(read.last(at(now), at(now)), None, "{schedule}: nothing since now");
        }
        assert!(Schedule::parse("nonsense", None).is_err() && Schedule::parse("* * * * *", Some("Mars/One")).is_err());
        let never = Schedule::parse("0 0 31 2 *", None).expect("it is one");
        assert_eq!(
            (never.next(at("2026-01-01T00:00:00Z")), never.last(Timestamp::UNIX_EPOCH, at("2026-01-01T00:00:00Z"))),
            (None, None)
        );
        let minutes = Schedule::parse("* * * * *", None).expect("a schedule");
        let (since, now) = (at("2026-01-01T00:00:00Z"), at("2026-01-01T00:10:00Z"));
        assert!(minutes.has_more_than(9, since, now) && !minutes.has_more_than(10, since, now));
    }

    /// The expected days are those on which kube-controller-manager last scheduled each, on Saturday the 26th.
    #[test]
    fn day_fields_combine_as_in_kubernetes() {
        let at = |text: &str| format!("2026-12-{text}:00Z").parse::<Timestamp>().expect("a time");
        for (schedule, last) in [
            ("0 0 */1 * 3", Some("23T00:00")),
            ("0 0 ?/1 * 3", Some("23T00:00")),
            ("0 0 *,1 * 3", Some("23T00:00")),
            ("0 0 *-3 * 3", Some("23T00:00")),
            ("0 0 23 * */1", Some("23T00:00")),
            ("0 0 */2 * 3", Some("25T00:00")),
            ("0 0 1/1 * 3", Some("26T00:00")),
            ("0 0 1-31 * 3", Some("26T00:00")),
            ("0 0 23 * 0-6", Some("26T00:00")),
            ("0 0 * * SUN-sat/3", Some("26T00:00")),
            ("+5 0 *-1-2 * *", Some("26T00:05")),
            ("7/100 0 * * *", Some("26T00:07")),
            ("@weekly", Some("20T00:00")),
            ("@every 1.5h", Some("26T19:30")),
            ("0 0 , * *", None),
        ] {
            let read = Schedule::parse(schedule, None).expect(schedule);
            assert_eq!(read.last(at("17T00:00"), at("26T19:35")), last.map(at), "{schedule}");
        }
    }
}
