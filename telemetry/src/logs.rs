//! The search of stored logs: its route, its messages, and the merge of the nodes' responses.

use crate::node::{MissingNode, NodeQuery};
use crate::parameters::{InvalidParameter, Parameters, invalid, nanoseconds, timestamp};
use crate::scope::Scope;
use crate::severity::Severity;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// `GET`: returns a [`LogPage`]. The parameters are those of [`LogQuery`] and [`Scope`].
pub const LOGS_PATH: &str = "/kubus/v1/logs";
/// The most lines in a page.
pub const PAGE_LIMIT_LINES: u32 = 5_000;
/// The size after which a page ends.
pub const PAGE_LIMIT_BYTES: usize = 1 << 20;
/// The most context lines on each side of a match.
pub const CONTEXT_LIMIT_LINES: u32 = 20;
/// The most dropped ranges in a page; the latest are kept.
pub const DROPPED_LIMIT: usize = 100;
/// The reason for a missing node that is simulated, or has no disk space for logs.
pub const STORES_NO_LOGS: &str = "it stores no logs";
const SEVERITIES: &[(&str, Option<Severity>)] = &[
    ("any", None),
    ("debug", Some(Severity::Debug)),
    ("info", Some(Severity::Info)),
    ("warning", Some(Severity::Warning)),
    ("error", Some(Severity::Error)),
];
const DEFAULT_LINES: u32 = 1_000;
const BUCKETS_LIMIT: u32 = 500;
const PATTERN_LIMIT_BYTES: usize = 4_096;
const COMPILED_LIMIT_BYTES: usize = 2 << 20;
/// What a line's fields other than its text count toward the size of a page.
const LINE_OVERHEAD_BYTES: usize = 200;

/// A search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogQuery {
    /// The containers.
    pub scope: Scope,
    /// Parameter `search`: a regular expression, which `(?i)` makes ignore case. Empty matches every line.
    pub search: String,
    /// Parameter `severity`: only lines that state this one or a higher one.
    pub severity: Option<Severity>,
    /// Parameter `since`, in RFC 3339; inclusive.
    pub since: Option<Timestamp>,
    /// Parameter `until`; exclusive.
    pub until: Option<Timestamp>,
    /// Parameter `attempt`: only the run with this restart count.
    pub attempt: Option<u32>,
    /// Parameter `limit`.
    pub limit: u32,
    /// Parameter `order` is `newest`, not `oldest`.
    pub is_newest_first: bool,
    /// Parameter `context`: lines before and after each match.
    pub context: u32,
    /// Parameter `buckets`: the length of the histogram, which needs `since` and `until`.
    pub buckets: u32,
    /// Parameter `follow`: the page ends where the nodes may still add lines, and always has a `continue`.
    pub follow: bool,
    /// Parameter `continue`.
    pub after: Option<Position>,
}

impl NodeQuery for LogQuery {
    const NAME: &'static str = "logs";
    type Response = NodeLogs;
}

impl LogQuery {
    /// Reads and checks the query string of a request. The pattern is left to [`Self::regex`], which is expensive.
    pub fn from_url(query: &str) -> Result<Self, InvalidParameter> {
        let mut parameters = Parameters::of(query);
        let (since, until) = parameters.range()?;
        let token = Some(parameters.text("continue")).filter(|token| !token.is_empty());
        let position = |token: String| Position::from_token(&token).ok_or_else(|| invalid("continue", "invalid token"));
        let query = Self {
            scope: Scope::read(&mut parameters)?,
            search: parameters.text("search"),
            severity: parameters.choice("severity", SEVERITIES)?,
            since,
            until,
            attempt: parameters.number("attempt", 0..=u32::MAX)?,
            limit: parameters.number("limit", 1..=PAGE_LIMIT_LINES)?.unwrap_or(DEFAULT_LINES),
            is_newest_first: parameters.choice("order", &[("oldest", false), ("newest", true)])?,
            context: parameters.number("context", 0..=CONTEXT_LIMIT_LINES)?.unwrap_or(0),
            buckets: parameters.number("buckets", 0..=BUCKETS_LIMIT)?.unwrap_or(0),
            follow: parameters.flag("follow")?,
            after: token.map(position).transpose()?,
        };
        parameters.finish()?;
        if query.buckets > 0 && (since.is_none() || until.is_none()) {
            return Err(invalid("buckets", "a histogram needs `since` and `until`"));
        }
        if query.follow && query.is_newest_first {
            return Err(invalid("follow", "it needs the oldest lines first"));
        }
        Ok(query)
    }

    /// The compiled pattern.
    pub fn regex(&self) -> Result<regex::bytes::Regex, InvalidParameter> {
        if self.search.len() > PATTERN_LIMIT_BYTES {
            return Err(invalid("search", format!("the pattern is longer than {PATTERN_LIMIT_BYTES} bytes")));
        }
        let mut builder = regex::bytes::RegexBuilder::new(&self.search);
        // `$` must match before the carriage return that ends a terminal's lines.
        builder
            .multi_line(true)
            .crlf(true)
            .size_limit(COMPILED_LIMIT_BYTES)
            .build()
            .map_err(|error| invalid("search", error))
    }

