//! InterPodAffinity: the pod's own affinity and anti-affinity terms, and the terms of existing pods that select it.

use super::{CycleContext, CycleState, MAX_SCORE, Plugin, Rejection, Score};
use crate::cluster_event::ClusterEvent;
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::pod_affinity::PodTerm;
use crate::snapshot::Snapshot;
use crate::topology::{Domains, NO_DOMAIN};
use std::sync::Arc;

const NOT_BESIDE: &str = "node(s) didn't match pod affinity rules";
const NOT_AWAY: &str = "node(s) didn't match pod anti-affinity rules";
const NOT_WANTED: &str = "node(s) didn't satisfy existing pods anti-affinity rules";
/// The score weight of an existing pod's required term: kube-scheduler's default `hardPodAffinityWeight`.
const REQUIRED_WEIGHT: i64 = 1;

pub(super) const PLUGIN: Plugin = Plugin {
    name: "InterPodAffinity",
    prepare: Some(prepare),
    filter: Some(filter),
    displace: Some(displace),
    score: Some(Score { weight: 2, score }),
    helps,
};

/// The number of matching pods in each topology domain.
#[derive(Debug)]
struct DomainCounts {
    domains: Arc<Domains>,
    counts: Vec<i64>,
}

impl DomainCounts {
    fn new(snapshot: &Snapshot, key: &str) -> Self {
        let domains = snapshot.domains(key);
        Self { counts: vec![0; domains.count], domains }
    }

    fn add(&mut self, position: usize, count: i64) {
        let domain = self.domains.of[position];
        if domain != NO_DOMAIN {
            self.counts[domain as usize] += count;
        }
    }

    /// `None` if the node lacks the topology label.
    fn at(&self, node: &NodeInfo) -> Option<i64> {
        self.counts.get(self.domains.of[node.position] as usize).copied()
    }

    /// Adds `weight` for each pod of an equivalence class.
    fn add_class(&mut self, on: &[(u32, u32)], weight: i64) {
        on.iter().for_each(|(position, count)| self.add(*position as usize, weight * i64::from(*count)));
    }
}

/// The pods that a pod's terms select, and the pods whose terms select it.
#[derive(Debug, Default)]
pub(super) struct Neighbours {
    /// For each required affinity term, the pods that match all of them.
    wanted: Vec<DomainCounts>,
    /// The pod matches its own terms, so it may be scheduled if no other pod matches.
    may_be_first: bool,
    /// For each anti-affinity term, the pods that it selects.
    unwanted: Vec<DomainCounts>,
    /// By topology key, the pods whose anti-affinity selects this pod.
    against: Vec<(Box<str>, DomainCounts)>,
}

/// Whether all required affinity terms of the pod select `other`.
fn is_wanted(context: &CycleContext<'_>, other: &PodInfo) -> bool {
    let namespaces = &context.snapshot.object_cache().namespaces;
    context.pod.traits.affinity.required.iter().all(|term| term.matches(&other.traits, namespaces))
}

fn prepare(context: &CycleContext<'_>, state: &mut CycleState) -> Result<(), Rejection> {
    let CycleContext { pod, snapshot, .. } = *context;
    let (rules, pod_classes) = (&pod.traits.affinity, snapshot.pod_classes());
    let namespaces = &snapshot.object_cache().namespaces;
    let all_counts =
        |terms: &[PodTerm]| terms.iter().map(|t| DomainCounts::new(snapshot, &t.topology_key)).collect::<Vec<_>>();
    let mut wanted = all_counts(&rules.required);
    if let Some(first) = rules.required.first() {
        for class in pod_classes.in_reach(first) {
            if rules.required.iter().all(|term| term.matches(&class.traits, namespaces)) {
                wanted.iter_mut().for_each(|counts| counts.add_class(&class.on, 1));
            }
        }
    }
    let mut unwanted = all_counts(&rules.forbidden);
    for (term, counts) in rules.forbidden.iter().zip(&mut unwanted) {
        pod_classes.matching(term, namespaces).for_each(|class| counts.add_class(&class.on, 1));
    }
    let mut against: Vec<(Box<str>, DomainCounts)> = Vec::new();
    for class in pod_classes.with_affinity() {
        for term in class.traits.affinity.forbidden.iter().filter(|term| term.matches(&pod.traits, namespaces)) {
            counts_of(&mut against, snapshot, &term.topology_key).add_class(&class.on, 1);
        }
    }
    if !(wanted.is_empty() && unwanted.is_empty() && against.is_empty()) {
        let may_be_first = is_wanted(context, pod);
        state.affinity = Some(Neighbours { wanted, may_be_first, unwanted, against });
    }
    Ok(())
}

