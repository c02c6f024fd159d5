//! Everything about a history but its segments, and how that is stored.

use super::dropped::Dropped;
use super::segment::{Filter, Horizon, Summary};
use super::{Lost, Retention};
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};
use std::sync::Arc;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "Stored")]
pub(super) struct Head {
    pub retention: Option<Retention>,
    pub lost: Arc<[Lost]>,
    /// What each queue has dropped, and whether its last segment is open.
    pub queues: [(Dropped, bool); 3],
}

impl Head {
    /// Whether a segment is within its queue's horizon.
    pub fn includes(&self, summary: &Summary) -> bool {
        summary.id > self.queues[summary.class as usize].0.horizon.revision
    }
}

#[derive(Deserialize)]
struct Stored {
    retention: Option<Retention>,
    lost: Arc<[Lost]>,
    /// The horizons after which nothing is missing. Release 0.5.0 knows no gaps, and drops the segments before them.
    queues: [(Horizon, bool); 3],
    #[serde(default)]
    dropped: Option<[Dropped; 3]>,
}

impl From<Stored> for Head {
    fn from(Stored { retention, lost, queues, dropped }: Stored) -> Self {
        let dropped = dropped.unwrap_or_else(|| queues.map(|(horizon, _)| Dropped::up_to(horizon)));
        Self { retention, lost, queues: std::array::from_fn(|class| (dropped[class].clone(), queues[class].1)) }
    }
}

/// A [`Stored`] with field names, so that release 0.5.0 skips `dropped`.
impl Serialize for Head {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let all = Filter::default();
        let queues = self.queues.each_ref().map(|(dropped, is_open)| (dropped.horizon_for(&all), *is_open));
        let mut map = serializer.serialize_map(Some(4))?;
        map.serialize_entry("retention", &self.retention)?;
        map.serialize_entry("lost", &self.lost)?;
        map.serialize_entry("queues", &queues)?;
        map.serialize_entry("dropped", &self.queues.each_ref().map(|(dropped, _)| dropped))?;
        map.end()
    }
}
