//! Reads the parameters of a query's URL.

use jiff::Timestamp;
use std::ops::RangeInclusive;

/// A parameter that a query cannot use.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name}: {problem}")]
pub struct InvalidParameter {
    name: String,
    problem: String,
}

pub(crate) fn invalid(name: &str, problem: impl std::fmt::Display) -> InvalidParameter {
    InvalidParameter { name: name.to_owned(), problem: problem.to_string() }
}

/// The parameters that have not been read yet.
pub(crate) struct Parameters(Vec<(String, String)>);

impl Parameters {
    pub fn of(query: &str) -> Self {
        // The pipeline handles `timeout` for every request.
        Self(form_urlencoded::parse(query.as_bytes()).into_owned().filter(|(name, _)| name != "timeout").collect())
    }

    /// Empty if it is absent.
    pub fn text(&mut self, name: &str) -> String {
        let position = self.0.iter().position(|(key, _)| key == name);
        position.map(|position| self.0.remove(position).1).unwrap_or_default()
    }

    /// The values of a parameter that may be repeated.
    pub fn texts(&mut self, name: &str) -> Vec<String> {
        let values = self.0.extract_if(.., |(key, _)| key == name).map(|(_, value)| value);
        values.filter(|value| !value.is_empty()).collect()
    }

    pub fn flag(&mut self, name: &str) -> Result<bool, InvalidParameter> {
        self.choice(name, &[("false", false), ("true", true)])
    }

    /// The first choice is the default.
    pub fn choice<T: Copy>(&mut self, name: &str, choices: &[(&str, T)]) -> Result<T, InvalidParameter> {
        let text = self.text(name);
        choices.iter().find(|(word, _)| text.is_empty() || *word == text).map(|(_, value)| *value).ok_or_else(|| {
            let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
            invalid(name, format!("{text:?} is not one of {}", words.join(", ")))
        })
    }

    pub fn number(&mut self, name: &str, range: RangeInclusive<u32>) -> Result<Option<u32>, InvalidParameter> {
        let text = self.text(name);
        match text.parse().ok().filter(|number| range.contains(number)) {
            None if !text.is_empty() => {
                Err(invalid(name, format!("{text:?} is not a number from {} to {}", range.start(), range.end())))
            }
            number => Ok(number),
        }
    }

    /// `since` and `until`.
    pub fn range(&mut self) -> Result<(Option<Timestamp>, Option<Timestamp>), InvalidParameter> {
        match (self.time("since")?, self.time("until")?) {
            (Some(since), Some(until)) if since > until => Err(invalid("since", "it is after `until`")),
            range => Ok(range),
        }
    }

    fn time(&mut self, name: &str) -> Result<Option<Timestamp>, InvalidParameter> {
        let text = Some(self.text(name)).filter(|text| !text.is_empty());
        text.map(|text| text.parse().map_err(|_| invalid(name, format!("{text:?} is not an RFC 3339 time"))))
            .transpose()
    }

    /// A mistyped filter must not widen a query.
    pub fn finish(self) -> Result<(), InvalidParameter> {
        self.0.first().map_or(Ok(()), |(name, _)| Err(invalid(name, "unknown or repeated parameter")))
    }
}

/// A time in Unix nanoseconds, limited to the years 1678 to 2262.
pub fn nanoseconds(time: Timestamp) -> i64 {
    i64::try_from(time.as_nanosecond()).unwrap_or(if time.as_second() < 0 { i64::MIN } else { i64::MAX })
}

/// The inverse of [`nanoseconds`].
pub fn timestamp(nanoseconds: i64) -> Timestamp {
    Timestamp::from_nanosecond(nanoseconds.into()).unwrap_or_default()
}
