//! Decides what a node does about a ClusterImage. Pure.

use kubus_api::image::{ClusterImageSpec, Platform};
use serde::{Deserialize, Serialize};

/// The last load of a name that this node has completed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record {
    pub spec: ClusterImageSpec,
    /// The image's ID in this node's daemon.
    pub id: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// A container is about to start.
    Pod,
    /// The node has listed the ClusterImages.
    Sync,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    Nothing,
    /// The daemon has the image, but other nodes may need its chunks.
    Copy,
    CopyAndLoad,
}

/// `present` is the ID that the name has in the daemon.
pub fn plan(
    spec: &ClusterImageSpec,
    platform: &Platform,
    record: Option<&Record>,
    present: Option<&str>,
    trigger: Trigger,
) -> Step {
    let is_done = record.is_some_and(|record| record.spec == *spec);
    let same_content = record.filter(|record| record.spec.platforms == spec.platforms);
    let mut ids = platform.ids.iter().chain(same_content.map(|record| &record.id));
    let has_image = ids.any(|id| Some(id.as_str()) == present);
    match trigger {
        // A later `docker build` on this host keeps the name, and a collected image returns only for a pod.
        Trigger::Sync if is_done => Step::Nothing,
        Trigger::Sync if has_image => Step::Copy,
        Trigger::Pod if has_image || (is_done && present.is_some()) => Step::Nothing,
        Trigger::Sync | Trigger::Pod => Step::CopyAndLoad,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_load_replaces_a_name_once() {
        let spec = |loaded_at: &str, content: &str| ClusterImageSpec {
            loaded_at: loaded_at.to_owned(),
            platforms: [("amd64".to_owned(), Platform { ids: vec![content.to_owned()], manifest: Vec::new() })].into(),
            ..ClusterImageSpec::default()
        };
        let record = Record { spec: spec("first", "a"), id: "a here".to_owned() };
        for (wanted, present, expected) in [
            (spec("first", "a"), Some("a here"), [Step::Nothing, Step::Nothing]),
            (spec("first", "a"), Some("rebuilt"), [Step::Nothing, Step::Nothing]),
            (spec("first", "a"), None, [Step::Nothing, Step::CopyAndLoad]),
            (spec("second", "a"), Some("a here"), [Step::Copy, Step::Nothing]),
            (spec("second", "a"), Some("rebuilt"), [Step::CopyAndLoad, Step::CopyAndLoad]),
            (spec("second", "b"), Some("a here"), [Step::CopyAndLoad, Step::CopyAndLoad]),
            (spec("second", "b"), Some("b"), [Step::Copy, Step::Nothing]),
        ] {
            let step = |trigger| plan(&wanted, &wanted.platforms["amd64"], Some(&record), present, trigger);
            assert_eq!([Trigger::Sync, Trigger::Pod].map(step), expected, "{wanted:?} {present:?}");
        }
    }
}
