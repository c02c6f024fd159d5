//! Searches a node's logs. It reads blocks in the order of the page, and stops when no later one can add to it.

use super::LogStore;
use super::block::{self, Block, Header, Span};
use super::index::Required;
use super::lines::{Line, Lines};
use super::source::{DAMAGED, Gap, Source, SourceInfo, is_lost};
use crate::files::lock;
use kubus_telemetry::internal::{
    ContextLine, Dropped, LogLine, LogQuery, NodeError, NodeLogs, Position, QUERY_TIME_LIMIT, nanoseconds, timestamp,
};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a line may take from its container to the store, unless its reader is known to be behind.
const ARRIVAL_NS: i64 = 1_000_000_000;
/// How long a reader counts as behind without making progress.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);
/// The length at which a context line is cut.
const CONTEXT_LINE_BYTES: usize = 4_096;

/// A block that may have matches.
struct Candidate {
    source: usize,
    span: Span,
    /// Its segment and its header; `None` for a head, which may move into a segment at any time.
    place: Option<(u64, Header)>,
}

struct Search<'a> {
    node: &'a str,
    query: &'a LogQuery,
    regex: regex::bytes::Regex,
    required: Required,
    /// The time range of the query, and the part of it that this page can have lines from.
    range: Range<i64>,
    page_range: Range<i64>,
    sources: Vec<(Arc<Source>, SourceInfo)>,
    deadline: Instant,
    found: NodeLogs,
}

/// The time that a request may take from its client to the node.
const REQUEST_DELAY_NS: i64 = 5_000_000_000;

impl LogStore {
    /// Returns this node's part of a page.
    pub fn search(&self, node: &str, query: &LogQuery, now_ns: i64, deadline: Instant) -> Result<NodeLogs, NodeError> {
        let (since, until) = (query.since.map_or(i64::MIN, nanoseconds), query.until.map_or(i64::MAX, nanoseconds));
        let (is_selected, mut sources, mut complete_ns) = (query.scope.matcher(), Vec::new(), now_ns - ARRIVAL_NS);
        for source in self.sources() {
            let summary = source.summary();
            let info = summary.info;
            let is_attempt = query.attempt.is_none_or(|attempt| attempt == info.attempt);
            if is_attempt && query.scope.has_container(&info.container) && is_selected(&info.pod) {
                let progress =
                    summary.progress.filter(|(_, at)| !summary.is_finished && at.elapsed() < PROGRESS_TIMEOUT);
                complete_ns = progress.map_or(complete_ns, |(time_ns, _)| time_ns.min(complete_ns));
                sources.push((source, info));
            }
        }
        let page_range = match &query.after {
            Some(after) if query.is_newest_first => since..until.min(after.time_ns.saturating_add(1)),
            Some(after) => since.max(after.time_ns)..until,
            None => since..until,
        };
        let mut search = Search {
            node,
            query,
            regex: query.regex().map_err(NodeError::failed)?,
            required: Required::of(&query.search),
            range: since..until,
            page_range,
            sources,
            deadline,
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
        Ok(NodeLogs { complete_ns: query.follow.then_some(complete_ns), ..search.found })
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
            search
                .report(Dropped { namespace, ..Dropped::default() }, Gap { from_ns, until_ns, reason: reason.into() });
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
            self.check_deadline()?;
            let is_beyond_page = self.is_beyond_page(self.first_time(&candidate.span));
            if is_beyond_page && self.query.buckets == 0 {
                break;
            }
            let Span { earliest_ns, latest_ns, count, .. } = candidate.span;
            if let Some(bucket) = self.bucket(earliest_ns)
                && is_beyond_page
                && self.query.search.is_empty()
                && self.query.severity.is_none()
                && self.bucket(latest_ns) == Some(bucket)
            {
                self.found.histogram[bucket] += count;
                continue;
            }
            match self.read(candidate) {
                Ok(Some(block)) => self.scan(candidate.source, &block)?,
                Ok(None) => {}
                Err(error) if is_lost(&error) => {
                    let gap = Gap { from_ns: earliest_ns, until_ns: latest_ns, reason: DAMAGED.into() };
                    self.report_gap(candidate.source, gap);
                }
                Err(error) => return Err(error),
            }
        }
        for source in 0..self.sources.len() {
            self.sources[source].0.gaps().into_iter().for_each(|gap| self.report_gap(source, gap));
        }
        if self.query.context > 0 { self.add_context() } else { Ok(()) }
    }

    fn check_deadline(&self) -> io::Result<()> {
        if Instant::now() < self.deadline { Ok(()) } else { Err(io::ErrorKind::TimedOut.into()) }
    }

    /// The time of a block's line that the page would have first.
    fn first_time(&self, span: &Span) -> i64 {
        if self.query.is_newest_first { span.latest_ns } else { span.earliest_ns }
    }

    fn is_beyond_page(&self, time_ns: i64) -> bool {
        let last = self.found.lines.last().filter(|_| self.found.has_more);
        last.is_some_and(|last| self.query.order(&time_ns, &nanoseconds(last.time)).is_gt())
    }

    /// The part of the histogram that a time falls into.
    fn bucket(&self, time_ns: i64) -> Option<usize> {
        let offset = |time_ns: i64| i128::from(time_ns) - i128::from(self.range.start);
        (self.query.buckets > 0 && self.range.contains(&time_ns))
            .then(|| (offset(time_ns) * i128::from(self.query.buckets) / offset(self.range.end)) as usize)
    }

