//! Released paths that were moved or renamed, and released items that have a private successor.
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

pub mod executor {
    use crate::cluster::Cluster;
    use crate::executor::{Executor, INPUT_LIMIT, Update};
    use crate::object_cache::CacheChange;
    use crate::profile::Profile;
    use crate::scheduler::{NodeChange, PodChange};
    use tokio::sync::{mpsc, watch};

    /// A change of the cluster.
    #[derive(Clone, Debug)]
    pub enum Input {
        /// Of a pod.
        Pod(PodChange),
        /// Of a node.
        Node(NodeChange),
        /// Of another object that scheduling depends on.
        Surroundings(CacheChange),
    }

    impl<C: Cluster> Executor<C> {
        /// Creates the replica `instance`, which schedules pods of `profiles` while `leader` is `true`. Must be called
        /// inside a Tokio runtime.
        pub fn new(
            cluster: C,
            instance: &str,
            profiles: Vec<Profile>,
            mut inputs: mpsc::Receiver<Input>,
            leader: watch::Receiver<bool>,
        ) -> Self {
            let (sender, updates) = mpsc::channel(INPUT_LIMIT);
            kubus_client::internal::task::spawn(async move {
                while let Ok(permit) = sender.reserve().await
                    && let Some(input) = inputs.recv().await
                {
                    permit.send(match input {
                        Input::Pod(change) => Update::Pod(change),
                        Input::Node(change) => Update::Node(change),
                        Input::Surroundings(change) => Update::Object(change),
                    });
                }
            });
            Self::from_updates(cluster, instance, profiles, updates, leader)
        }
    }
}

pub mod watch {
    use super::executor::Input;
    use crate::executor::Update;
    use kubus_client::Bus;
    use kubus_client::internal::task::SpawnBoxed;
    use kubus_client::watch::Progress;
    use tokio::sync::mpsc;
    use tokio::task::JoinSet;

    /// Spawns all watches in `tasks`, sending their changes to `inputs`. Returns the progress of each.
    pub fn spawn_all(tasks: &mut JoinSet<()>, bus: &Bus, inputs: &mpsc::Sender<Input>) -> Vec<Progress> {
        let (sender, mut updates) = mpsc::channel(1);
        let inputs = inputs.clone();
        tasks.spawn_boxed(async move {
            while let Some(update) = updates.recv().await {
                let input = match update {
                    Update::Pod(change) => Input::Pod(change),
                    Update::Node(change) => Input::Node(change),
                    Update::Object(change) => Input::Surroundings(change),
                    Update::Storage(_) => continue,
                };
                if inputs.send(input).await.is_err() {
                    return;
                }
            }
        });
        crate::watch::spawn_watches(tasks, bus, &sender)
    }
}

pub mod fit_error {
    pub use crate::fit_error::PreemptionFailure as Fruitless;
}

pub mod plugins {
    pub use crate::plugins::{
        AFFECTED_BY_BINDINGS as SOCIABLE, CLUSTER_WIDE as WIDE, CycleContext as Case, CycleState as Prepared,
    };
    use crate::plugins::{Plugin, TABLE};

    /// The plugins of release 0.1.0.
    pub static PLUGINS: [Plugin; 12] =
        [at(0), at(1), at(2), at(3), at(4), at(5), at(6), at(7), at(8), at(9), at(10), at(11)];

    const fn at(position: usize) -> Plugin {
        let Plugin { name, prepare, filter, displace, score, helps } = TABLE[position];
        Plugin { name, prepare, filter, displace, score, helps }
    }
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
    use crate::change::Change;
    use crate::explain::{Explainer, namespace_labels};
    use crate::object_cache::CacheChange;
    use crate::volume::{Claim, Class, Volume};
    pub use crate::why::NodeVerdict as Said;
    use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod};
    use k8s_openapi::api::storage::v1::StorageClass;

    /// The objects that scheduling depends on.
    #[derive(Debug, Default)]
    pub struct Cluster {
        /// Its nodes.
        pub nodes: Vec<Node>,
        /// All pods.
        pub pods: Vec<Pod>,
        /// All claims.
        pub claims: Vec<PersistentVolumeClaim>,
        /// All volumes.
        pub volumes: Vec<PersistentVolume>,
        /// All storage classes.
        pub classes: Vec<StorageClass>,
        /// All namespaces.
        pub namespaces: Vec<Namespace>,
    }

    impl Cluster {
        /// Filters every node for a pending pod. Returns nothing for other pods.
        pub fn ask(&self, pod: &Pod) -> Vec<Said> {
            let mut explainer = Explainer::default();
            self.nodes.iter().for_each(|node| explainer.add_node(node));
            self.pods.iter().for_each(|pod| explainer.add_pod(pod));
            let claims = self.claims.iter().filter_map(Claim::read).map(Change::Seen).map(CacheChange::Claim);
            let volumes = self.volumes.iter().filter_map(Volume::read).map(Change::Seen).map(CacheChange::Volume);
            let classes = self.classes.iter().filter_map(Class::read).map(Change::Seen).map(CacheChange::Class);
            let labels = self.namespaces.iter().filter_map(namespace_labels);
            let namespaces = labels.map(Change::Seen).map(CacheChange::Namespace);
            claims.chain(volumes).chain(classes).chain(namespaces).for_each(|change| explainer.observe(change));
            explainer.ask(pod)
        }
    }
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
