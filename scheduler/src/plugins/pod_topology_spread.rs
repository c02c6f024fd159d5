//! PodTopologySpread: spreads pods over topology domains. Pods without constraints are spread per controller.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/topology-spread-constraints/>

use super::{CycleContext, CycleState, MAX_SCORE, Plugin, Rejection, Score};
use crate::cluster_event::ClusterEvent;
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::pod_attributes::PodAttributes;
use crate::spread_rule::SpreadRule;
use crate::topology::{Domains, HOSTNAME, NO_DOMAIN, ZONE};
use kubus_proto::toleration::tolerated;
use std::sync::Arc;

const UNEVEN: &str = "node(s) didn't match pod topology spread constraints";
const MISSING_LABEL: &str = "node(s) didn't match pod topology spread constraints (missing required label)";
/// The topology keys and `maxSkew` of the default constraints, for pods that have a controller.
/// <https://kubernetes.io/docs/concepts/scheduling-eviction/topology-spread-constraints/#internal-default-constraints>
const DEFAULTS: [(&str, i64); 2] = [(HOSTNAME, 3), (ZONE, 5)];

pub(super) const PLUGIN: Plugin = Plugin {
    name: "PodTopologySpread",
    prepare: Some(prepare),
    filter: Some(filter),
    displace: Some(displace),
    score: Some(Score { weight: 2, score }),
    helps,
};

/// The current distribution for one `DoNotSchedule` constraint.
#[derive(Debug)]
pub(super) struct Spread {
    /// Position of the rule among the pod's.
    rule: usize,
    domains: Arc<Domains>,
    /// Which nodes are eligible; empty if all are.
    counted: Vec<bool>,
    /// Pods per domain; `None` if the domain has no eligible node.
    pods: Vec<Option<i64>>,
    /// The global minimum of pods per domain.
    least: i64,
    max_skew: i64,
    /// 1 if the pod matches its own selector, otherwise 0.
    own: i64,
}

impl Spread {
    fn count_least(&mut self, min_places: usize) {
        let domains = self.pods.iter().flatten().count();
        self.least = if domains < min_places { 0 } else { self.pods.iter().flatten().copied().min().unwrap_or(0) };
    }
}

/// Whether a node is eligible under the affinity and taint policies of `rule`.
fn counts(context: &CycleContext<'_>, rule: &SpreadRule, node: &NodeInfo) -> bool {
    let rules = &context.pod.rules;
    let taints = || node.spec.taints.iter().filter(|taint| taint.effect.forbids());
    (!rule.honours_affinity || rules.affinity.allows(&node.spec.name, &node.spec.labels))
        && (!rule.honours_taints || taints().all(|taint| tolerated(&rules.tolerations, taint)))
}

/// Which nodes are eligible for `rule` and have the label of each of `all_domains`; empty if all are.
fn counted(context: &CycleContext<'_>, rule: Option<&SpreadRule>, all_domains: &[Arc<Domains>]) -> Vec<bool> {
    let nodes = context.snapshot.nodes();
    let everywhere = all_domains.iter().all(|domains| !domains.of.contains(&NO_DOMAIN));
    let choosy = rule.filter(|rule| rule.honours_taints || !context.pod.rules.affinity.is_empty());
    if everywhere && choosy.is_none() {
        return Vec::new();
    }
    let placed = |node: &NodeInfo| all_domains.iter().all(|domains| domains.of[node.position] != NO_DOMAIN);
    nodes.iter().map(|node| placed(node) && choosy.is_none_or(|rule| counts(context, rule, node))).collect()
}

/// Adds the pods of every matching equivalence class to their domains.
fn add_pods(
    context: &CycleContext<'_>,
    domains: &Domains,
    counted: &[bool],
    matches: impl Fn(&PodAttributes) -> bool,
    pods: &mut [i64],
) {
    let pod_classes = context.snapshot.pod_classes().in_namespace(&context.pod.traits.namespace);
    for (position, count) in pod_classes.filter(|class| matches(&class.traits)).flat_map(|class| &class.on) {
        let domain = domains.of[*position as usize];
        if domain != NO_DOMAIN && counted.get(*position as usize).copied().unwrap_or(true) {
            pods[domain as usize] += i64::from(*count);
        }
    }
}