    fn candidates(&self) -> io::Result<Vec<Candidate>> {
        let range = if self.query.buckets > 0 { &self.range } else { &self.page_range };
        let mut candidates = Vec::new();
        for (index, (source, _)) in self.sources.iter().enumerate() {
            let (segments, head) = source.extents();
            for segment in segments.iter().filter(|segment| overlaps(segment, range)) {
                self.check_deadline()?;
                let Some(file) = source.segment(segment.first)? else { continue };
                // A block that was added since then is found as the head.
                let headers = block::headers(&file)?.into_iter().filter(|header| header.span.end() <= segment.end());
                candidates.extend(headers.filter(|header| overlaps(&header.span, range)).map(|header| Candidate {
                    source: index,
                    span: header.span,
                    place: Some((segment.first, header)),
                }));
            }
            let head = head.filter(|head| overlaps(head, range));
            candidates.extend(head.map(|span| Candidate { source: index, span, place: None }));
        }
        Ok(candidates)
    }

    /// `None` if its index rules it out, or if it was dropped.
    fn read(&self, candidate: &Candidate) -> io::Result<Option<Block>> {
        let source = &self.sources[candidate.source].0;
        let Some((segment, header)) = &candidate.place else { return source.read(candidate.span.first) };
        let Some(file) = source.segment(*segment)? else { return Ok(None) };
        if !self.query.search.is_empty() && !self.required.may_be_in(&header.index(&file)?) {
            return Ok(None);
        }
        let mut lines = Lines::default();
        header.read(&file, &mut lines)?;
        Ok(Some(Block { first: header.span.first, lines }))
    }

    fn scan(&mut self, source: usize, block: &Block) -> io::Result<()> {
        /// Lines between two looks at the clock, for a slow pattern.
        const STRIDE: usize = 64;
        let (query, id) = (self.query, self.sources[source].0.id().to_owned());
        let mut matches = Vec::new();
        for (index, line) in block.lines.iter().enumerate() {
            if index % STRIDE == 0 {
                self.check_deadline()?;
            }
            let is_after = |after: &Position| {
                let own = (line.time_ns, &id, block.first + index as u64);
                query.order(&own, &(after.time_ns, &after.source, after.number)).is_gt()
            };
            let is_for_page = self.page_range.contains(&line.time_ns) && query.after.as_ref().is_none_or(is_after);
            let bucket = self.bucket(line.time_ns);
            if (is_for_page || bucket.is_some()) && self.regex.is_match(line.text) && query.has_severity(line.text) {
                bucket.into_iter().for_each(|bucket| self.found.histogram[bucket] += 1);
                matches.extend(is_for_page.then_some((line.time_ns, index)));
            }
        }
        matches.sort_unstable_by(|a, b| query.order(a, b));
        // One more than the limit shows that there are more.
        let taken =
            matches.iter().take_while(|(time_ns, _)| !self.is_beyond_page(*time_ns)).take(query.limit as usize + 1);
        let line = |(_, index): &(i64, usize)| self.line(source, block.first + *index as u64, block.lines.line(*index));
        let mut part = NodeLogs { lines: taken.map(line).collect(), ..NodeLogs::default() };
        if !part.lines.is_empty() {
            part.limit(query);
            self.found.merge(part, query);
        }
        Ok(())
    }

    fn line(&self, source: usize, number: u64, line: Line<'_>) -> LogLine {
        let (source, SourceInfo { pod, container, attempt }) = &self.sources[source];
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

    /// Adds the lines around each match. A source's matches are visited in order, so its blocks are mostly read once.
    fn add_context(&mut self) -> io::Result<()> {
        let (mut lines, width) = (std::mem::take(&mut self.found.lines), u64::from(self.query.context));
        for (source, _) in &self.sources {
            let mut own: Vec<&mut LogLine> = lines.iter_mut().filter(|line| line.source == source.id()).collect();
            own.sort_by_key(|line| line.number);
            // The context of neighbouring matches can alternate between two blocks.
            let mut blocks = [Block::default(), Block::default()];
            let stored = source.lines();
            for line in own {
                self.check_deadline()?;
                let around =
                    line.number.saturating_sub(width).max(stored.start)..(line.number + width + 1).min(stored.end);
                for number in around {
                    let has = |block: &Block| (block.first..block.end()).contains(&number);
                    if !blocks.iter().any(has) {
                        blocks.swap(0, 1);
                        blocks[1] = source.read(number)?.unwrap_or_default();
                    }
                    let Some(block) = blocks.iter().find(|block| has(block)).filter(|_| number != line.number) else {
                        continue;
                    };
                    let Line { time_ns, text, .. } = block.lines.line((number - block.first) as usize);
                    let text = String::from_utf8_lossy(&text[..text.len().min(CONTEXT_LINE_BYTES)]).into_owned();
                    let side = if number < line.number { &mut line.before } else { &mut line.after };
                    side.push(ContextLine { time: timestamp(time_ns), text });
                }
            }
        }
        self.found.lines = lines;
        Ok(())
    }

    fn report_gap(&mut self, source: usize, gap: Gap) {
        let SourceInfo { pod, container, .. } = &self.sources[source].1;
        let (namespace, pod, container) = (pod.namespace.clone(), pod.name.clone(), container.clone());
        self.report(Dropped { namespace, pod, container, ..Dropped::default() }, gap);
    }

    fn report(&mut self, whose: Dropped, Gap { from_ns, until_ns, reason }: Gap) {
        if until_ns >= self.page_range.start && from_ns < self.page_range.end {
            let (node, from, until) = (self.node.to_owned(), timestamp(from_ns), timestamp(until_ns));
            self.found.dropped.push(Dropped { node, from, until, reason, ..whose });
        }
    }
}
