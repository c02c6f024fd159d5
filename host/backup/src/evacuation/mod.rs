//! Decides where the local claims of drained nodes go, for `kubus drain` and `kubus host reboot`. Pure.

#[cfg(test)]
pub(crate) mod fixture;
mod groups;
mod placement;

pub use groups::Groups;
pub(crate) use placement::{Placement, is_cordoned};

use crate::offsite::local_volume::{location, node_of};
use crate::volume_move::is_managed;
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, Pod};
use kubus_api::standby::{Protection, VolumeStandby};
use kubus_api::volume_operation::{MoveSpec, OperationType, VolumeOperation, VolumeOperationSpec};
use kubus_client::HasMetadata;
use kubus_proto::local_data::reaches;
use kubus_proto::pod::is_finished;
use std::collections::BTreeSet;

/// What the plan is made from.
#[derive(Default)]
pub struct Objects {
    pub nodes: Vec<Node>,
    pub volumes: Vec<PersistentVolume>,
    pub standbys: Vec<VolumeStandby>,
    pub operations: Vec<VolumeOperation>,
    /// Those of the whole cluster, since any of them takes room.
    pub pods: Vec<Pod>,
    /// For the affinity terms that select namespaces by label.
    pub namespaces: Vec<Namespace>,
}

/// Claims that pods use together, and what becomes of them.
#[derive(Clone, Debug)]
pub struct Group {
    pub namespace: String,
    pub claims: Vec<String>,
    pub pods: Vec<Pod>,
    pub route: Route,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// Move them to this node.
    Move(String),
    /// Follow the move to this node that has begun.
    UnderWay(String),
    /// Move them to their standby on this node, once it is current.
    AwaitStandby(String),
    Stay(Hindrance),
}

/// Why claims cannot leave their node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Hindrance {
    #[error("the cluster has no other node")]
    OnlyNode,
    #[error("no other node is ready, uncordoned and suitable for the volume")]
    NoSuitableNode,
    /// The nodes, each with the scheduler's reason.
    #[error("its pods could not run on {}", kubus_host::summary(.0))]
    PodsRefused(Vec<String>),
    /// They would stay together after the drain, since nothing moves a claim back.
    #[error("every suitable node is near another replica, which its pods ask to be apart from")]
    BesideReplica,
    #[error("Kubus moves only the volumes of kubus.io/local-path")]
    ForeignVolume,
    #[error("its standby has newer data; first choose a copy, with the command from `kubus status`")]
    OlderThanStandby,
}

/// The namespace and the name of a bound volume's claim.
pub fn claim_of(volume: &PersistentVolume) -> Option<(&str, &str)> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    let is_bound = volume.status.as_ref()?.phase.as_deref() == Some("Bound");
    is_bound.then_some((claim.namespace.as_deref()?, claim.name.as_deref()?))
}

/// Not its ephemeral volumes, which go with the pod.
pub fn claims_of(pod: &Pod) -> impl Iterator<Item = &str> {
    let sources = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    sources.filter_map(|source| Some(source.persistent_volume_claim.as_ref()?.claim_name.as_str()))
}

