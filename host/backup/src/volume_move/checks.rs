//! Whether volumes can move to a node, and whether their pods can follow.

use crate::evacuation::{Objects, Placement};
use crate::offsite::local_volume::node_of;
use crate::offsite::survey::{LocalVolume, NodeFacts, Presence, Survey, directory_of};
use anyhow::{Context, bail, ensure};
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kubus_api::standby::VolumeStandby;
use kubus_client::HasMetadata;
use kubus_client::api::collection_path;
use kubus_host::{Admin, Host, summary};
use kubus_proto::pod::is_finished;
use kubus_proto::quantity::Quantity;
use kubus_proto::sized_volumes::{Capacity, EXPAND_TO, FORMAT, Format, supports_thin};
use serde::Deserialize;
use std::path::PathBuf;

/// The node that volumes move to.
pub struct Target<'a> {
    pub name: &'a str,
    pub host: &'a Host,
    /// The label that volumes select it by.
    pub hostname: &'a str,
    /// The directory of its local volumes, as its agent spells it.
    pub directory: PathBuf,
    object: Node,
    is_ready: bool,
}

impl<'a> Target<'a> {
    pub fn read(admin: &Admin, survey: &'a Survey, name: &'a str) -> anyhow::Result<Self> {
        let facts =
            survey.nodes.get(name).with_context(|| format!("there is no node {name:?}; see: kubus get nodes"))?;
        let host = survey.host_of(name).with_context(|| format!("no host with the node {name} responds"))?;
        let object = admin.all::<Node>().get(name)?;
        Ok(Self {
            name,
            host,
            hostname: &facts.hostname,
            directory: directory_of(&object)?,
            is_ready: NodeFacts::from_node(&object).is_ready,
            object,
        })
    }

    /// Fails unless it takes new pods, and can hold a volume of this format.
    fn check(&self, volume: &LocalVolume) -> anyhow::Result<()> {
        let node = self.name;
        ensure!(self.is_ready, "the node {node} is not ready; see: kubus why node/{node}");
        let is_cordoned = self.object.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true));
        ensure!(!is_cordoned, "the node {node} is cordoned; see: kubus uncordon {node}");
        let Some(format) = volume.annotation(FORMAT) else { return Ok(()) };
        let capacity = Capacity::from_node(&self.object).unwrap_or_default();
        ensure!(
            Format::from_name(format).is_some_and(|format| capacity.supports(format)),
            "the node {} cannot hold {format} volumes; it needs an agent that runs as root, loop devices and that format's tools",
            self.name
        );
        Ok(())
    }
}

/// What a [`Placement`] needs, except for the standbys.
fn read_cluster(admin: &Admin) -> anyhow::Result<Objects> {
    Ok(Objects {
        nodes: admin.all::<Node>().list()?,
        volumes: admin.all::<PersistentVolume>().list()?,
        pods: admin.all::<Pod>().list()?,
        namespaces: admin.all::<Namespace>().list()?,
        ..Objects::default()
    })
}

/// The node for a volume whose own is lost: that of its pods' other volumes, or else the one with the most room.
pub fn choose_target<'a>(admin: &Admin, survey: &'a Survey, volume: &LocalVolume) -> anyhow::Result<Target<'a>> {
    let mut objects = read_cluster(admin)?;
    objects.standbys.extend(admin.all::<VolumeStandby>().get_opt(volume.name())?);
    let placement = Placement::new(&objects, std::slice::from_ref(&volume.node));
    let pods: Vec<&Pod> = objects.pods.iter().filter(|pod| volume.is_used_by(pod)).collect();
    let fits = |target: &Target<'_>| {
        target.check(volume).is_ok() && placement.judge(target.name, &[&volume.decoded], &pods).is_ok()
    };
    let rank = |target: &Target<'_>| {
        let has_neighbour = survey.volumes_of(target.name).any(|other| pods.iter().any(|pod| other.is_used_by(pod)));
        let offered = Capacity::from_node(&target.object).map_or(0, |capacity| capacity.bytes);
        let copies = survey.listings.get(target.name).into_iter().flat_map(|listing| &listing.old_copies);
        let newest_copy = copies.filter(|copy| copy.name == volume.directory()).filter_map(|copy| copy.moved_ms).max();
        (has_neighbour, newest_copy, offered.saturating_sub(survey.volumes_of(target.name).map(capacity_bytes).sum()))
    };
    let targets = survey.nodes.keys().filter_map(|name| Target::read(admin, survey, name).ok());
    targets.filter(fits).max_by_key(rank).context("no other node is ready, suits its pods and supports its format")
}

