//! Cron schedules: five crontab fields in a time zone, or `@every <duration>`.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/#schedule-syntax>

use croner::Cron;
use croner::parser::CronParser;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, Zoned};

/// Shortest time between two moments.
const SHORTEST: SignedDuration = SignedDuration::from_secs(1);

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
        if let Some(duration) = text.trim().strip_prefix("@every ") {
            let every: SignedDuration = duration.trim().parse().map_err(|e: jiff::Error| unreadable(e.to_string()))?;
            return Ok(Self::Every(every.max(SHORTEST)));
        }
        let zone = match zone {
            None => TimeZone::UTC,
            Some(name) => {
                TimeZone::get(name).map_err(|e| ScheduleError::Zone { zone: name.to_owned(), reason: e.to_string() })?
            }
        };
        // `5/15` is `5-59/15`, and `?` is `*`. The parser knows midnight by its other name only.
        let parser = CronParser::builder().sloppy_ranges(true).build();
        let known = text.replace('?', "*").replace("@midnight", "@daily");
        let cron = parser.parse(&known).map_err(|e| unreadable(e.to_string()))?;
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
}
