//! `kubus logs --search`, and the log of a deleted pod, from what the nodes have stored. kubectl has no equivalent.

use super::LogsArgs;
use crate::commands::history::time;
use crate::context::{Context, Query};
use crate::describe::selector_text;
use crate::error::{CliError, Result};
use crate::printer::tabwriter::TabWriter;
use crate::{fail, resource_args};
use clap::Args;
use jiff::Timestamp;
use kubus_proto::history::{HISTORY_PATH, History, Operation};
use kubus_telemetry::{LOGS_PATH, LogLine, LogPage, PAGE_LIMIT_LINES, PodCount, Position, STORES_NO_LOGS, nanoseconds};
use std::collections::{HashMap, HashSet};
use std::time::Duration;

/// The flags that only apply to the stream of a container's log.
const STREAM_FLAGS: [&str; 4] = ["previous", "pod_running_timeout", "ignore_errors", "max_log_requests"];
/// The flags that only apply if lines are printed.
const LINE_FLAGS: [&str; 5] = ["follow", "tail", "context_lines", "limit_bytes", "timestamps"];
/// The pause between the requests of `--follow`.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
/// The memory for `--tail`, which is read backwards.
const TAIL_LIMIT_BYTES: usize = 256 << 20;
/// The warnings and containers that are remembered in order to print nothing twice.
const MEMORY_LIMIT: usize = 10_000;
const NO_MATCHES: &str = "No matching lines found.";

// Not a doc comment, which clap would print as the command's summary.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct SearchArgs {
    /// Search the stored logs of all matching pods, deleted ones too, for a regular expression; (?i) ignores case
    #[arg(long, value_name = "PATTERN", allow_hyphen_values = true, conflicts_with_all = STREAM_FLAGS)]
    pub search: Option<String>,
    /// Leave out what matches this regular expression; can be repeated
    #[arg(long, value_name = "PATTERN", allow_hyphen_values = true, requires = "search")]
    exclude: Vec<String>,
    /// Search only JSON lines with such a field, e.g. user.id=7 or 'status>=500'; can be repeated
    #[arg(long, value_name = "CONDITION", requires = "search")]
    field: Vec<String>,
    /// Search only lines of this level or a higher one
    #[arg(long, value_name = "LEVEL", requires = "search", value_parser = ["debug", "info", "warning", "error"])]
    severity: Option<String>,
    /// Print the number of matching lines of each pod instead of the lines
    #[arg(long, requires = "search", conflicts_with_all = LINE_FLAGS)]
    count: bool,
    /// Search all namespaces
    #[arg(short = 'A', long, requires = "search", conflicts_with = "pod")]
    all_namespaces: bool,
    /// Search only this node
    #[arg(long, value_name = "NODE", requires = "search")]
    node: Option<String>,
    /// Search only lines until this long ago, such as 1h, or until a time
    #[arg(long, value_name = "WHEN", requires = "search", conflicts_with = "follow")]
    until: Option<String>,
    /// Lines to print before and after each match
    #[arg(short = 'C', long, value_name = "LINES", requires = "search")]
    context_lines: Option<u32>,
    /// Print each match or count as one line of JSON
    #[arg(short = 'o', long, value_name = "FORMAT", requires = "search", value_parser = ["json"])]
    output: Option<String>,
}

/// Adds the filter for `POD` or `TYPE/NAME`. Only a Service must still exist.
async fn select(word: &str, query: Query, context: &Context) -> Result<Query> {
    let Some((kind, name)) = word.split_once('/').or(Some(("pod", word))).filter(|(_, name)| !name.is_empty()) else {
        fail!("resource name may not be empty");
    };
    let row = resource_args::row(kind, context).await?;
    Ok(match row.kind {
        "Pod" => query.with("pod", name),
        "Service" => match selector_text(&context.get(row, context.namespace(), name).await?) {
            Some(selector) => query.with("labelSelector", selector),
            None => fail!("cannot find the pods of {word}: it has no selector"),
        },
        kind => query.with("workload", format!("{kind}/{name}")),
    })
}

