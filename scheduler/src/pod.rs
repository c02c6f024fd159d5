//! The scheduler's view of a Pod: enough to schedule it, or to account for it on its node.

use crate::host_port::HostPort;
use crate::pod_attributes::PodAttributes;
use crate::resources::Demand;
use crate::spread_rule::SpreadRule;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kubus_proto::node_affinity::NodeAffinity;
use kubus_proto::pod::is_terminal;
use kubus_proto::pod_resources::PodResources;
use kubus_proto::toleration::Toleration;
use std::sync::Arc;

/// The `spec.schedulerName` of pods that name none.
pub const SCHEDULER_NAME: &str = "default-scheduler";
/// The condition that says whether a pod has a node.
pub const POD_SCHEDULED: &str = "PodScheduled";
/// The reason of the DisruptionTarget condition of preempted pods.
pub const PREEMPTED_REASON: &str = "PreemptionByScheduler";

/// A claim that a pod uses, in its namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodClaim {
    /// Name.
    pub name: Box<str>,
    /// It belongs to a generic ephemeral volume.
    pub ephemeral: bool,
}

impl PodClaim {
    fn all(spec: &PodSpec, pod: &str) -> Vec<Self> {
        let claim = |name: Box<str>, ephemeral| Self { name, ephemeral };
        let claims = spec.volumes.iter().flatten().filter_map(|volume| match &volume.persistent_volume_claim {
            Some(source) => Some(claim(source.claim_name.as_str().into(), false)),
            None => volume.ephemeral.as_ref().map(|_| claim(format!("{pod}-{}", volume.name).into(), true)),
        });
        claims.collect()
    }
}

/// A pod's scheduling constraints. For an assigned pod only the claims are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// The only node it may go to.
    pub node_name: Option<Arc<str>>,
    /// Its tolerations.
    pub tolerations: Vec<Toleration>,
    /// Nodes it may go to, and those it prefers.
    pub affinity: NodeAffinity,
    /// Its topology spread constraints.
    pub spread: Vec<SpreadRule>,
    /// Its claims.
    pub claims: Vec<PodClaim>,
    /// Images of its containers, with their tags.
    pub images: Vec<Box<str>>,
}

impl Rules {
    fn read(spec: &PodSpec, pod: &str, traits: &PodAttributes) -> Self {
        let spread = spec.topology_spread_constraints.iter().flatten();
        Self {
            node_name: spec.node_name.as_deref().filter(|n| !n.is_empty()).map(Arc::from),
            tolerations: spec.tolerations.iter().flatten().filter_map(Toleration::read).collect(),
            affinity: NodeAffinity::read(spec),
            spread: spread.map(|rule| SpreadRule::read(rule, &traits.labels)).collect(),
            claims: PodClaim::all(spec, pod),
            images: spec.containers.iter().filter_map(|c| c.image.as_deref()).map(with_tag).collect(),
        }
    }
}

/// Adds `:latest` to an image without tag or digest, as nodes list it.
fn with_tag(image: &str) -> Box<str> {
    let last = image.rsplit('/').next().unwrap_or(image);
    if last.contains([':', '@']) { image.into() } else { format!("{image}:latest").into() }
}

/// The last known PodScheduled condition, where it is False.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// `Unschedulable` or `SchedulerError`.
    pub reason: String,
    /// For humans.
    pub message: String,
}

/// One pod.
#[derive(Clone, Debug)]
pub struct PodInfo {
    /// The attributes that other pods' rules match, including its namespace and labels.
    pub traits: Arc<PodAttributes>,
    /// The profile it asks for.
    pub scheduler: Arc<str>,
    /// Name.
    pub name: Box<str>,
    /// Uid; the pod's identity everywhere in this crate.
    pub uid: Arc<str>,
    /// The observed resourceVersion; kept only while the pod is pending.
    pub resource_version: Box<str>,
    /// Larger goes first.
    pub priority: i32,
    /// `preemptionPolicy: Never`.
    pub never_preempts: bool,
    /// The creation time, as Unix time.
    pub created_s: i64,
    /// The start time, as Unix time.
    pub started_s: Option<i64>,
    /// `status.nominatedNodeName`.
    pub nominated: Option<Arc<str>>,
    /// It is terminating because it was preempted.
    pub preempted: bool,
    /// The `lastTransitionTime` of its False PodScheduled condition.
    pub condition_since: Option<jiff::Timestamp>,
    /// Its PodScheduled condition, if that is False.
    pub refusal: Option<Refusal>,
    /// Its resource requests.
    pub demand: Demand,
    /// Its host ports.
    pub ports: Vec<HostPort>,
    /// Where it may go.
    pub rules: Rules,
}

