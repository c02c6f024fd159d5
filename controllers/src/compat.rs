//! Paths of release 0.1.0 that were moved or renamed, and conversions from released types.
#![allow(missing_docs)]

use crate::address_pool::Pool;
use crate::api::ApiServer;
use crate::expectations::Owner;
use crate::node_lifecycle::heartbeats::{Heartbeats, Liveness};
use crate::object::Key;
use crate::plan::{Action, EventDraft, Severity};
use crate::settings::Settings;
use futures::Stream;
use ipnet::IpNet;
use kubus_proto::KindRow;
use kubus_proto::heartbeat::Heartbeat;
use std::sync::Arc;
use std::time::Duration;

pub mod root {
    pub mod ledger {
        pub use crate::expectations::{Expectations as Ledger, TIMEOUT as PATIENCE, UNCERTAIN_TIMEOUT as DOUBT, *};
    }

    pub mod node_ranges {
        pub use crate::node_ipam::{PodCidrs as PodRanges, *};
    }
}

pub mod autoscaler {
    pub mod pace {
        pub use crate::autoscaler::behavior::{Recommendation as Look, Recommendations as Looks, *};
    }
}

pub mod custom {
    pub use crate::informer::custom::{CustomResource as CustomKind, CustomResources as CustomKinds};
}

pub mod daemon_set {
    pub mod sites {
        pub use crate::daemon_set::node_pods::{NodePods as Site, PodCriteria as Standard, gather};
    }
}

pub mod heartbeats {
    pub use crate::node_lifecycle::heartbeats::Liveness as Sign;
}

pub mod load_balancer {
    pub use crate::load_balancer::external_address as way_in;
}

pub mod pods {
    pub use crate::pods::is_unchanged_for_owner as stands_as_before;
}

pub mod revisions {
    pub use crate::revisions::RevisionOwner as Keeper;
}

pub mod zones {
    pub use crate::node_lifecycle::zones::{EvictionRate as Pace, eviction_rate as pace};
}

pub mod recorder {
    use crate::plan::{Action, EventDraft};
    use crate::recorder::{EventKey, LIMITS, action};
    use kubus_client::events::{self, Series};

    pub struct Correlator(events::Correlator<EventKey>);

    impl Default for Correlator {
        fn default() -> Self {
            Self(events::Correlator::new(LIMITS))
        }
    }

    impl Correlator {
        pub fn decide(&mut self, now: jiff::Timestamp, draft: &EventDraft) -> Action {
            // `LIMITS` has no rate limit, so there always is a series.
            let series = self.0.observe(&EventKey::of(draft), &draft.name, now);
            action(draft, &series.unwrap_or_else(|| Series::new(&draft.name, now)))
        }

        pub fn forget(&mut self, draft: &EventDraft) {
            self.0.forget(&EventKey::of(draft));
        }
    }
}

impl From<&Settings> for Pool {
    fn from(settings: &Settings) -> Self {
        let ranges = settings.load_balancer_pool.iter().map(|range| IpNet::V4(*range).into());
        Self { ranges: ranges.collect(), reserved: Vec::new() }
    }
}

impl crate::expectations::Expectations {
    #[doc(hidden)]
    pub fn doubt(&mut self, owner: &Owner, row: &KindRow, key: &Key, now: Duration) {
        self.mark_uncertain(owner, row, key, now);
    }

    #[doc(hidden)]
    pub fn doubt_all(&mut self, now: Duration) {
        self.mark_all_uncertain(now);
    }
}

impl<A: ApiServer> crate::executor::Executor<A> {
    #[doc(hidden)]
    pub fn doubt_expectations(&self) {
        self.mark_writes_uncertain();
    }
}

impl Liveness {
    #[doc(hidden)]
    pub fn patience(&self, grace: Duration) -> Duration {
        self.timeout(grace)
    }
}

impl Heartbeats {
    #[doc(hidden)]
    pub fn end(&self, node: &str) {
        self.record_disconnect(node);
    }

    #[doc(hidden)]
    pub fn sign(&self, node: &str, now: Duration) -> Liveness {
        self.liveness(node, now)
    }

    #[doc(hidden)]
    pub fn give_up(&self, zone: &str, rate: f64, now: Duration) -> Result<(), Duration> {
        self.try_evict(zone, rate, now)
    }

    #[doc(hidden)]
    pub fn hear(&self, heartbeat: Heartbeat, now: Duration) -> bool {
        self.record(heartbeat, now)
    }
}

impl crate::plan::Plan {
    #[doc(hidden)]
    pub fn act_and_say(&mut self, action: Action, then: EventDraft) {
        self.act_with_event(action, then);
    }
}

impl crate::pod_steps::PodOwner<'_> {
    #[doc(hidden)]
    pub fn say(&self, severity: Severity, reason: &'static str, message: impl Into<String>) -> EventDraft {
        self.new_event(severity, reason, message)
    }
}

impl<A: ApiServer> crate::run::Runtime<A> {
    #[doc(hidden)]
    pub async fn hear(self: Arc<Self>, heartbeats: impl Stream<Item = Heartbeat> + Unpin) {
        self.receive_heartbeats(heartbeats).await;
    }

    #[doc(hidden)]
    pub async fn hear_ends(self: Arc<Self>, ends: impl Stream<Item = String> + Unpin) {
        self.receive_disconnects(ends).await;
    }
}
