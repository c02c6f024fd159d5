//! Resolves each NetworkPolicy's peers to addresses and stores them in its snapshot, because nodes see only their own
//! pods. A held namespace gets a snapshot too. <https://kubernetes.io/docs/concepts/services-networking/network-policies/>

use crate::controller::{Controller, Observation, Watch, no_first_keys};
use crate::informer::{Caches, Change, Object};
use crate::ingress_peers::{self, Location};
use crate::ingress_status::has_controller;
use crate::object::{self, Key};
use crate::plan::{Action, EventDraft, Plan, Severity, Step, Target};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kubus_api::hold;
use kubus_proto::kinds::{namespace, network_policy, node, pod};
use kubus_proto::network_policy::snapshot;
use kubus_proto::network_policy::{ANNOTATION, Member, Namespaces, Rules, concerns};
use serde_json::json;
use std::sync::Arc;

/// Row of the controllers table. Its keys are policies and snapshots.
pub static CONTROLLER: Controller = Controller {
    name: "networkpolicy",
    watches: &[
        Watch { row: Some(&network_policy::ROW), keys: keys_of_policy },
        Watch { row: Some(&node::ROW), keys: keys_of_node },
        Watch { row: Some(&pod::ROW), keys: keys_of_pod },
        Watch { row: Some(&namespace::ROW), keys: keys_of_namespace },
    ],
    plan: reconcile,
    workers: 2,
    first_keys: no_first_keys,
};

fn namespaces(caches: &Caches) -> Namespaces {
    let all = caches.namespaces.all();
    let labels = all.iter().map(|namespace| {
        let metadata = &namespace.metadata;
        (object::name(metadata).to_owned(), metadata.labels.clone().unwrap_or_default())
    });
    labels.collect()
}

/// The policies that users wrote, and those of the holds that have a snapshot.
fn policies(caches: &Caches) -> Vec<Arc<NetworkPolicy>> {
    let policy = |stored: Arc<NetworkPolicy>| match snapshot::source(&stored) {
        Some((namespace, hold::POLICY_NAME)) => Some(Arc::new(hold::policy(namespace))),
        Some(_) => None,
        None => Some(stored),
    };
    caches.network_policies.all().into_iter().filter_map(policy).collect()
}

/// A stored policy or snapshot, or the policy of a hold.
fn get(caches: &Caches, key: &Key) -> Option<Arc<NetworkPolicy>> {
    if key.name != hold::POLICY_NAME {
        return caches.network_policies.get(key);
    }
    let namespace = caches.namespaces.get(&Key::new("", &key.namespace))?;
    hold::is_held(&namespace.metadata).then(|| Arc::new(hold::policy(&key.namespace)))
}

fn all_keys(caches: &Caches) -> Vec<Key> {
    policies(caches).iter().map(|policy| Key::of(&policy.metadata)).collect()
}

/// A policy and its snapshot, whichever of them changed.
fn keys_of_policy(_: &Caches, change: &Change) -> Vec<Key> {
    let pair = |object: &Object| {
        let Object::NetworkPolicy(policy) = object else { return None };
        let other = match snapshot::source(policy) {
            Some((namespace, name)) => Key::new(namespace, name),
            None => snapshot_key(policy),
        };
        Some([Key::of(&policy.metadata), other])
    };
    change.before.iter().chain(&change.after).filter_map(pair).flatten().collect()
}

fn snapshot_key(policy: &NetworkPolicy) -> Key {
    Key::new(snapshot::NAMESPACE, snapshot::name(policy))
}

/// All policies, if a node begins or ceases to be a source of Ingress traffic.
fn keys_of_node(caches: &Caches, change: &Change) -> Vec<Key> {
    let seen = |object: &Option<Object>| match object {
        Some(Object::Node(node)) => (has_controller(node), Location::of(node)),
        _ => (false, None),
    };
    if seen(&change.before) == seen(&change.after) { Vec::new() } else { all_keys(caches) }
}

/// The policies that select the pod before or after the change. Most pod changes affect none.
fn keys_of_pod(caches: &Caches, change: &Change) -> Vec<Key> {
    let policies = policies(caches);
    if policies.is_empty() {
        return Vec::new();
    }
    let member = |object: &Option<Object>| match object {
        Some(Object::Pod(pod)) => Some(Member::of(pod)),
        _ => None,
    };
    let states = [member(&change.before), member(&change.after)];
    if states[0] == states[1] {
        return Vec::new();
    }
    let namespaces = namespaces(caches);
    let is_concerned = |policy: &NetworkPolicy| states.iter().flatten().any(|pod| concerns(policy, pod, &namespaces));
    policies.iter().filter(|policy| is_concerned(policy)).map(|policy| Key::of(&policy.metadata)).collect()
}

