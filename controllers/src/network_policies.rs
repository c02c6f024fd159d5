//! Resolves each NetworkPolicy's peers to addresses and stores them in an annotation, because nodes see only their own
//! pods. <https://kubernetes.io/docs/concepts/services-networking/network-policies/>

use crate::controller::{Controller, Observation, Watch, no_first_keys};
use crate::informer::{Caches, Change, Object};
use crate::object::{self, Key};
use crate::plan::{Action, Plan, Target};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kubus_proto::kinds::{namespace, network_policy, pod};
use kubus_proto::network_policy::{ANNOTATION, Member, Namespaces, Rules, concerns};
use serde_json::json;

/// Row of the controllers table. Its keys are policies.
pub static CONTROLLER: Controller = Controller {
    name: "networkpolicy",
    watches: &[
        Watch { row: Some(&network_policy::ROW), keys: crate::controller::own_key },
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

/// The policies that select the pod before or after the change. Most pod changes affect none.
fn keys_of_pod(caches: &Caches, change: &Change) -> Vec<Key> {
    let policies = caches.network_policies.all();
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

/// All policies, where labels have changed.
fn keys_of_namespace(caches: &Caches, change: &Change) -> Vec<Key> {
    let labels = |object: &Option<Object>| object.as_ref().and_then(|object| object.metadata().labels.clone());
    if labels(&change.before) == labels(&change.after) {
        return Vec::new();
    }
    caches.network_policies.all().iter().map(|policy| Key::of(&policy.metadata)).collect()
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let mut plan = Plan::nothing();
    let Some(policy) = o.caches.network_policies.get(key).filter(|policy| !object::is_deleting(&policy.metadata))
    else {
        return plan;
    };
    let namespaces = namespaces(o.caches);
    let pods = o.caches.pods.filter(None, |key, pod| {
        let member = Member { namespace: key.namespace.clone(), labels: pod.labels().clone(), ..Member::default() };
        concerns(&policy, &member, &namespaces)
    });
    let pods: Vec<Member> = pods.iter().map(|pod| Member::of(pod)).collect();
    let rules = Rules::new(&policy, &pods, &namespaces);
    let known = policy.metadata.annotations.as_ref().and_then(|annotations| annotations.get(ANNOTATION));
    let is_known = known.and_then(|text| Rules::from_annotation(text)).is_some_and(|known| known == rules);
    if !is_known {
        let patch = json!({"metadata": {"annotations": {ANNOTATION: rules.to_annotation()}}});
        // The precondition guards against a concurrent change of the rules.
        plan.act(Action::Patch {
            target: Target::exact(&network_policy::ROW, &policy.metadata),
            subresource: "",
            patch,
        });
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::Simulation;
    use serde_json::Value;

    fn meant(simulation: &Simulation) -> String {
        let policy = simulation.get(&network_policy::ROW, "ns", "p").expect("a policy");
        let rules = Rules::of(&serde_json::from_value(policy).expect("a policy"));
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
    }
}
