//! What makes a node load images besides its pods: the queries of `kubus image load`, and a periodic list.

use super::LoadedImages;
use super::plan::Trigger;
use crate::pod::context::Context;
use anyhow::{Context as _, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::{BoxFuture, FutureExt, Shared};
use futures::stream::{self, StreamExt};
use kubus_telemetry::{ImageQuery, ImageResponse, NodeError};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

const LIST_INTERVAL: Duration = Duration::from_secs(60);
const IMAGES_IN_FLIGHT: usize = 2;
const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);
/// A chunk that no image needs stays this long after its last use, because its upload may be in progress.
const UNUSED_RETENTION: Duration = Duration::from_secs(6 * 3_600);
/// How long a query waits for a load. A client on NATS sends its request again soon afterwards.
const RESULT_WAIT: Duration = Duration::from_secs(1);

/// A load that a command waits for. It goes on without the command.
#[derive(Clone)]
pub(super) struct Job {
    loaded_at: String,
    result: Shared<BoxFuture<'static, Result<(), String>>>,
}

/// Never returns.
pub(crate) async fn follow(context: Arc<Context>) {
    let Some(images) = context.images.loaded() else { return std::future::pending().await };
    tokio::join!(synchronize(&context, images), super::hidden::follow(&context, images));
}

/// Gets the images that were loaded while the node was absent, and removes unused chunks.
async fn synchronize(context: &Context, images: &LoadedImages) {
    let mut next_sweep = Instant::now();
    loop {
        match images.refresh().await {
            Ok(()) => {
                let names: Vec<String> = images.state().wanted.keys().cloned().collect();
                stream::iter(names).for_each_concurrent(IMAGES_IN_FLIGHT, |name| catch_up(context, images, name)).await;
                if Instant::now() >= next_sweep {
                    next_sweep = Instant::now() + SWEEP_INTERVAL;
                    sweep(images).await;
                }
            }
            Err(error) => tracing::debug!("{error:#}"),
        }
        tokio::time::sleep(LIST_INTERVAL).await;
    }
}

async fn catch_up(context: &Context, images: &LoadedImages, name: String) {
    if let Err(error) = images.ensure(&name, Trigger::Sync, context.images.pulled()).await {
        let message = format!("Cannot get the loaded image {name:?}: {error:#}");
        context.recorder.record_node(&images.node, true, "ImageLoadFailed", message);
    }
}

async fn sweep(images: &LoadedImages) {
    let manifests: Vec<Vec<String>> = {
        let state = images.state();
        // A replaced image stays until this node has its successor.
        let specs = state.wanted.values().chain(state.records.values().map(|record| &record.spec));
        specs.flat_map(|spec| spec.platforms.values()).map(|platform| platform.manifest.clone()).collect()
    };
    if let Err(error) = images.on_disk(move |store| store.sweep(&manifests, SystemTime::now() - UNUSED_RETENTION)).await
    {
        tracing::warn!(%error, "cannot remove the unused chunks of loaded images");
    }
}

/// Responds to a query that an API server has authorized.
pub(crate) async fn respond(context: Arc<Context>, query: ImageQuery) -> Result<ImageResponse, NodeError> {
    let failed = |error| ImageResponse { error: Some(format!("{error:#}")), ..ImageResponse::default() };
    Ok(execute(&context, query).await.unwrap_or_else(failed))
}

fn images_of(context: &Context) -> anyhow::Result<&LoadedImages> {
    context.images.loaded().context("a simulated node stores no images")
}

async fn execute(context: &Arc<Context>, query: ImageQuery) -> anyhow::Result<ImageResponse> {
    let images = images_of(context)?;
    let mut response = ImageResponse::default();
    match query {
        ImageQuery::Missing { digests } => {
            response.missing = images.on_disk(move |store| store.missing(digests)).await?
        }
        ImageQuery::Put { digest, data } => images.put(digest, data).await?,
        ImageQuery::Get { digest } => {
            response.data = images.on_disk(move |store| Ok(STANDARD.encode(store.read(&digest)?.0))).await?
        }
        ImageQuery::Load { image, loaded_at } => {
            let running = images.state().jobs.get(&image).filter(|job| job.loaded_at == loaded_at).cloned();
            let job = running.unwrap_or_else(|| start(context.clone(), image.clone(), loaded_at));
            images.state().jobs.insert(image, job.clone());
            match tokio::time::timeout(RESULT_WAIT, job.result).await {
                Ok(result) => response.error = result.err(),
                Err(_) => response.is_loading = true,
            }
        }
    }
    Ok(response)
}

fn start(context: Arc<Context>, name: String, loaded_at: String) -> Job {
    let loading = tokio::spawn(load(context, name, loaded_at.clone()));
    let result =
        loading.map(|joined| joined.unwrap_or_else(|error| Err(error.into())).map_err(|error| format!("{error:#}")));
    Job { loaded_at, result: result.boxed().shared() }
}

async fn load(context: Arc<Context>, name: String, loaded_at: String) -> anyhow::Result<()> {
    let images = images_of(&context)?;
    images.refresh().await?;
    images.ensure(&name, Trigger::Sync, context.images.pulled()).await?;
    let is_current = images.state().records.get(&name).is_some_and(|record| record.spec.loaded_at == loaded_at);
    ensure!(is_current, "another command has replaced or removed the image meanwhile");
    Ok(())
}
