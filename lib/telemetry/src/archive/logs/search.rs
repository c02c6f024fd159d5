//! Searches a node's logs. It reads blocks in the order of the page, and stops when no later one can add to it.

use super::block::{self, Block, Header, Span};
use super::gap::Gap;
use super::index::Probe;
use super::late::LateLines;
use super::lines::{Line, Lines};
use super::source::{DAMAGED, Source, SourceInfo, Summary, is_lost};
use super::{CLOCK_SLACK_NS, LogStore, context};
use crate::archive::files::lock;
use crate::{
    Dropped, LOGS_VERSION, LogEntry, LogFilter, LogLine, LogQuery, NodeError, NodeLogs, PodCount, PodInstance,
    Position, QUERY_TIME_LIMIT, Severity, TimeBudget, nanoseconds, timestamp,
};
use std::collections::{HashMap, HashSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long `follow` waits for a line to reach the store, in order to merge it by time. A later line is out of order.
const ARRIVAL_NS: i64 = 1_000_000_000;
/// How long a reader counts as behind without making progress.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// A block that may have matches.
struct Candidate {
    source: usize,
    span: Span,
    /// Its segment and its header; `None` for a head, which may move into a segment at any time.
    place: Option<(u64, Header)>,
}

/// A source that the query selects.
struct Selected {
    source: Arc<Source>,
    info: SourceInfo,
    /// Empty unless the query follows.
    late: LateLines,
    matches: u64,
}

struct Search<'a> {
    node: &'a str,
    query: &'a LogQuery,
    filter: LogFilter,
    probe: Option<Probe>,
    /// The time range of the query.
    range: Range<i64>,
    /// Where the page starts, and the times at which its lines can be ordered.
    start: Option<&'a Position>,
    page_range: Range<i64>,
    /// Whether the matches beyond the page are counted.
    is_counting: bool,
    sources: Vec<Selected>,
    budget: TimeBudget<'a>,
    found: NodeLogs,
}

/// The time that a request may take from its client to the node.
const REQUEST_DELAY_NS: i64 = 5_000_000_000;

impl LogStore {
    /// Returns this node's part of a page.
    pub fn search(&self, node: &str, query: &LogQuery, now_ns: i64, deadline: Instant) -> Result<NodeLogs, NodeError> {
        self.search_in_turns(node, query, now_ns, deadline, &mut || {})
    }

    /// Like [`Self::search`]. `yield_turn` is called often and with no lock held, so it may wait for other searches.
    pub fn search_in_turns(
        &self,
        node: &str,
        query: &LogQuery,
        now_ns: i64,
        deadline: Instant,
        yield_turn: &mut dyn FnMut(),
    ) -> Result<NodeLogs, NodeError> {
        let start = query.start_of(node);
        if query.follow && start.is_some_and(|start| start.time_ns > now_ns.saturating_add(CLOCK_SLACK_NS)) {
            return Err(NodeError::failed("its clock is behind the lines so far; check the clocks and start again"));
        }
        // Before the sources are listed, so that whatever this search does not see counts as late.
        let complete_ns = query.follow.then(|| self.promise_complete(query, now_ns));
        let filter = query.filter().map_err(NodeError::failed)?;
        let selected = |(source, summary): (Arc<Source>, Summary)| Selected {
            source,
            info: summary.info,
            late: LateLines::default(),
            matches: 0,
        };
        let mut search = Search {
            node,
            query,
            probe: filter.pattern().map(Probe::new),
            filter,
            range: query.since.map_or(i64::MIN, nanoseconds)..query.until.map_or(i64::MAX, nanoseconds),
            start,
            page_range: match start {
                Some(start) if query.is_newest_first => i64::MIN..start.time_ns.saturating_add(1),
                Some(start) => start.time_ns..i64::MAX,
                None => i64::MIN..i64::MAX,
            },
            is_counting: query.buckets > 0 || query.counts_pods,
            sources: self.select(query).into_iter().map(selected).collect(),
            budget: TimeBudget::new(deadline, yield_turn),
            found: NodeLogs { histogram: vec![0; query.buckets as usize], ..NodeLogs::default() },
        };
        search.run().map_err(|error| match error.kind() {
            io::ErrorKind::TimedOut => NodeError::Limit(format!(
                "the search exceeded {} s on node {node}; narrow the time range or the pods, or put a rare word in the pattern",
                QUERY_TIME_LIMIT.as_secs()
            )),
            _ => NodeError::Failed(format!("it cannot read its logs: {error}")),
        })?;
        self.report_forgotten(&mut search, now_ns);
        search.found.limit(query);
        let resumed = query.behind.iter().map(|(name, _)| name.clone()).filter(|name| name == node).collect();
        let named = search.sources.iter().map(|selected| &selected.info.pod).filter(|pod| pod.name == query.scope.pod);
        let last_pod = named
            .map(|pod| PodInstance { created_ms: pod.created_ms, revision: pod.revision, uid: pod.uid.clone() })
            .max();
        Ok(NodeLogs { complete_ns, resumed, last_pod, version: LOGS_VERSION, ..search.found })
    }

