//! The durations of Kubus' own flags, settings, annotations and query parameters.
//!
//! The grammar includes every spelling that a release accepted: `1h30m`, `1.5d`, `2w`, `2 hours`, `PT90S` and, where the
//! caller allows it, a number without a unit. Kubernetes' formats have Go's grammar; see [`crate::duration`].

use jiff::{SignedDuration, SpanRelativeTo};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// Nanoseconds per unit, beyond those of Go.
const LONG_UNITS: [(&str, f64); 2] = [("d", 86_400e9), ("w", 604_800e9)];

/// Why a text is not the duration that a setting needs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimeSpanError {
    /// It is not in the grammar.
    #[error("invalid duration {0:?}, expected something like 30s, 5m, 1h30m, 7d or 2w")]
    Malformed(String),
    /// It is a bare number.
    #[error("the duration {0} needs a unit, such as s, m, h or d")]
    NoUnit(String),
    /// It is below zero.
    #[error("the duration must not be negative")]
    Negative,
    /// It is more precise than the setting.
    #[error("the duration must be a whole number of {0}")]
    Fraction(&'static str),
    /// It does not fit into the setting.
    #[error("the duration is too long")]
    TooLong,
}

/// What a setting counts in, and so what a bare number means there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unit {
    name: &'static str,
    symbol: &'static str,
    length: Duration,
}

impl Unit {
    /// Milliseconds.
    pub const MILLISECONDS: Self = Self { name: "milliseconds", symbol: "ms", length: Duration::from_millis(1) };
    /// Seconds.
    pub const SECONDS: Self = Self { name: "seconds", symbol: "s", length: Duration::from_secs(1) };
    /// Minutes.
    pub const MINUTES: Self = Self { name: "minutes", symbol: "m", length: Duration::from_mins(1) };
    /// Days of 24 hours.
    pub const DAYS: Self = Self { name: "days", symbol: "d", length: Duration::from_hours(24) };

    /// Reads a duration as a whole number of this unit.
    pub fn count<T: FromStr + TryFrom<u128>>(self, text: &str) -> Result<T, TimeSpanError> {
        if let Ok(count) = text.parse() {
            return Ok(count);
        }
        let span = if self == Self::SECONDS { TimeSpan::or_seconds(text) } else { text.parse() };
        let nanoseconds = span?.unsigned()?.as_nanos();
        if !nanoseconds.is_multiple_of(self.length.as_nanos()) {
            return Err(TimeSpanError::Fraction(self.name));
        }
        T::try_from(nanoseconds / self.length.as_nanos()).map_err(|_| TimeSpanError::TooLong)
    }

    /// [`Self::count`] as the value parser of a flag whose name has the unit.
    pub fn parser(self) -> impl Fn(&str) -> Result<u64, TimeSpanError> + Clone {
        move |text| self.count(text)
    }

    /// The warning for a `setting` whose value is a bare number, or ends in one.
    pub fn warning(self, setting: &str, text: &str) -> Option<String> {
        let Self { name, symbol, .. } = self;
        let number = bare_number(text)?;
        Some(format!(
            "{setting}: {number} has no unit and means {number} {name}; write {text}{symbol}, or another unit"
        ))
    }
}

/// A duration as a user writes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeSpan {
    /// Its length without the sign.
    pub length: Duration,
    is_negative: bool,
}

impl TimeSpan {
    /// Also reads a bare number, as seconds. Only for settings where a release did; the caller shows [`Unit::warning`].
    pub fn or_seconds(text: &str) -> Result<Self, TimeSpanError> {
        let exact = text.parse().ok().or_else(|| with_days(text));
        let exact = exact.map(|signed| Self { length: signed.unsigned_abs(), is_negative: signed.is_negative() });
        let compact = || {
            let (days, rest) = split_days(text);
            let length =
                days.saturating_add(rest.parse().map(Duration::from_secs).ok().or_else(|| sum_of_terms(rest))?);
            Some(Self { length, is_negative: text.starts_with('-') && !length.is_zero() })
        };
        exact.or_else(compact).ok_or_else(|| TimeSpanError::Malformed(text.to_owned()))
    }

    /// Its length, unless it is negative.
    pub fn unsigned(self) -> Result<Duration, TimeSpanError> {
        if self.is_negative { Err(TimeSpanError::Negative) } else { Ok(self.length) }
    }
}

impl FromStr for TimeSpan {
    type Err = TimeSpanError;

    fn from_str(text: &str) -> Result<Self, TimeSpanError> {
        if bare_number(text).is_some() { Err(TimeSpanError::NoUnit(text.to_owned())) } else { Self::or_seconds(text) }
    }
}

impl From<Duration> for TimeSpan {
    fn from(length: Duration) -> Self {
        Self { length, is_negative: false }
    }
}

