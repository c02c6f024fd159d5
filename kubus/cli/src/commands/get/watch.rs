//! `kubus get --watch`: lists objects, then prints each change.

use super::{GetArgs, Group, collection, printed_here, table_options};
use crate::context::{Context, Query};
use crate::error::Result;
use crate::fail;
use crate::printer::{Output, TablePrinter};
use crate::selection::list_all;
use crate::server::Watched;
use futures::StreamExt;
use kubus_client::backoff::WatchBackoff;
use kubus_proto::path::ResourcePath;
use kubus_proto::{KindRow, Reason};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of watches in a row that end early without a change.
const RESTART_LIMIT: usize = 20;
/// A watch that lasts this long has worked, even without a change.
const HEALTHY_DURATION: Duration = Duration::from_secs(10);

/// Prints the current objects (unless `--watch-only`) and then each change.
pub(super) async fn run(args: &GetArgs, context: &Context, output: &Output, groups: &[Group]) -> Result<()> {
    let [group] = groups else { fail!("you may only specify a single resource type") };
    let mut query = args.selectors.query()?;
    match group.names.as_slice() {
        [] => {}
        [name] => {
            // A missing object is an error, as it is without a watch.
            context.get(group.row, &group.namespace, name).await?;
            query = Query::new().with("fieldSelector", format!("metadata.name={name}"));
        }
        _ => fail!("you may only watch one object, or all objects of one resource type"),
    }
    let printer = TablePrinter::new(group.row, table_options(args, output, group.row, false));
    let mut watcher = ChangePrinter { args, context, output, printer };
    let mut version = watcher.list(group, &query, "ADDED", |_| !args.watch_only).await?;
    let path = ResourcePath::of(group.row, &group.namespace, "", "");
    let mut delays = WatchBackoff::default().take(RESTART_LIMIT);
    loop {
        let (started, from) = (Instant::now(), version.clone());
        let watched = query.clone().with("watch", "true").with("resourceVersion", &version).into_string();
        match watcher.follow(&path, watched, &mut version).await {
            Err(error) if error.is(Reason::Expired) || error.is(Reason::Gone) => {
                // The resourceVersion was compacted: list again, and print the objects that changed since.
                let revision = |text: Option<&str>| text.and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
                let seen = revision(Some(version.as_str()));
                let is_newer = |metadata: &Value| revision(metadata["resourceVersion"].as_str()) > seen;
                version = watcher.list(group, &query, "MODIFIED", is_newer).await?;
            }
            result => result?,
        }
        if context.console.is_closed() {
            return Ok(());
        }
        if version != from || started.elapsed() >= HEALTHY_DURATION {
            delays = WatchBackoff::default().take(RESTART_LIMIT);
        }
        let Some(delay) = delays.next() else {
            fail!("the watch was closed {RESTART_LIMIT} times in a row; check the cluster with `kubus status`");
        };
        tokio::time::sleep(delay).await;
    }
}

/// Prints watched objects as table rows or in the chosen output format.
struct ChangePrinter<'a> {
    args: &'a GetArgs,
    context: &'a Context,
    output: &'a Output,
    printer: TablePrinter,
}

impl ChangePrinter<'_> {
    /// Lists and prints the objects whose metadata `is_wanted`. Returns the resourceVersion to watch from.
    async fn list(
        &mut self,
        group: &Group,
        query: &Query,
        event: &str,
        is_wanted: impl Fn(&Value) -> bool,
    ) -> Result<String> {
        if !self.output.is_table() {
            let chunk_size = self.args.chunks.chunk_size;
            let mut list = list_all(self.context, group.row, &group.namespace, query.clone(), chunk_size).await?;
            list.items.retain(|object| is_wanted(&object["metadata"]));
            self.print_objects(group.row, &list.items, event)?;
            return Ok(list.resource_version);
        }
        let mut table = Value::Null;
        collection(self.args, self.context, group, query, &mut table).await?;
        if let Some(rows) = table["rows"].as_array_mut() {
            rows.retain(|row| is_wanted(&row["object"]["metadata"]));
        }
        self.print(&table, event);
        Ok(table["metadata"]["resourceVersion"].as_str().unwrap_or_default().to_owned())
    }

    /// Prints changes until the watch ends, and keeps `version` at the last one's resourceVersion.
    async fn follow(&mut self, path: &str, query: String, version: &mut String) -> Result<()> {
        let Watched { row, mut changes } = self.context.server.watch(path.to_owned(), query).await?;
        while let Some(change) = changes.next().await {
            let change = change?;
            if let Some(revision) = change.object["metadata"]["resourceVersion"].as_str() {
                revision.clone_into(version);
            }
            self.print_objects(row, &[change.object], &format!("{:?}", change.change).to_uppercase())?;
            if self.context.console.is_closed() {
                break;
            }
        }
        Ok(())
    }

    fn print_objects(&mut self, row: &KindRow, objects: &[Value], event: &str) -> Result<()> {
        if self.output.is_table() {
            self.print(&printed_here(self.args, row, objects, self.context), event);
            return Ok(());
        }
        for object in objects {
            let mut object = self.args.output.shown(object.clone());
            if self.args.output_watch_events {
                object = json!({"type": event, "object": object});
            }
            let separator = if matches!(self.output, Output::Yaml) { "---\n" } else { "" };
            self.context.console.print(&format!("{separator}{}", self.output.render(&object)?));
        }
        Ok(())
    }

    fn print(&mut self, table: &Value, event: &str) {
        self.printer.set_event(event);
        self.printer.add(table);
        self.context.console.print(&self.printer.flush());
    }
}
