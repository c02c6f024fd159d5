//! Uploads the missing chunks to one node, and waits until the nodes have loaded an image.

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::stream::{self, StreamExt};
use kubus_api::image::{ClusterImageSpec, ImageNode};
use kubus_host::step;
use kubus_images::loaded::{Spool, pack};
use kubus_os::retry::Backoff;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, Reason, codec};
use kubus_telemetry::{IMAGES_PATH, ImageQuery, ImageRequest, ImageResponse};
use std::time::Duration;

const DIGESTS_PER_QUERY: usize = 512;
const CHUNKS_IN_FLIGHT: usize = 4;
/// Nodes that are tried for the upload.
const RECEIVERS_LIMIT: usize = 3;
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
/// How long one request is repeated.
const RETRY_TIMEOUT: Duration = Duration::from_secs(45);

fn message(error: impl ToString) -> CliError {
    CliError::message(error.to_string())
}

/// An error as a part of another's text.
pub fn cause(error: CliError) -> String {
    match error {
        CliError::Message(text) => text,
        CliError::Api(error) => error.message,
        other => other.to_string(),
    }
}

fn is_transient(error: &CliError) -> bool {
    let reasons = [Reason::Conflict, Reason::ServiceUnavailable, Reason::Timeout, Reason::TooManyRequests];
    matches!(error, CliError::Connection(_)) || reasons.into_iter().any(|reason| error.is(reason))
}

async fn send(node: &ImageNode, query: ImageQuery, context: &Context) -> Result<ImageResponse> {
    let mut request = ApiRequest::new(Method::Post, IMAGES_PATH);
    request.body = codec::encode(&ImageRequest { node: node.name.clone(), query }).map_err(message)?.into();
    let mut delays = RETRY.within(if node.is_ready { RETRY_TIMEOUT } else { Duration::ZERO });
    let response = loop {
        request.id = kubus_proto::rng::uuid();
        match (context.send_and_decode(request.clone()).await, delays.next()) {
            (Err(error), Some(delay)) if is_transient(&error) => tokio::time::sleep(delay).await,
            (response, _) => break response?,
        }
    };
    let mut response: ImageResponse = serde_json::from_value(response).map_err(message)?;
    response.error.take().map_or(Ok(response), |error| Err(message(error)))
}

/// Fails if the user may not upload. A node's own faults show later.
pub async fn check_permission(node: &ImageNode, context: &Context) -> Result<()> {
    let mut without_retries = node.clone();
    without_retries.is_ready = false;
    match send(&without_retries, ImageQuery::Missing { digests: Vec::new() }, context).await {
        Err(error) if error.is(Reason::Forbidden) => Err(error),
        _ => Ok(()),
    }
}

/// Returns the name of a node that has all `chunks` afterwards.
pub async fn upload(nodes: &[ImageNode], chunks: &[String], spool: &Spool, context: &Context) -> Result<String> {
    for node in nodes.iter().take(RECEIVERS_LIMIT) {
        match upload_to(node, chunks, spool, context).await {
            Ok(()) => return Ok(node.name.clone()),
            Err(error @ CliError::Connection(_)) => return Err(error),
            Err(error) => context.console.warn(&format!("cannot upload to {}: {}", node.name, cause(error))),
        }
    }
    fail!("no node took the upload, and no image was changed; the same command continues it");
}

async fn upload_to(node: &ImageNode, chunks: &[String], spool: &Spool, context: &Context) -> Result<()> {
    let progress = step(format!("Uploading to {}", node.name));
    let mut missing = Vec::new();
    for digests in chunks.chunks(DIGESTS_PER_QUERY) {
        missing.extend(send(node, ImageQuery::Missing { digests: digests.to_vec() }, context).await?.missing);
    }
    let count = missing.len();
    let put = |digest: String| async move {
        let data = STANDARD.encode(spool.read(&digest).and_then(|chunk| pack(&chunk)).map_err(message)?);
        let bytes = data.len();
        send(node, ImageQuery::Put { digest, data }, context).await.map(|_| bytes)
    };
    let mut uploads = stream::iter(missing).map(put).buffer_unordered(CHUNKS_IN_FLIGHT).enumerate();
    let mut sent_bytes = 0;
    while let Some((done, bytes)) = uploads.next().await {
        sent_bytes += bytes?;
        progress.update(&format!("{}%", 100 * done / count));
    }
    progress.done(format!(
        "Uploaded {:.1} MB to {}: {count} of {} chunks",
        sent_bytes as f64 / 1e6,
        node.name,
        chunks.len()
    ));
    Ok(())
}

/// Returns when the node's Docker daemon has the image.
pub async fn load_on(node: &ImageNode, spec: &ClusterImageSpec, context: &Context) -> Result<()> {
    if !spec.platforms.contains_key(&node.architecture) {
        let built_for = Vec::from_iter(spec.platforms.keys().cloned()).join(" and ");
        fail!(
            "it is for {built_for}; add a file with the image of `docker build --platform linux/{}`",
            node.architecture
        );
    }
    let query = ImageQuery::Load { image: spec.image.clone(), loaded_at: spec.loaded_at.clone() };
    // The node delays each response, and has deadlines for its transfers and for Docker.
    while send(node, query.clone(), context).await?.is_loading {}
    Ok(())
}