fn base(args: &LogsArgs, context: &Context) -> Query {
    Query::new()
        .with("namespace", if args.stored.all_namespaces { "" } else { context.namespace() })
        .with("container", args.container.as_deref().or(args.container_word.as_deref()).unwrap_or_default())
}

/// Runs `--search`.
pub(super) async fn search(args: &LogsArgs, context: &Context) -> Result<()> {
    let SearchArgs { search, exclude, field, severity, node, until, context_lines, .. } = &args.stored;
    let until = until.as_deref().map(|text| time("--until", text, context)).transpose()?;
    let mut query = base(args, context)
        .with("search", search.as_deref().unwrap_or_default())
        .with("labelSelector", args.selector.as_deref().unwrap_or_default())
        .with("severity", severity.as_deref().unwrap_or_default())
        .with("node", node.as_deref().unwrap_or_default())
        .with("until", until.unwrap_or_default())
        .with("context", context_lines.unwrap_or(0));
    query = exclude.iter().fold(query, |query, pattern| query.with("exclude", pattern));
    query = field.iter().fold(query, |query, condition| query.with("field", condition));
    if let Some(word) = &args.pod {
        query = select(word, query, context).await?;
    }
    let mut printer = Printer::new(args, context);
    if args.stored.count {
        return printer.print_counts(query).await;
    }
    printer.print_all(query, args.follow).await?;
    if printer.printed.is_empty() {
        context.console.error_line(NO_MATCHES);
    }
    Ok(())
}

/// Prints the log of the last pod that `word` named, or else fails with `not_found`.
pub(super) async fn of_deleted(word: &str, not_found: CliError, args: &LogsArgs, context: &Context) -> Result<()> {
    let mut printer = Printer::new(args, context);
    let Ok(query) = select(word, base(args, context), context).await else { return Err(not_found) };
    let Ok(mut page) = get(query.clone().with("order", "newest").with("limit", 1), context).await else {
        return Err(not_found);
    };
    let Some(last) = page.lines.pop() else {
        page.missing_nodes.retain(|node| node.reason != STORES_NO_LOGS);
        printer.warn(&page);
        return Err(not_found);
    };
    let is_pod = !word.contains('/') || page.last_pod.is_some();
    if is_pod && has_successor(&last, &page, context).await {
        printer.warn(&page);
        context.console.error_line(&format!(
"{word} no longer exists, and no output of it is stored. Earlier pods of that name have some: add --search ."
));
        return Ok(());
    }
    context
        .console
        .error_line(&format!("{word} no longer exists; this is what its node has stored of pod/{}.", last.pod));
    let mut query = if args.all_pods { query } else { query.with("uid", &last.uid) };
    if args.previous {
        query = previous_runs(query, &last, context).await?;
    }
    printer.print_all(query, false).await
}

/// Whether the pod that wrote `last` was followed by another of its name.
async fn has_successor(last: &LogLine, page: &LogPage, context: &Context) -> bool {
    if page.last_pod.as_ref().is_some_and(|pod| pod.uid != last.uid) {
        return true;
    }
    // Only history knows of a pod that never started, or whose node is down.
    let query = Query::new().with("namespace", context.namespace()).with("resource", "pods").with("name", &last.pod);
    let history: History = context.get_typed(HISTORY_PATH, query).await.unwrap_or_default();
    let Some(creation) = history.items.iter().find(|change| change.operation == Operation::Create) else {
        return false;
    };
    match page.last_pod.as_ref().filter(|pod| pod.revision > 0) {
        Some(pod) => creation.resource_version.parse().is_ok_and(|revision: u64| revision > pod.revision),
        None => creation.time.parse().is_ok_and(|created: Timestamp| created > last.time),
    }
}

