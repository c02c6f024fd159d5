//! Removes unused images that this node pulled, when their disk fills up or before pods are evicted.

use super::collection::{self, Policy, used_percent, wanted_bytes};
use super::pulled::Pulled;
use crate::pod::context::Context;
use crate::runtime::RuntimeError;
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

/// How often the disk is looked at.
const INTERVAL: Duration = Duration::from_secs(300);
/// Names of sizes, each 1024 times the one before.
const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/// Image garbage collection failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CollectError {
    /// A runtime call failed.
    #[error(transparent)]
    Engine(#[from] RuntimeError),
    /// The disk's capacity is unknown.
    #[error("invalid capacity 0 on image filesystem")]
    Capacity,
    /// Some images could not be removed.
    #[error("wanted to free {wanted} bytes, but freed {freed} bytes space with errors in image deletion: {error}")]
    Removal {
        /// Bytes to free.
        wanted: u64,
        /// Bytes that were freed.
        freed: u64,
        /// The last error.
        error: RuntimeError,
    },
    /// The disk is full of something else.
    #[error(
        "Insufficient free disk space on the node's image filesystem ({percent}% of {capacity} used). Failed to free \
         sufficient space by deleting unused images (freed {freed} bytes). Investigate disk usage, as it could be used \
         by active images, logs, volumes, or other data."
    )]
    Full {
        /// How much is used.
        percent: u64,
        /// Size of the disk.
        capacity: String,
        /// Bytes that were freed.
        freed: u64,
    },
}

impl CollectError {
    /// Reason of the event that tells of it at once.
    fn reason(&self) -> Option<&'static str> {
        match self {
            Self::Capacity => Some("InvalidDiskCapacity"),
            Self::Full { .. } => Some("FreeDiskSpaceFailed"),
            Self::Engine(_) | Self::Removal { .. } => None,
        }
    }
}

/// Runs image garbage collection periodically.
pub async fn run(context: Arc<Context>, policy: Policy) {
    let mut interval = interval_at(Instant::now() + INTERVAL, INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut failed = false;
    loop {
        super::registries::remove_abandoned(&*context.runtime).await;
        interval.tick().await;
        let result = collect(&context, policy).await;
        if let Err(error) = &result {
            tracing::warn!(%error, "image garbage collection failed");
            let reasons = [error.reason(), failed.then_some("ImageGCFailed")];
            for reason in reasons.into_iter().flatten() {
                context.recorder.record_node(&context.node.name, true, reason, error.to_string());
            }
        }
        failed = result.is_err();
    }
}

/// Looks once and removes what must go.
pub async fn collect(context: &Context, policy: Policy) -> Result<(), CollectError> {
    let disk = context.runtime.host().await?.image_disk;
    if disk.capacity_bytes == 0 {
        return Err(CollectError::Capacity);
    }
    // Looked at each time, so that it is known when an image was used last.
    let in_use = in_use(context).await?;
    let Some(wanted) = wanted_bytes(disk, policy) else { return Ok(()) };
    let freed = free(context, policy, &in_use, wanted).await?;
    if freed >= wanted {
        return Ok(());
    }
    Err(CollectError::Full { percent: used_percent(disk), capacity: size(disk.capacity_bytes), freed })
}

/// Removes every image that may go; bytes that were freed.
pub async fn free_all(context: &Context, policy: Policy) -> Result<u64, CollectError> {
    free(context, policy, &in_use(context).await?, u64::MAX).await
}

async fn in_use(context: &Context) -> Result<BTreeSet<String>, RuntimeError> {
    let in_use = context.runtime.images_in_use().await?;
    context.images.pulled().used(in_use.iter().map(String::as_str), Timestamp::now());
    Ok(in_use)
}

async fn free(context: &Context, policy: Policy, in_use: &BTreeSet<String>, wanted: u64) -> Result<u64, CollectError> {
    let images = context.images.pulled().all();
    let (mut freed, mut failure) = (0, None);
    for id in collection::candidates(&images, in_use, policy, Timestamp::now()) {
        if freed >= wanted {
            break;
        }
        let Some(image) = images.get(&id) else { continue };
        match remove(context, &id, image).await {
            Ok(true) => freed += u64::try_from(image.size_bytes).unwrap_or(0),
            Ok(false) => {}
            Err(error) => {
                failure = Some(error);
                continue;
            }
        }
        context.images.forget(&id).await;
    }
    match failure {
        Some(error) if freed < wanted => Err(CollectError::Removal { wanted, freed, error }),
        _ => Ok(freed),
    }
}

/// Removes an image if it is still the one that was pulled. Returns false if it is gone or was retagged.
async fn remove(context: &Context, id: &str, image: &Pulled) -> Result<bool, RuntimeError> {
    for name in context.images.pulled().further_names(id) {
        if context.runtime.image(&name).await?.is_some_and(|found| found.id == id) {
            context.runtime.remove_image(&name).await?;
        }
    }
    let named = context.runtime.image(&image.reference).await?.is_some_and(|found| found.id == id);
    let name = if named { image.reference.as_str() } else { id };
    // Without a name it is left over from a later pull.
    let nameless = !named && context.runtime.image(id).await?.is_some_and(|found| found.reference == id);
    if !named && !nameless {
        return Ok(false);
    }
    tracing::info!(image = %image.reference, %id, "removing an unused image");
    context.runtime.remove_image(name).await?;
    Ok(true)
}

/// `89.9 GiB`.
fn size(bytes: u64) -> String {
    let (mut value, mut unit) = (bytes as f64, 0);
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    format!("{value:.1} {}", UNITS[unit])
}
