//! The durations of the CLI's flags.

use kubus_proto::time_span::TimeSpan;
use std::time::Duration;

/// Parses the duration of a flag, such as `30s`, `1h30m` or `2w`, or a number of seconds. The sign is ignored.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    TimeSpan::or_seconds(text).map(|span| span.length).map_err(|error| error.to_string())
}
