//! The images of a node, which its object names: the scheduler likes nodes that need not pull.
//! <https://kubernetes.io/docs/reference/scheduling/config/#scheduling-plugins>

use super::object::Health;
use crate::runtime::{NamedImage, Runtime};
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

#[doc(hidden)]
pub use crate::compat::images::*;

/// How often the engine is asked.
const INTERVAL: Duration = Duration::from_secs(60);
/// How long it may take to answer.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Most images that a node names.
const IMAGES_LIMIT: usize = 50;
/// Most names of one of them.
const NAMES_LIMIT: usize = 5;

/// Those of `all` that are told, the largest first: they take longest to pull. The same images are always told in the
/// same way, so that nothing is written without a reason.
fn reported(mut all: Vec<NamedImage>) -> Vec<NamedImage> {
    for image in &mut all {
        // Pods mostly ask for a tag.
        image.names.sort_by_cached_key(|name| (name.contains('@'), name.clone()));
        image.names.truncate(NAMES_LIMIT);
    }
    all.sort_by_cached_key(|image| (Reverse(image.size), image.names.clone()));
    all.truncate(IMAGES_LIMIT);
    all
}

/// The images that are told now; none where the engine does not say.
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

/// Tells on `health` for ever which images there are.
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
