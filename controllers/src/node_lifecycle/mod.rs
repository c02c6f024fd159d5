//! Node lifecycle: readiness from heartbeats, taints from conditions, and the pods of nodes that went away.
//! <https://kubernetes.io/docs/concepts/architecture/nodes/#node-controller>

pub mod conditions;
mod duplicate;
pub mod heartbeats;
pub(crate) mod inquiries;
mod listening;
mod pod_sync;
pub mod taints;
pub mod zones;

use crate::controller::{Controller, Observation, Watch, no_first_keys, own_key};
use crate::expectations::InFlight;
use crate::informer::{Caches, Change, Index, Object};
use crate::object::{self, Key};
use crate::plan::{Action, EventDraft, Now, Plan, Severity, Target};
use crate::pods;
use crate::settings::Settings;
use conditions::{Health, condition};
use heartbeats::{Heartbeats, Liveness};
use k8s_openapi::api::core::v1::{Node, NodeCondition, Pod, PodCondition};
use kubus_proto::kinds::{node, pod};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use taints::Eviction;
use zones::{Census, EvictionRate};

const COMPONENT: &str = "node-controller";
/// The requeue interval of a node whose eviction is paused.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The shortest requeue interval of a node whose grace period is running. Its clock may have stopped.
const GRACE_RECHECK_MIN: Duration = Duration::from_millis(50);
/// The reason of a pod's Ready condition if the pod was ready when its node agent last reported.
pub(crate) const STATUS_UNKNOWN: &str = "NodeStatusUnknown";
/// How agents of all releases begin the Ready message if only their container runtime fails.
const RUNTIME_DOWN: &str = "container runtime is down";

/// Row of the controllers table. Its keys are nodes; heartbeats make work, too.
pub static CONTROLLER: Controller = Controller {
    name: "nodelifecycle",
    watches: &[Watch { row: Some(&node::ROW), keys: own_key }, Watch { row: Some(&pod::ROW), keys: keys_of_pod }],
    plan: reconcile,
    workers: 4,
    first_keys: no_first_keys,
};

/// A pod that claims to be ready on a node that is not.
fn keys_of_pod(caches: &Caches, change: &Change) -> Vec<Key> {
    let Some(Object::Pod(pod)) = &change.after else {
        return Vec::new();
    };
    let node = pods::node_name(pod).filter(|_| pods::is_ready(pod)).map(|n| Key::new("", n));
    let is_bad = |k: &Key| caches.nodes.get(k).is_some_and(|n| !is_ready(&n));
    node.filter(is_bad).into_iter().collect()
}

fn conditions_of(node: &Node) -> Vec<NodeCondition> {
    node.status.as_ref().and_then(|s| s.conditions.clone()).unwrap_or_default()
}

/// Whether a node is said to be ready.
pub fn is_ready(node: &Node) -> bool {
    node.status.iter().flat_map(|s| s.conditions.iter().flatten()).any(|c| c.type_ == "Ready" && c.status == "True")
}

/// Whether a node's host can still receive traffic, for which it needs no container runtime.
pub(crate) fn is_serving(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|s| s.conditions.iter().flatten());
    let lacks_runtime = |c: &NodeCondition| c.message.as_ref().is_some_and(|m| m.starts_with(RUNTIME_DOWN));
    conditions.any(|c| c.type_ == "Ready" && (c.status == "True" || c.status == "False" && lacks_runtime(c)))
}

/// Whether a pod is not ready only because its node agent has stopped reporting.
pub(crate) fn is_status_unknown(pod: &Pod) -> bool {
    pods::condition(pod, "Ready").is_some_and(|c| c.status != "True" && c.reason.as_deref() == Some(STATUS_UNKNOWN))
}

/// Records which revision each node's pod watch should reach.
pub(crate) fn observe(heartbeats: &Heartbeats, change: &Change) {
    match &change.after {
        Some(Object::Node(node)) => heartbeats.follow_pod_sync(object::name(&node.metadata)),
        Some(Object::Pod(pod)) => {
            if let Some(node) = pods::node_name(pod) {
                heartbeats.expect_revision(node, object::revision(&pod.metadata));
            }
        }
        _ => {}
    }
}

/// The observed state of one node.
pub struct Observed<'a> {
    /// What its heartbeats say.
    pub sign: Liveness,
    /// Whether its pods may be evicted now, as far as the other nodes and the pace are concerned.
    pub permission: Permission,
    /// Its pods.
    pub pods: Vec<Arc<Pod>>,
    /// Own writes the caches do not show yet.
    pub in_flight: &'a InFlight,
    /// Flags.
    pub settings: &'a Settings,
}