    fn select(&self, query: &LogQuery) -> Vec<(Arc<Source>, Summary)> {
        let has_pod = query.scope.matcher();
        let mut sources = Vec::new();
        for source in self.sources() {
            let info = source.info();
            if query.scope.has_container(&info.container) && has_pod(&info.pod) {
                let summary = source.summary();
                sources.push((source, summary));
            }
        }
        if let Some(start) = &query.access_start {
            let later = sources.iter().filter(|(_, run)| start.includes(&run.info.pod, run.latest_ns));
            let visible: HashSet<String> = later.map(|(_, run)| run.info.pod.uid.clone()).collect();
            sources.retain(|(_, run)| visible.contains(&run.info.pod.uid));
        }
        if query.previous {
            let container = |run: &Summary| (run.info.pod.uid.clone(), run.info.container.clone());
            let mut last_attempts = HashMap::new();
            for (_, run) in &sources {
                let last = last_attempts.entry(container(run)).or_default();
                *last = run.last_attempt.max(*last);
            }
            sources.retain(|(_, run)| last_attempts.get(&container(run)) == Some(&(run.info.attempt + 1)));
        }
        sources.retain(|(_, run)| query.attempt.is_none_or(|attempt| attempt == run.info.attempt));
        sources
    }

    /// Returns the time up to which a follower may read, and orders no later arrival before it.
    fn promise_complete(&self, query: &LogQuery, now_ns: i64) -> i64 {
        let readers = self.select(query).into_iter().filter_map(|(_, run)| run.progress.filter(|_| !run.is_finished));
        let reached = readers.filter(|(_, at)| at.elapsed() < PROGRESS_TIMEOUT).map(|(time_ns, _)| time_ns);
        let complete_ns = reached.fold(now_ns - ARRIVAL_NS, i64::min);
        self.correct_watermark(now_ns);
        self.raise_watermark(complete_ns);
        complete_ns
    }

    fn report_forgotten(&self, search: &mut Search<'_>, now_ns: i64) {
        let scope = &search.query.scope;
        let start_ns = scope.namespace_start.map_or(i64::MIN, |start| start.at_ms.saturating_mul(1_000_000));
        let mut gaps = Vec::new();
        for (namespace, (from_ns, until_ns)) in lock(&self.forgotten).iter() {
            if (scope.namespace.is_empty() || scope.namespace == *namespace) && *until_ns >= start_ns {
                gaps.push((namespace.clone(), start_ns.max(*from_ns), *until_ns, "too many containers"));
            }
        }
        // `--since 7d` reaches the node a moment after the client has computed it.
        if search.query.since.is_some() && search.range.start < self.horizon_ns(now_ns).saturating_sub(REQUEST_DELAY_NS)
        {
            gaps.push((String::new(), search.range.start, self.horizon_ns(now_ns), "retention"));
        }
        for (namespace, from_ns, until_ns, reason) in gaps {
            search.report(Dropped { namespace, ..Dropped::default() }, Gap::new(from_ns, until_ns, reason));
        }
    }
}

fn overlaps(span: &Span, range: &Range<i64>) -> bool {
    span.latest_ns >= range.start && span.earliest_ns < range.end
}