    /// Whether a line is serious enough.
    pub fn has_severity(&self, line: &[u8]) -> bool {
        self.severity.is_none() || Severity::of(line) >= self.severity
    }

    /// Orders two positions, or two times, as the page does.
    pub fn order<T: Ord>(&self, first: &T, second: &T) -> std::cmp::Ordering {
        if self.is_newest_first { second.cmp(first) } else { first.cmp(second) }
    }
}

/// The place of a line among all lines of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// Its time in Unix nanoseconds.
    pub time_ns: i64,
    /// Its [`LogLine::source`].
    pub source: String,
    /// Its [`LogLine::number`].
    pub number: u64,
}

impl Position {
    /// The `continue` parameter for the lines after this one.
    pub fn token(&self) -> String {
        format!("{}/{}/{}", self.time_ns, self.number, self.source)
    }

    fn from_token(token: &str) -> Option<Self> {
        let (time, rest) = token.split_once('/')?;
        let (number, source) = rest.split_once('/')?;
        Some(Self { time_ns: time.parse().ok()?, source: source.to_owned(), number: number.parse().ok()? })
    }
}

/// A matching line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LogLine {
    /// When the container wrote it.
    pub time: Timestamp,
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The pod's uid.
    pub uid: String,
    /// The container's name.
    pub container: String,
    /// The container's restart count.
    pub attempt: u32,
    /// The node's name.
    pub node: String,
    /// `stdout` or `stderr`.
    pub stream: String,
    /// Identifies this run of the container.
    pub source: String,
    /// Counts the lines of the source from 0.
    pub number: u64,
    /// The line without its newline. Bytes that are not UTF-8 are replaced.
    pub text: String,
    /// Whether the line was too long, and the next one of its stream continues it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// The lines before it, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub before: Vec<ContextLine>,
    /// The lines after it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<ContextLine>,
}

/// A line next to a match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContextLine {
    /// When the container wrote it.
    pub time: Timestamp,
    /// Its text, cut if it is long.
    pub text: String,
}

impl LogLine {
    /// Its place in the order of a page.
    pub fn position(&self) -> Position {
        Position { time_ns: nanoseconds(self.time), source: self.source.clone(), number: self.number }
    }

    /// What it counts toward [`PAGE_LIMIT_BYTES`].
    pub fn bytes(&self) -> usize {
        let context = self.before.iter().chain(&self.after).map(|line| line.text.len());
        context.chain([self.text.len()]).map(|bytes| bytes + LINE_OVERHEAD_BYTES).sum()
    }
}

/// Lines that a node no longer has, or never got.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Dropped {
    /// The node's name.
    pub node: String,
    /// The pod's namespace; empty if the range covers pods that the node has forgotten.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The container's name.
    pub container: String,
    /// The start of the range.
    pub from: Timestamp,
    /// Its end.
    pub until: Timestamp,
    /// Such as `disk limit`.
    pub reason: String,
}

/// One node's part of a page.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeLogs {
    /// Its first matches, in order.
    pub lines: Vec<LogLine>,
    /// Whether there may be more after the last one.
    pub has_more: bool,
    /// With `follow`: the time before which it has stored every line, in Unix nanoseconds.
    pub complete_ns: Option<i64>,
    /// Its matches in each bucket.
    pub histogram: Vec<u64>,
    /// What it lacks in the query's range.
    pub dropped: Vec<Dropped>,
}

/// The response to a search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LogPage {
    /// The matches, in the requested order.
    pub lines: Vec<LogLine>,
    /// The `continue` parameter for the next page; empty on the last one.
    #[serde(rename = "continue")]
    pub continue_token: String,
    /// Whether the next page can be requested at once. With `follow`, a client should wait otherwise.
    pub has_more: bool,
    /// All matches, not only this page's, counted in equal parts of the time range.
    pub histogram: Vec<u64>,
    /// The nodes whose lines are missing.
    pub missing_nodes: Vec<MissingNode>,
    /// The ranges whose lines are missing, oldest first.
    pub dropped: Vec<Dropped>,
}

impl NodeLogs {
    /// Adds another node's part. The result stays within the limits of a page.
    pub fn merge(&mut self, other: Self, query: &LogQuery) {
        // Beyond the last line of a part that has more, its lines are unknown.
        let ends = [&*self, &other].map(|part| part.lines.last().filter(|_| part.has_more).map(LogLine::position));
        let end = ends.into_iter().flatten().min_by(|a, b| query.order(a, b));
        self.lines.extend(other.lines);
        self.lines.sort_by(|a, b| query.order(&(a.time, &a.source, a.number), &(b.time, &b.source, b.number)));
        self.has_more |= other.has_more;
        if let Some(end) = end {
            self.lines.truncate(self.lines.partition_point(|line| query.order(&line.position(), &end).is_le()));
        }
        self.complete_ns = self.complete_ns.into_iter().chain(other.complete_ns).min();
        self.histogram.resize(query.buckets as usize, 0);
        self.histogram.iter_mut().zip(other.histogram).for_each(|(sum, count)| *sum = sum.saturating_add(count));
        self.dropped.extend(other.dropped);
        self.limit(query);
    }

