//! What the five kinds that keep a number of pods running have in common.

use crate::object::Object;
use crate::typed::{DaemonSet, Deployment, Labels, OrEmpty, ReplicaSet, ReplicationController, StatefulSet};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use std::ops::Deref;

pub struct Workload<'a> {
    pub object: &'a Object,
    pub selector: LabelSelector,
    pub template: Option<&'a PodTemplateSpec>,
    pub wanted: i32,
    pub ready: i32,
    pub updated: i32,
    pub existing: i32,
    /// The generation that its controller has last processed.
    pub observed: Option<i64>,
    /// Whether its update strategy leaves old pods for the user to replace.
    pub is_manual: bool,
    pub is_paused: bool,
    /// A StatefulSet's newest revision, and its Service.
    pub update_revision: Option<&'a str>,
    pub service: Option<&'a str>,
}

impl<'a> Workload<'a> {
    pub fn of(object: &'a Object) -> Option<Self> {
        // The kinds have these fields in common, but no trait.
        macro_rules! replicated {
            ($set:ident, $selector:expr, $template:expr) => {
                Self {
                    wanted: $set.spec.replicas.unwrap_or(1),
                    ready: $set.status.ready_replicas.unwrap_or(0),
                    updated: $set.spec.replicas.unwrap_or(1),
                    existing: Option::from($set.status.replicas).unwrap_or(0),
                    observed: $set.status.observed_generation,
                    ..Self::empty(object, $selector, $template)
                }
            };
        }
        Some(if let Some(set) = Deployment::of(object) {
            Self {
                updated: set.status.updated_replicas.unwrap_or(0),
                is_paused: set.spec.paused == Some(true),
                ..replicated!(set, set.spec.selector.clone(), Some(&set.spec.template))
            }
        } else if let Some(set) = StatefulSet::of(object) {
            let strategy = set.spec.update_strategy.as_ref();
            let partition = strategy.and_then(|strategy| strategy.rolling_update.as_ref()?.partition);
            Self {
                updated: set.status.updated_replicas.unwrap_or(0),
                is_manual: strategy.is_some_and(|own| own.type_.or_empty() == "OnDelete") || partition > Some(0),
                update_revision: set.status.update_revision.as_deref(),
                service: set.spec.service_name.as_deref(),
                ..replicated!(set, set.spec.selector.clone(), Some(&set.spec.template))
            }
        } else if let Some(set) = DaemonSet::of(object) {
            Self {
                wanted: set.status.desired_number_scheduled,
                ready: set.status.number_ready,
                updated: set.status.updated_number_scheduled.unwrap_or(0),
                existing: set.status.current_number_scheduled,
                observed: set.status.observed_generation,
                is_manual: set.spec.update_strategy.as_ref().is_some_and(|own| own.type_.or_empty() == "OnDelete"),
                ..Self::empty(object, set.spec.selector.clone(), Some(&set.spec.template))
            }
        } else if let Some(set) = ReplicaSet::of(object) {
            replicated!(set, set.spec.selector.clone(), set.spec.template.as_ref())
        } else {
            let set = ReplicationController::of(object)?;
            let selector = LabelSelector { match_labels: set.spec.selector.clone(), match_expressions: None };
            replicated!(set, selector, set.spec.template.as_ref())
        })
    }

    fn empty(object: &'a Object, selector: LabelSelector, template: Option<&'a PodTemplateSpec>) -> Self {
        let (observed, update_revision, service) = (None, None, None);
        let (wanted, ready, updated, existing, is_manual, is_paused) = Default::default();
        Self {
            object,
            selector,
            template,
            wanted,
            ready,
            updated,
            existing,
            observed,
            is_manual,
            is_paused,
            update_revision,
            service,
        }
    }

    pub fn pod_labels(&self) -> &'a Labels {
        self.template.and_then(|template| template.metadata.as_ref()).map_or(&None, |own| &own.labels).or_empty()
    }
}

impl Deref for Workload<'_> {
    type Target = Object;

    fn deref(&self) -> &Object {
        self.object
    }
}