/// What the state of the zones allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Evict now.
    Granted,
    /// Ask again after a while.
    Wait(Duration),
    /// All zones are down: cancel evictions.
    Amnesty,
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let Some(node) = o.caches.nodes.get(key) else {
        o.heartbeats.forget(&key.name);
        return Plan::nothing();
    };
    let mut sign = o.heartbeats.liveness(&key.name, o.now.monotonic);
    // A new leader's grace period must not revive a node that its predecessor found silent.
    if sign.silence < sign.timeout(o.settings.node_grace)
        && o.heartbeats.predates_leadership(&key.name)
        && condition(&conditions_of(&node), "Ready").is_some_and(|ready| ready.status == "Unknown")
    {
        sign.last = None;
    }
    let permission = if is_up_for_eviction(o.now, &node, &sign, o.settings) {
        ask_permission(o, &node)
    } else {
        Permission::Wait(RECHECK_INTERVAL)
    };
    // Every node comes here once per grace period, and reading its pods decodes them.
    let is_fine = !Health::of(&sign, o.settings.node_grace).is_gone();
    if !is_fine && is_ready(&node) {
        tracing::info!(node = key.name, silence = ?sign.silence, disconnected = sign.ended, "a node agent is gone");
    }
    let observed = Observed {
        sign,
        permission,
        pods: if is_fine { Vec::new() } else { o.caches.pods.select(&Index::Node(key.name.clone())) },
        in_flight: o.in_flight,
        settings: o.settings,
    };
    let has_two_agents = o.heartbeats.has_two_agents(&key.name, o.now.monotonic);
    plan(o.now, &node, &observed, o.heartbeats.is_stalled(&key.name), has_two_agents)
}

/// How many nodes are good and bad now.
fn count(o: &Observation<'_>) -> Census {
    let nodes = o.caches.nodes.all();
    zones::count(nodes.iter().filter(|n| zones::is_counted(n)).map(|n| {
        let sign = o.heartbeats.liveness(object::name(&n.metadata), o.now.monotonic);
        (zones::zone_of(n), is_ready(n) && !Health::of(&sign, o.settings.node_grace).is_gone())
    }))
}

fn ask_permission(o: &Observation<'_>, node: &Node) -> Permission {
    let zone = zones::zone_of(node);
    let already = node.spec.iter().flat_map(|s| s.taints.iter().flatten()).any(taints::is_evicting);
    let census = o.heartbeats.census(o.now.monotonic, || count(o));
    match zones::eviction_rate(&zone, &census, o.settings) {
        EvictionRate::Amnesty => Permission::Amnesty,
        EvictionRate::Halt => Permission::Wait(RECHECK_INTERVAL),
        EvictionRate::Rate(_) if already => Permission::Granted,
        EvictionRate::Rate(rate) => match o.heartbeats.try_evict(&zone, rate, o.now.monotonic) {
            // More nodes may have failed since the cached census, and the rate limit makes a recount rare.
            Ok(()) if matches!(zones::eviction_rate(&zone, &count(o), o.settings), EvictionRate::Rate(_)) => {
                Permission::Granted
            }
            Ok(()) => Permission::Wait(RECHECK_INTERVAL),
            Err(wait) => Permission::Wait(wait),
        },
    }
}

/// Whether the node is unhealthy and its Ready condition has shown that for the settle time.
pub fn is_up_for_eviction(now: Now, node: &Node, sign: &Liveness, settings: &Settings) -> bool {
    let conditions = conditions_of(node);
    let Some(ready) = condition(&conditions, "Ready").filter(|c| c.status != "True") else {
        return false;
    };
    !matches!(Health::of(sign, settings.node_grace), Health::Ready) && settled_in(now, ready, settings).is_none()
}

/// How long the condition must still last before it counts; `None` when it does.
fn settled_in(now: Now, ready: &NodeCondition, settings: &Settings) -> Option<Duration> {
    let since = ready.last_transition_time.as_ref()?.0;
    let age = Duration::try_from(now.wall.duration_since(since)).unwrap_or(Duration::ZERO);
    settings.node_settle.checked_sub(age).filter(|left| !left.is_zero())
}