fn prepare(context: &CycleContext<'_>, state: &mut CycleState) -> Result<(), Rejection> {
    let CycleContext { pod, snapshot, .. } = *context;
    let strict = pod.rules.spread.iter().enumerate().filter(|(_, rule)| rule.strict);
    let all_domains: Vec<Arc<Domains>> = strict.clone().map(|(_, rule)| snapshot.domains(&rule.topology_key)).collect();
    for ((at, rule), domains) in strict.zip(&all_domains) {
        let counted = counted(context, Some(rule), &all_domains);
        let mut sums = vec![0; domains.count];
        add_pods(context, domains, &counted, |traits| rule.counts(&pod.traits.namespace, traits), &mut sums);
        let mut pods = vec![None; domains.count];
        for (position, domain) in domains.of.iter().enumerate() {
            if *domain != NO_DOMAIN && counted.get(position).copied().unwrap_or(true) {
                pods[*domain as usize] = Some(sums[*domain as usize]);
            }
        }
        let own = i64::from(rule.includes_itself(&pod.traits.labels));
        let domains = domains.clone();
        let mut spread = Spread { rule: at, domains, counted, pods, least: 0, max_skew: rule.max_skew, own };
        spread.count_least(rule.min_places);
        state.spread.push(spread);
    }
    Ok(())
}

fn filter(state: &CycleState, _: &PodInfo, node: &NodeInfo) -> Result<(), Rejection> {
    for spread in &state.spread {
        let domain = spread.domains.of[node.position];
        if domain == NO_DOMAIN {
            return Err(Rejection::unresolvable(MISSING_LABEL));
        }
        if spread.pods[domain as usize].unwrap_or(0) + spread.own - spread.least > spread.max_skew {
            return Err(Rejection::resolvable(UNEVEN));
        }
    }
    Ok(())
}

fn displace(state: &mut CycleState, context: &CycleContext<'_>, other: &PodInfo, node: &NodeInfo, change: i64) {
    for spread in &mut state.spread {
        let rule = &context.pod.rules.spread[spread.rule];
        let domain = spread.domains.of[node.position];
        if domain != NO_DOMAIN
            && spread.counted.get(node.position).copied().unwrap_or(true)
            && rule.counts(&context.pod.traits.namespace, &other.traits)
            && let Some(pods) = &mut spread.pods[domain as usize]
        {
            *pods += change;
            spread.count_least(rule.min_places);
        }
    }
}

/// Prefers nodes whose domains have fewer matching pods. A pod weighs more if there are more domains.
fn score(context: &CycleContext<'_>, nodes: &[usize], scores: &mut [i64]) -> bool {
    let CycleContext { pod, snapshot, .. } = *context;
    let own: Vec<&SpreadRule> = pod.rules.spread.iter().filter(|rule| !rule.strict).collect();
    let by_default = pod.rules.spread.is_empty() && pod.traits.controller.is_some();
    if own.is_empty() && !by_default {
        return false;
    }
    let rules: Vec<(&str, i64, Option<&SpreadRule>)> = if by_default {
        DEFAULTS.iter().map(|(key, max_skew)| (*key, *max_skew, None)).collect()
    } else {
        own.iter().map(|rule| (&*rule.topology_key, rule.max_skew, Some(*rule))).collect()
    };
    let all_domains: Vec<Arc<Domains>> = rules.iter().map(|(key, ..)| snapshot.domains(key)).collect();
    // Explicit constraints skip nodes that lack a topology label; the default constraints do not.
    let needed = if by_default { &[][..] } else { &all_domains[..] };
    let left_out = |position: usize| needed.iter().any(|domains| domains.of[position] == NO_DOMAIN);
    let mut sums = vec![0f64; nodes.len()];
    for ((_, max_skew, rule), domains) in rules.iter().zip(&all_domains) {
        let counted = counted(context, *rule, needed);
        let mut pods = vec![0; domains.count];
        match rule {
            Some(rule) => {
                add_pods(context, domains, &counted, |traits| rule.counts(&pod.traits.namespace, traits), &mut pods);
            }
            None => {
                let fellow = |traits: &PodAttributes| !traits.terminating && traits.controller == pod.traits.controller;
                add_pods(context, domains, &counted, fellow, &mut pods);
            }
        }
        let mut seen = vec![false; domains.count];
        for position in nodes.iter().filter(|position| !left_out(**position)) {
            if let Some(seen) = seen.get_mut(domains.of[*position] as usize) {
                *seen = true;
            }
        }
        let weight = ((seen.iter().filter(|seen| **seen).count() + 2) as f64).ln();
        for (sum, position) in sums.iter_mut().zip(nodes) {
            if let Some(count) = pods.get(domains.of[*position] as usize) {
                *sum += *count as f64 * weight + (*max_skew - 1) as f64;
            }
        }
    }
    let scored =
        || nodes.iter().zip(&sums).filter(|(position, _)| !left_out(**position)).map(|(_, s)| s.round() as i64);
    let (least, most) = (scored().min().unwrap_or(0), scored().max().unwrap_or(0));
    for ((slot, position), sum) in scores.iter_mut().zip(nodes).zip(&sums) {
        *slot = match sum.round() as i64 {
            _ if left_out(*position) => 0,
            _ if most == 0 => MAX_SCORE,
            sum => MAX_SCORE * (most + least - sum) / most,
        };
    }
    true
}

