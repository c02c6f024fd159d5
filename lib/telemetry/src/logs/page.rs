//! Merges the nodes' responses into a page, and decides where the next one starts. Pure.

use super::{BEHIND_LIMIT, DROPPED_LIMIT, Dropped, LogLine, LogQuery, PAGE_LIMIT_BYTES, Position, STORES_NO_LOGS};
use crate::node::{MissingNode, NodeError};
use crate::parameters::timestamp;
use serde::{Deserialize, Serialize};

/// The most pods with a count of their own.
const COUNTS_LIMIT: usize = 1_000;

/// The matching lines of the pods of one name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodCount {
    /// Their namespace.
    pub namespace: String,
    /// Their name.
    pub pod: String,
    /// The number of lines.
    pub lines: u64,
}

/// One of the pods that have had a name. A later one is greater.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PodInstance {
    /// When it was created, in Unix milliseconds.
    pub created_ms: i64,
    /// A resourceVersion that it had; 0 if unknown.
    pub revision: u64,
    /// Its uid on the node.
    pub uid: String,
}

/// One node's part of a page.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeLogs {
    /// Its first matches, in order.
    pub lines: Vec<LogLine>,
    /// Whether there may be more after the last one.
    pub has_more: bool,
    /// With `follow`: the time before which it will add no line, in Unix nanoseconds.
    pub complete_ns: Option<i64>,
    /// Its matches in each bucket.
    pub histogram: Vec<u64>,
    /// With `count`: all matches by pod, most first.
    pub pods: Vec<PodCount>,
    /// The matches of the pods beyond the limit of that list.
    pub lines_of_other_pods: u64,
    /// The nodes of [`LogQuery::behind`] that started at their own position.
    pub resumed: Vec<String>,
    /// The node's [`super::LOGS_VERSION`].
    pub version: u32,
    /// What it lacks in the query's range.
    pub dropped: Vec<Dropped>,
    /// With `pod`: the last pod of that name that has run, even if it wrote nothing.
    pub last_pod: Option<PodInstance>,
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
    /// With `count`: all matches by pod, most first.
    pub pods: Vec<PodCount>,
    /// The matches of the pods beyond the limit of that list.
    pub lines_of_other_pods: u64,
    /// The nodes whose lines are missing.
    pub missing_nodes: Vec<MissingNode>,
    /// The ranges whose lines are missing, oldest first.
    pub dropped: Vec<Dropped>,
    /// With `pod`: the last pod of that name that has run, even if it wrote nothing.
    pub last_pod: Option<PodInstance>,
}

impl NodeLogs {
    /// Fails if the node has ignored a parameter of the query.
    pub fn check_version(&self, query: &LogQuery) -> Result<(), NodeError> {
        let added = [
            ("exclude", !query.exclude.is_empty()),
            ("field", !query.fields.is_empty()),
            ("count", query.counts_pods),
            ("previous", query.previous),
        ];
        match added.into_iter().find(|(_, is_used)| *is_used && self.version == 0) {
            Some((name, _)) => Err(NodeError::Failed(format!("its agent is too old for `{name}`; upgrade it"))),
            None => Ok(()),
        }
    }

    /// Adds another node's part. The result stays within the limits of a page.
    pub fn merge(&mut self, other: Self, query: &LogQuery) {
        // Beyond the last line of a part that has more, its lines are unknown.
        let ends = [&*self, &other].map(|part| part.lines.last().filter(|_| part.has_more).map(LogLine::position));
        let end = ends.into_iter().flatten().min_by(|a, b| query.order(a, b));
        self.lines.extend(other.lines);
        self.lines
            .sort_by(|a, b| query.order(&(a.page_time(), &a.source, a.number), &(b.page_time(), &b.source, b.number)));
        self.has_more |= other.has_more;
        if let Some(end) = end {
            self.lines.truncate(self.lines.partition_point(|line| query.order(&line.position(), &end).is_le()));
        }
        self.complete_ns = self.complete_ns.into_iter().chain(other.complete_ns).min();
        self.histogram.resize(query.buckets as usize, 0);
        self.histogram.iter_mut().zip(other.histogram).for_each(|(sum, count)| *sum = sum.saturating_add(count));
        self.dropped.extend(other.dropped);
        self.pods.extend(other.pods);
        self.lines_of_other_pods = self.lines_of_other_pods.saturating_add(other.lines_of_other_pods);
        self.resumed.extend(other.resumed);
        self.last_pod = self.last_pod.take().max(other.last_pod);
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
        self.limit_dropped();
        self.limit_counts();
    }

    fn limit_dropped(&mut self) {
        self.dropped.sort_by_key(|range| range.until);
        if self.dropped.len() > DROPPED_LIMIT {
            let join = |earlier: Dropped, later: Dropped| Dropped {
                node: if earlier.node == later.node { later.node } else { "(several)".to_owned() },
                from: earlier.from.min(later.from),
                until: later.until,
                reason: "too many gaps to list; narrow the search".to_owned(),
                ..Dropped::default()
            };
            let joined = self.dropped.drain(..=self.dropped.len() - DROPPED_LIMIT).reduce(join);
            self.dropped.insert(0, joined.unwrap_or_default());
        }
    }

    fn limit_counts(&mut self) {
        self.pods.sort_by(|a, b| (&a.namespace, &a.pod).cmp(&(&b.namespace, &b.pod)));
        self.pods.dedup_by(|next, kept| {
            let is_same = next.namespace == kept.namespace && next.pod == kept.pod;
            if is_same {
                kept.lines = kept.lines.saturating_add(next.lines);
            }
            is_same
        });
        self.pods.sort_by_key(|count| std::cmp::Reverse(count.lines));
        let surplus = self.pods.drain(COUNTS_LIMIT.min(self.pods.len())..).map(|count| count.lines);
        self.lines_of_other_pods = surplus.fold(self.lines_of_other_pods, u64::saturating_add);
    }