fn counts_of<'a>(all: &'a mut Vec<(Box<str>, DomainCounts)>, snapshot: &Snapshot, key: &str) -> &'a mut DomainCounts {
    let at = all.iter().position(|(known, _)| **known == *key).unwrap_or_else(|| {
        all.push((key.into(), DomainCounts::new(snapshot, key)));
        all.len() - 1
    });
    &mut all[at].1
}

fn filter(state: &CycleState, _: &PodInfo, node: &NodeInfo) -> Result<(), Rejection> {
    let Some(neighbours) = &state.affinity else { return Ok(()) };
    let Neighbours { wanted, may_be_first, unwanted, against } = neighbours;
    if !wanted.iter().all(|counts| counts.at(node).is_some_and(|count| count > 0)) {
        let placed = wanted.iter().all(|counts| counts.at(node).is_some());
        let no_match = || wanted.iter().all(|counts| counts.counts.iter().all(|count| *count == 0));
        if !(placed && *may_be_first && no_match()) {
            return Err(Rejection::unresolvable(NOT_BESIDE));
        }
    }
    let met = |counts: &DomainCounts| counts.at(node).is_some_and(|count| count > 0);
    if unwanted.iter().any(met) {
        return Err(Rejection::resolvable(NOT_AWAY));
    }
    if against.iter().any(|(_, counts)| met(counts)) {
        return Err(Rejection::resolvable(NOT_WANTED));
    }
    Ok(())
}

fn displace(state: &mut CycleState, context: &CycleContext<'_>, other: &PodInfo, node: &NodeInfo, change: i64) {
    let namespaces = &context.snapshot.object_cache().namespaces;
    if let Some(neighbours) = &mut state.affinity {
        if !neighbours.wanted.is_empty() && is_wanted(context, other) {
            neighbours.wanted.iter_mut().for_each(|counts| counts.add(node.position, change));
        }
        for (term, counts) in context.pod.traits.affinity.forbidden.iter().zip(&mut neighbours.unwanted) {
            if term.matches(&other.traits, namespaces) {
                counts.add(node.position, change);
            }
        }
    }
    for term in other.traits.affinity.forbidden.iter().filter(|term| term.matches(&context.pod.traits, namespaces)) {
        // An added pod may be the first with matching anti-affinity.
        let neighbours = state.affinity.get_or_insert_default();
        counts_of(&mut neighbours.against, context.snapshot, &term.topology_key).add(node.position, change);
    }
}

fn score(context: &CycleContext<'_>, nodes: &[usize], scores: &mut [i64]) -> bool {
    let CycleContext { pod, snapshot, .. } = *context;
    let pod_classes = snapshot.pod_classes();
    let namespaces = &snapshot.object_cache().namespaces;
    let mut all_counts = Vec::new();
    for (weight, term) in &pod.traits.affinity.preferred {
        let counts = counts_of(&mut all_counts, snapshot, &term.topology_key);
        pod_classes.matching(term, namespaces).for_each(|class| counts.add_class(&class.on, *weight));
    }
    for class in pod_classes.with_affinity() {
        let rules = &class.traits.affinity;
        let required = rules.required.iter().map(|term| (REQUIRED_WEIGHT, term));
        for (weight, term) in required.chain(rules.preferred.iter().map(|(weight, term)| (*weight, term))) {
            if term.matches(&pod.traits, namespaces) {
                counts_of(&mut all_counts, snapshot, &term.topology_key).add_class(&class.on, weight);
            }
        }
    }
    if all_counts.is_empty() {
        return false;
    }
    super::score_each(context, nodes, scores, |node| all_counts.iter().filter_map(|(_, counts)| counts.at(node)).sum());
    let (least, most) = (scores.iter().copied().min().unwrap_or(0), scores.iter().copied().max().unwrap_or(0));
    let range = most - least;
    scores.iter_mut().for_each(|s| *s = if range > 0 { MAX_SCORE * (*s - least) / range } else { 0 });
    range > 0
}