/// Narrows a query to the previous run of each container that has restarted. `last` is the pod's last line.
async fn previous_runs(query: Query, last: &LogLine, context: &Context) -> Result<Query> {
    let previous = query.clone().with("previous", true);
    let narrowed = match get(previous.clone().with("node", &last.node).with("limit", 1), context).await {
        Ok(page) if page.missing_nodes.is_empty() => (!page.lines.is_empty()).then_some(previous),
        Err(error) if !error.is(kubus_proto::Reason::BadRequest) => return Err(error),
        // The API server or the node is too old for `previous`.
        _ => last.attempt.checked_sub(1).map(|attempt| query.with("attempt", attempt)),
    };
    let Some(narrowed) = narrowed else {
        fail!("previous terminated container {:?} in pod {:?} not found", last.container, last.pod);
    };
    Ok(narrowed)
}

async fn get(query: Query, context: &Context) -> Result<LogPage> {
    context.get_typed(LOGS_PATH, query).await
}

struct Printer<'a> {
    args: &'a LogsArgs,
    context: &'a Context,
    /// What is left of `--limit-bytes`.
    bytes_left: usize,
    warned: HashSet<String>,
    /// For each source, the number after that of its last printed line.
    printed: HashMap<String, u64>,
}

impl<'a> Printer<'a> {
    fn new(args: &'a LogsArgs, context: &'a Context) -> Self {
        let limit = args.limit_bytes.and_then(|bytes| usize::try_from(bytes).ok()).filter(|bytes| *bytes > 0);
        Self { args, context, bytes_left: limit.unwrap_or(usize::MAX), warned: HashSet::new(), printed: HashMap::new() }
    }

    fn with_start(&self, query: Query) -> Result<Query> {
        Ok(query.with("since", self.args.start(self.context)?.map(|(_, time)| time).unwrap_or_default()))
    }

    async fn print_counts(&mut self, query: Query) -> Result<()> {
        let page = get(self.with_start(query)?.with("count", "pod").with("limit", 1), self.context).await?;
        self.warn(&page);
        let console = &self.context.console;
        if page.pods.is_empty() {
            console.error_line(NO_MATCHES);
        } else if self.args.stored.output.is_some() {
            page.pods.iter().for_each(|count| console.print(&format!("{}\n", serde_json::json!(count))));
        } else {
            let column = |text: &str| if self.args.stored.all_namespaces { format!("{text}\t") } else { String::new() };
            let mut table = TabWriter::for_tables();
            table.write(&format!("{}POD\tLINES\n", column("NAMESPACE")));
            for PodCount { namespace, pod, lines } in &page.pods {
                table.write(&format!("{}{pod}\t{lines}\n", column(namespace)));
            }
            console.print(&table.flush());
        }
        if page.lines_of_other_pods > 0 {
            console.warn(&format!("{} more lines are from further pods; narrow the search", page.lines_of_other_pods));
        }
        Ok(())
    }

    async fn print_all(&mut self, query: Query, follow: bool) -> Result<()> {
        let context = self.context;
        let query = self.with_start(query)?;
        let mut before_tail = None;
        if let Some(count) = self.args.tail.and_then(|count| usize::try_from(count).ok()) {
            let newest = self.newest(&query, count).await?;
            if !follow {
                newest.iter().take(count).rev().for_each(|line| self.print(line));
                return Ok(());
            }
            // The tail is followed too, so that no line can fall between the two.
            before_tail = newest.get(count).map(LogLine::position);
        }
        let mut token = before_tail.as_ref().map(Position::token).unwrap_or_default();
        // A line from before the tail is ordered after it if it was stored late.
        let is_wanted =
            |line: &&LogLine| Some(Position { time_ns: nanoseconds(line.time), ..line.position() }) > before_tail;
        while self.bytes_left > 0 && !context.console.is_closed() {
            let next = query.clone().with("limit", PAGE_LIMIT_LINES).with("follow", follow).with("continue", &token);
            let page = get(next, context).await?;
            self.warn(&page);
            page.lines.iter().filter(is_wanted).for_each(|line| self.print(line));
            token = page.continue_token;
            match (page.has_more, follow) {
                (true, _) => {}
                (false, true) => tokio::time::sleep(FOLLOW_INTERVAL).await,
                (false, false) => break,
            }
        }
        Ok(())
    }