pub fn capacity_bytes(volume: &LocalVolume) -> u64 {
    let storage = volume.spec().and_then(|spec| spec.capacity.as_ref()?.get("storage"));
    let capacity = Quantity::parse(storage.map_or("", |storage| storage.0.as_str()));
    capacity.map_or(0, |capacity| capacity.value().max(0).cast_unsigned())
}

pub fn full_name(pod: &Pod) -> String {
    format!("{}/{}", pod.namespace(), pod.name())
}

/// Whether a controller creates the pod again.
pub fn is_managed(pod: &Pod) -> bool {
    controller_of(pod).is_some()
}

fn controller_of(pod: &Pod) -> Option<&OwnerReference> {
    pod.metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true))
}

/// The pods that use any of the volumes, each once.
pub fn pods_of(admin: &Admin, volumes: &[&LocalVolume]) -> anyhow::Result<Vec<Pod>> {
    let mut pods = Vec::<Pod>::new();
    for volume in volumes {
        for pod in volume.pods(admin)? {
            if pods.iter().all(|known| known.uid() != pod.uid()) {
                pods.push(pod);
            }
        }
    }
    Ok(pods)
}

/// The volumes of one move, which have one pause, and their pods.
pub struct Group<'a> {
    pub volumes: Vec<&'a LocalVolume>,
    pub pods: Vec<Pod>,
}

/// Fails if one of the volumes' pods also has a volume that would stay behind.
pub fn group<'a>(admin: &Admin, survey: &'a Survey, volumes: &[&'a LocalVolume]) -> anyhow::Result<Group<'a>> {
    let pods = pods_of(admin, volumes)?;
    let is_selected = |volume: &LocalVolume| volumes.iter().any(|selected| selected.name() == volume.name());
    for pod in &pods {
        let stays = |volume: &&LocalVolume| {
            volume.is_bound()
                && !is_selected(volume)
                && node_of(pod) == Some(volume.node.as_str())
                && volume.is_used_by(pod)
        };
        if let Some(volume) = survey.volumes.iter().find(stays) {
            bail!(
                "the pod {} also uses the claim {}; name both, so that they move together",
                full_name(pod),
                volume.claim()
            );
        }
    }
    Ok(Group { volumes: volumes.to_vec(), pods })
}

/// Their claims, for a message.
pub fn claims(volumes: &[&LocalVolume]) -> String {
    volumes.iter().map(|volume| volume.claim()).collect::<Vec<_>>().join(", ")
}

/// Fails unless directories can become sized volumes on `target`.
pub fn check_conversion(volumes: &[&LocalVolume], target: &Target<'_>) -> anyhow::Result<()> {
    let node = target.name;
    if let Some(volume) = volumes.iter().find(|volume| volume.node != node) {
        bail!("{} is on {}, and is converted only there", volume.claim(), volume.node);
    }
    ensure!(
        supports_thin(&target.object) == Some(true),
        "the node {node} cannot hold sized claims; it needs an agent that runs as root, loop devices and btrfs-progs"
    );
    Ok(())
}

impl Group<'_> {
    /// The plan, for the user.
    pub fn describe(&self, target: &Target<'_>, is_conversion: bool) -> String {
        let describe =
            |pod: &Pod| format!("{} is {}", full_name(pod), if is_managed(pod) { "restarted" } else { "deleted" });
        let pods: Vec<String> = self.pods.iter().map(describe).collect();
        let (verb, pronoun) = if self.volumes.len() == 1 { ("goes", "it") } else { ("go", "them") };
        let effect = if pods.is_empty() { format!("no pod uses {pronoun}") } else { summary(&pods) };
        if is_conversion {
            return format!(
                "{} {verb} from a directory to a sized volume on {}; {effect}",
                claims(&self.volumes),
                target.name
            );
        }
        let source = self.volumes.first().map_or("", |volume| &volume.node);
        format!("{} {verb} from {source} to {}; {effect}", claims(&self.volumes), target.name)
    }

    /// Refuses a move that would fail, or that would lose a pod or its data.
    pub fn check(&self, survey: &Survey, target: &Target<'_>, deletes_unmanaged_pods: bool) -> anyhow::Result<()> {
        self.volumes.iter().try_for_each(|volume| check_volume(survey, volume, target))?;
        for pod in &self.pods {
            let name = full_name(pod);
            ensure!(
                is_managed(pod) || deletes_unmanaged_pods,
                "no controller would create the pod {name} again; --force deletes it"
            );
            ensure!(
                !self.volumes.iter().any(|volume| volume.is_ephemeral_of(pod)),
                "an ephemeral volume of the pod {name} would be deleted with it, so it cannot move"
            );
        }
        Ok(())
    }
}