/// Its hold if it has or had one, and all policies if its labels have changed.
fn keys_of_namespace(caches: &Caches, change: &Change) -> Vec<Key> {
    let held = change.before.iter().chain(&change.after).map(Object::metadata).filter(|own| hold::is_held(own));
    let policies = held.map(|own| hold::policy(object::name(own)));
    let mut keys: Vec<Key> = policies.flat_map(|policy| [Key::of(&policy.metadata), snapshot_key(&policy)]).collect();
    let labels = |object: &Option<Object>| object.as_ref().and_then(|object| object.metadata().labels.clone());
    if labels(&change.before) != labels(&change.after) {
        keys.extend(all_keys(caches));
    }
    keys
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let mut plan = Plan::nothing();
    let Some(policy) = get(o.caches, key) else { return plan };
    if let Some((namespace, name)) = snapshot::source(&policy) {
        let source = get(o.caches, &Key::new(namespace, name));
        if source.is_none_or(|source| snapshot_key(&source) != *key) {
            let target = Target::any_version(&network_policy::ROW, &policy.metadata);
            plan.act(Action::Delete { target, grace_seconds: None, propagation: None });
        }
        return plan;
    }
    let rules = resolve(o.caches, &policy);
    if let Some(action) = write_snapshot(o.caches, &policy, &rules) {
        let about = (&network_policy::ROW, &policy.metadata);
        let message = "Nodes cannot enforce the current peers, because the snapshot in kube-system was not written";
        let failure = EventDraft::new("networkpolicy-controller", about, Severity::Warning, "FailedSnapshot", message);
        plan.steps.push(Step { action, then: None, otherwise: Some(failure) });
    }
    // Release 0.2.0 stored the rules on the policy itself. A node of 0.5.0 would prefer those to the snapshot.
    if snapshot::rules(&policy).is_some() {
        let patch = json!({"metadata": {"annotations": {ANNOTATION: null}}});
        // The precondition guards against a concurrent change of the rules.
        let target = Target::exact(&network_policy::ROW, &policy.metadata);
        plan.act(Action::Patch { target, subresource: "", patch });
    }
    plan
}

fn resolve(caches: &Caches, policy: &NetworkPolicy) -> Rules {
    let namespaces = namespaces(caches);
    let pods = caches.pods.filter(None, |key, pod| {
        let member = Member { namespace: key.namespace.clone(), labels: pod.labels().clone(), ..Member::default() };
        concerns(policy, &member, &namespaces)
    });
    let pods: Vec<Member> = pods.iter().map(|pod| Member::of(pod)).collect();
    ingress_peers::resolve(policy, pods, namespaces, &Location::all(&caches.nodes.all()))
}