/// Prints `1d12h`.
impl fmt::Display for TimeSpan {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SECOND: u128 = 1_000_000_000;
        let units = [
            ("d", 86_400 * SECOND),
            ("h", 3_600 * SECOND),
            ("m", 60 * SECOND),
            ("s", SECOND),
            ("ms", 1_000_000),
            ("ns", 1),
        ];
        let mut rest = self.length.as_nanos();
        if rest == 0 {
            return out.write_str("0s");
        } else if self.is_negative {
            out.write_str("-")?;
        }
        for (symbol, nanoseconds) in units {
            if rest >= nanoseconds {
                write!(out, "{}{symbol}", rest / nanoseconds)?;
                rest %= nanoseconds;
            }
        }
        Ok(())
    }
}

/// The value parser of a duration flag.
pub fn unsigned(text: &str) -> Result<Duration, TimeSpanError> {
    text.parse::<TimeSpan>()?.unsigned()
}

/// The value parser of a released flag that may be negative.
pub fn signed(text: &str) -> Result<SignedDuration, TimeSpanError> {
    let span: TimeSpan = text.parse()?;
    let length = SignedDuration::try_from(span.length).map_err(|_| TimeSpanError::TooLong)?;
    Ok(if span.is_negative { -length } else { length })
}

/// Reads jiff's spellings. Months and years have no fixed length, and are refused.
#[allow(clippy::disallowed_types, reason = "this is the one parser")]
fn with_days(text: &str) -> Option<SignedDuration> {
    text.parse::<jiff::Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()
}

/// Splits off the whole days that something follows, and the sign of the rest. Releases read `1d30` and `1d-30s` alike.
fn split_days(text: &str) -> (Duration, &str) {
    let parts = text.split_once('d').filter(|(_, rest)| !rest.is_empty());
    let (days, rest) = parts.and_then(|(days, rest)| Some((days.parse::<u32>().ok()?, rest))).unwrap_or((0, text));
    (Unit::DAYS.length * days, rest.strip_prefix('-').unwrap_or(rest))
}

fn bare_number(text: &str) -> Option<u64> {
    split_days(text).1.parse().ok().filter(|number| *number != 0)
}

/// Reads numbers with units in any order, each of which may have a fraction, as Go allows.
fn sum_of_terms(mut rest: &str) -> Option<Duration> {
    let mut nanoseconds = 0.0;
    loop {
        let (number, tail) = rest.split_at(rest.find(char::is_alphabetic)?);
        let (symbol, tail) = tail.split_at(tail.find(|letter: char| !letter.is_alphabetic()).unwrap_or(tail.len()));
        let (_, scale) = crate::duration::UNITS.iter().chain(&LONG_UNITS).find(|(known, _)| *known == symbol)?;
        nanoseconds += number.parse::<f64>().ok()? * scale;
        if tail.is_empty() {
            return Duration::try_from_secs_f64(nanoseconds.abs().round() / 1e9).ok();
        }
        rest = tail;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_every_release_keep_their_meaning() {
        for (spellings, milliseconds) in [
            ("0|0s|-0|0d|PT0S", 0),
            ("500ms|.5s|0.5s|500000us|500000µs|500000μs", 500),
            ("90|+90|90s|90.s|1m30s|30s1m|1.5m|0.5m60s|2m-30s|1m 30s|1 min, 30 secs|00:01:30|PT90S|pt1m30s", 90_000),
            ("1d12h|36h|1.5d|1d43200|1d-12h|1 day 12 hours|P1DT12H", 129_600_000),
            ("2w|14d|1w7d|2 weeks|P2W", 1_209_600_000),
            ("36500d", 36_500 * 86_400_000),
        ] {
            for text in spellings.split('|') {
                let length = TimeSpan::or_seconds(text).and_then(TimeSpan::unsigned).expect(text);
                assert_eq!(length, Duration::from_millis(milliseconds), "{text}");
            }
        }
        for text in ["", "s", "d", "1dd", "5x", "1h5", "1.5", "1e3s", "infs", "1M", "1mo", "1y", "P1M", "15:04"] {
            assert!(TimeSpan::or_seconds(text).is_err(), "{text}");
        }
        for text in ["-1d", "-.5d12h", "1 day ago"] {
            assert_eq!(signed(text), Ok(SignedDuration::from_hours(-24)), "{text}");
            assert_eq!(unsigned(text), Err(TimeSpanError::Negative));
        }
    }

    #[test]
    fn bare_number_is_refused_or_has_a_warning() {
        for (text, is_bare) in [("6", true), ("1d12", true), ("0", false), ("6s", false), ("00:00:06", false)] {
            assert_eq!(unsigned(text).is_err(), is_bare, "{text}");
            assert_eq!(Unit::SECONDS.warning("--for", text).is_some(), is_bare, "{text}");
        }
        assert_eq!(["90", "1.5h"].map(Unit::MINUTES.parser()), [Ok(90), Ok(90)]);
        assert_eq!(Unit::DAYS.count::<u32>("36h"), Err(TimeSpanError::Fraction("days")));
    }
}
