//! `kubus get`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_get/>.

mod watch;

use super::{history, raw};
use crate::context::{Context, EMPTY_NAME, Query, TABLE_ACCEPT};
use crate::error::{CliError, Result};
use crate::fail;
use crate::manifest::{self, FileArgs};
use crate::printer::{Output, OutputArgs, TableOptions, TablePrinter, sort, table_of};
use crate::resource_args::ResourceArgs;
use crate::selection::{CHUNK_LIMIT, ChunkArgs, SelectorArgs, list_all};
use clap::Args;
use kubus_proto::path::ResourcePath;
use kubus_proto::{KindRow, Reason, codec};
use serde_json::{Value, json};

/// List resources, or print them in a chosen format
#[derive(Args, Clone, Debug)]
pub struct GetArgs {
    /// TYPE[,TYPE] [NAME...] or TYPE/NAME...
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    selectors: SelectorArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    /// Keep watching for changes after the list
    #[arg(short = 'w', long)]
    pub(crate) watch: bool,
    /// Watch for changes without listing first
    #[arg(long)]
    pub(crate) watch_only: bool,
    /// Labels to show as extra columns
    #[arg(short = 'L', long, value_name = "LABEL", value_delimiter = ',')]
    label_columns: Vec<String>,
    /// Show all labels as the last column
    #[arg(long)]
    show_labels: bool,
    /// Prefix each name with its resource type
    #[arg(long)]
    show_kind: bool,
    /// List objects from all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Accepted for compatibility with old kubectl; terminated pods are always shown
    #[arg(short = 'a', long, hide = true)]
    show_all: bool,
    /// Sort by a field, e.g. --sort-by=.metadata.creationTimestamp
    #[arg(long, value_name = "JSONPATH")]
    sort_by: Option<String>,
    /// Omit the header row
    #[arg(long)]
    no_headers: bool,
    /// Succeed even if an object does not exist
    #[arg(long)]
    ignore_not_found: bool,
    /// Get this subresource, e.g. status or scale
    #[arg(long, value_name = "NAME", default_value = "")]
    subresource: String,
    /// Get objects as they were at this resourceVersion or RFC 3339 time, or this long ago, such as 1h
    #[arg(long, value_name = "WHEN", conflicts_with_all = ["watch", "watch_only", "raw", "subresource"])]
    at: Option<String>,
    /// With -w: print the watch event type of each change
    #[arg(long)]
    output_watch_events: bool,
    /// Send a GET request to this API path and print the response
    #[arg(long, value_name = "PATH")]
    raw: Option<String>,
    /// Use the API server's table columns; with =false, print only name and age
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    server_print: bool,
    #[command(flatten)]
    chunks: ChunkArgs,
}

/// The requested objects of one kind: some by name, or all.
struct Group {
    row: &'static KindRow,
    namespace: String,
    names: Vec<String>,
}

/// Runs the command.
pub async fn run(mut args: GetArgs, context: &Context) -> Result<()> {
    if let Some(address) = &args.raw {
        if !args.resources.is_empty() {
            fail!("arguments may not be passed when --raw is specified");
        }
        if args.watch || args.watch_only || !args.selectors.is_empty() {
            fail!("--raw may not be specified with other flags that filter the server request or alter the output");
        }
        return raw::get(address, context).await;
    }
    if args.output_watch_events && !args.watch && !args.watch_only {
        fail!("--output-watch-events option can only be used with --watch or --watch-only");
    }
    let output = args.output.parse()?.with_headers(!args.no_headers);
    let mut errors = Vec::new();
    let (groups, several_kinds) = groups(&args, context, &mut errors).await?;
    args.at = args.at.as_deref().map(|text| history::point("--at", text, context)).transpose()?;
    if args.watch || args.watch_only {
        CliError::all(errors)?;
        return watch::run(&args, context, &output, &groups).await;
    }
    let printed = if output.is_table() {
        tables(&args, context, &output, &groups, several_kinds, &mut errors).await?
    } else {
        objects(&args, context, &output, &groups, &mut errors).await?
    };
    if args.ignore_not_found {
        errors.retain(|error| !error.is(Reason::NotFound));
    }
    if !printed && errors.is_empty() && !args.ignore_not_found {
        let everywhere = args.all_namespaces || !groups.iter().all(|group| group.row.namespaced);
        context.console.error_line(&if everywhere {
            "No resources found".to_owned()
        } else {
            format!("No resources found in {} namespace.", context.namespace())
        });
    }
    CliError::all(errors)
}

