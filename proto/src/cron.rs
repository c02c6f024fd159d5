//! Parses cron schedules, for validation and for the CronJob controller: five fields, or a descriptor such as `@daily`.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/#schedule-syntax>

use std::collections::BTreeSet;

/// A cron field's range, and the names of its values starting at `least`.
struct Field {
    least: u32,
    most: u32,
    words: &'static [&'static str],
}

const FIELDS: [Field; 5] = [
    Field { least: 0, most: 59, words: &[] },
    Field { least: 0, most: 23, words: &[] },
    Field { least: 1, most: 31, words: &[] },
    Field {
        least: 1,
        most: 12,
        words: &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
    },
    Field { least: 0, most: 6, words: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"] },
];
const DESCRIPTORS: [(&str, &str); 7] = [
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
    ("@monthly", "0 0 1 * *"),
    ("@weekly", "0 0 * * 0"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@hourly", "0 * * * *"),
];

/// A valid schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Schedule {
    /// Minutes, hours, days of the month, months and days of the week.
    Fields(Vec<Values>),
    /// An interval in nanoseconds, which may be zero or negative.
    Every(i64),
}

/// The values that one field selects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Values {
    /// The values. A field of only commas has none.
    pub all: BTreeSet<u32>,
    /// Whether the field has `*` or `?` with a step of one. Unless one of the two day fields does, either may match.
    pub is_wildcard: bool,
}

/// Why a schedule is invalid. The messages match Kubernetes' parser.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// The schedule is empty.
    #[error("empty spec string")]
    Empty,
    /// Too few or too many fields.
    #[error("expected exactly 5 fields, found {found}: [{all}]")]
    Count {
        /// The number of fields.
        found: usize,
        /// The fields, joined by spaces.
        all: String,
    },
    /// An unknown `@` descriptor.
    #[error("unrecognized descriptor: {0}")]
    Descriptor(String),
    /// `@every` without a duration.
    #[error("failed to parse duration {0}: time: invalid duration")]
    Duration(String),
    /// An invalid number.
    #[error("failed to parse int from {0}: strconv.Atoi: parsing {0:?}: invalid syntax")]
    Number(String),
    /// More than one `-`.
    #[error("too many hyphens: {0}")]
    Hyphens(String),
    /// More than one `/`.
    #[error("too many slashes: {0}")]
    Slashes(String),
    /// A number below the field's minimum.
    #[error("beginning of range ({start}) below minimum ({least}): {text}")]
    Below {
        /// The number.
        start: u32,
        /// The minimum.
        least: u32,
        /// The range expression.
        text: String,
    },
    /// A number above the field's maximum.
    #[error("end of range ({end}) above maximum ({most}): {text}")]
    Above {
        /// The number.
        end: u32,
        /// The maximum.
        most: u32,
        /// The range expression.
        text: String,
    },
    /// A range that runs backwards.
    #[error("beginning of range ({start}) beyond end of range ({end}): {text}")]
    Backwards {
        /// Its beginning.
        start: u32,
        /// Its end.
        end: u32,
        /// The range expression.
        text: String,
    },
    /// A step of zero.
    #[error("step of range should be a positive number: {0}")]
    Step(String),
}

/// Parses a schedule.
pub fn parse(text: &str) -> Result<Schedule, ScheduleError> {
    if text.is_empty() {
        return Err(ScheduleError::Empty);
    }
    if text.starts_with('@') {
        return descriptor(text);
    }
    let parts: Vec<&str> = text.split_whitespace().collect();
    if parts.len() != FIELDS.len() {
        return Err(ScheduleError::Count { found: parts.len(), all: parts.join(" ") });
    }
    let fields = parts.iter().zip(&FIELDS).map(|(part, field)| {
        let (mut values, mut ranges) = (Values::default(), part.split(',').filter(|range| !range.is_empty()));
        ranges.try_for_each(|range| add_range(range, field, &mut values)).map(|()| values)
    });
    fields.collect::<Result<_, _>>().map(Schedule::Fields)
}