impl Objects {
    pub(crate) fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name() == name)
    }

    fn volume(&self, namespace: &str, claim: &str) -> Option<&PersistentVolume> {
        self.volumes.iter().find(|volume| claim_of(volume) == Some((namespace, claim)))
    }

    /// The volumes that only pods on these nodes can use.
    pub fn volumes_tied_to<'a>(&'a self, nodes: &'a [String]) -> impl Iterator<Item = &'a PersistentVolume> {
        self.volumes.iter().filter(|volume| {
            let has_affinity = volume.spec.as_ref().is_some_and(|spec| spec.node_affinity.is_some());
            let mut reached = self.nodes.iter().filter(|node| reaches(volume, node)).peekable();
            has_affinity && reached.peek().is_some() && reached.all(|node| nodes.iter().any(|name| name == node.name()))
        })
    }

    /// The moves that are taking claims away from these nodes, with their targets.
    fn moves_from<'a>(&'a self, nodes: &'a [String]) -> impl Iterator<Item = (&'a VolumeOperation, &'a str)> {
        self.operations.iter().filter(|operation| is_active(operation)).filter_map(|operation| {
            let spec = operation.spec.r#move.as_ref().filter(|spec| !nodes.contains(&spec.to_node))?;
            let mut moved = operation.status.r#move.iter().flat_map(|status| &status.volumes);
            let is_there = |claim: &String| {
                self.volumes_tied_to(nodes).any(|volume| claim_of(volume) == Some((operation.namespace(), claim)))
            };
            let leaves =
                moved.any(|moved| nodes.contains(&moved.from_node)) || operation.spec.claims.iter().any(is_there);
            leaves.then_some((operation, spec.to_node.as_str()))
        })
    }

    /// Plans the claims of the pods that `leave`. With `target`, all go there.
    pub fn plan(&self, nodes: &[String], leaves: impl Fn(&Pod) -> bool, target: Option<&str>) -> Vec<Group> {
        self.plan_with(&mut Placement::new(self, nodes), leaves, target)
    }

    /// The same for the nodes that leave `placement`, which then counts the groups on their targets.
    pub(crate) fn plan_with(
        &self,
        placement: &mut Placement<'_>,
        leaves: impl Fn(&Pod) -> bool,
        target: Option<&str>,
    ) -> Vec<Group> {
        let nodes = placement.leaving;
        let tied: BTreeSet<(&str, &str)> = self.volumes_tied_to(nodes).filter_map(claim_of).collect();
        let mut groups = Groups::default();
        for pod in self.pods.iter().filter(|pod| leaves(pod)) {
            let namespace = pod.namespace();
            // A pod that was evicted before its claim had moved is on no node.
            let is_here = node_of(pod).is_none_or(|node| nodes.iter().any(|name| name == node));
            if is_here && claims_of(pod).any(|claim| tied.contains(&(namespace, claim))) {
                let is_local = |claim| self.volume(namespace, claim).and_then(location).is_some();
                groups.join(
                    namespace,
                    claims_of(pod).filter(|claim| tied.contains(&(namespace, *claim)) || is_local(*claim)),
                );
            }
        }
        // The pod of an earlier drain's move may not have been replaced yet.
        let moves: Vec<_> =
            self.moves_from(nodes).filter(|(_, to)| target.is_none_or(|target| target == *to)).collect();
        for (operation, _) in &moves {
            groups.join(operation.namespace(), operation.spec.claims.iter().map(String::as_str));
        }
        let mut with_pods = Vec::new();
        for (namespace, claims) in groups.0 {
            let uses = |pod: &&Pod| pod.namespace() == namespace && claims_of(pod).any(|claim| claims.contains(claim));
            let pods: Vec<&Pod> = self.pods.iter().filter(uses).collect();
            // Only these get a successor.
            let leaving: Vec<&Pod> =
                pods.iter().copied().filter(|pod| leaves(pod) && is_managed(pod) && !is_finished(pod)).collect();
            // Before the first group is assigned elsewhere.
            let unwanted_replicas = placement.unwanted_replicas(&leaving);
            with_pods.push((namespace, claims, pods, leaving, unwanted_replicas));
        }
        let mut planned = Vec::new();
        for (namespace, claims, pods, leaving, unwanted_replicas) in with_pods {
            let volumes: Vec<_> = claims.iter().filter_map(|claim| self.volume(namespace, claim)).collect();
            let begun = moves.iter().find(|(operation, _)| {
                operation.namespace() == namespace
                    && operation.spec.claims.iter().any(|claim| claims.contains(&**claim))
            });
            let is_outdated = |standby: &VolumeStandby| {
                standby.newer_round().is_some() && volumes.iter().any(|volume| volume.name() == standby.name())
            };
            let route = match (begun, target) {
                (Some((_, to)), _) => Route::UnderWay((*to).to_owned()),
                _ if self.standbys.iter().any(is_outdated) => Route::Stay(Hindrance::OlderThanStandby),
                _ if volumes.iter().any(|volume| location(volume).is_none()) && self.nodes.len() > nodes.len() => {
                    Route::Stay(Hindrance::ForeignVolume)
                }
                (None, Some(target)) => match refusal(placement, target, &leaving) {
                    Some(refusal) => Route::Stay(Hindrance::PodsRefused(vec![refusal])),
                    None => Route::Move(target.to_owned()),
                },
                (None, None) if self.nodes.len() <= nodes.len() => Route::Stay(Hindrance::OnlyNode),
                (None, None) => self.route(placement, &volumes, &leaving, unwanted_replicas),
            };
            if let Some(target) = route.target() {
                placement.assign(target, &volumes, &leaving);
            }
            planned.push(Group {
                namespace: namespace.to_owned(),
                claims: claims.iter().map(|claim| (*claim).to_owned()).collect(),
                pods: pods.into_iter().cloned().collect(),
                route,
            });
        }
        planned
    }

    /// `unwanted_replicas` is the number that the pods have near them now. A drain does not raise it.
    fn route(
        &self,
        placement: &Placement<'_>,
        volumes: &[&PersistentVolume],
        pods: &[&Pod],
        unwanted_replicas: u32,
    ) -> Route {
        let suits = |node: &&str| placement.suits(node, volumes, pods);
        // An interrupted move may have taken some of them already.
        let mut arrivals = volumes.iter().flat_map(|volume| self.nodes.iter().filter(|node| reaches(volume, node)));
        if let Some(node) = arrivals.find(|node| suits(&node.name())) {
            return Route::Move(node.name().to_owned());
        }
        let Some(best) = placement.choose(volumes, pods) else {
            let refusals: Vec<String> =
                placement.holders(volumes).filter_map(|node| refusal(placement, node.name(), pods)).collect();
            return Route::Stay(if refusals.is_empty() {
                Hindrance::NoSuitableNode
            } else {
                Hindrance::PodsRefused(refusals)
            });
        };
        let drawbacks = |node: &str| placement.judge(node, volumes, pods).unwrap_or_default();
        if drawbacks(best).unwanted_replicas > unwanted_replicas {
            return Route::Stay(Hindrance::BesideReplica);
        }
        let is_own = |standby: &&VolumeStandby| volumes.iter().any(|volume| volume.name() == standby.name());
        let standbys: Vec<&VolumeStandby> = self.standbys.iter().filter(is_own).collect();
        let mut nodes = standbys.iter().map(|standby| standby.spec.standby.as_str());
        let Some(node) = nodes.find(|node| suits(node) && drawbacks(node) <= drawbacks(best)) else {
            return Route::Move(best.to_owned());
        };
        let mut there = standbys.iter().filter(|standby| standby.spec.standby == node);
        let is_current = there.all(|standby| standby.protection() == Protection::Current);
        if is_current { Route::Move(node.to_owned()) } else { Route::AwaitStandby(node.to_owned()) }
    }
}