/// Any built-in kind with a pod template.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Workload {
    spec: WorkloadSpec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WorkloadSpec {
    template: PodTemplateSpec,
}

/// Refuses a move after which the pod's controller would bind its replacement to another node than `target`.
pub fn check_node_name(admin: &Admin, pod: &Pod, target: &str) -> anyhow::Result<()> {
    let Some(OwnerReference { api_version, kind, name, .. }) = controller_of(pod) else { return Ok(()) };
    let workload = match (api_version.as_str(), kind.as_str()) {
        ("apps/v1" | "batch/v1", _) | ("v1", "ReplicationController") => {
            let plural = format!("{}s", kind.to_lowercase());
            admin.at::<Workload>(collection_path(api_version, Some(pod.namespace()), &plural)).get_opt(name)?
        }
        _ => None,
    };
    if let Some(node) = pinned_node(pod, workload.as_ref()).filter(|node| *node != target) {
        bail!(
            "the pod {} could not run on {target}: the {kind} {name} sets its nodeName to {node}; remove that from the \
             pod template",
            full_name(pod)
        );
    }
    Ok(())
}

/// The `nodeName` that the pod's controller sets. Without its template, a manager of the field shows that no binding did.
fn pinned_node<'a>(pod: &'a Pod, workload: Option<&'a Workload>) -> Option<&'a str> {
    let mut managed = pod.metadata.managed_fields.iter().flatten().filter_map(|manager| manager.fields_v1.as_ref());
    let has_manager = managed.any(|fields| fields.0.pointer("/f:spec/f:nodeName").is_some());
    let spec = match workload {
        Some(workload) => &workload.spec.template.spec,
        None if has_manager => &pod.spec,
        None => return None,
    };
    spec.as_ref()?.node_name.as_deref().filter(|node| !node.is_empty())
}

/// Refuses a move after which the scheduler would leave a successor of the volumes' pods, or a waiting pod, Pending.
pub fn check_scheduling(admin: &Admin, volumes: &[&LocalVolume], target: &str) -> anyhow::Result<()> {
    let objects = read_cluster(admin)?;
    let follows = |pod: &&Pod| {
        !is_finished(pod)
            && (is_managed(pod) || node_of(pod).is_none())
            && volumes.iter().any(|volume| volume.is_used_by(pod))
    };
    let pods: Vec<&Pod> = objects.pods.iter().filter(follows).collect();
    if let Err(refusal) = Placement::new(&objects, &[]).judge(target, &[], &pods) {
        let names: Vec<String> = pods.into_iter().map(full_name).collect();
        bail!("the pod {} could not run on {target}: {refusal}; see: kubus describe node {target}", summary(&names));
    }
    Ok(())
}

fn check_volume(survey: &Survey, volume: &LocalVolume, target: &Target<'_>) -> anyhow::Result<()> {
    let claim = volume.claim();
    let source = &volume.node;
    match survey.presence(volume) {
        Presence::Present => {}
        Presence::Lost => {
            bail!("{claim} has no data on {source}: no pod has used it yet, or it is lost; see: kubus why")
        }
        Presence::Unreachable => {
            bail!("the host of {source} does not respond; if it is lost, run: kubus host lost {source}")
        }
    }
    ensure!(
        survey.standbys.get(volume.name()).is_none_or(|standby| standby.newer_round().is_none()),
        "{claim} has older data on {source} than its standby has; first choose a copy, with the command from: kubus why"
    );
    ensure!(
        volume.annotation(EXPAND_TO).is_none(),
        "{claim} is being expanded; wait for that, or lower its request again"
    );
    target.check(volume)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_client::stored;
    use serde_json::json;

    #[test]
    fn a_node_name_pins_a_pod_only_if_its_controller_sets_it() {
        let mut pod: Pod = stored::from_value(&json!({"spec": {"nodeName": "a"}})).expect("a pod");
        let workload = |node: &str| -> Workload {
            stored::from_value(&json!({"spec": {"template": {"spec": {"nodeName": node}}}})).expect("a workload")
        };
        assert_eq!(pinned_node(&pod, None), None);
        assert_eq!(pinned_node(&pod, Some(&workload("b"))), Some("b"));
        let managers = json!([{"fieldsV1": {"f:spec": {"f:nodeName": {}}}}]);
        pod.metadata.managed_fields = stored::from_value(&managers).expect("managed fields");
        assert_eq!(pinned_node(&pod, None), Some("a"));
        assert_eq!(pinned_node(&pod, Some(&workload(""))), None);
    }
}
