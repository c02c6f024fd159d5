//! `kubus logs --search`, and the log of a deleted pod, from what the nodes have stored. kubectl has no equivalent.

use super::LogsArgs;
use crate::commands::history::time;
use crate::context::{Context, Query};
use crate::describe::selector_text;
use crate::error::{CliError, Result};
use crate::{fail, resource_args};
use clap::Args;
use jiff::Timestamp;
use kubus_telemetry::internal::{LOGS_PATH, LogLine, LogPage, PAGE_LIMIT_LINES, STORES_NO_LOGS};
use std::collections::{HashMap, HashSet};
use std::time::Duration;

/// The flags that only apply to the stream of a container's log.
const STREAM_FLAGS: [&str; 4] = ["previous", "pod_running_timeout", "ignore_errors", "max_log_requests"];
/// The pause between the requests of `--follow`.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
/// The memory for `--tail`, which is read backwards.
const TAIL_LIMIT_BYTES: usize = 256 << 20;
/// The warnings and containers that are remembered in order to print nothing twice.
const MEMORY_LIMIT: usize = 10_000;

// Not a doc comment, which clap would print as the command's summary.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct SearchArgs {
    /// Search the stored logs of all matching pods, deleted ones too, for a regular expression; (?i) ignores case
    #[arg(long, value_name = "PATTERN", allow_hyphen_values = true, conflicts_with_all = STREAM_FLAGS)]
    pub search: Option<String>,
    /// Search all namespaces
    #[arg(short = 'A', long, requires = "search", conflicts_with = "pod")]
    all_namespaces: bool,
    /// Search only this node
    #[arg(long, value_name = "NODE", requires = "search")]
    node: Option<String>,
    /// Search only lines before this RFC 3339 time, or older than this, e.g. 1h
    #[arg(long, value_name = "WHEN", requires = "search", conflicts_with = "follow")]
    until: Option<String>,
    /// Lines to print before and after each match
    #[arg(short = 'C', long, value_name = "LINES", requires = "search")]
    context_lines: Option<u32>,
    /// Print each match as one line of JSON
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
    let SearchArgs { search, node, until, context_lines, .. } = &args.stored;
    let until = until.as_deref().map(|text| time("--until", text, context)).transpose()?;
    let mut query = base(args, context)
        .with("search", search.as_deref().unwrap_or_default())
        .with("labelSelector", args.selector.as_deref().unwrap_or_default())
        .with("node", node.as_deref().unwrap_or_default())
        .with("until", until.unwrap_or_default())
        .with("context", context_lines.unwrap_or(0));
    if let Some(word) = &args.pod {
        query = select(word, query, context).await?;
    }
    let mut printer = Printer::new(args, context);
    printer.print_all(query, args.follow).await?;
    if printer.printed.is_empty() {
        context.console.error_line("No matching lines found.");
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
    context
        .console
        .error_line(&format!("{word} no longer exists; this is what its node has stored of pod/{}.", last.pod));
    let mut query = if args.all_pods { query } else { query.with("uid", &last.uid) };
    if args.previous {
        let Some(attempt) = last.attempt.checked_sub(1) else {
            fail!("previous terminated container {:?} in pod {:?} not found", last.container, last.pod);
        };
        query = query.with("attempt", attempt);
    }
    printer.print_all(query, false).await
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

    async fn print_all(&mut self, query: Query, follow: bool) -> Result<()> {
        let (args, context) = (self.args, self.context);
        let ago = args.since.filter(|since| !since.is_zero()).and_then(|since| context.now().checked_sub(since).ok());
        let query =
            query.with("since", ago.map(|time| time.to_string()).or(args.since_time.clone()).unwrap_or_default());
        let mut token = String::new();
        if let Some(count) = args.tail.and_then(|count| usize::try_from(count).ok()) {
            token = self.print_tail(&query, count).await?;
            if !follow {
                return Ok(());
            }
        }
        while self.bytes_left > 0 && !context.console.is_closed() {
            let next = query.clone().with("limit", PAGE_LIMIT_LINES).with("follow", follow).with("continue", &token);
            let page = get(next, context).await?;
            self.warn(&page);
            page.lines.iter().for_each(|line| self.print(line));
            token = page.continue_token;
            match (page.has_more, follow) {
                (true, _) => {}
                (false, true) => tokio::time::sleep(FOLLOW_INTERVAL).await,
                (false, false) => break,
            }
        }
        Ok(())
    }

    /// Prints the last matches, and returns the token for what follows them.
    async fn print_tail(&mut self, query: &Query, count: usize) -> Result<String> {
        let (mut lines, mut token, mut bytes) = (Vec::<LogLine>::new(), String::new(), 0);
        loop {
            let limit = (count - lines.len()).clamp(1, PAGE_LIMIT_LINES as usize);
            let next = query.clone().with("order", "newest").with("limit", limit).with("continue", &token);
            let page = get(next, self.context).await?;
            self.warn(&page);
            bytes += page.lines.iter().map(LogLine::bytes).sum::<usize>();
            if bytes > TAIL_LIMIT_BYTES {
                fail!("the last {count} lines exceed {} MiB; use --since instead of --tail", TAIL_LIMIT_BYTES >> 20);
            }
            lines.extend(page.lines);
            token = page.continue_token;
            if !page.has_more || lines.len() >= count {
                lines.iter().take(count).rev().for_each(|line| self.print(line));
                return Ok(lines.first().map(|line| line.position().token()).unwrap_or_default());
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