async fn groups(args: &GetArgs, context: &Context, errors: &mut Vec<CliError>) -> Result<(Vec<Group>, bool)> {
    let mut groups: Vec<Group> = Vec::new();
    let mut add = |row: &'static KindRow, namespace: String, name: Option<String>| {
        let all = name.is_none();
        match groups.last_mut() {
            Some(last) if std::ptr::eq(last.row, row) && last.namespace == namespace && !all => last.names.extend(name),
            _ => groups.push(Group { row, namespace, names: name.into_iter().collect() }),
        }
    };
    if args.files.is_empty() {
        let named = ResourceArgs::parse(&args.resources, context).await?;
        if named.is_empty() {
            context.console.error_line(
                "You must specify the type of resource to get. Use \"kubus api-resources\" for a complete list of \
                 supported resources.\n",
            );
            fail!("Required resource not specified.\nSee 'kubus get -h' for help and examples");
        }
        if named.has_names() && !args.selectors.is_empty() {
            fail!("name cannot be provided when a selector is specified");
        }
        if named.has_names() && args.all_namespaces {
            fail!("a resource cannot be retrieved by name across all namespaces");
        }
        for arg in named.args {
            let namespace = if args.all_namespaces { String::new() } else { context.namespace_of(arg.row) };
            if arg.name.is_none() && !args.subresource.is_empty() {
                fail!("subresource cannot be used when bulk resources are specified");
            }
            add(arg.row, namespace, arg.name);
        }
    } else {
        if !args.resources.is_empty() {
            fail!("when paths, URLs, or stdin is provided as input, you may not specify resource arguments as well");
        }
        let (manifests, wrong) = manifest::read(&args.files, context).await?;
        errors.extend(wrong);
        for manifest in manifests {
            if !args.selectors.selects(manifest.row, &manifest.object)? {
                continue;
            }
            if manifest.name().is_empty() {
                errors.push(CliError::message(format!("{EMPTY_NAME} in {:?}", manifest.source)));
                continue;
            }
            let namespace = manifest.namespace(context.explicit_namespace.as_deref())?;
            add(manifest.row, namespace, Some(manifest.name().to_owned()));
        }
    }
    let of_several_kinds = groups.iter().any(|group| !std::ptr::eq(group.row, groups[0].row));
    Ok((groups, of_several_kinds || matches!(args.resources.as_slice(), [all] if all == "all")))
}

fn table_options(args: &GetArgs, output: &Output, row: &KindRow, several_kinds: bool) -> TableOptions {
    TableOptions {
        wide: matches!(output, Output::Table { wide: true }),
        namespace: args.all_namespaces && row.namespaced,
        kind: args.show_kind || several_kinds,
        labels: args.show_labels,
        label_columns: args.label_columns.clone(),
        no_headers: args.no_headers,
        events: args.output_watch_events,
    }
}

/// Prints server-rendered tables, and returns whether there was any row.
async fn tables(
    args: &GetArgs,
    context: &Context,
    output: &Output,
    groups: &[Group],
    several_kinds: bool,
    errors: &mut Vec<CliError>,
) -> Result<bool> {
    let mut printed = false;
    for group in groups {
        let mut table = Value::Null;
        if group.names.is_empty() {
            match collection(args, context, group, &args.selectors.query()?, &mut table).await {
                Err(error @ CliError::Api(_)) => errors.push(error),
                read => read?,
            }
        }
        for name in &group.names {
            match named(args, context, group, name, for_table(args, Query::new()), accepted(args)).await {
                Ok(response) => join(&mut table, as_table(args, group.row, response, context)),
                Err(error) => errors.push(error),
            }
        }
        if let (Some(path), Some(Value::Array(rows))) = (&args.sort_by, table.get_mut("rows")) {
            sort::sort_rows(rows, path)?;
        }
        let mut printer = TablePrinter::new(group.row, table_options(args, output, group.row, several_kinds));
        printer.add(&table);
        let text = printer.flush();
        if !text.is_empty() {
            // Separate tables by a blank line, unless they have no headers.
            context.console.print(&if printed && !args.no_headers { format!("\n{text}") } else { text });
            printed = true;
        }
    }
    Ok(printed)
}

