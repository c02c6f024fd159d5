//! The image list in the Node's status, by which the scheduler prefers nodes that need no pull.
//! <https://kubernetes.io/docs/reference/scheduling/config/#scheduling-plugins>

use super::object::Health;
use crate::runtime::{NamedImage, Runtime};
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

/// How often the images are listed.
const INTERVAL: Duration = Duration::from_secs(60);
/// Timeout of the list request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The most images that a node reports.
const IMAGES_LIMIT: usize = 50;
/// The most names per image.
const NAMES_LIMIT: usize = 5;

/// The images to report, largest first because they take longest to pull. The order is deterministic, to avoid needless
/// status writes.
fn reported(mut all: Vec<NamedImage>) -> Vec<NamedImage> {
    for image in &mut all {
        // Tags first, since pods mostly use them.
        image.names.sort_by_cached_key(|name| (name.contains('@'), name.clone()));
        image.names.truncate(NAMES_LIMIT);
    }
    all.sort_by_cached_key(|image| (Reverse(image.size), image.names.clone()));
    all.truncate(IMAGES_LIMIT);
    all
}

/// The images to report; `None` if the runtime cannot list them.
pub async fn list(runtime: &dyn Runtime) -> Option<Vec<NamedImage>> {
    match tokio::time::timeout(TIMEOUT, runtime.images()).await {
        Ok(Ok(all)) => Some(reported(all)),
        Ok(Err(error)) => {
            tracing::debug!(%error, "cannot list the images");
            None
        }
        Err(_) => None,
    }
}

/// Keeps the image list in `health` up to date.
pub async fn follow(runtime: Arc<dyn Runtime>, health: watch::Sender<Health>) {
    let mut interval = tokio::time::interval_at(Instant::now() + INTERVAL, INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !health.is_closed() {
        interval.tick().await;
        let Some(now) = list(runtime.as_ref()).await else { continue };
        health.send_if_modified(|known| {
            let changed = known.images != now;
            known.images = now;
            changed
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_images_are_told_with_their_tags_first() {
        let image = |size, names: &[&str]| NamedImage { names: names.iter().map(ToString::to_string).collect(), size };
        let all = vec![
            image(5, &["a@sha256:1", "a:2", "a:1"]),
            image(9, &["large:1"]),
            image(1, &["n:1", "n:2", "n:3", "n:4", "n:5", "n:6"]),
        ];
        let expected = [
            image(9, &["large:1"]),
            image(5, &["a:1", "a:2", "a@sha256:1"]),
            image(1, &["n:1", "n:2", "n:3", "n:4", "n:5"]),
        ];
        assert_eq!(reported(all.clone()), expected);
        assert_eq!(reported(all.into_iter().rev().collect()), expected);
        assert_eq!(reported((0..99).map(|size| image(size, &["x"])).collect()).len(), IMAGES_LIMIT);
    }
}
