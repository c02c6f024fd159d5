//! Paths of release 0.1.0 that were moved or renamed, and released functions that convert their context and call.

#![allow(missing_docs)]

use crate::api::Change;
use crate::managers::Managers;
use crate::network::dns::records::{Lookup, QueryType, Records};
use crate::network::dns::zone::Zone;
use crate::network::{Network, NotReady};
use crate::node::object::Health;
use crate::pod::context::{AgentContext, Context, Released};
use crate::pod::env::DownwardValues;
use crate::runtime::{SandboxInfo, SandboxSpec};
use crate::static_pods::reconciler::{MirrorAction, Reconciler};
use k8s_openapi::api::core::v1::Pod;
use std::sync::Arc;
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
    use crate::pod::context::Context;
    use crate::usage::{Sample, sample};
    use std::sync::Arc;
    use tokio::sync::watch;

    pub use self::publish as tell;

    pub async fn publish(context: Arc<Context>, newest: watch::Sender<Option<Arc<Sample>>>) {
        sample(Arc::new(context.into()), newest).await;
    }
}

pub mod sync {
    use crate::api::Change;
    use crate::pod::context::Context;
    use crate::sync::{Pods, follow};
    use futures::stream::BoxStream;
    use k8s_openapi::api::core::v1::Pod;
    use std::sync::Arc;

    pub async fn run(context: Arc<Context>, pods: Pods, changes: BoxStream<'static, Change<Pod>>) {
        follow(Arc::new(context.into()), pods, changes).await;
    }
}

pub mod task {
    use crate::pod::context::Context;
    use crate::pod::task::{PodHandle, Reception, start};
    use crate::runtime::Observed;
    use k8s_openapi::api::core::v1::Pod;
    use std::sync::Arc;
    use tokio::sync::mpsc;

    pub fn spawn(
        context: Arc<Context>,
        pod: Arc<Pod>,
        observed: Vec<Observed>,
        reception: Reception,
        done: mpsc::UnboundedSender<String>,
    ) -> PodHandle {
        start(Arc::new(context.into()), pod, observed, reception, done)
    }
}

pub mod files {
    use crate::pod::context::Context;
    use k8s_openapi::api::core::v1::Pod;
    use std::sync::Arc;
    use tokio::sync::watch;

    pub async fn keep(context: Arc<Context>, made: watch::Receiver<Option<Arc<Pod>>>) {
        crate::pod::files::refresh(&context, made, false).await;
    }
}

pub mod perform {
    use crate::pod::context::Context;
    use crate::pod::message::Event;
    use crate::pod::perform::{ContainerStart, create_and_start, tear_down_pod, tear_down_sandbox};
    use crate::pod::volumes::setup;
    use k8s_openapi::api::core::v1::Pod;
    use std::sync::Arc;

    pub async fn prepare_volumes(context: &Context, pod: &Pod) -> Result<(), String> {
        setup::set_up(&context.into(), pod).await.map_err(|error| error.to_string())
    }

    pub async fn start_container(context: &Context, pod: &Arc<Pod>, start: ContainerStart) -> Event {
        create_and_start(&context.into(), &Default::default(), pod, start).await
    }

    pub async fn remove_sandbox(context: &Context, pod: &Arc<Pod>, id: &str, is_last: bool) -> Event {
        tear_down_sandbox(&context.into(), pod, id, is_last).await
    }

    pub async fn remove_pod(context: &Context, pod: &Pod) -> Event {
        tear_down_pod(&context.into(), pod).await
    }
}

impl From<Arc<Context>> for AgentContext<'static> {
    fn from(context: Arc<Context>) -> Self {
        Self { released: Released::Shared(context), managers: Managers::default() }
    }
}

impl<'a> From<&'a Context> for AgentContext<'a> {
    fn from(context: &'a Context) -> Self {
        Self { released: Released::Borrowed(context), managers: Managers::default() }
    }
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