fn descriptor(text: &str) -> Result<Schedule, ScheduleError> {
    if let Some(duration) = text.strip_prefix("@every ") {
        #[allow(clippy::disallowed_methods, reason = "a format of Kubernetes")]
        let every = crate::duration::parse(duration).map(Schedule::Every);
        return every.ok_or_else(|| ScheduleError::Duration(text.to_owned()));
    }
    let found = DESCRIPTORS.iter().find(|(name, _)| *name == text);
    parse(found.ok_or_else(|| ScheduleError::Descriptor(text.to_owned()))?.1)
}

/// Adds the values of `*`, `5` or `1-5`, each with an optional `/step`.
fn add_range(text: &str, field: &Field, values: &mut Values) -> Result<(), ScheduleError> {
    let whole = || text.to_owned();
    let mut parts = text.split('/');
    let (range, step, more) = (parts.next().unwrap_or_default(), parts.next(), parts.next());
    let mut ends = range.split('-');
    let (first, last, beyond) = (ends.next().unwrap_or_default(), ends.next(), ends.next());
    // Kubernetes ignores the end of a range that begins with a wildcard.
    let is_wildcard = matches!(first, "*" | "?");
    let (start, mut end) = match (first, last) {
        _ if is_wildcard => (field.least, field.most),
        (first, None) => (number(first, field)?, number(first, field)?),
        (first, Some(last)) => (number(first, field)?, number(last, field)?),
    };
    if beyond.is_some() && !is_wildcard {
        return Err(ScheduleError::Hyphens(whole()));
    }
    if more.is_some() {
        return Err(ScheduleError::Slashes(whole()));
    }
    if step.is_some() && last.is_none() {
        end = field.most;
    }
    let step: usize = step.map_or(Ok(1), |step| step.parse().map_err(|_| ScheduleError::Number(step.to_owned())))?;
    if step == 0 {
        return Err(ScheduleError::Step(whole()));
    }
    if start < field.least {
        return Err(ScheduleError::Below { start, least: field.least, text: whole() });
    }
    if end > field.most {
        return Err(ScheduleError::Above { end, most: field.most, text: whole() });
    }
    if start > end {
        return Err(ScheduleError::Backwards { start, end, text: whole() });
    }
    values.all.extend((start..=end).step_by(step));
    values.is_wildcard |= is_wildcard && step == 1;
    Ok(())
}

fn number(text: &str, field: &Field) -> Result<u32, ScheduleError> {
    let lower = text.to_lowercase();
    match field.words.iter().position(|word| *word == lower) {
        Some(place) => Ok(field.least + u32::try_from(place).unwrap_or_default()),
        None => text.parse().map_err(|_| ScheduleError::Number(text.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cron_schedules_are_parsed() {
        for text in [
            "* * * * *",
            "*/5 0-12/2 1,15 jan-MAR mon-fri",
            "0 0 ? * 0",
            "5/15 * * * *",
            "@daily",
            "@every 1h30m",
            "@every 1.5s",
        ] {
            assert_eq!(parse(text).err(), None, "{text}");
        }
        for (text, expected) in [
            ("", "empty spec string"),
            ("nonsense", "expected exactly 5 fields, found 1: [nonsense]"),
            ("* * * * * *", "expected exactly 5 fields, found 6: [* * * * * *]"),
            ("60 * * * *", "end of range (60) above maximum (59): 60"),
            ("* * 0 * *", "beginning of range (0) below minimum (1): 0"),
            ("5-1 * * * *", "beginning of range (5) beyond end of range (1): 5-1"),
            ("*/0 * * * *", "step of range should be a positive number: */0"),
            ("1-2-3 * * * *", "too many hyphens: 1-2-3"),
            ("1/2/3 * * * *", "too many slashes: 1/2/3"),
            ("x * * * *", "failed to parse int from x: strconv.Atoi: parsing \"x\": invalid syntax"),
            ("* * * * 7", "end of range (7) above maximum (6): 7"),
            ("@sometimes", "unrecognized descriptor: @sometimes"),
            ("@every long", "failed to parse duration @every long: time: invalid duration"),
        ] {
            assert_eq!(parse(text).map_err(|e| e.to_string()), Err(expected.to_owned()), "{text}");
        }
    }
}