    /// The page, once all parts are merged.
    pub fn into_page(mut self, query: &LogQuery, mut missing_nodes: Vec<MissingNode>) -> LogPage {
        if let Some(complete) = self.complete_ns {
            let kept = self.lines.partition_point(|line| line.page_time() < timestamp(complete));
            self.has_more &= kept == self.lines.len();
            self.lines.truncate(kept);
        }
        let end = match self.has_more {
            true => self.lines.last().map(LogLine::position),
            false => self.complete_ns.map(|time_ns| Position { time_ns, ..Position::default() }),
        };
        let continue_token = match query.follow {
            true => self.follow_token(query, end.as_ref(), &mut missing_nodes),
            false => end.map(|end| end.token()).unwrap_or_default(),
        };
        let Self { lines, has_more, histogram, pods, lines_of_other_pods, dropped, last_pod, .. } = self;
        LogPage {
            lines,
            continue_token,
            has_more,
            histogram,
            pods,
            lines_of_other_pods,
            missing_nodes,
            dropped,
            last_pod,
        }
    }

    /// The nodes that responded move on to `end`, and the others keep their position. Reports those that cannot.
    fn follow_token(&mut self, query: &LogQuery, end: Option<&Position>, missing: &mut [MissingNode]) -> String {
        let Some(next) = end.max(query.after.as_ref()) else { return String::new() };
        let common_start = query.after.clone().unwrap_or_default();
        let mut behind = Vec::new();
        for (node, start) in &query.behind {
            if missing.iter().any(|missing| missing.node == *node) {
                behind.push((node, start));
            } else if self.resumed.contains(node) {
                behind.push((node, end.unwrap_or(start).max(start)));
            } else {
                self.dropped.push(Dropped {
                    node: node.clone(),
                    from: timestamp(start.time_ns),
                    until: timestamp(common_start.time_ns),
                    reason: "the node was removed, or its agent is too old to resume".to_owned(),
                    ..Dropped::default()
                });
            }
        }
        for MissingNode { node, reason } in missing {
            if reason == STORES_NO_LOGS || query.behind.iter().any(|(known, _)| known == node) {
                continue;
            }
            if behind.len() < BEHIND_LIMIT {
                behind.push((node, &common_start));
            } else {
                reason.push_str("; too many nodes are missing, so its lines are skipped until it is back");
            }
        }
        behind.retain(|(_, start)| *start < next);
        behind.iter().fold(next.token(), |token, (node, start)| format!("{token}!{node}/{}", start.token()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parameters::nanoseconds;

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
    fn follow_returns_to_a_node_after_its_outage() {
        let next = |token: &str, part: NodeLogs, missing: &[&str]| {
            let query = LogQuery::from_url(&format!("follow=true&continue={token}")).expect("valid");
            let missing = missing.iter().map(|node| MissingNode { node: (*node).into(), reason: "down".into() });
            part.into_page(&query, missing.collect())
        };
        let idle = |complete_ns| part("a", &[], false, Some(complete_ns));
        let back = |has_more| NodeLogs { resumed: vec!["n".into()], ..part("b", &[6], has_more, Some(30)) };
        assert_eq!(next("5/0/", idle(10), &["n"]).continue_token, "10/0/!n/5/0/");
        assert_eq!(next("10/0/!n/5/0/", idle(20), &["n"]).continue_token, "20/0/!n/5/0/");
        assert_eq!(next("20/0/!n/5/0/", back(true), &[]).continue_token, "20/0/!n/6/0/b");
        assert_eq!(next("20/0/!n/5/0/", back(false), &[]).continue_token, "30/0/");

        let removed = next("20/0/!n/5/0/", idle(30), &[]);
        assert_eq!((removed.dropped[0].from, removed.dropped[0].until), (timestamp(5), timestamp(20)));
        let many = next("5/0/", idle(10), &["n"; BEHIND_LIMIT + 1]);
        assert!(many.missing_nodes[BEHIND_LIMIT].reason.contains("skipped"));
    }

    #[test]
    fn node_of_an_older_release_is_refused_for_new_filters() {
        for (url, is_refused) in [
            ("search=a", false),
            ("exclude=a", true),
            ("field=a=1", true),
            ("count=pod", true),
            ("previous=true", true),
        ] {
            let query = LogQuery::from_url(url).expect("valid");
            let old: NodeLogs = serde_json::from_str(r#"{"lines": [], "has_more": false}"#).expect("a response");
            assert_eq!(old.check_version(&query).is_err(), is_refused, "{url}");
            assert_eq!(NodeLogs { version: 1, ..old }.check_version(&query), Ok(()));
        }
    }

    #[test]
    fn surplus_counts_and_gaps_are_summed_up() {
        let count = |pod: usize| PodCount { pod: pod.to_string(), lines: 1, ..PodCount::default() };
        let gap = |time| Dropped { from: timestamp(time), until: timestamp(time + 1), ..Dropped::default() };
        let pods = (0..COUNTS_LIMIT + 2).chain([7]).map(count).collect();
        let mut merged = NodeLogs::default();
        merged.merge(
            NodeLogs { pods, dropped: (0..110).map(gap).collect(), ..NodeLogs::default() },
            &LogQuery::default(),
        );
        assert_eq!((&merged.pods[0], merged.lines_of_other_pods), (&PodCount { lines: 2, ..count(7) }, 2));
        assert_eq!(merged.dropped.len(), DROPPED_LIMIT);
        assert_eq!((merged.dropped[0].from, merged.dropped[0].until), (timestamp(0), timestamp(11)));
    }
}