    /// Cuts it to the limits of a page.
    pub fn limit(&mut self, query: &LogQuery) {
        let mut bytes = 0;
        let fits = |line: &&LogLine| {
            let has_room = bytes < PAGE_LIMIT_BYTES;
            bytes += line.bytes();
            has_room
        };
        let kept = self.lines.iter().take(query.limit as usize).take_while(fits).count();
        self.has_more |= kept < self.lines.len();
        self.lines.truncate(kept);
        self.dropped.sort_by_key(|range| range.until);
        self.dropped.drain(..self.dropped.len().saturating_sub(DROPPED_LIMIT));
    }

    /// The page, once all parts are merged.
    pub fn into_page(mut self, query: &LogQuery, missing_nodes: Vec<MissingNode>) -> LogPage {
        if let Some(complete) = self.complete_ns {
            let kept = self.lines.partition_point(|line| line.time < timestamp(complete));
            self.has_more &= kept == self.lines.len();
            self.lines.truncate(kept);
        }
        let next = match self.has_more {
            true => self.lines.last().map(LogLine::position),
            false if query.follow => {
                let complete = self.complete_ns.map(|time_ns| Position { time_ns, ..Position::default() });
                complete.max(query.after.clone())
            }
            false => None,
        };
        let Self { lines, has_more, histogram, dropped, .. } = self;
        let continue_token = next.map(|position| position.token()).unwrap_or_default();
        LogPage { lines, continue_token, has_more, histogram, missing_nodes, dropped }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(source: &str, times: &[i64], has_more: bool, complete_ns: Option<i64>) -> NodeLogs {
        let line = |time: &i64| LogLine { time: timestamp(*time), source: source.into(), ..LogLine::default() };
        NodeLogs { lines: times.iter().map(line).collect(), has_more, complete_ns, ..NodeLogs::default() }
    }

    fn page(url: &str, parts: [NodeLogs; 2]) -> (Vec<i64>, String) {
        let (query, mut merged) = (LogQuery::from_url(url).expect("valid"), NodeLogs::default());
        parts.into_iter().for_each(|part| merged.merge(part, &query));
        let page = merged.into_page(&query, Vec::new());
        (page.lines.iter().map(|line| nanoseconds(line.time)).collect(), page.continue_token)
    }

    #[test]
    fn a_page_ends_where_a_node_may_have_more() {
        let [a, b] = ["a", "b"].map(|source| move |times: &[i64], more| part(source, times, more, None));
        assert_eq!(page("", [a(&[1, 4], false), b(&[2, 3], false)]), (vec![1, 2, 3, 4], String::new()));
        assert_eq!(page("", [a(&[1, 4], false), b(&[2, 3], true)]), (vec![1, 2, 3], "3/0/b".into()));
        assert_eq!(page("limit=2", [a(&[1, 4], false), b(&[2], false)]), (vec![1, 2], "2/0/b".into()));
        assert_eq!(page("order=newest", [a(&[4, 3], true), b(&[5, 2], false)]), (vec![5, 4, 3], "3/0/a".into()));
    }

    #[test]
    fn follow_waits_for_the_slowest_node() {
        let parts = || [part("a", &[1, 6], true, Some(9)), part("b", &[2], false, Some(5))];
        assert_eq!(page("follow=true", parts()), (vec![1, 2], "5/0/".into()));
        let idle = [part("a", &[], false, Some(9)), part("b", &[], false, Some(5))];
        assert_eq!(page("follow=true&continue=7/0/", idle), (vec![], "7/0/".into()));
    }

    #[test]
    fn bad_parameters_are_named() {
        for (url, expected) in [
            ("serach=x", "serach: unknown"),
            ("search=(", "search: regex parse error"),
            ("search=(a{999}){999}", "search: Compiled regex exceeds size limit"),
            ("severity=loud", "severity: \"loud\" is not one of any, debug"),
            ("limit=0", "limit: \"0\" is not a number from 1 to 5000"),
            ("since=yesterday", "since: \"yesterday\" is not an RFC 3339 time"),
            ("buckets=5", "buckets: a histogram needs"),
            ("continue=x", "continue: invalid token"),
            ("pod=p", "namespace: it is required"),
        ] {
            let error = LogQuery::from_url(url).and_then(|query| query.regex()).expect_err(url).to_string();
            assert!(error.starts_with(expected), "{url}: {error}");
        }
    }
}