impl Search<'_> {
    fn run(&mut self) -> io::Result<()> {
        let mut candidates = self.candidates()?;
        candidates.sort_by(|a, b| self.query.order(&self.first_time(&a.span), &self.first_time(&b.span)));
        for candidate in &candidates {
            self.budget.check()?;
            let is_beyond_page = self.is_beyond_page(self.first_time(&candidate.span));
            if is_beyond_page && !self.is_counting {
                break;
            }
            let Span { earliest_ns, latest_ns, count, .. } = candidate.span;
            if is_beyond_page
                && self.filter.is_empty()
                && self.range.contains(&earliest_ns)
                && self.range.contains(&latest_ns)
                && self.bucket(earliest_ns) == self.bucket(latest_ns)
            {
                self.count(candidate.source, earliest_ns, count);
                continue;
            }
            match self.read(candidate) {
                Ok(Some(block)) => self.scan(candidate, &block)?,
                Ok(None) => {}
                Err(error) if is_lost(&error) => {
                    let numbers = candidate.span.first..candidate.span.end();
                    let noticed_ns = self.sources[candidate.source].late.page_time(numbers, latest_ns);
                    self.report_gap(candidate.source, Gap { noticed_ns, ..Gap::new(earliest_ns, latest_ns, DAMAGED) });
                }
                Err(error) => return Err(error),
            }
        }
        for source in 0..self.sources.len() {
            self.sources[source].source.gaps().into_iter().for_each(|gap| self.report_gap(source, gap));
        }
        for Selected { source, info, matches, .. } in self.sources.iter().filter(|selected| selected.matches > 0) {
            if self.query.counts_pods {
                let namespace = info.pod.namespace.clone();
                self.found.pods.push(PodCount { namespace, pod: info.pod.name.clone(), lines: *matches });
            }
            if self.query.context > 0 {
                context::add(source, &mut self.found.lines, self.query.context.into(), &mut self.budget)?;
            }
        }
        Ok(())
    }

    fn count(&mut self, source: usize, time_ns: i64, lines: u64) {
        self.sources[source].matches += lines;
        if let Some(bucket) = self.bucket(time_ns) {
            self.found.histogram[bucket] += lines;
        }
    }

    /// The time of a block's line that the page would have first.
    fn first_time(&self, span: &Span) -> i64 {
        if self.query.is_newest_first { span.latest_ns } else { span.earliest_ns }
    }

    fn is_beyond_page(&self, time_ns: i64) -> bool {
        let last = self.found.lines.last().filter(|_| self.found.has_more);
        last.is_some_and(|last| self.query.order(&time_ns, &nanoseconds(last.page_time())).is_gt())
    }

    /// The part of the histogram that a time falls into.
    fn bucket(&self, time_ns: i64) -> Option<usize> {
        let offset = |time_ns: i64| i128::from(time_ns) - i128::from(self.range.start);
        (self.query.buckets > 0 && self.range.contains(&time_ns))
            .then(|| (offset(time_ns) * i128::from(self.query.buckets) / offset(self.range.end)) as usize)
    }

    fn candidates(&mut self) -> io::Result<Vec<Candidate>> {
        let mut candidates = Vec::new();
        for (index, Selected { source, late, .. }) in self.sources.iter_mut().enumerate() {
            let (segments, head, late_lines) = source.extents();
            // An older API server orders lines only by their own time.
            if self.query.follow && self.query.version > 0 {
                *late = late_lines;
            }
            let is_wanted = |span: &Span| {
                let in_page = Span { latest_ns: late.page_time(span.first..span.end(), span.latest_ns), ..*span };
                overlaps(span, &self.range) && (self.is_counting || overlaps(&in_page, &self.page_range))
            };
            for segment in segments.iter().filter(|segment| is_wanted(segment)) {
                self.budget.check()?;
                let Some(file) = source.segment(segment.first)? else { continue };
                // A block that was added since then is found as the head.
                let headers = block::headers(&file)?.into_iter().filter(|header| header.span.end() <= segment.end());
                candidates.extend(headers.filter(|header| is_wanted(&header.span)).map(|header| Candidate {
                    source: index,
                    span: header.span,
                    place: Some((segment.first, header)),
                }));
            }
            let head = head.filter(is_wanted);
            candidates.extend(head.map(|span| Candidate { source: index, span, place: None }));
        }
        Ok(candidates)
    }

    /// `None` if its index rules it out, or if it was dropped.
    fn read(&self, candidate: &Candidate) -> io::Result<Option<Block>> {
        let source = &self.sources[candidate.source].source;
        let Some((segment, header)) = &candidate.place else {
            let first = candidate.span.first;
            return match source.read(first)?.filter(|block| block.first == first) {
                None if source.lines().contains(&first) => Err(io::ErrorKind::InvalidData.into()),
                block => Ok(block),
            };
        };
        let Some(file) = source.segment(*segment)? else { return Ok(None) };
        if let Some(probe) = &self.probe
            && !probe.may_be_in(&header.index(&file)?)
        {
            return Ok(None);
        }
        let mut lines = Lines::default();
        header.read(&file, &mut lines)?;
        Ok(Some(Block { first: header.span.first, lines }))
    }

    /// The time at which the page orders a line; `None` if the line belongs to an earlier page.
    fn page_time(&self, source: usize, number: u64, time_ns: i64) -> Option<i64> {
        let Selected { source, late, .. } = &self.sources[source];
        let page_ns = late.page_time(number..number + 1, time_ns);
        let is_after = |start: &Position| {
            self.query.order(&(page_ns, source.id(), number), &(start.time_ns, &start.source, start.number)).is_gt()
        };
        self.start.is_none_or(is_after).then_some(page_ns)
    }

    /// The part of a block that can add to the page or to the counts.
    fn wanted(&self, candidate: &Candidate, block: &Block) -> Option<Range<usize>> {
        let is_wanted = |index: &usize| {
            let time_ns = block.lines.line(*index).time_ns;
            self.range.contains(&time_ns)
                && (self.is_counting
                    || self.page_time(candidate.source, block.first + *index as u64, time_ns).is_some())
        };
        // A head may have grown by lines of which this search does not know whether they are late.
        let mut indices = (0..block.lines.len().min(candidate.span.count as usize)).filter(is_wanted);
        let first = indices.next()?;
        Some(first..indices.next_back().unwrap_or(first) + 1)
    }

    fn scan(&mut self, candidate: &Candidate, block: &Block) -> io::Result<()> {
        let Some(wanted) = self.wanted(candidate, block) else { return Ok(()) };
        let query = self.query;
        let source = candidate.source;
        let (offset, displayed) = block.lines.displayed_around(wanted.clone());
        let entries = LogEntry::group(&displayed);
        let mut matches = Vec::new();
        for entry in &entries {
            let mut indices =
                entry.indices().map(|index| offset + index).filter(|index| wanted.contains(index)).peekable();
            if indices.peek().is_none() || !self.filter.matches(entry, &displayed, &mut self.budget)? {
                continue;
            }
            for index in indices {
                let time_ns = block.lines.line(index).time_ns;
                let is_excluded = index - offset != entry.first
                    && self.filter.excludes(&displayed[index - offset].text, &mut self.budget)?;
                if self.range.contains(&time_ns) && !is_excluded {
                    self.count(source, time_ns, 1);
                    let page_ns = self.page_time(source, block.first + index as u64, time_ns);
                    matches.extend(page_ns.map(|page_ns| ((page_ns, index), entry)));
                }
            }
        }
        matches.sort_unstable_by(|a, b| query.order(&a.0, &b.0));
        // One more than the limit shows that there are more.
        matches.truncate(query.limit as usize + 1);
        let mut part = NodeLogs::default();
        for ((page_ns, index), entry) in
            matches.into_iter().take_while(|((page_ns, _), _)| !self.is_beyond_page(*page_ns))
        {
            let line = block.lines.line(index);
            part.lines.push(LogLine {
                severity: entry.severity(&displayed).map(Severity::name).unwrap_or_default().to_owned(),
                arrived: (page_ns != line.time_ns).then(|| timestamp(page_ns)),
                ..self.line(source, block.first + index as u64, line)
            });
        }
        if !part.lines.is_empty() {
            part.limit(query);
            self.found.merge(part, query);
        }
        Ok(())
    }

    fn line(&self, source: usize, number: u64, line: Line<'_>) -> LogLine {
        let Selected { source, info: SourceInfo { pod, container, attempt }, .. } = &self.sources[source];
        LogLine {
            time: timestamp(line.time_ns),
            namespace: pod.namespace.clone(),
            pod: pod.name.clone(),
            uid: pod.uid.clone(),
            container: container.clone(),
            attempt: *attempt,
            node: self.node.to_owned(),
            stream: line.stream().to_owned(),
            source: source.id().to_owned(),
            number,
            text: String::from_utf8_lossy(line.text).into_owned(),
            partial: line.is_partial,
            ..LogLine::default()
        }
    }

    fn report_gap(&mut self, source: usize, gap: Gap) {
        let SourceInfo { pod, container, .. } = &self.sources[source].info;
        let (namespace, pod, container) = (pod.namespace.clone(), pod.name.clone(), container.clone());
        self.report(Dropped { namespace, pod, container, ..Dropped::default() }, gap);
    }

    fn report(&mut self, whose: Dropped, Gap { from_ns, until_ns, reason, noticed_ns }: Gap) {
        let is_in_page = until_ns.max(noticed_ns) >= self.page_range.start && from_ns < self.page_range.end;
        if is_in_page && until_ns >= self.range.start && from_ns < self.range.end {
            let (node, from, until) = (self.node.to_owned(), timestamp(from_ns), timestamp(until_ns));
            self.found.dropped.push(Dropped { node, from, until, reason, ..whose });
        }
    }
}
