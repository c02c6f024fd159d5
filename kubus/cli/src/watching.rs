//! Waits for conditions on objects by watching them.

use crate::context::{Context, Query};
use crate::error::{CliError, Result};
use crate::fail;
use futures::StreamExt;
use kubus_proto::event::ChangeType;
use kubus_proto::path::ResourcePath;
use kubus_proto::{KindRow, Reason};
use serde_json::Value;
use std::time::Duration;

pub use kubus_formats::parse_duration;

/// Maximum number of times that a watch is restarted.
const RESTART_LIMIT: usize = 1_000;
/// Delay before a watch is restarted.
const RESTART_PAUSE: Duration = Duration::from_millis(200);

/// Waits until `done` returns true for the object (`None` once it is deleted), and returns its last state. Fails with
/// the message `timed_out` after `timeout`.
pub async fn wait_until(
    context: &Context,
    row: &KindRow,
    namespace: &str,
    name: &str,
    timeout: Option<Duration>,
    timed_out: &str,
    mut done: impl FnMut(Option<&Value>) -> Result<bool>,
) -> Result<Option<Value>> {
    let waiting = async {
        // A current resourceVersion to watch from, for when the object's own has been compacted.
        let mut known = String::new();
        for _ in 0..RESTART_LIMIT {
            let now = match context.get(row, namespace, name).await {
                Ok(object) => Some(object),
                Err(error) if error.is(Reason::NotFound) => None,
                Err(error) => return Err(error),
            };
            if done(now.as_ref())? {
                return Ok(now);
            }
            let version = now.as_ref().and_then(|o| o["metadata"]["resourceVersion"].as_str()).unwrap_or_default();
            let from = std::mem::take(&mut known);
            let query = Query::new()
                .with("watch", "true")
                .with("fieldSelector", format!("metadata.name={name}"))
                .with("resourceVersion", if from.is_empty() { version } else { from.as_str() });
            let path = ResourcePath::of(row, namespace, "", "");
            let mut changes = match context.server.watch(path, query.into_string()).await {
                Ok(watched) => watched.changes,
                Err(CliError::Api(error)) if matches!(error.reason, Reason::Expired | Reason::Gone) => continue,
                Err(error) => return Err(error),
            };
            while let Some(change) = changes.next().await {
                let change = match change {
                    Ok(change) => change,
                    Err(error) => {
                        if error.is(Reason::Expired) || error.is(Reason::Gone) {
                            known = revision(context, row, namespace, name).await;
                        }
                        // After a watch error (a new leader, a gap), start again from the current state.
                        break;
                    }
                };
                let object = (change.change != ChangeType::Deleted).then_some(change.object);
                if done(object.as_ref())? {
                    return Ok(object);
                }
            }
            tokio::time::sleep(RESTART_PAUSE).await;
        }
        fail!("{timed_out}")
    };
    match timeout {
        Some(timeout) => match tokio::time::timeout(timeout, waiting).await {
            Ok(result) => result,
            Err(_) => fail!("{timed_out}"),
        },
        None => waiting.await,
    }
}

/// The current resourceVersion, from a list of the one object; empty on error.
async fn revision(context: &Context, row: &KindRow, namespace: &str, name: &str) -> String {
    let query = Query::new().with("fieldSelector", format!("metadata.name={name}"));
    let list = context.list(row, namespace, query).await.unwrap_or_default();
    list["metadata"]["resourceVersion"].as_str().unwrap_or_default().to_owned()
}

/// Waits until at least one object matches the query.
pub async fn wait_for_any(context: &Context, row: &KindRow, namespace: &str, query: Query) -> Result<()> {
    for _ in 0..RESTART_LIMIT {
        let list = context.list(row, namespace, query.clone().with("limit", 1)).await?;
        if list["items"].as_array().is_some_and(|items| !items.is_empty()) {
            return Ok(());
        }
        let version = list["metadata"]["resourceVersion"].as_str().unwrap_or_default();
        let query = query.clone().with("watch", "true").with("resourceVersion", version);
        let path = ResourcePath::of(row, namespace, "", "");
        let mut changes = context.server.watch(path, query.into_string()).await?.changes;
        if let Some(Ok(change)) = changes.next().await
            && change.change != ChangeType::Deleted
        {
            return Ok(());
        }
        tokio::time::sleep(RESTART_PAUSE).await;
    }
    fail!("no matching {} found", row.plural)
}
