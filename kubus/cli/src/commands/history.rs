//! `kubus history`: lists who changed what and when. kubectl has no equivalent.

use crate::context::{Context, Query};
use crate::error::Result;
use crate::fail;
use crate::printer::tabwriter::TabWriter;
use crate::printer::{Output, OutputArgs};
use crate::resource_args::{ResourceArg, ResourceArgs};
use crate::selection::CHUNK_LIMIT;
use clap::Args;
use jiff::Timestamp;
use kubus_formats::parse_duration;
use kubus_proto::history::{Change, FieldChange, HISTORY_OBJECT_PATH, HISTORY_PATH, History, Operation};
use kubus_proto::status::qualified;
use kubus_proto::{KindRow, codec};
use serde_json::{Value, json};

/// Changes per request.
const PAGE_SIZE: usize = 500;
/// Changes that are shown if nothing narrows the list.
const DEFAULT_LIMIT: usize = 100;
/// Characters of a value that are shown without `-o wide`.
const VALUE_WIDTH: usize = 100;
/// Fields or lines of one change that are shown without `-o wide`.
const LINE_LIMIT: usize = 20;

/// Show who changed an object or a namespace, when, and how
#[derive(Args, Clone, Debug)]
pub struct HistoryArgs {
    /// TYPE/NAME or TYPE NAME, also of a deleted object; TYPE for all of that type; nothing for the whole namespace
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    /// Show only changes since this long ago, such as 1h or 2d, or since an RFC 3339 time
    #[arg(long, value_name = "WHEN")]
    since: Option<String>,
    /// Show changes in all namespaces and to cluster-scoped objects
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Show the changes by controllers, the scheduler and nodes too [default: only for a named object]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    controllers: Option<bool>,
    /// Show at most this many changes, the newest; 0 shows all [default: 0 with --since or a name, otherwise 100]
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// Omit the header row
    #[arg(long)]
    no_headers: bool,
    /// Output format: wide for whole diffs, json, yaml, jsonpath=... or go-template=...
    #[arg(short = 'o', long, value_name = "FORMAT")]
    output: Option<String>,
}

/// Runs the command.
pub async fn run(args: HistoryArgs, context: &Context) -> Result<()> {
    let output = OutputArgs { output: args.output.clone(), ..OutputArgs::default() }.parse()?;
    if matches!(output, Output::Name | Output::CustomColumns(_)) {
        fail!("history cannot be printed in this format; use wide, json, yaml, jsonpath or go-template");
    }
    let named = ResourceArgs::parse(&args.resources, context).await?;
    let namespace = if args.all_namespaces { "" } else { context.namespace() };
    let query = match named.args.as_slice() {
        [] => Query::new().with("namespace", namespace),
        [ResourceArg { name: Some(_), .. }] if args.all_namespaces => {
            fail!("a resource cannot be retrieved by name across all namespaces")
        }
        [ResourceArg { row, name }] => address(row, namespace, name.as_deref().unwrap_or_default()),
        _ => fail!("history takes one object or one type; omit it to see the whole namespace"),
    };
    let since = args.since.as_deref().map(|text| time("--since", text, context)).transpose()?;
    let limit = args.limit.unwrap_or(if since.is_some() || named.has_names() { 0 } else { DEFAULT_LIMIT });
    let controllers = args.controllers.unwrap_or(named.has_names());
    let query = query.with("controllers", if controllers { "" } else { "false" });
    let history = read(query.with("since", since.unwrap_or_default()), limit, context).await?;
    let Output::Table { wide } = output else {
        context.console.print(&output.render(&json!(history))?);
        return Ok(());
    };
    if let [ResourceArg { row, name: Some(name) }] = named.args.as_slice()
        && history.items.is_empty()
        && args.since.is_none()
    {
        // A mistyped name is an error.
        context.get(row, &context.namespace_of(row), name).await?;
    }
    context.console.print(&table(&history.items, &args, !named.has_names(), wide));
    let begins_with_create = history.items.last().is_some_and(|first| first.operation == Operation::Create);
    if history.items.is_empty() {
        context.console.error_line(&format!("No changes found. History is retained since {}.", history.retained_since));
        if !controllers {
            context.console.error_line("Add --controllers to include the changes by controllers.");
        }
    } else if !history.continue_token.is_empty() {
        context.console.error_line(&format!("Showing the newest {limit} changes; use --since or --limit for more."));
    } else if named.has_names() && args.since.is_none() && controllers && !begins_with_create {
        context.console.error_line("Earlier changes are not retained.");
    }
    Ok(())
}

