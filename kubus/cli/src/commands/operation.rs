//! Creates the objects that give Kubus' controllers work, and follows their progress.

use crate::context::{Context, Query};
use crate::error::{CliError, Result};
use crate::fail;
use kubus_api::Phase;
use kubus_api::volume_operation::{VolumeOperation, VolumeOperationSpec};
use kubus_host::step;
use kubus_os::retry::Backoff;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, Reason, codec};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::{Duration, Instant};

const POLL: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(500));
/// How long the API may be unavailable before a command stops following.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(120);
/// After this long, a command says that no controller has started its operation.
const START_WARNING_DELAY: Duration = Duration::from_secs(30);

pub async fn create<T: Serialize + DeserializeOwned>(collection: &str, object: &T, context: &Context) -> Result<T> {
    let mut request = ApiRequest::new(Method::Post, collection);
    request.content_type = codec::JSON.to_owned();
    request.body = codec::encode(&json!(object)).map_err(|error| CliError::message(error.to_string()))?.into();
    serde_json::from_value(context.send_and_decode(request).await?)
        .map_err(|error| CliError::message(format!("cannot decode the API server's response: {error}")))
}

pub async fn list<T: DeserializeOwned>(collection: &str, context: &Context) -> Result<Vec<T>> {
    #[derive(Deserialize)]
    struct List<T> {
        items: Vec<T>,
    }
    match context.get_typed::<List<T>>(collection, Query::new()).await {
        Err(error) if error.is(Reason::NotFound) => {
            fail!("the cluster's release is older than this command; see: kubus upgrade --help")
        }
        listed => Ok(listed?.items),
    }
}

/// Reads the object at `path` until `is_done`. The work outlasts a control plane, and so does this.
pub async fn follow<T: DeserializeOwned>(
    path: &str,
    context: &Context,
    mut is_done: impl FnMut(&T) -> Result<bool>,
) -> Result<T> {
    let mut last_response = Instant::now();
    let mut delay = POLL.first;
    loop {
        match context.get_typed(path, Query::new()).await {
            Ok(object) if is_done(&object)? => return Ok(object),
            Ok(_) => last_response = Instant::now(),
            Err(error) if error.is(Reason::NotFound) => {
                fail!("{} was deleted, which cancels it", path.rsplit('/').next().unwrap_or(path))
            }
            Err(error) if is_outage(&error) && last_response.elapsed() < OUTAGE_TIMEOUT => {}
            Err(error) => return Err(error),
        }
        tokio::time::sleep(delay).await;
        delay = POLL.after(delay);
    }
}

fn is_outage(error: &CliError) -> bool {
    let reasons = [Reason::ServiceUnavailable, Reason::Timeout, Reason::TooManyRequests, Reason::InternalError];
    matches!(error, CliError::Connection(_)) || reasons.into_iter().any(|reason| error.is(reason))
}

/// Whether the operation is still on its way to changing something.
pub fn is_active(operation: &VolumeOperation) -> bool {
    !(operation.status.phase.is_finished() || operation.is_deleted() || operation.spec.cancel || operation.spec.dry_run)
}

/// Creates the operation, or returns the active one with the same request.
pub async fn start(operation: VolumeOperation, context: &Context) -> Result<VolumeOperation> {
    let collection = VolumeOperation::collection_path(operation.namespace());
    let mut active: Vec<VolumeOperation> = list(&collection, context).await?;
    let is_same =
        |other: &VolumeOperation| VolumeOperationSpec { author: None, ..other.spec.clone() } == operation.spec;
    let shares_claim =
        |other: &VolumeOperation| other.spec.locked_claims().any(|claim| operation.spec.claims.contains(claim));
    active.retain(|other| is_active(other) && (is_same(other) || shares_claim(other)));
    // A different request in the claim's queue would otherwise have the last word.
    if active.iter().all(is_same)
        && let Some(running) = active.pop()
    {
        context.console.error_line(&format!("Following volumeoperation/{}, which is under way", running.name()));
        return Ok(running);
    }
    create(&collection, &operation, context).await
}

/// Prints the operation's log until it has finished, and fails unless it has succeeded.
pub async fn finish(started: &VolumeOperation, context: &Context) -> Result<()> {
    let title = format!("volumeoperation/{}", started.name());
    let began = Instant::now();
    let mut spinner = None;
    let mut printed_lines = 0;
    let mut printed_wait = String::new();
    let show = |operation: &VolumeOperation| {
        let status = &operation.status;
        let is_ignored =
            status.phase == Phase::Pending && status.message.is_empty() && began.elapsed() > START_WARNING_DELAY;
        let message =
            if is_ignored { "Waiting for a control plane to start it; see: kubus status" } else { &status.message };
        let is_new_wait = message.starts_with("Waiting") && message != printed_wait;
        for line in status.log.iter().skip(printed_lines).map(String::as_str).chain(is_new_wait.then_some(message)) {
            spinner = None;
            context.console.error_line(line);
        }
        printed_lines = status.log.len();
        if is_new_wait {
            message.clone_into(&mut printed_wait);
        }
        let detail = if message.is_empty() { "it continues if you interrupt this" } else { message };
        spinner.get_or_insert_with(|| step(title.as_str())).update(detail);
        Ok(status.phase.is_finished())
    };
    let finished: VolumeOperation = follow(&started.path(), context, show).await?;
    if finished.spec.dry_run {
        // Otherwise the controller deletes it.
        _ = context.send(ApiRequest::new(Method::Delete, finished.path())).await;
    }
    outcome(finished)
}

/// The result of a finished operation.
pub fn outcome(finished: VolumeOperation) -> Result<()> {
    if finished.status.phase == Phase::Succeeded { Ok(()) } else { Err(CliError::Message(finished.status.message)) }
}