    /// The last `count` matches and the one before them, newest first.
    async fn newest(&mut self, query: &Query, count: usize) -> Result<Vec<LogLine>> {
        let (mut lines, mut token, mut bytes) = (Vec::<LogLine>::new(), String::new(), 0);
        loop {
            let limit = (count + 1 - lines.len()).min(PAGE_LIMIT_LINES as usize);
            let next = query.clone().with("order", "newest").with("limit", limit).with("continue", &token);
            let page = get(next, self.context).await?;
            self.warn(&page);
            bytes += page.lines.iter().map(LogLine::bytes).sum::<usize>();
            if bytes > TAIL_LIMIT_BYTES {
                fail!("the last {count} lines exceed {} MiB; use --since instead of --tail", TAIL_LIMIT_BYTES >> 20);
            }
            lines.extend(page.lines);
            token = page.continue_token;
            if !page.has_more || lines.len() > count {
                return Ok(lines);
            }
        }
    }

    fn warn(&mut self, page: &LogPage) {
        let missing = page.missing_nodes.iter().map(|one| format!("no logs from node {}: {}", one.node, one.reason));
        let dropped = page.dropped.iter().map(|range| {
            let names = [&range.namespace, &range.pod, &range.container].map(String::as_str).join("/");
            let whose = Some(names.trim_end_matches('/')).filter(|names| !names.is_empty()).unwrap_or("all pods");
            let (node, from, until, reason) = (&range.node, range.from, range.until, &range.reason);
            format!("node {node} lacks lines of {whose} from {from:.0} to {until:.0}: {reason}")
        });
        for warning in missing.chain(dropped) {
            if self.warned.len() >= MEMORY_LIMIT {
                self.warned.clear();
            }
            if self.warned.insert(warning.clone()) {
                self.context.console.warn(&warning);
            }
        }
    }

    fn print(&mut self, line: &LogLine) {
        if self.printed.len() >= MEMORY_LIMIT {
            self.printed.clear();
        }
        let next = self.printed.entry(line.source.clone()).or_default();
        let text = match self.args.stored.output {
            Some(_) => format!("{}\n", serde_json::json!(line)),
            None => render(self.args, line, next),
        };
        let bytes = &text.as_bytes()[..text.len().min(self.bytes_left)];
        self.bytes_left -= bytes.len();
        self.context.console.write(bytes);
    }
}

/// A match with its context. Context before the line number `next` has been printed.
fn render(args: &LogsArgs, line: &LogLine, next: &mut u64) -> String {
    let is_search = args.stored.search.is_some();
    let namespace = if args.stored.all_namespaces { format!("{}/", line.namespace) } else { String::new() };
    let prefix = (is_search || args.prefix).then(|| format!("[{namespace}pod/{}/{}] ", line.pod, line.container));
    let row = |(time, text): (Timestamp, &String)| {
        let time = if args.timestamps { format!("{time:.9} ") } else { String::new() };
        let end = if line.partial && !is_search { "" } else { "\n" };
        format!("{}{time}{text}{end}", prefix.as_deref().unwrap_or_default())
    };
    if args.stored.context_lines.unwrap_or(0) == 0 {
        return row((line.time, &line.text));
    }
    let first = line.number.saturating_sub(line.before.len() as u64);
    let separator = if first > *next && *next > 0 { "--\n" } else { "" };
    let [before, after] = [&line.before, &line.after].map(|side| side.iter().map(|one| (one.time, &one.text)));
    let rows = before.chain([(line.time, &line.text)]).chain(after).skip(next.saturating_sub(first) as usize);
    *next = (*next).max(line.number + 1 + line.after.len() as u64);
    std::iter::once(separator.to_owned()).chain(rows.map(row)).collect()
}