/// The node's name and the scheduler's reason, if the pods could not run there.
fn refusal(placement: &Placement<'_>, node: &str, pods: &[&Pod]) -> Option<String> {
    placement.judge(node, &[], pods).err().map(|refusal| format!("{node} ({refusal})"))
}

/// Whether the operation is still on its way to changing something.
pub fn is_active(operation: &VolumeOperation) -> bool {
    !(operation.status.phase.is_finished() || operation.is_deleted() || operation.spec.cancel || operation.spec.dry_run)
}

impl Route {
    pub fn target(&self) -> Option<&str> {
        match self {
            Self::Move(node) | Self::UnderWay(node) | Self::AwaitStandby(node) => Some(node),
            Self::Stay(_) => None,
        }
    }
}

impl Group {
    /// Its claims, for a message.
    pub fn title(&self) -> String {
        self.claims.iter().map(|claim| format!("{}/{claim}", self.namespace)).collect::<Vec<_>>().join(", ")
    }

    pub fn has_pod(&self, uid: &str) -> bool {
        self.pods.iter().any(|pod| pod.uid() == uid)
    }

    /// The request that takes the claims to `node`.
    pub fn move_to(&self, node: &str, force: bool, dry_run: bool) -> VolumeOperation {
        let spec = VolumeOperationSpec {
            r#type: OperationType::Move,
            r#move: Some(MoveSpec { to_node: node.to_owned(), force, convert: false }),
            claims: self.claims.clone(),
            dry_run,
            ..VolumeOperationSpec::default()
        };
        spec.into_operation(&self.namespace)
    }
}

#[cfg(test)]
mod tests {
    use super::fixture::objects;
    use super::{Objects, Placement};
    use kubus_why::forecast::POD_CONSTRAINTS;
    use serde_json::json;

    /// The plan for a drain of the node `a`.
    fn routes(words: &str, target: Option<&str>) -> String {
        let groups = objects(words).plan(&["a".to_owned()], |_| true, target);
        let routes: Vec<_> =
            groups.iter().map(|group| format!("{} {:?}", group.claims.join(","), group.route)).collect();
        routes.join("; ").replace('"', "")
    }

