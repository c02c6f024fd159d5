//! Durations: parsed as Go parses them, and printed as kubectl prints ages (`5m49s`, `6h18m`, `20d`).

/// Nanoseconds per unit.
pub(crate) const UNITS: [(&str, f64); 8] =
    [("ns", 1.0), ("us", 1e3), ("µs", 1e3), ("μs", 1e3), ("ms", 1e6), ("s", 1e9), ("m", 60e9), ("h", 3_600e9)];

/// Parses a duration such as `-1.5h` or `1m30s` into nanoseconds, like Go's `time.ParseDuration`. Returns `None` if it
/// is malformed or overflows.
pub fn parse(text: &str) -> Option<i64> {
    let (sign, mut rest) = match text.strip_prefix(['-', '+']) {
        Some(rest) if text.starts_with('-') => (-1.0, rest),
        Some(rest) => (1.0, rest),
        None => (1.0, text),
    };
    if rest == "0" {
        return Some(0);
    }
    let mut total = 0.0;
    if rest.is_empty() {
        return None;
    }
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let number: f64 = rest[..digits].parse().ok()?;
        let unit_end = rest[digits..].find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(rest.len() - digits);
        let unit = &rest[digits..digits + unit_end];
        let (_, nanoseconds) = UNITS.iter().find(|(name, _)| *name == unit)?;
        total += number * nanoseconds;
        rest = &rest[digits + unit_end..];
    }
    const LIMIT: f64 = 9.2e18;
    (total < LIMIT).then_some((sign * total) as i64)
}

/// Formats an age like apimachinery's `HumanDuration`. The future, beyond two seconds of clock skew, is `<invalid>`.
pub fn human(seconds: i64) -> String {
    if seconds < -1 {
        return "<invalid>".to_owned();
    }
    if seconds < 0 {
        return "0s".to_owned();
    }
    let (minutes, hours, days) = (seconds / 60, seconds / 3_600, seconds / 86_400);
    let years = days / 365;
    let pair = |big: i64, unit: &str, small: i64, small_unit: &str| {
        if small == 0 { format!("{big}{unit}") } else { format!("{big}{unit}{small}{small_unit}") }
    };
    if seconds < 120 {
        format!("{seconds}s")
    } else if minutes < 10 {
        pair(minutes, "m", seconds % 60, "s")
    } else if minutes < 180 {
        format!("{minutes}m")
    } else if hours < 8 {
        pair(hours, "h", minutes % 60, "m")
    } else if hours < 48 {
        format!("{hours}h")
    } else if hours < 24 * 8 {
        pair(days, "d", hours % 24, "h")
    } else if days < 365 * 2 {
        format!("{days}d")
    } else if days < 365 * 8 {
        pair(years, "y", days % 365, "d")
    } else {
        format!("{years}y")
    }
}

/// Age at `now` of a moment written as RFC 3339; `<unknown>` where it is not one.
pub fn age(timestamp: Option<&str>, now: jiff::Timestamp) -> String {
    match timestamp.and_then(|t| t.parse::<jiff::Timestamp>().ok()) {
        Some(then) => human(now.as_second() - then.as_second()),
        None => "<unknown>".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::human;

    #[test]
    fn reads_like_kubectl() {
        for (seconds, text) in [
            (-5, "<invalid>"),
            (-1, "0s"),
            (0, "0s"),
            (119, "119s"),
            (120, "2m"),
            (128, "2m8s"),
            (349, "5m49s"),
            (600, "10m"),
            (10_799, "179m"),
            (22_680, "6h18m"),
            (86_400, "24h"),
            (172_800, "2d"),
            (526_000, "6d2h"),
            (1_728_000, "20d"),
            (63_072_000, "2y"),
        ] {
            assert_eq!(human(seconds), text, "{seconds}");
        }
    }

    #[test]
    #[allow(clippy::disallowed_methods, reason = "its own test")]
    fn durations_are_parsed_as_in_go() {
        for (text, expected) in [
            ("0", Some(0)),
            ("1h30m", Some(5_400_000_000_000)),
            ("-1.5s", Some(-1_500_000_000)),
            ("300ms", Some(300_000_000)),
            ("2us", Some(2_000)),
            ("", None),
            ("5", None),
            ("1 h", None),
            ("1d", None),
            ("99999999h", None),
        ] {
            assert_eq!(super::parse(text), expected, "{text}");
        }
    }
}
