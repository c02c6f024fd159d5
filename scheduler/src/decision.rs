//! Scheduling decisions and their outcomes.

use crate::plugins::VolumeStep;
use crate::pod::PodInfo;
use kubus_proto::ApiError;
use std::sync::Arc;

/// The condition reason of a pod that fits no node.
pub const UNSCHEDULABLE: &str = "Unschedulable";
/// The condition reason of a pod that fits but could not be bound.
pub const SCHEDULER_ERROR: &str = "SchedulerError";

/// What to do about one pod.
#[derive(Clone, Debug)]
pub enum Decision {
    /// Bind it. It is already assumed on the node. Pass the outcome to [`crate::scheduler::Scheduler::settle`].
    Bind {
        /// The pod.
        pod: Arc<PodInfo>,
        /// The node's name.
        node: Arc<str>,
    },
    /// Prepare its volumes. Pass a failure to [`crate::scheduler::Scheduler::settle`]. The pod is bound once its claims
    /// are.
    PrepareVolumes {
        /// The pod.
        pod: Arc<PodInfo>,
        /// The node's name.
        node: Arc<str>,
        /// What to do.
        steps: Vec<VolumeStep>,
    },
    /// Report that scheduling failed.
    Refuse {
        /// The pod.
        pod: Arc<PodInfo>,
        /// `Unschedulable` or `SchedulerError`.
        reason: &'static str,
        /// The message for the condition and the event.
        message: String,
        /// Its nominated node, if any.
        nominated: Option<Arc<str>>,
    },
    /// Preempt pods for it. Pass the outcome to [`crate::scheduler::Scheduler::settle_eviction`].
    Evict {
        /// The pod.
        pod: Arc<PodInfo>,
        /// The node's name.
        node: Arc<str>,
        /// The pods to preempt.
        victims: Vec<Arc<PodInfo>>,
    },
}

/// The outcome of a binding.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// The pod is bound.
    Bound,
    /// The API server rejected it.
    Refused(ApiError),
    /// It was never sent.
    NotSent,
    /// There was no response; it may have been applied or may still be.
    Unknown,
}
