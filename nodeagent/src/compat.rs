//! Paths of release 0.1.0 that were moved or renamed.

#![allow(missing_docs)]

use crate::api::Change;
use crate::network::dns::records::{Lookup, QueryType, Records};
use crate::network::dns::zone::Zone;
use crate::network::{Network, NotReady};
use crate::node::object::Health;
use crate::pod::context::Context;
use crate::pod::env::DownwardValues;
use crate::runtime::{SandboxInfo, SandboxSpec};
use crate::static_pods::reconciler::{MirrorAction, Reconciler};
use k8s_openapi::api::core::v1::Pod;
use std::time::Duration;

pub mod root {
    pub mod upkeep {
        pub use crate::maintenance::{CommandLine, Maintenance as Upkeep, Target, run};
    }
}

pub mod dns {
    pub mod directory {
        pub use crate::network::dns::zone::Zone as Directory;
    }
    pub mod names {
        pub use crate::network::dns::records::{
            Lookup as Reply, QueryType as Wanted, RecordData as Meaning, Records as Names, inner,
        };
    }
}

pub mod frontend {
    pub use crate::network::frontend::NodeLocation as Place;
}

pub mod policy {
    pub use crate::network::policy::PolicyChains as Guards;
}

pub mod routes {
    pub use crate::network::routes::{ClusterRoutes as Surroundings, NextHop as Way};
}

pub mod rules {
    pub use crate::network::rules::{base_table as frame, dns as names, policies as guards};
}

pub mod node {
    pub mod heart {
        pub use crate::node::heartbeat::{beat, check};
    }
}

pub mod images {
    pub use crate::node::images::list as look;
}

pub mod register {
    pub use crate::node::register::run as keep;
}

pub mod env {
    pub use crate::pod::env::DownwardValues as Surroundings;
}

pub mod static_pods {
    pub mod roster {
        pub use crate::static_pods::reconciler::{MirrorAction as Act, Reconciler as Roster};
    }
}

pub mod usage {
    pub use crate::usage::publish as tell;
}

impl Network {
    #[doc(hidden)]
    pub async fn place(&self, pod: &Pod, sandbox: &mut SandboxSpec) -> Result<(), NotReady> {
        self.configure_sandbox(pod, sandbox).await
    }

    #[doc(hidden)]
    pub async fn part(&self, pod: &Pod, limit: Duration) {
        self.drain(pod, limit).await;
    }
}

impl Records {
    #[doc(hidden)]
    pub fn reply(&self, name: &str, wanted: QueryType) -> Lookup {
        self.lookup(name, wanted)
    }
}

impl Zone {
    #[doc(hidden)]
    pub fn reply(&self, name: &str, wanted: QueryType) -> Lookup {
        self.lookup(name, wanted)
    }
}

impl Health {
    #[doc(hidden)]
    pub fn objection(&self) -> Option<&str> {
        self.not_ready_reason()
    }
}

impl Context {
    #[doc(hidden)]
    pub fn surroundings(&self, sandbox: &SandboxInfo) -> DownwardValues {
        self.downward_values(sandbox)
    }
}

impl Reconciler {
    #[doc(hidden)]
    pub fn hear(&mut self, change: Change<Pod>) -> Option<Change<Pod>> {
        self.observe(change)
    }

    #[doc(hidden)]
    pub fn acts(&self) -> Vec<MirrorAction> {
        self.mirror_actions()
    }
}
