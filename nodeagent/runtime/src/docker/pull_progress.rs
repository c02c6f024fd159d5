//! Decides from the daemon's messages whether a pull advances. Pure.
//!
//! Messages alone say nothing: the containerd image store repeats them while a layer is stalled, and the classic store
//! sends none while a layer waits for one of the daemon's download slots.

use bollard::models::CreateImageInfo;
use std::collections::HashMap;

/// Layers and statuses that are remembered; an image has at most about 127 layers.
const COUNTS_LIMIT: usize = 4_096;

/// What the daemon has reported about one pull.
#[derive(Default)]
pub(super) struct PullProgress {
    /// The last count, by layer and status.
    counts: HashMap<(String, String), Option<i64>>,
    /// The last status of each layer.
    statuses: HashMap<String, String>,
}

impl PullProgress {
    /// Takes a message, and returns whether it reports progress.
    pub fn advances(&mut self, message: CreateImageInfo) -> bool {
        if self.counts.len() >= COUNTS_LIMIT {
            *self = Self::default();
        }
        let (layer, status) = (message.id.unwrap_or_default(), message.status.unwrap_or_default());
        let count = message.progress_detail.and_then(|detail| detail.current);
        self.statuses.insert(layer.clone(), status.clone());
        // A retry counts from zero again.
        self.counts.insert((layer, status), count) != Some(count)
    }

    /// Whether all remaining downloads wait for a slot. Other nodes and users of the daemon may hold the slots.
    pub fn is_queued(&self) -> bool {
        let any = |wanted: &str| self.statuses.values().any(|status| status == wanted);
        any("Waiting") && !any("Pulling fs layer") && !any("Downloading")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_changed_counts_advance_and_only_waiting_layers_are_queued() {
        let mut progress = PullProgress::default();
        for (layer, status, current, advances, is_queued) in [
            ("a", "Pulling fs layer", None, true, false),
            ("b", "Pulling fs layer", None, true, false),
            ("b", "Waiting", None, true, false),
            ("a", "Downloading", Some(10), true, false),
            ("a", "Downloading", Some(10), false, false),
            ("a", "Downloading", Some(20), true, false),
            ("a", "Download complete", None, true, true),
            ("a", "Extracting", Some(1), true, true),
            ("b", "Downloading", Some(20), true, false),
            ("a", "Extracting", Some(1), false, false),
            ("b", "Downloading", Some(20), false, false),
            ("b", "Downloading", Some(5), true, false),
        ] {
            let message = json!({"id": layer, "status": status, "progressDetail": {"current": current}});
            let found = progress.advances(serde_json::from_value(message).expect("a message"));
            assert_eq!((found, progress.is_queued()), (advances, is_queued), "{layer} {status} {current:?}");
        }
    }
}