/// Gets one object of a group. An earlier version always comes as an object, never as a Table.
async fn named(
    args: &GetArgs,
    context: &Context,
    group: &Group,
    name: &str,
    query: Query,
    accept: &str,
) -> Result<Value> {
    match &args.at {
        Some(at) => history::get_at(group.row, &group.namespace, name, at, context).await,
        None => {
            context
                .get_path(&ResourcePath::of(group.row, &group.namespace, name, &args.subresource), query, accept)
                .await
        }
    }
}

/// The query of a table request. Sorting needs the full objects to be included in the rows.
fn for_table(args: &GetArgs, query: Query) -> Query {
    query.with("includeObject", if args.sort_by.is_some() { "Object" } else { "" })
}

/// The `Accept` header for a table request.
fn accepted(args: &GetArgs) -> &'static str {
    if args.server_print { TABLE_ACCEPT } else { codec::JSON }
}

/// Reads all pages of a group's table. Rows that were read before an error stay in `table`.
async fn collection(args: &GetArgs, context: &Context, group: &Group, query: &Query, table: &mut Value) -> Result<()> {
    if let Some(at) = &args.at {
        let list = history::list_at(group.row, &group.namespace, query.clone(), at, context).await?;
        join(table, as_table(args, group.row, list, context));
        return Ok(());
    }
    let path = ResourcePath::of(group.row, &group.namespace, "", "");
    let chunk_size = args.chunks.chunk_size;
    let limit = if chunk_size == 0 { String::new() } else { chunk_size.to_string() };
    let mut token = String::new();
    for _ in 0..CHUNK_LIMIT {
        let page = for_table(args, query.clone()).with("limit", &limit).with("continue", &token);
        let response = context.get_path(&path, page, accepted(args)).await?;
        token = response["metadata"]["continue"].as_str().unwrap_or_default().to_owned();
        join(table, as_table(args, group.row, response, context));
        if token.is_empty() {
            return Ok(());
        }
    }
    fail!("listing {} exceeded the page limit; use a larger --chunk-size or a selector", group.row.plural)
}

/// Appends the rows of another table of the same kind.
fn join(table: &mut Value, mut other: Value) {
    if table.is_null() {
        *table = other;
    } else if let (Some(rows), Value::Array(more)) = (table["rows"].as_array_mut(), other["rows"].take()) {
        rows.extend(more);
    }
}

/// Converts a response to a Table. A server without table support for the kind sends the objects themselves.
fn as_table(args: &GetArgs, row: &KindRow, response: Value, context: &Context) -> Value {
    if response["kind"] == "Table" {
        return response;
    }
    let metadata = &response["metadata"];
    if let Some(items) = response["items"].as_array() {
        let mut table = printed_here(args, row, items, context);
        table["metadata"] = metadata.clone();
        return table;
    }
    let objects = std::slice::from_ref(&response);
    if response["kind"].as_str().is_none_or(|kind| kind == row.kind) {
        return printed_here(args, row, objects, context);
    }
    // A subresource of another kind (Scale) has only the common columns.
    common_columns(objects, context)
}

/// Builds a Table on the client.
fn printed_here(args: &GetArgs, row: &KindRow, objects: &[Value], context: &Context) -> Value {
    if args.server_print { table_of(row, objects, context.now()) } else { common_columns(objects, context) }
}

/// A Table with the columns that every kind has.
fn common_columns(objects: &[Value], context: &Context) -> Value {
    let row = |object: &Value| {
        let metadata = &object["metadata"];
        let age = kubus_proto::duration::age(metadata["creationTimestamp"].as_str(), context.now());
        json!({"cells": [metadata["name"], age], "object": object})
    };
    let rows: Vec<Value> = objects.iter().map(row).collect();
    json!({"columnDefinitions": [{"name": "Name", "format": "name"}, {"name": "Age"}], "rows": rows})
}