/// Reads the pages of a list, up to `limit` changes unless that is 0.
async fn read(query: Query, limit: usize, context: &Context) -> Result<History> {
    let mut all = History::default();
    for _ in 0..CHUNK_LIMIT {
        let size = if limit == 0 { PAGE_SIZE } else { PAGE_SIZE.min(limit - all.items.len()) };
        let query = query.clone().with("limit", size).with("continue", &all.continue_token);
        let page: History = context.get_typed(HISTORY_PATH, query).await?;
        all.items.extend(page.items);
        (all.retained_since, all.continue_token) = (page.retained_since, page.continue_token);
        if all.continue_token.is_empty() || (limit > 0 && all.items.len() >= limit) {
            return Ok(all);
        }
    }
    fail!("the history exceeded the page limit; use --since or --limit")
}

/// The parameters that name an object, or all objects of a kind.
pub(super) fn address(row: &KindRow, namespace: &str, name: &str) -> Query {
    let namespace = if row.namespaced { namespace } else { "" };
    Query::new().with("group", row.group).with("resource", row.plural).with("namespace", namespace).with("name", name)
}

/// Lists the objects that `selectors` select as they were at `at`, which comes from [`point`].
pub(super) async fn list_at(
    row: &KindRow,
    namespace: &str,
    selectors: Query,
    at: &str,
    context: &Context,
) -> Result<Value> {
    let namespace = if row.namespaced { namespace } else { "" };
    let query = selectors.with("group", row.group).with("resource", row.plural).with("namespace", namespace);
    context.get_path(HISTORY_OBJECT_PATH, query.with("at", at), codec::JSON).await
}

/// Gets an object as it was at `at`, which comes from [`point`].
pub(super) async fn get_at(row: &KindRow, namespace: &str, name: &str, at: &str, context: &Context) -> Result<Value> {
    context.get_path(HISTORY_OBJECT_PATH, address(row, namespace, name).with("at", at), codec::JSON).await
}

/// Turns the value of `flag` into a resourceVersion or an RFC 3339 time.
pub(super) fn point(flag: &str, text: &str, context: &Context) -> Result<String> {
    if text.parse::<u64>().is_ok() { Ok(text.to_owned()) } else { time(flag, text, context) }
}

/// The duration in a flag that also takes a time. There, `15:04:05` is a time of day.
pub(super) fn duration_ago(text: &str) -> Option<std::time::Duration> {
    parse_duration(text).ok().filter(|_| !text.contains(':'))
}

/// Turns a duration before now, a time with or without a zone, or the last such time of day, into an RFC 3339 time.
/// Every flag that takes a time uses it.
pub(super) fn time(flag: &str, text: &str, context: &Context) -> Result<String> {
    let local = || Some(text.parse::<jiff::civil::DateTime>().ok()?.to_zoned(context.zone.clone()).ok()?.timestamp());
    let ago = || context.now().checked_sub(duration_ago(text)?).ok();
    let of_day = || {
        // The parser would accept an offset and ignore it.
        let is_plain = text.bytes().all(|byte| byte.is_ascii_digit() || b":.".contains(&byte));
        let time = text.parse::<jiff::civil::Time>().ok().filter(|_| is_plain)?;
        let now = context.zone.to_datetime(context.now());
        let day = if time <= now.time() { now.date() } else { now.date().yesterday().ok()? };
        context.zone.to_timestamp(day.to_datetime(time)).ok()
    };
    match text.parse::<Timestamp>().ok().or_else(local).or_else(ago).or_else(of_day) {
        Some(time) => Ok(time.to_string()),
        None => {
            fail!(
                "{flag}: {text:?} is neither a duration such as 1h or 2d, nor a time such as 15:04 or 2030-01-02T15:04:05Z"
            )
        }
    }
}