/// Namespace labels are not available here, so a term with a namespace selector is assumed to match.
fn may_choose(terms: &[PodTerm], pod: &PodInfo) -> bool {
    let nothing = crate::object_cache::Namespaces::default();
    terms.iter().any(|term| term.named_namespaces().is_none() || term.matches(&pod.traits, &nothing))
}

fn helps(pod: &PodInfo, event: &ClusterEvent<'_>) -> bool {
    let rules = &pod.traits.affinity;
    match event {
        ClusterEvent::PodPlaced(other) => may_choose(&rules.required, other),
        // When the last matching pod is gone, a pod that matches its own terms may start in any domain.
        ClusterEvent::PodRemoved { pod: other, .. } => {
            may_choose(&rules.forbidden, other)
                || may_choose(&rules.required, other)
                || may_choose(&other.traits.affinity.forbidden, pod)
        }
        ClusterEvent::SurroundingsChanged => rules.terms().any(|term| term.named_namespaces().is_none()),
        _ => event.changes_topology(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{displaced_like_absent, refusals, scores};
    use super::*;
    use crate::fixtures::{PodFixture, cluster, node, pod};
    use serde_json::{Value, json};

    fn term(app: &str, key: &str) -> Value {
        json!({"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": key})
    }

    fn wants(name: &str, side: &str, terms: Value) -> PodFixture {
        pod(name).spec("affinity", json!({side: {"requiredDuringSchedulingIgnoredDuringExecution": terms}}))
    }

    fn likes(name: &str, side: &str, weight: i64, term: Value) -> PodFixture {
        let terms = json!([{"weight": weight, "podAffinityTerm": term}]);
        pod(name).spec("affinity", json!({side: {"preferredDuringSchedulingIgnoredDuringExecution": terms}}))
    }

    fn app(name: &str) -> PodFixture {
        pod(name).labels(json!({"app": name}))
    }

    /// n1 and n2 in zone a, n3 in zone b, n4 in none; a database on n1.
    fn with(others: Vec<PodFixture>) -> Snapshot {
        let zone = |name: &str, zone: &str| node(name).label("zone", zone);
        let mut first = vec![app("db")];
        first.extend(others);
        cluster([(zone("n1", "a"), first), (zone("n2", "a"), vec![]), (zone("n3", "b"), vec![]), (node("n4"), vec![])])
    }

    #[test]
    fn pods_go_beside_and_away_from_others_by_any_label() {
        let (beside, away) = ("podAffinity", "podAntiAffinity");
        for (pod, expected) in [
            (pod("p"), ["", "", "", ""]),
            (wants("p", beside, json!([term("db", "zone")])), ["", "", NOT_BESIDE, NOT_BESIDE]),
            (
                wants("p", beside, json!([term("db", "kubernetes.io/hostname")])),
                ["", NOT_BESIDE, NOT_BESIDE, NOT_BESIDE],
            ),
            (wants("p", beside, json!([term("web", "zone")])), [NOT_BESIDE; 4]),
            (wants("p", beside, json!([term("db", "zone"), term("web", "zone")])), [NOT_BESIDE; 4]),
            (wants("p", away, json!([term("db", "zone")])), [NOT_AWAY, NOT_AWAY, "", ""]),
            (wants("p", away, json!([term("db", "kubernetes.io/hostname")])), [NOT_AWAY, "", "", ""]),
            (wants("p", away, json!([term("web", "zone")])), ["", "", "", ""]),
        ] {
            assert_eq!(refusals(&PLUGIN, &with(vec![]), &pod), expected, "{}", pod.json);
        }
    }

    #[test]
    fn the_first_of_its_kind_needs_nobody() {
        let own = wants("p", "podAffinity", json!([term("p", "zone")])).labels(json!({"app": "p"}));
        assert_eq!(refusals(&PLUGIN, &with(vec![]), &own), ["", "", "", NOT_BESIDE]);
        assert_eq!(refusals(&PLUGIN, &with(vec![app("p")]), &own), ["", "", NOT_BESIDE, NOT_BESIDE]);
    }

    #[test]
    fn pods_that_want_to_be_alone_are_left_alone() {
        let alone = wants("alone", "podAntiAffinity", json!([term("web", "zone")]));
        assert_eq!(refusals(&PLUGIN, &with(vec![alone.clone()]), &app("web")), [NOT_WANTED, NOT_WANTED, "", ""]);
        assert_eq!(refusals(&PLUGIN, &with(vec![alone.clone()]), &app("x")), [""; 4]);
        assert_eq!(refusals(&PLUGIN, &with(vec![alone]), &app("web").in_namespace("other")), [""; 4]);
    }

    #[test]
    fn likings_count_in_both_directions() {
        let (beside, away) = ("podAffinity", "podAntiAffinity");
        assert_eq!(scores(&PLUGIN, &with(vec![]), &pod("p")), Vec::<i64>::new());
        assert_eq!(scores(&PLUGIN, &with(vec![]), &likes("p", beside, 5, term("db", "zone"))), [100, 100, 0, 0]);
        assert_eq!(scores(&PLUGIN, &with(vec![]), &likes("p", away, 5, term("db", "zone"))), [0, 0, 100, 100]);
        let fan = likes("fan", beside, 5, term("web", "kubernetes.io/hostname"));
        assert_eq!(scores(&PLUGIN, &with(vec![fan]), &app("web")), [100, 0, 0, 0]);
        let needy = wants("needy", beside, json!([term("web", "zone")]));
        assert_eq!(scores(&PLUGIN, &with(vec![needy]), &app("web")), [100, 100, 0, 0]);
    }

    #[test]
    fn a_what_if_is_like_the_real_thing() {
        let (beside, away) = ("podAffinity", "podAntiAffinity");
        let alone = wants("alone", away, json!([term("web", "zone")]));
        displaced_like_absent(&PLUGIN, &wants("p", away, json!([term("db", "zone")])), &[app("db")]);
        displaced_like_absent(&PLUGIN, &wants("p", beside, json!([term("x", "zone")])), &[app("x")]);
        displaced_like_absent(&PLUGIN, &app("web"), &[alone, app("web")]);
    }

    #[test]
    fn what_it_waited_for_helps() {
        let (db, web) = (app("db").info(), app("web").info());
        let waits = wants("p", "podAffinity", json!([term("db", "zone")])).info();
        assert!(helps(&waits, &ClusterEvent::PodPlaced(&db)) && !helps(&waits, &ClusterEvent::PodPlaced(&web)));
        let avoids = wants("p", "podAntiAffinity", json!([term("db", "zone")])).info();
        assert!(helps(&avoids, &ClusterEvent::PodRemoved { pod: &db, node: None }));
        assert!(!helps(&avoids, &ClusterEvent::PodRemoved { pod: &web, node: None }));
        assert!(helps(&db, &ClusterEvent::PodRemoved { pod: &avoids, node: None }), "it was kept away by that one");
        assert!(helps(&waits, &ClusterEvent::PodRemoved { pod: &db, node: None }), "it may be the first now");
        assert!(!helps(&waits, &ClusterEvent::PodRemoved { pod: &web, node: None }));
        let (plain, zoned) = (node("n").with(&[]), node("n").label("zone", "a").with(&[]));
        assert!(helps(&waits, &ClusterEvent::NodeUpdated { before: &plain.spec, after: &zoned }));
        assert!(!helps(&waits, &ClusterEvent::NodeUpdated { before: &plain.spec, after: &plain }));
    }
}
