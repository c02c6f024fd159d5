//! Decides whether a log entry matches a search: its pattern, exclusions, JSON fields and severity.

use super::LogQuery;
use super::entries::{EntryLine, LogEntry};
use super::pattern::{PATTERN_LIMIT_BYTES, Pattern, TimeBudget};
use crate::parameters::{InvalidParameter, invalid};
use crate::severity::Severity;
use regex_syntax::hir::Hir;
use serde_json::Value;
use std::cmp::Ordering;
use std::io;

/// The most exclusions, and the most field filters.
const FILTERS_LIMIT: usize = 16;

/// The compiled filters of a query.
#[derive(Debug)]
pub struct LogFilter {
    search: Option<Pattern>,
    exclusions: Vec<Pattern>,
    fields: Vec<FieldFilter>,
    severity: Option<Severity>,
}

impl LogFilter {
    pub(super) fn new(query: &LogQuery) -> Result<Self, InvalidParameter> {
        let search = (!query.search.is_empty()).then(|| Pattern::new("search", &query.search)).transpose()?;
        let mut bytes = query.search.len();
        for (name, texts) in [("exclude", &query.exclude), ("field", &query.fields)] {
            bytes += texts.iter().map(String::len).sum::<usize>();
            if texts.len() > FILTERS_LIMIT {
                return Err(invalid(name, format!("it may be given at most {FILTERS_LIMIT} times")));
            }
            if bytes > PATTERN_LIMIT_BYTES {
                return Err(invalid(name, format!("the filters together are longer than {PATTERN_LIMIT_BYTES} bytes")));
            }
        }
        Ok(Self {
            search,
            exclusions: query.exclude.iter().map(|text| Pattern::new("exclude", text)).collect::<Result<_, _>>()?,
            fields: query.fields.iter().map(|text| FieldFilter::parse(text)).collect::<Result<_, _>>()?,
            severity: query.severity,
        })
    }

    /// The pattern that one line of an entry must match.
    pub fn pattern(&self) -> Option<&Hir> {
        self.search.as_ref().map(|search| &search.syntax)
    }

    /// Whether every entry matches.
    pub fn is_empty(&self) -> bool {
        self.search.is_none() && self.exclusions.is_empty() && self.fields.is_empty() && self.severity.is_none()
    }

    /// Tests an entry of `lines`. Fails if the time is up.
    pub fn matches(&self, entry: &LogEntry, lines: &[EntryLine<'_>], budget: &mut TimeBudget<'_>) -> io::Result<bool> {
        let first = &lines[entry.first].text;
        budget.spend(first.len())?;
        if let Some(search) = &self.search
            && !any(entry.indices().map(|index| search.is_match(&lines[index].text, budget)))?
        {
            return Ok(false);
        }
        Ok(!self.excludes(first, budget)?
            && (self.severity.is_none() || entry.severity(lines) >= self.severity)
            && self.has_fields(first))
    }

    /// Whether a line is left out. Only a first line takes its entry with it: excluding frames must not hide their error.
    pub fn excludes(&self, text: &str, budget: &mut TimeBudget<'_>) -> io::Result<bool> {
        any(self.exclusions.iter().map(|exclusion| exclusion.is_match(text, budget)))
    }

    fn has_fields(&self, text: &str) -> bool {
        if self.fields.is_empty() {
            return true;
        }
        let object = serde_json::from_str(text).unwrap_or(Value::Null);
        self.fields.iter().all(|field| field.matches(&object))
    }
}

fn any(mut results: impl Iterator<Item = io::Result<bool>>) -> io::Result<bool> {
    results.find(|result| !matches!(result, Ok(false))).unwrap_or(Ok(false))
}

#[derive(Clone, Copy, Debug)]
enum Operator {
    Equal,
    NotEqual,
    Numeric(fn(Ordering) -> bool),
}

/// Longer ones first.
const OPERATORS: [(&str, Operator); 7] = [
    ("!=", Operator::NotEqual),
    ("==", Operator::Equal),
    (">=", Operator::Numeric(Ordering::is_ge)),
    ("<=", Operator::Numeric(Ordering::is_le)),
    ("=", Operator::Equal),
    (">", Operator::Numeric(Ordering::is_gt)),
    ("<", Operator::Numeric(Ordering::is_lt)),
];

/// A condition such as `http.status>=500`.
#[derive(Debug)]
struct FieldFilter {
    path: String,
    operator: Operator,
    value: String,
}

impl FieldFilter {
    fn parse(text: &str) -> Result<Self, InvalidParameter> {
        let (path, rest) = text.split_at(text.find(['=', '!', '<', '>']).unwrap_or(0));
        let found = OPERATORS.iter().find_map(|(sign, operator)| Some((*operator, rest.strip_prefix(sign)?.trim())));
        // Loki's `=~` must not pass for a comparison that finds nothing.
        let Some((operator, value)) = found.filter(|(_, value)| !path.trim().is_empty() && !value.starts_with('~'))
        else {
            return Err(invalid("field", format!("{text:?} is not a name, one of = != < <= > >=, and a value")));
        };
        let value = serde_json::from_str(value).unwrap_or_else(|_| value.to_owned());
        if matches!(operator, Operator::Numeric(_)) && compare_numbers(&value, "0").is_none() {
            return Err(invalid("field", format!("{text:?} needs a number, as in status>=500")));
        }
        Ok(Self { path: path.trim().to_owned(), operator, value })
    }

    fn matches(&self, object: &Value) -> bool {
        let Some(found) = field(object, &self.path) else { return matches!(self.operator, Operator::NotEqual) };
        let text = found.as_str().map_or_else(|| found.to_string(), str::to_owned);
        let order = compare_numbers(&text, &self.value);
        let is_equal = text == self.value || (found.is_number() && order == Some(Ordering::Equal));
        match self.operator {
            Operator::Equal => is_equal,
            Operator::NotEqual => !is_equal,
            Operator::Numeric(accepts) => order.is_some_and(accepts),
        }
    }
}

/// A dot is part of a key, as in `log.level`, or leads into an object.
fn field<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    let object = object.as_object()?;
    let nested = || object.iter().find_map(|(key, inner)| field(inner, path.strip_prefix(key)?.strip_prefix('.')?));
    object.get(path).or_else(nested)
}

fn compare_numbers(first: &str, second: &str) -> Option<Ordering> {
    // IDs have more digits than a float keeps.
    let integers = first.parse::<i128>().ok().zip(second.parse::<i128>().ok());
    let floats = || first.parse::<f64>().ok()?.partial_cmp(&second.parse().ok()?);
    integers.map(|(first, second)| first.cmp(&second)).or_else(floats)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_compare_as_text_or_numbers() {
        let object = serde_json::json!({
            "http": {"status": 503}, "log.level": "warn", "id": 9_007_199_254_740_993_u64, "ms": "12.5", "ok": false,
            "query": "a=b c", "version": "1.10",
        });
        let matches = |text: &str| FieldFilter::parse(text).expect(text).matches(&object);
        for text in ["http.status >= 500", "log.level==warn", "ms<100", "ok=false", "query=\"a=b c\"", "absent!=1"] {
            assert!(matches(text), "{text}");
        }
        for text in ["http.status!=503.0", "id=9007199254740992", "version=1.1", "absent<1", "query>0", "status=503"] {
            assert!(!matches(text), "{text}");
        }
    }
}
