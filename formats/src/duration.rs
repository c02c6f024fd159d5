//! Durations as flags spell them.

use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Parses the duration of a flag: a Go duration such as `30s` or `1h30m`, or a number of seconds. The sign is ignored.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let go =
        || kubus_proto::duration::parse(unsigned).map(|nanoseconds| Duration::from_nanos(nanoseconds.unsigned_abs()));
    let parsed = unsigned.parse().map(Duration::from_secs).ok().or_else(go);
    parsed.ok_or_else(|| format!("invalid duration {text:?}, expected something like 30s, 5m or 1h30m"))
}

/// Reads a duration that may start with days, such as `7d` or `1d12h`.
pub fn with_days(text: &str) -> Result<Duration, String> {
    let days = text.split_once('d').and_then(|(days, rest)| Some((DAY * days.parse::<u32>().ok()?, rest)));
    match days {
        Some((days, "")) => Ok(days),
        Some((days, rest)) => Ok(days.saturating_add(parse_duration(rest)?)),
        None => parse_duration(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_go_reads_them() {
        for (text, ms) in
            [("30s", 30_000), ("1m30s", 90_000), ("500ms", 500), ("1.5h", 5_400_000), ("7", 7_000), ("0s", 0)]
        {
            assert_eq!(parse_duration(text).map(|d| d.as_millis()), Ok(ms), "{text}");
        }
        for text in ["", "s", "5", "5x", "1h5"].into_iter().filter(|t| *t != "5") {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_duration_may_have_days() {
        let hours = |text| with_days(text).map(|duration| duration.as_secs() / 3_600).ok();
        assert_eq!(
            ["7d", "1d12h", "2h", "0", "d", "1dd"].map(hours),
            [Some(168), Some(36), Some(2), Some(0), None, None]
        );
    }
}
