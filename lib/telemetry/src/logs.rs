//! The search of stored logs: its route and its messages.

mod entries;
mod filter;
mod page;
mod pattern;
mod text;

pub use entries::{ENTRY_LIMIT_LINES, EntryLine, LogEntry, resembles_trace};
pub use filter::LogFilter;
pub use page::{LogPage, NodeLogs, PodCount, PodInstance};
pub use pattern::TimeBudget;
pub use text::displayed;

use crate::node::NodeQuery;
use crate::parameters::{InvalidParameter, Parameters, invalid, nanoseconds};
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
/// The most dropped ranges in a page; the oldest are joined into one.
pub const DROPPED_LIMIT: usize = 100;
/// The reason for a missing node that is simulated, or has no disk space for logs.
pub const STORES_NO_LOGS: &str = "it stores no logs";
/// Version 1 added `exclude`, `field`, `count`, `previous` and [`LogLine::arrived`]. A node ignores what it does not know.
pub const LOGS_VERSION: u32 = 1;
const SEVERITIES: &[(&str, Option<Severity>)] = &[
    ("any", None),
    ("debug", Some(Severity::Debug)),
    ("info", Some(Severity::Info)),
    ("warning", Some(Severity::Warning)),
    ("error", Some(Severity::Error)),
];
const DEFAULT_LINES: u32 = 1_000;
const BUCKETS_LIMIT: u32 = 500;
/// The most nodes that a follower can return to after their outage. Each lengthens the token.
const BEHIND_LIMIT: usize = 32;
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
    /// Parameter `exclude`, repeatable: regular expressions that must not match.
    pub exclude: Vec<String>,
    /// Parameter `field`, repeatable: conditions on a JSON line, such as `status>=500`.
    pub fields: Vec<String>,
    /// Parameter `severity`: only lines that state this one or a higher one.
    pub severity: Option<Severity>,
    /// Parameter `since`, in RFC 3339; inclusive.
    pub since: Option<Timestamp>,
    /// Parameter `until`; exclusive.
    pub until: Option<Timestamp>,
    /// Parameter `attempt`: only the run with this restart count.
    pub attempt: Option<u32>,
    /// Parameter `previous`: only each container's run before its last.
    pub previous: bool,
    /// Parameter `count` is `pod`, not `none`.
    pub counts_pods: bool,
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
    /// Also from `continue`: the nodes that resume earlier, because they missed a page of `follow`.
    pub behind: Vec<(String, Position)>,
    /// Set by the API server, unless the caller is an administrator or a component.
    pub access_start: Option<crate::AccessStart>,
    /// The API server's [`LOGS_VERSION`].
    pub version: u32,
}

impl NodeQuery for LogQuery {
    const NAME: &'static str = "logs";
    type Response = NodeLogs;
}

impl LogQuery {
    /// Reads and checks the query string of a request. The filters are left to [`LogFilter`], which is expensive.
    pub fn from_url(query: &str) -> Result<Self, InvalidParameter> {
        let mut parameters = Parameters::of(query);
        let (since, until) = parameters.range()?;
        let token = parameters.text("continue");
        let mut parts = token.split_terminator('!');
        let invalid_token = || invalid("continue", "invalid token");
        let after = parts.next().map(|part| Position::from_token(part).ok_or_else(invalid_token)).transpose()?;
        let behind = parts.map(|part| {
            let (node, position) = part.split_once('/')?;
            Some((node.to_owned(), Position::from_token(position)?))
        });
        let behind = behind.collect::<Option<Vec<_>>>().filter(|nodes| nodes.len() <= BEHIND_LIMIT);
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
            exclude: parameters.texts("exclude"),
            fields: parameters.texts("field"),
            previous: parameters.flag("previous")?,
            counts_pods: parameters.choice("count", &[("none", false), ("pod", true)])?,
            after,
            behind: behind.ok_or_else(invalid_token)?,
            access_start: None,
            version: LOGS_VERSION,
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

    /// Compiles its filters, which can take seconds.
    pub fn filter(&self) -> Result<LogFilter, InvalidParameter> {
        LogFilter::new(self)
    }

    /// The position after which a node's part of the page starts.
    pub fn start_of(&self, node: &str) -> Option<&Position> {
        self.behind.iter().find(|(name, _)| name == node).map(|(_, position)| position).or(self.after.as_ref())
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
    /// The [`Severity::name`] of its entry, if that has a level.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub severity: String,
    /// With `follow`, for a line that was stored after followers had passed its time: the time by which it is ordered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arrived: Option<Timestamp>,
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
    /// The time by which a page orders it.
    pub fn page_time(&self) -> Timestamp {
        self.arrived.unwrap_or(self.time)
    }

    /// Its place in the order of a page.
    pub fn position(&self) -> Position {
        Position { time_ns: nanoseconds(self.page_time()), source: self.source.clone(), number: self.number }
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

#[cfg(test)]
mod tests {
    use super::*;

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
            ("continue=1/0/!n", "continue: invalid token"),
            ("exclude=a&exclude=(", "exclude: regex parse error"),
            (&"exclude=a&".repeat(17), "exclude: it may be given at most 16 times"),
            ("field=status", "field: \"status\" is not a name, one of"),
            ("field=a=~b", "field: \"a=~b\" is not a name, one of"),
            ("field=ms>1s", "field: \"ms>1s\" needs a number"),
            ("pod=p", "namespace: it is required"),
        ] {
            let error = LogQuery::from_url(url).and_then(|query| query.filter()).expect_err(url).to_string();
            assert!(error.starts_with(expected), "{url}: {error}");
        }
    }
}