/// The write that brings the snapshot of `policy` up to date; `None` if it is.
fn write_snapshot(caches: &Caches, policy: &NetworkPolicy, rules: &Rules) -> Option<Action> {
    let (key, wanted) = (snapshot_key(policy), snapshot::of(policy, rules.to_annotation()));
    let Some(stored) = caches.network_policies.get(&key) else {
        let Key { namespace, name } = key;
        return Some(Action::Create { row: &network_policy::ROW, namespace, name, object: json!(wanted) });
    };
    // What others added to the metadata stays.
    let mut updated = NetworkPolicy { metadata: stored.metadata.clone(), spec: wanted.spec };
    updated.metadata.annotations.get_or_insert_default().extend(wanted.metadata.annotations.into_iter().flatten());
    let patch = object::difference(&*stored, &updated)?;
    Some(Action::Patch { target: Target::exact(&network_policy::ROW, &stored.metadata), subresource: "", patch })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::Simulation;
    use serde_json::Value;

    fn stored(simulation: &Simulation, namespace: &str, name: &str) -> Option<NetworkPolicy> {
        Some(serde_json::from_value(simulation.get(&network_policy::ROW, namespace, name)?).expect("a policy"))
    }

    fn meant(simulation: &Simulation) -> String {
        let policy = stored(simulation, "ns", "p").expect("a policy");
        let snapshot = stored(simulation, snapshot::NAMESPACE, &snapshot::name(&policy));
        let rules = Rules::of(&snapshot::enforced(&policy, snapshot.as_ref()));
        let peers = rules.ingress.into_iter().flat_map(|rule| rule.from.unwrap_or_default());
        peers.filter_map(|peer| peer.ip_block).map(|block| block.cidr).collect::<Vec<_>>().join(" ")
    }

    fn add_pod(simulation: &Simulation, namespace: &str, name: &str, ip: &str) {
        let metadata = json!({"namespace": namespace, "name": name, "labels": {"app": "web"}});
        let status = json!({"phase": "Running", "podIP": ip});
        simulation.create(&pod::ROW, json!({"metadata": metadata, "spec": {"containers": []}, "status": status}));
    }

    #[test]
    fn a_policy_knows_the_addresses_it_means() {
        let mut simulation = Simulation::new(&["networkpolicy"]);
        let space = |name: &str, labels: Value| json!({"metadata": {"name": name, "labels": labels}});
        simulation.create(&namespace::ROW, space("ns", json!({})));
        simulation.create(&namespace::ROW, space("other", json!({})));
        let from = json!([{"podSelector": {"matchLabels": {"app": "web"}}}, {"namespaceSelector": {"matchLabels": {"team": "a"}}}]);
        let spec = json!({"podSelector": {}, "ingress": [{"from": from}]});
        simulation.create(&network_policy::ROW, json!({"metadata": {"namespace": "ns", "name": "p"}, "spec": spec}));
        simulation.settle();
        assert_eq!(meant(&simulation), "");
        add_pod(&simulation, "ns", "a", "10.0.0.1");
        add_pod(&simulation, "other", "b", "10.0.0.5");
        simulation.settle();
        assert_eq!(meant(&simulation), "10.0.0.1/32");
        simulation.patch(&namespace::ROW, "", "other", json!({"metadata": {"labels": {"team": "a"}}}));
        simulation.settle();
        assert_eq!(meant(&simulation), "10.0.0.1/32 10.0.0.5/32");
        simulation.patch(&pod::ROW, "ns", "a", json!({"status": {"phase": "Succeeded"}}));
        simulation.settle();
        assert_eq!(meant(&simulation), "10.0.0.5/32");
        simulation.take_actions();
        simulation.patch(&pod::ROW, "other", "b", json!({"status": {"message": "well"}}));
        simulation.settle();
        assert_eq!(simulation.take_actions(), Vec::<String>::new());
        assert_eq!(stored(&simulation, "ns", "p").expect("a policy").metadata.annotations, None);
        simulation.delete(&network_policy::ROW, "ns", "p", None);
        simulation.settle();
        assert_eq!(simulation.list(&network_policy::ROW), Vec::<Value>::new());
    }

    #[test]
    fn held_namespace_has_a_snapshot_of_its_own_pods_until_the_hold_ends() {
        let mut simulation = Simulation::new(&["networkpolicy"]);
        let marked = |value: &str| json!({"metadata": {"name": "copy", "annotations": {hold::HELD: value}}});
        simulation.create(&namespace::ROW, marked("true"));
        simulation.settle();
        add_pod(&simulation, "copy", "a", "10.0.0.1");
        add_pod(&simulation, "shop", "b", "10.0.0.5");
        simulation.settle();
        let (namespace, name) = hold::snapshot_key("copy");
        let rules = Rules::of(&stored(&simulation, &namespace, &name).expect("a snapshot"));
        assert_eq!(json!(rules.egress), json!([{"to": [{"ipBlock": {"cidr": "10.0.0.1/32"}}]}]));
        simulation.patch(&namespace::ROW, "", "copy", marked("false"));
        simulation.settle();
        assert_eq!(simulation.list(&network_policy::ROW), Vec::<Value>::new());
    }

    #[test]
    fn rules_on_the_policy_itself_are_removed() {
        let mut simulation = Simulation::new(&["networkpolicy"]);
        let metadata = json!({"namespace": "ns", "name": "p", "annotations": {ANNOTATION: "{}"}});
        let spec = json!({"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]});
        simulation.create(&network_policy::ROW, json!({"metadata": metadata, "spec": spec}));
        add_pod(&simulation, "ns", "a", "10.0.0.1");
        simulation.settle();
        assert_eq!(snapshot::rules(&stored(&simulation, "ns", "p").expect("a policy")), None);
        assert_eq!(meant(&simulation), "10.0.0.1/32");
    }
}