impl PodInfo {
    /// `namespace/name`, for messages.
    pub fn full_name(&self) -> String {
        format!("{}/{}", self.traits.namespace, self.name)
    }

    /// Keys of its claims, `namespace/name`.
    pub fn claim_keys(&self) -> impl Iterator<Item = String> {
        self.rules.claims.iter().map(|claim| format!("{}/{}", self.traits.namespace, claim.name))
    }

    /// Whether the two pods are equivalent for scheduling.
    pub fn same_demands(&self, other: &PodInfo) -> bool {
        self.asks_the_same_of_nodes(other) && self.traits == other.traits
    }

    /// Whether the two pods are equivalent for the plugins that look at a single node.
    pub fn asks_the_same_of_nodes(&self, other: &PodInfo) -> bool {
        self.priority == other.priority
            && self.never_preempts == other.never_preempts
            && self.demand == other.demand
            && self.ports == other.ports
            && self.rules == other.rules
            && self.scheduler == other.scheduler
    }

    /// The topology keys of its spread constraints and affinity terms.
    pub fn topology_keys(&self) -> impl Iterator<Item = &str> {
        let others = self.traits.affinity.terms().map(|term| &*term.topology_key);
        self.rules.spread.iter().map(|rule| &*rule.topology_key).chain(others)
    }
}

/// A pod's state for scheduling.
#[derive(Clone, Debug)]
pub enum PodState {
    /// It uses resources on this node.
    Assigned(Arc<str>),
    /// It waits for a node.
    Pending,
    /// It is ignored: finished, gated, or terminating without a node.
    Elsewhere,
}

/// A pod from a watch event.
#[derive(Clone, Debug)]
pub struct ObservedPod {
    /// The pod.
    pub info: Arc<PodInfo>,
    /// Its state.
    pub standing: PodState,
}