    #[test]
    fn drained_claims_go_to_their_standby_or_to_a_suitable_node() {
        for (words, expected) in [
            ("node:a claim:x:a pod:db:a:x", "x Stay(OnlyNode)"),
            ("node:a node:b claim:x:a", ""),
            ("node:a node:b claim:x:b pod:db:b:x", ""),
            ("node:a node:b claim:x:a pod:db::x", "x Move(b)"),
            ("node:a node:b claim:x:a claim:y:a pod:db:a:x,y", "x,y Move(b)"),
            ("node:a node:b:cordoned node:c:down claim:x:a pod:db:a:x", "x Stay(NoSuitableNode)"),
            ("node:a node:b claim:x:a:foreign pod:db:a:x", "x Stay(ForeignVolume)"),
            ("node:a node:b node:c claim:x:a claim:y:a pod:one:a:x pod:two:a:y", "x Move(c); y Move(b)"),
            ("node:a node:b node:c claim:x:a standby:x:a:b:current pod:db:a:x", "x Move(b)"),
            ("node:a node:b node:c claim:x:a standby:x:a:b:copying pod:db:a:x", "x AwaitStandby(b)"),
            ("node:a node:b node:c claim:x:a standby:x:a:b:behind pod:db:a:x", "x AwaitStandby(b)"),
            ("node:a node:b:down node:c claim:x:a standby:x:a:b:current pod:db:a:x", "x Move(c)"),
            ("node:a node:b node:c claim:x:a claim:y:b pod:db::x,y", "x,y Move(b)"),
            ("node:a node:b node:c claim:x:a pod:one:a:x:apart pod:two:c::apart", "x Move(b)"),
            (
                "node:a node:b claim:x:a pod:one:a:x:apart pod:two:b::apart",
                "x Stay(PodsRefused([b (node(s) didn't match pod anti-affinity rules)]))",
            ),
            ("node:a node:b node:c claim:x:a move:x:b", "x UnderWay(b)"),
        ] {
            assert_eq!(routes(words, None), expected, "{words}");
        }
    }

    #[test]
    fn drained_claims_go_only_where_their_pods_have_room() {
        let no_room = "Stay(PodsRefused([b (Insufficient cpu)]))";
        let beside_neighbour = "node:a node:b node:c claim:x:a standby:x:a:b pod:db:a:x:large pod:other:b::large";
        assert_eq!(routes(beside_neighbour, None), "x Move(c)");
        assert_eq!(routes(beside_neighbour, Some("b")), format!("x {no_room}"));
        let two = "node:a node:b claim:x:a claim:y:a pod:one:a:x:large pod:two:a:y:large";
        assert_eq!(routes(two, None), format!("x Move(b); y {no_room}"));
    }

    #[test]
    fn drain_puts_no_more_replicas_together_than_there_were() {
        for (words, target, expected) in [
            ("node:c standby:x:a:b pod:one:a:x:replica pod:two:b::replica", None, "x Move(c)"),
            ("node:c standby:x:a:b pod:one:a:x:sibling pod:two:b::sibling", None, "x Move(c)"),
            ("pod:one:a:x:replica pod:two:b::replica", None, "x Stay(BesideReplica)"),
            ("pod:one:a:x:replica pod:two:b::replica", Some("b"), "x Move(b)"),
            ("pod:one:a:x:sibling pod:two:b::sibling", None, "x Move(b)"),
            ("claim:y:a pod:one:a:x:replica pod:two:a:y:replica", None, "x Move(b); y Move(b)"),
        ] {
            assert_eq!(routes(&format!("node:a node:b claim:x:a {words}"), target), expected, "{words}");
        }
    }

    #[test]
    fn claim_without_pods_keeps_to_the_selector_that_its_standby_remembers() {
        let mut objects = objects("node:a:down node:b node:c claim:x:a standby:x:a:");
        objects.nodes[1].metadata.labels.get_or_insert_default().insert("site".to_owned(), "office".to_owned());
        let lost = ["a".to_owned()];
        let choice =
            |objects: &Objects| Placement::new(objects, &lost).choose(&[&objects.volumes[0]], &[]).map(str::to_owned);
        assert_eq!(choice(&objects).as_deref(), Some("c"));
        let spec = json!({"containers": [], "nodeSelector": {"site": "office"}});
        let remembered = json!([{"metadata": {"name": "db", "uid": "db"}, "spec": spec}]).to_string();
        objects.standbys[0].metadata.annotations = Some([(POD_CONSTRAINTS.to_owned(), remembered)].into());
        assert_eq!(choice(&objects).as_deref(), Some("b"));
    }
}