/// One row per change, newest first, each followed by its diff.
fn table(changes: &[Change], args: &HistoryArgs, names_objects: bool, wide: bool) -> String {
    let row = |cells: [&str; 6]| {
        let shown = [true, true, true, true, args.all_namespaces, names_objects];
        let cells: Vec<String> =
            cells.iter().zip(shown).filter(|(_, shown)| *shown).map(|(cell, _)| plain(cell)).collect();
        cells.join("\t") + "\n"
    };
    let mut writer = TabWriter::for_tables();
    let has_header = !args.no_headers && !changes.is_empty();
    if has_header {
        writer.write(&row(["RESOURCEVERSION", "TIME", "USER", "OPERATION", "NAMESPACE", "OBJECT"]));
    }
    for change in changes {
        let operation = match change.operation {
            Operation::Create => "create",
            Operation::Update => "update",
            Operation::Delete => "delete",
        };
        let user = if change.user.is_empty() { "<unknown>" } else { &change.user };
        let namespace = if change.namespace.is_empty() { "<none>" } else { &change.namespace };
        let object = object_name(change);
        writer.write(&row([&change.resource_version, &change.time, user, operation, namespace, &object]));
    }
    // The diffs are added after the alignment, which they would interrupt.
    let diffs = has_header.then(String::new).into_iter().chain(changes.iter().map(|one| diff(&one.diff, wide)));
    writer.flush().lines().zip(diffs).map(|(row, diff)| format!("{row}\n{diff}")).collect()
}

/// The changed object, such as `deployment.apps/web`.
pub(super) fn object_name(change: &Change) -> String {
    plain(&format!("{}/{}", qualified(&change.kind.to_lowercase(), &change.group), change.name))
}

/// One indented line for each changed field.
pub(super) fn diff(fields: &[FieldChange], wide: bool) -> String {
    let mut lines: Vec<String> = fields.iter().flat_map(|field| field_lines(field, wide)).collect();
    if !wide && lines.len() > LINE_LIMIT {
        let more = lines.split_off(LINE_LIMIT).len();
        lines.push(format!("... and {more} more; use -o wide"));
    }
    lines.iter().map(|line| format!("    {}\n", plain(line))).collect()
}

fn field_lines(FieldChange { path, before, after }: &FieldChange, wide: bool) -> Vec<String> {
    let cut = |text: String| match text.char_indices().nth(VALUE_WIDTH).filter(|_| !wide) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    };
    match (before, after) {
        (Value::Null, _) => vec![format!("+ {path}: {}", cut(after.to_string()))],
        (_, Value::Null) => vec![format!("- {path}: {}", cut(before.to_string()))],
        // For a file in a ConfigMap, the changed lines say more than its beginning.
        (Value::String(old), Value::String(new)) if old.contains('\n') && new.contains('\n') => {
            let lines = similar::TextDiff::from_lines(old.as_str(), new.as_str());
            let changed = lines.iter_all_changes().filter(|line| line.tag() != similar::ChangeTag::Equal);
            let changed = changed.map(|line| format!("    {} {}", line.tag(), cut(line.value().trim_end().to_owned())));
            std::iter::once(format!("~ {path}:")).chain(changed).collect()
        }
        _ => vec![format!("~ {path}: {} -> {}", cut(before.to_string()), cut(after.to_string()))],
    }
}

/// Escapes control characters, so that what users wrote cannot forge a row or drive the terminal.
fn plain(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { c.escape_default().to_string() } else { c.to_string() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diffs_follow_their_rows_and_contain_no_control_characters() {
        let field = |path: &str, before, after| FieldChange { path: path.to_owned(), before, after };
        let change = |version: &str, user: &str, operation, diff| Change {
            resource_version: version.to_owned(),
            time: "T".to_owned(),
            user: user.to_owned(),
            operation,
            kind: "ConfigMap".to_owned(),
            name: "c".to_owned(),
            diff,
            ..Change::default()
        };
        let diff = vec![
            field("data.a", json!("1"), json!("2")),
            field("data.b", Value::Null, json!("x".repeat(200))),
            field("data.c", json!("same\nold\n"), json!("same\n\u{1b}new\n")),
        ];
        let changes = [change("9", "ja\nne", Operation::Update, diff), change("7", "", Operation::Create, Vec::new())];
        let args = HistoryArgs {
            resources: vec![],
            since: None,
            all_namespaces: false,
            controllers: None,
            limit: None,
            no_headers: false,
            output: None,
        };
        let expected = [
            "RESOURCEVERSION   TIME   USER        OPERATION   OBJECT",
            r"9                 T      ja\nne      update      configmap/c",
            r#"    ~ data.a: "1" -> "2""#,
            &format!("    + data.b: \"{}...", "x".repeat(VALUE_WIDTH - 1)),
            "    ~ data.c:",
            "        - old",
            r"        + \u{1b}new",
            "7                 T      <unknown>   create      configmap/c",
        ];
        assert_eq!(table(&changes, &args, true, false), expected.join("\n") + "\n");
    }
}