impl ObservedPod {
    /// Converts an API object; `None` if it lacks a spec, a name or a uid.
    pub fn read(pod: &Pod) -> Option<Self> {
        let spec = pod.spec.as_ref()?;
        let metadata = &pod.metadata;
        let phase = pod.status.as_ref().and_then(|s| s.phase.as_deref()).unwrap_or_default();
        let traits = PodAttributes::read(pod);
        let standing = if is_terminal(phase) {
            PodState::Elsewhere
        } else if let Some(node) = spec.node_name.as_deref().filter(|n| !n.is_empty()) {
            PodState::Assigned(Arc::from(node))
        } else if !traits.terminating && spec.scheduling_gates.as_ref().is_none_or(Vec::is_empty) {
            PodState::Pending
        } else {
            PodState::Elsewhere
        };
        let name = metadata.name.as_deref()?;
        let rules = match standing {
            PodState::Pending => Rules::read(spec, name, &traits),
            // `ReadWriteOncePod` needs the claims of assigned pods.
            PodState::Assigned(_) => Rules { claims: PodClaim::all(spec, name), ..Rules::default() },
            PodState::Elsewhere => Rules::default(),
        };
        let status = pod.status.as_ref();
        let condition = |kind: &str| {
            status.into_iter().flat_map(|s| s.conditions.iter().flatten()).find(|condition| condition.type_ == kind)
        };
        let refused = condition(POD_SCHEDULED).filter(|c| c.status == "False" && matches!(standing, PodState::Pending));
        let info = PodInfo {
            scheduler: spec.scheduler_name.as_deref().unwrap_or(SCHEDULER_NAME).into(),
            name: name.into(),
            uid: Arc::from(metadata.uid.as_deref()?),
            resource_version: match standing {
                PodState::Pending => metadata.resource_version.clone().unwrap_or_default().into(),
                PodState::Assigned(_) | PodState::Elsewhere => Box::default(),
            },
            priority: spec.priority.unwrap_or(0),
            never_preempts: spec.preemption_policy.as_deref() == Some("Never"),
            created_s: metadata.creation_timestamp.as_ref().map_or(0, |t| t.0.as_second()),
            started_s: status.and_then(|s| s.start_time.as_ref()).map(|t| t.0.as_second()),
            nominated: status.and_then(|s| s.nominated_node_name.as_deref()).filter(|n| !n.is_empty()).map(Arc::from),
            preempted: traits.terminating
                && condition("DisruptionTarget").is_some_and(|c| c.reason.as_deref() == Some(PREEMPTED_REASON)),
            condition_since: refused.and_then(|c| c.last_transition_time.as_ref()).map(|t| t.0),
            refusal: refused.map(|c| Refusal {
                reason: c.reason.clone().unwrap_or_default(),
                message: c.message.clone().unwrap_or_default(),
            }),
            demand: Demand::from_totals(PodResources::in_use(pod)),
            ports: HostPort::of(spec),
            rules,
            traits: Arc::new(traits),
        };
        Some(Self { info: Arc::new(info), standing })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn observe(change: impl FnOnce(&mut Value)) -> ObservedPod {
        let mut pod = json!({
            "metadata": {"namespace": "default", "name": "web", "uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"schedulerName": "default-scheduler", "containers": [{"name": "c"}]},
            "status": {"phase": "Pending"},
        });
        change(&mut pod);
        ObservedPod::read(&serde_json::from_value(pod).expect("pod")).expect("observed")
    }

    #[test]
    fn only_pods_that_are_ready_are_pending() {
        type Change = fn(&mut Value);
        let cases: [(&str, Change, &str); 7] = [
            ("plain", |_| {}, "pending"),
            ("bound", |p| p["spec"]["nodeName"] = json!("n1"), "assigned"),
            ("finished", |p| p["status"]["phase"] = json!("Succeeded"), "elsewhere"),
            (
                "bound and failed",
                |p| {
                    p["spec"]["nodeName"] = json!("n1");
                    p["status"]["phase"] = json!("Failed");
                },
                "elsewhere",
            ),
            ("deleted", |p| p["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"), "elsewhere"),
            ("gated", |p| p["spec"]["schedulingGates"] = json!([{"name": "quota"}]), "elsewhere"),
            ("no scheduler named", |p| p["spec"]["schedulerName"] = Value::Null, "pending"),
        ];
        for (name, change, expected) in cases {
            let standing = match observe(change).standing {
                PodState::Assigned(_) => "assigned",
                PodState::Pending => "pending",
                PodState::Elsewhere => "elsewhere",
            };
            assert_eq!(standing, expected, "{name}");
        }
    }

    #[test]
    fn claims_and_images_are_named_in_full() {
        let rules = observe(|p| {
            p["spec"]["containers"] = json!([{"name": "a", "image": "host:5000/web"}, {"name": "b", "image": "web:2"}]);
            p["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}},
                {"name": "scratch", "ephemeral": {}}, {"name": "e", "emptyDir": {}}]);
        });
        let rules = &rules.info.rules;
        assert_eq!(rules.images.iter().map(|i| &**i).collect::<Vec<_>>(), ["host:5000/web:latest", "web:2"]);
        let claims: Vec<_> = rules.claims.iter().map(|c| (&*c.name, c.ephemeral)).collect();
        assert_eq!(claims, [("data", false), ("web-scratch", true)]);
    }

    #[test]
    fn the_condition_is_remembered_while_it_says_no() {
        let condition = |status: &str| {
            json!([{"type": "PodScheduled", "status": status, "reason": "Unschedulable", "message": "m",
                "lastTransitionTime": "2026-01-01T00:00:00Z"}])
        };
        let refused = observe(|p| p["status"]["conditions"] = condition("False")).info;
        assert_eq!(refused.refusal, Some(Refusal { reason: "Unschedulable".into(), message: "m".into() }));
        assert!(refused.condition_since.is_some());
        assert_eq!(observe(|p| p["status"]["conditions"] = condition("True")).info.refusal, None);
    }
}