/// Prints whole objects, and returns whether anything was printed.
async fn objects(
    args: &GetArgs,
    context: &Context,
    output: &Output,
    groups: &[Group],
    errors: &mut Vec<CliError>,
) -> Result<bool> {
    let mut found: Vec<Value> = Vec::new();
    let mut is_list = groups.len() > 1;
    for group in groups {
        is_list |= group.names.len() != 1;
        if group.names.is_empty() {
            let query = args.selectors.query()?;
            let (row, namespace) = (group.row, &group.namespace);
            let items = match &args.at {
                Some(at) => history::list_at(row, namespace, query, at, context)
                    .await
                    .map(|mut list| list["items"].as_array_mut().map(std::mem::take).unwrap_or_default()),
                None => list_all(context, row, namespace, query, args.chunks.chunk_size).await.map(|list| list.items),
            };
            match items {
                Ok(items) => found.extend(items),
                Err(error @ CliError::Api(_)) => errors.push(error),
                Err(error) => return Err(error),
            }
        }
        for name in &group.names {
            match named(args, context, group, name, Query::new(), codec::JSON).await {
                Ok(object) => found.push(object),
                Err(error) => errors.push(error),
            }
        }
    }
    if let Some(path) = &args.sort_by {
        sort::sort_by(&mut found, path)?;
    }
    let objects: Vec<Value> = found.into_iter().map(|object| args.output.shown(object)).collect();
    if !is_list {
        return Ok(match objects.first() {
            Some(object) => {
                context.console.print(&output.render(object)?);
                true
            }
            None => false,
        });
    }
    if objects.is_empty() && (args.ignore_not_found || matches!(output, Output::Name) || !errors.is_empty()) {
        return Ok(false);
    }
    let list = json!({"apiVersion": "v1", "kind": "List", "metadata": {"resourceVersion": ""}, "items": objects});
    context.console.print(&output.render(&list)?);
    Ok(true)
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;
    use serde_json::{Value, json};

    fn map(name: &str, size: &str) -> Value {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"size": size}, "metadata": {
            "name": name, "namespace": "default", "labels": {"of": name}, "creationTimestamp": "2022-09-27T09:17:09Z"}})
    }

    #[tokio::test]
    async fn sorted_tables_are_the_servers_too() {
        let server = FakeServer::with(&[map("a", "10"), map("b", "9"), map("c", "9")]);
        let expected = "NAME   DATA   AGE   OF\nb      1      24h   b\nc      1      24h   c\na      1      24h   a\n";
        for line in ["get cm --sort-by=.data.size -L of", "get cm a b c --sort-by={.data.size} -L of"] {
            let outcome = server.run(line).await;
            assert_eq!(outcome.out, expected, "{line}: {}", outcome.err);
        }
        let outcome = server.run("get cm --sort-by=.nope").await;
        assert_eq!(outcome.err, "error: couldn't find any field with path \".nope\" in the list of objects\n");
    }

    #[tokio::test]
    async fn without_the_servers_columns_there_are_name_and_age() {
        let server = FakeServer::with(&[map("a", "1"), map("b", "2")]);
        for (line, expected) in [
            ("get cm --server-print=false", "NAME   AGE\na      24h\nb      24h\n"),
            ("get cm b --server-print=false -L of", "NAME   AGE   OF\nb      24h   b\n"),
            ("get cm b --server-print", "NAME   DATA   AGE\nb      1      24h\n"),
        ] {
            let outcome = server.run(line).await;
            assert_eq!((outcome.out.as_str(), outcome.err.as_str()), (expected, ""), "{line}");
        }
    }

    #[tokio::test]
    async fn of_files_only_what_is_selected_is_shown() {
        let server = FakeServer::with(&[map("a", "1"), map("b", "2")]);
        let list = json!({"apiVersion": "v1", "kind": "List", "items": [map("a", "1"), map("b", "2")]}).to_string();
        let outcome = server.run_with_input(&["get", "-f", "-", "-l", "of=b", "-o", "name"], &list).await;
        assert_eq!((outcome.out.as_str(), outcome.err.as_str()), ("configmap/b\n", ""));
    }
}