fn helps(pod: &PodInfo, event: &ClusterEvent<'_>) -> bool {
    let about = |other: &PodInfo| {
        let strict = pod.rules.spread.iter().filter(|rule| rule.strict);
        strict.into_iter().any(|rule| rule.counts(&pod.traits.namespace, &other.traits))
    };
    match event {
        // A pod added to the emptiest domain raises the limit of the others.
        ClusterEvent::PodPlaced(other) | ClusterEvent::PodRemoved { pod: other, .. } => about(other),
        // With `nodeTaintsPolicy: Honor`, taints change which nodes are eligible.
        ClusterEvent::NodeUpdated { before, after } if before.taints != after.spec.taints => {
            event.changes_topology() || pod.rules.spread.iter().any(|rule| rule.strict && rule.honours_taints)
        }
        _ => event.changes_topology(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{displaced_like_absent, refusals, scores};
    use super::*;
    use crate::fixtures::{PodFixture, cluster, node, pod};
    use crate::snapshot::Snapshot;
    use serde_json::{Value, json};

    fn web(name: &str) -> PodFixture {
        pod(name).labels(json!({"app": "web", "version": "1"}))
    }

    fn spread(name: &str, when: &str, changes: Value) -> PodFixture {
        let mut rule = json!({"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": when,
            "labelSelector": {"matchLabels": {"app": "web"}}});
        rule.as_object_mut().expect("object").extend(changes.as_object().expect("object").clone());
        web(name).spec("topologySpreadConstraints", json!([rule]))
    }

    /// Zone a has `a` pods on n1 and none on n2, zone b has `b` on n3; n4 is in no zone.
    fn zones(a: usize, b: usize) -> Snapshot {
        let pods = |zone: &str, count| (0..count).map(|i| web(&format!("{zone}{i}"))).collect::<Vec<_>>();
        let zone = |name: &str, zone: &str| node(name).label("zone", zone);
        cluster([
            (zone("n1", "a").label("disk", "ssd"), pods("a", a)),
            (zone("n2", "a").label("disk", "ssd"), vec![]),
            (zone("n3", "b").taint("dedicated", "", "NoSchedule"), pods("b", b)),
            (node("n4"), vec![]),
        ])
    }

    #[test]
    fn no_place_gets_too_far_ahead() {
        let strict = |changes| spread("p", "DoNotSchedule", changes);
        for (a, b, pod, expected) in [
            (0, 0, strict(json!({})), ["", "", "", MISSING_LABEL]),
            (1, 0, strict(json!({})), [UNEVEN, UNEVEN, "", MISSING_LABEL]),
            (1, 0, strict(json!({"maxSkew": 2})), ["", "", "", MISSING_LABEL]),
            (2, 2, strict(json!({})), ["", "", "", MISSING_LABEL]),
            (1, 1, strict(json!({"minDomains": 3})), [UNEVEN, UNEVEN, UNEVEN, MISSING_LABEL]),
            (1, 0, strict(json!({"labelSelector": {"matchLabels": {"app": "db"}}})), ["", "", "", MISSING_LABEL]),
            (1, 0, strict(json!({"matchLabelKeys": ["version"]})), [UNEVEN, UNEVEN, "", MISSING_LABEL]),
            (
                1,
                0,
                strict(json!({"matchLabelKeys": ["version"]})).labels(json!({"app": "web", "version": "2"})),
                ["", "", "", MISSING_LABEL],
            ),
            // Zone b does not count where the pod cannot go there, so that the emptiest zone is a itself.
            (1, 0, strict(json!({})).selector("disk", "ssd"), ["", "", "", MISSING_LABEL]),
            (
                1,
                0,
                strict(json!({"nodeAffinityPolicy": "Ignore"})).selector("disk", "ssd"),
                [UNEVEN, UNEVEN, "", MISSING_LABEL],
            ),
            (1, 0, strict(json!({"nodeTaintsPolicy": "Honor"})), ["", "", "", MISSING_LABEL]),
            (1, 0, spread("p", "ScheduleAnyway", json!({})), ["", "", "", ""]),
        ] {
            assert_eq!(refusals(&PLUGIN, &zones(a, b), &pod), expected, "{a} {b} {}", pod.json["spec"]);
        }
    }

    #[test]
    fn emptier_places_score_higher() {
        assert_eq!(scores(&PLUGIN, &zones(4, 0), &spread("p", "ScheduleAnyway", json!({}))), [0, 0, 100, 0]);
        assert_eq!(scores(&PLUGIN, &zones(0, 0), &spread("p", "ScheduleAnyway", json!({}))), [100, 100, 100, 0]);
        assert_eq!(scores(&PLUGIN, &zones(4, 0), &web("p")), Vec::<i64>::new());
    }

    #[test]
    fn a_controllers_pods_keep_apart_by_themselves() {
        let fellows = vec![pod("a").group(7), pod("b").group(7)];
        let strangers = vec![pod("c").group(8), pod("d")];
        let all = cluster([(node("n1"), fellows), (node("n2"), strangers), (node("n3"), vec![])]);
        let got = scores(&PLUGIN, &all, &pod("p").group(7));
        assert!(got[0] < got[1] && got[1] == got[2], "{got:?}");
        let zoned = |name: &str, zone: &str| node(name).label(ZONE, zone);
        let all = cluster([
            (zoned("n1", "a"), vec![pod("a").group(7)]),
            (zoned("n2", "a"), vec![]),
            (zoned("n3", "b"), vec![]),
        ]);
        let got = scores(&PLUGIN, &all, &pod("p").group(7));
        assert!(got[0] < got[1] && got[1] < got[2], "{got:?}");
    }

    #[test]
    fn a_what_if_is_like_the_real_thing() {
        displaced_like_absent(&PLUGIN, &spread("p", "DoNotSchedule", json!({})), &[web("a"), web("b"), pod("x")]);
    }

    #[test]
    fn a_pod_more_or_less_of_its_like_helps() {
        let waits = spread("p", "DoNotSchedule", json!({})).info();
        let (like, other) = (web("a").info(), pod("x").info());
        assert!(helps(&waits, &ClusterEvent::PodPlaced(&like)) && !helps(&waits, &ClusterEvent::PodPlaced(&other)));
        assert!(helps(&waits, &ClusterEvent::PodRemoved { pod: &like, node: None }));
        assert!(helps(&waits, &ClusterEvent::NodeAdded(&node("n").with(&[]))));
        let (before, after) = (node("n").build(), node("n").taint("gone", "", "NoSchedule").with(&[]));
        let tainted = ClusterEvent::NodeUpdated { before: &before, after: &after };
        let choosy = spread("p", "DoNotSchedule", json!({"nodeTaintsPolicy": "Honor"})).info();
        assert!(helps(&choosy, &tainted) && !helps(&waits, &tainted));
    }
}
