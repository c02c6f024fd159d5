//! Reads a container's log from Docker's files. When the API follows a log across a rotation, it repeats and drops lines
//! without saying so.

mod changes;
mod entries;
mod reader;

pub(super) use changes::Changes;

use super::{DockerRuntime, failure};
use crate::{LogQuery, Output, RuntimeError};
use bollard::errors::Error;
use bollard::query_parameters::WaitContainerOptions;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use reader::Reader;
use std::time::Duration;

/// The pause after new lines, in which a busy log collects more.
const READ_PAUSE: Duration = Duration::from_millis(25);

async fn open(runtime: &DockerRuntime, id: &str, query: &LogQuery) -> Option<Reader> {
    let container = runtime.directories.get(&runtime.docker).await.ok()?.pop()?.join("containers").join(id);
    let (own_id, own_query) = (id.to_owned(), query.clone());
    tokio::task::spawn_blocking(move || Reader::open(&container, &own_id, &own_query)).await.ok()?
}

/// Whether the log has as many files as Docker keeps.
pub(super) async fn is_full(runtime: &DockerRuntime, id: &str) -> bool {
    let Some((_, kept)) = runtime.settings.log_rotation else { return false };
    let files = open(runtime, id, &LogQuery::default()).await.map_or(0, |reader| reader.files_left());
    files > 1 && files >= kept as usize
}

/// `None` if the agent cannot read the files.
pub(super) async fn read(
    runtime: &DockerRuntime,
    id: &str,
    query: &LogQuery,
) -> Option<BoxStream<'static, Result<Output, RuntimeError>>> {
    let reader = open(runtime, id, query).await?;
    let exit = query.follow.then(|| exit(runtime.clone(), id.to_owned()).boxed());
    let follower = Follower { changes: runtime.log_changes.clone(), exit, next: Next::Read };
    let batches = stream::try_unfold((follower, reader), |(follower, reader)| follower.step(reader));
    Some(batches.map_ok(|outputs| stream::iter(outputs).map(Ok)).try_flatten().boxed())
}

/// Completes when the container does not run. Docker has written its whole log by then.
async fn exit(runtime: DockerRuntime, id: String) -> Result<(), RuntimeError> {
    match runtime.docker.wait_container(&id, None::<WaitContainerOptions>).next().await {
        Some(Ok(_) | Err(Error::DockerContainerWaitError { .. })) | None => Ok(()),
        Some(Err(error)) if super::is_missing(&error) => Ok(()),
        Some(Err(error)) => Err(failure(&id, error)),
    }
}

/// What precedes the next read.
enum Next {
    Read,
    Pause,
    Watch,
    Wait(BoxFuture<'static, ()>),
    End,
}

struct Follower {
    changes: Changes,
    /// `None` if the log cannot grow, or is not followed.
    exit: Option<BoxFuture<'static, Result<(), RuntimeError>>>,
    next: Next,
}

impl Follower {
    async fn step(mut self, mut reader: Reader) -> Result<Option<(Vec<Output>, (Self, Reader))>, RuntimeError> {
        let mut change = None;
        match (std::mem::replace(&mut self.next, Next::Read), &mut self.exit) {
            (Next::End, _) => return Ok(None),
            (Next::Pause, _) => tokio::time::sleep(READ_PAUSE).await,
            // Lines may have come before the watch, so one more read follows.
            (Next::Watch, _) => change = Some(self.changes.next(reader.directory()).boxed()),
            (Next::Wait(change), Some(exit)) => tokio::select! {
                () = change => {}
                exited = exit => {
                    exited?;
                    self.exit = None;
                }
            },
            (Next::Read | Next::Wait(_), _) => {}
        }
        let read = tokio::task::spawn_blocking(move || reader.step().map(|step| (step, reader))).await;
        let ((outputs, is_at_end), reader) = read
            .unwrap_or_else(|error| Err(error.into()))
            .map_err(|error| RuntimeError::Refused(format!("cannot read the log: {error}")))?;
        self.next = match change {
            _ if !is_at_end => Next::Read,
            _ if self.exit.is_none() => Next::End,
            _ if !outputs.is_empty() => Next::Pause,
            Some(change) => Next::Wait(change),
            None => Next::Watch,
        };
        Ok(Some((outputs, (self, reader))))
    }
}
