//! Paths of release 0.1.0 that were moved or renamed.
#![allow(missing_docs)]

use crate::equivalence::{EquivalenceClass, EquivalenceClasses};
use crate::node::NodeInfo;
use crate::object_cache::{CacheChange, ObjectCache};
use crate::snapshot::Freed;
use crate::topology::Domains;
use std::borrow::Cow;
use std::sync::Arc;

pub mod root {
    pub mod crowds {
        pub use crate::equivalence::{EquivalenceClass as Crowd, EquivalenceClasses as Crowds};
    }

    pub mod surroundings {
        pub use crate::object_cache::{
            CacheChange as SurroundingChange, Namespaces, ObjectCache as Surroundings, ObjectChange, Store as Shelf,
        };
    }

    pub mod traits {
        pub use crate::pod_attributes::PodAttributes as Traits;
    }
}

pub mod cluster {
    pub use crate::cluster::Report as Note;
}

pub mod fit_error {
    pub use crate::fit_error::PreemptionFailure as Fruitless;
}

pub mod plugins {
    pub use crate::plugins::{
        AFFECTED_BY_BINDINGS as SOCIABLE, CLUSTER_WIDE as WIDE, CycleContext as Case, CycleState as Prepared,
    };
}

pub mod pod {
    pub use crate::pod::PodState as Standing;
}

pub mod scheduler {
    pub use crate::scheduler::{BIND_TIMEOUT_MS as ANSWER_LIMIT_MS, UNKNOWN_BIND_TIMEOUT_MS as DOUBT_LIMIT_MS};
}

pub mod topology {
    pub use crate::topology::{Domains as Places, NO_DOMAIN as NOWHERE};
}

pub mod why {
    pub use crate::why::NodeVerdict as Said;
}

impl crate::cluster_event::ClusterEvent<'_> {
    #[doc(hidden)]
    pub fn moves_places(&self) -> bool {
        self.changes_topology()
    }
}

impl EquivalenceClasses {
    #[doc(hidden)]
    pub fn particular(&self) -> impl Iterator<Item = &EquivalenceClass> {
        self.with_affinity()
    }
}

impl crate::plugins::Rejection {
    #[doc(hidden)]
    pub fn lasting(reason: impl Into<Cow<'static, str>>) -> Self {
        Self::unresolvable(reason)
    }

    #[doc(hidden)]
    pub fn curable(reason: impl Into<Cow<'static, str>>) -> Self {
        Self::resolvable(reason)
    }
}

impl crate::queue::Queue {
    #[doc(hidden)]
    pub fn awaken(&mut self, uid: &str, now_ms: u64) {
        self.requeue(uid, now_ms);
    }

    #[doc(hidden)]
    pub fn awaken_all(&mut self, now_ms: u64) {
        self.activate_all(now_ms);
    }
}

impl crate::scheduler::Scheduler {
    #[doc(hidden)]
    pub fn observe_surroundings(&mut self, change: CacheChange, now_ms: u64) {
        self.observe_object(change, now_ms);
    }
}

impl crate::snapshot::Snapshot {
    #[doc(hidden)]
    pub fn places(&self, key: &str) -> Arc<Domains> {
        self.domains(key)
    }

    #[doc(hidden)]
    pub fn crowds(&self) -> &EquivalenceClasses {
        self.pod_classes()
    }

    #[doc(hidden)]
    pub fn surroundings(&self) -> &ObjectCache {
        self.object_cache()
    }

    #[doc(hidden)]
    pub fn withdraw(&mut self, uid: &str) -> Option<Freed> {
        self.remove_nomination(uid)
    }

    #[doc(hidden)]
    pub fn doom(&mut self, uid: Arc<str>) {
        self.mark_victim(uid);
    }

    #[doc(hidden)]
    pub fn spare(&mut self, uid: &str) {
        self.unmark_victim(uid);
    }

    #[doc(hidden)]
    pub fn openings(&self) -> u64 {
        self.generation()
    }
}

impl crate::topology::Topologies {
    #[doc(hidden)]
    pub fn places(&self, key: &str, nodes: &[NodeInfo]) -> Arc<Domains> {
        self.domains(key, nodes)
    }
}