/// What must be done about a node, given whether its pod watch is stalled, and whether it has two agents.
fn plan(now: Now, node: &Node, observed: &Observed<'_>, is_stalled: Option<bool>, has_two_agents: bool) -> Plan {
    let mut plan = Plan::nothing();
    let grace = observed.settings.node_grace;
    let health = Health::of(&observed.sign, grace);
    if health != Health::Silent {
        plan.again_after(observed.sign.timeout(grace).saturating_sub(observed.sign.silence).max(GRACE_RECHECK_MIN));
    }
    let old = conditions_of(node);
    let mut wanted = conditions::wanted(&health, &old, now.wall);
    match health {
        Health::Awaited => {}
        Health::Ready => {
            is_stalled.into_iter().for_each(|stalled| conditions::set_stalled(&mut wanted, stalled, now.wall))
        }
        // The Ready condition has the better explanation.
        Health::NotReady(_) | Health::Leaving | Health::Silent => conditions::set_stalled(&mut wanted, false, now.wall),
    }
    conditions::set_duplicate(&mut wanted, has_two_agents, now.wall);
    let (was_ready, ready) = (is_ready(node), condition(&wanted, "Ready"));
    let becomes_bad = was_ready && ready.is_some_and(|c| c.status != "True");
    if observed.in_flight.changed.contains(&Key::of(&node.metadata)) {
        return plan;
    }
    // An agent that sends heartbeats reports its pods' readiness itself, even without its container runtime.
    // One that exits without giving a cause leaves its containers running, as for an upgrade.
    let is_restarting =
        health == Health::Leaving && observed.sign.last.as_ref().is_some_and(|last| last.message.is_empty());
    if health.is_gone() && !is_restarting {
        // An agent that announced its exit and has not restarted was stopped on purpose.
        let is_stopped = health == Health::Silent && observed.sign.last.as_ref().is_some_and(|last| last.leaving);
        for pod in &observed.pods {
            mark_not_ready(now, pod, !is_stopped, observed.in_flight, &mut plan);
        }
    }
    let target = Target::exact(&node::ROW, &node.metadata);
    if wanted != old {
        let patch = json!({"status": {"conditions": wanted}});
        let action = Action::Patch { target: target.clone(), subresource: "status", patch };
        if becomes_bad {
            let message = format!("Node {} status is now: NodeNotReady", object::name(&node.metadata));
            let about = (&node::ROW, &node.metadata);
            plan.act_with_event(action, EventDraft::new(COMPONENT, about, Severity::Normal, "NodeNotReady", message));
        } else {
            plan.act(action);
        }
    }
    let eviction = eviction(now, node, ready, observed, &mut plan);
    let taints = taints::wanted(node, &wanted, eviction, now.wall);
    let have = node.spec.as_ref().and_then(|s| s.taints.clone()).unwrap_or_default();
    if taints != have {
        let taints = if taints.is_empty() { serde_json::Value::Null } else { json!(taints) };
        plan.act(Action::Patch { target, subresource: "", patch: json!({"spec": {"taints": taints}}) });
    }
    plan
}

fn eviction(
    now: Now,
    node: &Node,
    ready: Option<&NodeCondition>,
    observed: &Observed<'_>,
    plan: &mut Plan,
) -> Eviction {
    let Some(bad) = ready.filter(|c| c.status != "True") else {
        return Eviction::Withdrawn;
    };
    if !is_up_for_eviction(now, node, &observed.sign, observed.settings) {
        plan.again_after(settled_in(now, bad, observed.settings).unwrap_or(observed.settings.node_settle));
        return Eviction::NotYet;
    }
    match observed.permission {
        Permission::Granted => Eviction::Granted,
        Permission::Wait(delay) => {
            plan.again_after(delay);
            Eviction::NotYet
        }
        Permission::Amnesty => {
            plan.again_after(RECHECK_INTERVAL);
            Eviction::Withdrawn
        }
    }
}

/// Marks a pod on a failed node as not ready. If it `may_run`, a Service without ready pods still routes to it.
fn mark_not_ready(now: Now, pod: &Pod, may_run: bool, in_flight: &InFlight, plan: &mut Plan) {
    let is_outdated = pods::is_ready(pod) || !may_run && is_status_unknown(pod);
    if !is_outdated || in_flight.changed.contains(&Key::of(&pod.metadata)) {
        return;
    }
    let conditions: Vec<PodCondition> = pod
        .status
        .iter()
        .flat_map(|s| s.conditions.iter().flatten())
        .map(|c| match c.type_.as_str() {
            "Ready" if c.status != "True" => PodCondition { reason: None, ..c.clone() },
            "Ready" => PodCondition {
                reason: may_run.then(|| STATUS_UNKNOWN.to_owned()),
                status: "False".to_owned(),
                last_transition_time: Some(object::time(now.wall)),
                ..c.clone()
            },
            _ => c.clone(),
        })
        .collect();
    let action = Action::Patch {
        target: Target::exact(&pod::ROW, &pod.metadata),
        subresource: "status",
        patch: json!({"status": {"conditions": conditions}}),
    };
    let about = (&pod::ROW, &pod.metadata);
    let event = EventDraft::new(COMPONENT, about, Severity::Warning, "NodeNotReady", "Node is not ready");
    plan.act_with_event(action, event);
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
