//! Decides where each claim's data comes from, and which node gets it. Pure.

use super::compatibility::{CSI_DRIVERS, fits};
use super::locate::{Directories, locate, node_terms, overlap, source_path};
use super::plan::{is_imported_from, origin};
use super::selection::{Selection, local_class};
use super::{ImportArgs, full_name, reader, sharing, stop, title};
use crate::mapping::hold::is_scheduled;
use crate::mapping::{Mapping, Object};
use crate::offsite::restore::namespace::contents::{Item, is_bound};
use crate::offsite::restore::namespace::marks::{Marks, RESTORED_FROM, RESTORING, STARTED};
use crate::offsite::restore::namespace::placement::{Place, Placement};
use crate::offsite::restore::namespace::target::{CLASSES, NODES, Target, claims_path};
use anyhow::{Context, bail, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{LimitRange, Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Size;
use kubus_client::HasMetadata;
use kubus_proto::pod::is_finished;
use kubus_proto::quantity::Quantity;
use kubus_proto::sized_volumes::{Format, gives_thin, supports_thin};
use kubus_proto::storage::HOSTNAME;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The most replicas of a StatefulSet whose claims are looked for.
const REPLICA_LIMIT: i32 = 1000;
/// The longest chain of owners from a pod to its workload.
const OWNER_DEPTH_LIMIT: usize = 3;
/// A thin volume gets at least this many times the size of its data. The source may never have enforced a size, and small files
/// take more in a file system than in an archive.
const ROOM_FACTOR: u64 = 2;

#[derive(Debug)]
pub enum Data {
    /// It has none, or an earlier run has finished it.
    None,
    /// It stays on its server, behind this PersistentVolume.
    Shared(Object),
    /// This pod reads it in the source.
    Pod(Object),
    Directory(PathBuf),
}

pub struct ClaimStep<'a> {
    pub item: &'a Item,
    pub mapped: Object,
    pub existing: Option<&'a Object>,
    pub data: Data,
    /// The local volume to create, with its spec.
    pub volume: Option<(Place, Value)>,
    pub note: String,
}

/// The names of the claims of each of a workload's pods.
pub fn claims_by_pod(workload: &Object) -> Vec<Vec<String>> {
    let shared: Vec<String> = workload.pod_claims().map(str::to_owned).collect();
    let Some(spec) = workload.typed::<StatefulSet>().map(|set| &set.spec) else { return vec![shared] };
    let first = spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or_default();
    let of_replica = |index: i32| {
        let ordinal = first.saturating_add(index);
        let name = |template: &PersistentVolumeClaim| format!("{}-{}-{ordinal}", template.name(), workload.name());
        workload.claim_templates().iter().map(name).chain(shared.clone()).collect()
    };
    // One that was scaled down before its export still has data.
    (0..spec.replicas.unwrap_or(1).clamp(1, REPLICA_LIMIT)).map(of_replica).collect()
}

pub fn uses(workload: &Object, claim: &Object) -> bool {
    workload.namespace() == claim.namespace()
        && claims_by_pod(workload).iter().flatten().any(|used| used == claim.name())
}

pub fn is_active_user(pod: &Object, claim: &Object) -> bool {
    uses(pod, claim) && !reader::is_reader(pod) && !pod.typed::<Pod>().is_some_and(is_finished)
}

pub struct ClaimPlanner<'a, 'b> {
    selection: &'a Selection,
    target: &'a Target,
    host: &'b dyn Directories,
    args: &'a ImportArgs,
    placement: Placement<'a>,
    /// The node of each local claim, existing or planned, by `NAMESPACE/NAME`.
    nodes: BTreeMap<String, String>,
    /// The directory on this host that each planned claim is copied from.
    directories: Vec<(String, PathBuf)>,
}

impl<'a, 'b> ClaimPlanner<'a, 'b> {
    pub fn new(selection: &'a Selection, target: &'a Target, host: &'b dyn Directories, args: &'a ImportArgs) -> Self {
        let claimed = target.survey.volumes.iter().filter(|volume| volume.has_claim());
        let nodes = claimed.map(|volume| (volume.claim(), volume.node.clone())).collect();
        Self { selection, target, host, args, placement: Placement::new(target, None), nodes, directories: Vec::new() }
    }

    /// An error refuses the whole import.
    pub fn plan(&mut self, item: &'a Item, mut mapped: Object) -> anyhow::Result<ClaimStep<'a>> {
        let claim = &item.object;
        let existing = self.target.get(&claims_path(claim.namespace()), claim.name());
        let is_emptied = self.args.empty_claim.contains(&full_name(claim));
        let volume_name = claim.volume_name();
        ensure!(
            claim.claim_phase() != Some("Bound") || !volume_name.is_empty(),
            "it is bound, but lacks spec.volumeName"
        );
        let has_data = !is_emptied && !volume_name.is_empty();
        if has_data || is_emptied {
            mapped.remove(
                &["spec"],
                &["volumeName", "dataSource", "dataSourceRef", "selector", "volumeAttributesClassName"],
            );
        }
        mapped.annotate(RESTORED_FROM, &origin(claim));
        let mut step =
            ClaimStep { item, mapped, existing, data: Data::None, volume: None, note: "without data".to_owned() };
        if let Some(existing) = existing {
            ensure!(!existing.is_terminating(), "it is being deleted here; run this again when it is gone");
            ensure!(
                is_imported_from(existing, claim),
                "a claim of this name has other data here; delete it, or keep it with --exclude"
            );
            if !Marks::of(existing).is_unfinished() {
                ensure!(
                    !has_data || self.users(claim).is_empty(),
                    "the source has used it since its import; to copy it again, delete the namespace here, or keep this copy with --exclude"
                );
                "it was imported before, and keeps its present data".clone_into(&mut step.note);
                return Ok(step);
            }
            ensure!(has_data, "it waits for the data of an earlier run; first delete it here");
        }
        if self.args.source_keeps_running()
            && !is_emptied
            && let Some(job) = self.selection.of_kind("CronJob").find(|job| is_scheduled(job) && uses(job, claim))
        {
            bail!("{} will use it again in the source; pass --stop-source", title(job));
        }
        if !has_data {
            ensure!(
                is_emptied || self.args.from.is_some() || claim.claim_phase() == Some("Pending"),
                "it has no spec.volumeName, so its data cannot be found; export it whole, or pass --empty-claim {}",
                full_name(claim)
            );
            return Ok(step);
        }
        self.check_users(claim)?;
        let class = Mapping::classes(&step.mapped).pop().unwrap_or_default().to_owned();
        // An absent class would become the default one, which the volume does not have.
        step.mapped.edit(|json| json["spec"]["storageClassName"] = json!(class));
        step.mapped.annotate(RESTORING, STARTED);
        // An export may lack the volume, whose directory is then found by its usual name.
        let absent = PersistentVolume::default();
        let found = self.selection.find("PersistentVolume", "", volume_name);
        let volume = found.and_then(Object::typed::<PersistentVolume>).unwrap_or(&absent);
        let may_be_shared = !self.args.copy_claim.contains(&full_name(claim));
        if may_be_shared && let Some((original, server)) = found.zip(sharing::server(volume)) {
            self.check_driver(claim, original, &server)?;
            step.note = format!("its data stays on {server}");
            step.mapped.edit(|json| json["spec"]["volumeName"] = json!(volume_name));
            step.data = Data::Shared(shared_volume(original, claim, &class));
            return Ok(step);
        }
        step.data = self
            .data(claim, volume)
            .map_err(|error| anyhow::anyhow!("{error}, or pass --empty-claim {}", full_name(claim)))?;
        if may_be_shared && let Some(cause) = self.other_user(volume, &step.data) {
            bail!(
                "{cause}, and a copy would no longer be shared; let the workloads use one claim or an nfs volume, or \
                 pass --copy-claim {} for a separate copy",
                full_name(claim)
            );
        }
        if let Data::Directory(path) = &step.data {
            self.directories.push((full_name(claim), path.clone()));
        }
        if !existing.is_some_and(|existing| self.target.survey.volumes.iter().any(|volume| is_bound(volume, existing)))
        {
            step.volume = Some(self.place(existing.unwrap_or(&step.mapped), volume)?);
        }
        let node = self.nodes.get(&full_name(claim)).context("its volume was released; first delete the claim here")?;
        ensure!(
            self.args.to_node.iter().all(|wanted| wanted == node),
            "an earlier run has put it or its pod's other claim on {node}; continue there, or first delete that claim"
        );
        step.note = match &step.data {
            Data::Directory(path) => format!("on {node}, with the data of {}", path.display()),
            _ => format!("on {node}, with its data, which a temporary pod in the source reads"),
        };
        Ok(step)
    }

    /// Fails if this cluster cannot mount a volume on a file server.
    fn check_driver(&self, claim: &Object, volume: &Object, server: &str) -> anyhow::Result<()> {
        let spec = volume.volume_spec();
        let driver = spec.and_then(|spec| spec.csi.as_ref()).map_or("", |csi| csi.driver.as_str());
        let installed = self.target.get(CSI_DRIVERS, driver).or(self.selection.item("CSIDriver", "", driver));
        ensure!(
            spec.is_some_and(|spec| spec.nfs.is_some()) || installed.is_some(),
            "its data is on {server}, which others may write to; {}, or pass --copy-claim {} for a separate copy",
            if driver.is_empty() {
                "create the claim here and --exclude it"
            } else {
                "install that driver here to keep it"
            },
            full_name(claim)
        );
        Ok(())
    }

    /// What else uses the storage that would be copied.
    fn other_user(&self, volume: &PersistentVolume, data: &Data) -> Option<String> {
        let on_this_host = || {
            let Data::Directory(path) = data else { return None };
            if let Some((other, _)) = self.directories.iter().find(|(_, other)| overlap(path, other)) {
                return Some(format!("it shares the directory {} with the claim {other}", path.display()));
            }
            // At another path, the mount only brings the source's directory to this host.
            let is_in_place = source_path(volume).and_then(|path| self.host.resolve(path)).as_ref() == Some(path);
            let kind = self.host.network_file_system(path).filter(|_| is_in_place)?;
            Some(format!("its directory {} is on a share of the type {kind}", path.display()))
        };
        sharing::other_user(volume, self.selection).or_else(on_this_host)
    }

    /// The pods of an export may have stopped since.
    fn users(&self, claim: &Object) -> Vec<&'a Object> {
        self.selection.of_kind("Pod").filter(|pod| self.args.from.is_some() && is_active_user(pod, claim)).collect()
    }

    fn check_users(&self, claim: &Object) -> anyhow::Result<()> {
        for pod in self.users(claim) {
            ensure!(self.args.stop_source, "{} uses it in the source; pass --stop-source", title(pod));
            let owner_of = |object: &&'a Object| {
                let owner = object.controller()?;
                self.selection.find(&owner.kind, pod.namespace(), &owner.name)
            };
            let is_stopped = |owner: &Object| {
                let imported = self.selection.item(owner.kind(), pod.namespace(), owner.name());
                imported.is_some_and(stop::can_stop)
            };
            ensure!(
                pod.is_terminating()
                    || std::iter::successors(Some(pod), owner_of).take(OWNER_DEPTH_LIMIT).any(is_stopped),
                "{} uses it in the source, and has no imported workload that can be scaled down; stop that pod yourself",
                title(pod)
            );
        }
        Ok(())
    }

    fn data(&self, claim: &Object, volume: &PersistentVolume) -> anyhow::Result<Data> {
        ensure!(!claim.is_block(), "block volumes are not copied; create and fill the claim, and --exclude it");
        if self.args.from.is_some() {
            ensure!(claim.claim_phase() == Some("Bound"), "it is not bound in the source; repair it there");
            // On another node, the pod would find an empty directory.
            let is_unpinned =
                volume.spec.as_ref().is_some_and(|spec| spec.host_path.is_some() && spec.node_affinity.is_none())
                    && self.selection.of_kind("Node").count() > 1;
            let node = self.users(claim).into_iter().find_map(|pod| pod.pod_spec()?.node_name.as_deref());
            let recorded = self.selection.recorded_nodes.get(&full_name(claim)).filter(|_| is_unpinned);
            let node = node.or(recorded.map(String::as_str));
            ensure!(
                !is_unpinned || node.is_some(),
                "its hostPath volume names no node; give that a nodeAffinity in the source"
            );
            let is_local = |object: &Object| object.namespace() == claim.namespace();
            let ranges: Vec<&LimitRange> =
                self.selection.all::<LimitRange>().filter(|range| range.namespace() == claim.namespace()).collect();
            let resources = self.selection.of_kind("ResourceQuota").any(is_local).then(|| reader::resources(&ranges));
            return Ok(Data::Pod(reader::pod(claim, &self.args.copy_image, node, resources.as_ref())));
        }
        locate(claim, volume, self.selection, &self.args.data_directory, self.host).map(Data::Directory)
    }

    /// The claims that must be on one node with this one, and the workloads that use them.
    fn companions(&self, claim: &Object) -> (BTreeSet<String>, Vec<&'a Object>) {
        let workloads = self.selection.source.iter().filter(|object| object.namespace() == claim.namespace());
        let mut pods: Vec<_> = workloads
            .flat_map(|workload| claims_by_pod(workload).into_iter().map(move |claims| (workload, claims)))
            .collect();
        let mut claims = BTreeSet::from([claim.name().to_owned()]);
        let mut users = Vec::new();
        while let Some(index) = pods.iter().position(|(_, used)| used.iter().any(|name| claims.contains(name))) {
            let (workload, used) = pods.swap_remove(index);
            claims.extend(used);
            users.push(workload);
        }
        // Pods name the source's nodes, and old ReplicaSets have old selectors.
        users.retain(|workload| !matches!(workload.builtin_kind(), "Pod" | "ReplicaSet"));
        (claims, users)
    }

    fn node_for(&self, claim: &Object, earlier: &str, wants_thin: bool) -> Option<String> {
        let (companions, users) = self.companions(claim);
        let shared = companions.iter().find_map(|other| self.nodes.get(&format!("{}/{other}", claim.namespace())));
        let rank = |node: &&Object| {
            let here = || self.nodes.iter().filter(|(_, other)| *other == node.name());
            // The replicas of a StatefulSet may have to be apart.
            let stem = full_name(claim).trim_end_matches(|letter: char| letter.is_ascii_digit()).to_owned();
            let siblings = here().filter(|(other, _)| other.starts_with(&stem)).count();
            let lacks_thin = wants_thin && node.typed::<Node>().and_then(supports_thin) != Some(true);
            (users.iter().any(|user| !fits(user, node)), lacks_thin, node.name() != earlier, siblings, here().count())
        };
        let best = self.target.list(NODES).filter(|node| self.placement.is_usable(node, earlier)).min_by_key(rank);
        shared.or(self.args.to_node.as_ref()).cloned().or(best.map(|node| node.name().to_owned()))
    }

    fn place(&mut self, claim: &Object, original: &PersistentVolume) -> anyhow::Result<(Place, Value)> {
        let wanted = claim.claim_spec().context("it has no spec")?;
        let class = wanted.storage_class_name.as_deref().unwrap_or_default();
        let unnamed = Object::from(local_class(None));
        let found = self.target.get(CLASSES, class).or(self.selection.item("StorageClass", "", class));
        let class = found
            .or(class.is_empty().then_some(&unnamed))
            .with_context(|| format!("there is no StorageClass {class:?}"))?;
        let requested = wanted.resources.as_ref().and_then(|resources| resources.requests.as_ref()?.get("storage"));
        let capacity = original.spec.as_ref().and_then(|spec| spec.capacity.as_ref()?.get("storage"));
        let size = std::cmp::max_by_key(capacity, requested, |size| bytes(*size));
        let earlier = hostname(original).unwrap_or_default();
        let wants_thin = class.typed::<StorageClass>().is_some_and(|class| gives_thin(class, Format::Btrfs));
        let node = self
            .node_for(claim, earlier, wants_thin)
            .context("no node is ready for it; choose one with --to-node NODE")?;
        let place = self.placement.place_on(&node, claim, class, bytes(size))?;
        self.nodes.insert(full_name(claim), node);
        let of_volume = original.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
        let of_class = class.typed::<StorageClass>().and_then(|class| class.reclaim_policy.as_deref());
        let policy = if [of_volume, of_class].contains(&Some("Retain")) { "Retain" } else { "Delete" };
        let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [place.node]}]});
        let spec = json!({"capacity": {"storage": size}, "accessModes": wanted.access_modes, "volumeMode": "Filesystem",
            "persistentVolumeReclaimPolicy": policy, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
        Ok((place, spec))
    }
}

/// The size that a thin volume of `capacity` bytes needs for an archive of `data` bytes, if that is larger.
pub fn raised_size(capacity: u64, data: u64) -> Option<u64> {
    let needed = Format::Btrfs.image_bytes(data.saturating_mul(ROOM_FACTOR));
    (needed > capacity).then_some(needed)
}

fn bytes(size: Option<&Size>) -> u64 {
    size.and_then(|size| Quantity::parse(&size.0).ok()).map_or(0, |size| size.value().max(0).cast_unsigned())
}

/// The node that a local volume is on.
fn hostname(volume: &PersistentVolume) -> Option<&str> {
    let requirement = node_terms(volume).first()?.match_expressions.as_ref()?.first()?;
    requirement.values.as_ref()?.first().map(String::as_str)
}

/// The source still has the same data, so this cluster must never delete it.
fn shared_volume(original: &Object, claim: &Object, class: &str) -> Object {
    let metadata = original.meta();
    let mut volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "spec": original.json()["spec"],
        "metadata": {"name": metadata.name, "labels": metadata.labels, "annotations": metadata.annotations}});
    volume["spec"]["persistentVolumeReclaimPolicy"] = json!("Retain");
    volume["spec"]["storageClassName"] = json!(class);
    volume["spec"]["claimRef"] = json!({"namespace": claim.namespace(), "name": claim.name()});
    volume.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imported_class_gives_thin_btrfs_volumes() {
        let original = StorageClass { provisioner: "rancher.io/local-path".to_owned(), ..StorageClass::default() };
        for original in [None, Some(&original)] {
            let class = Object::from(local_class(original));
            assert!(gives_thin(class.typed().expect("a class"), Format::Btrfs));
        }
    }

    #[test]
    fn size_is_raised_only_for_data_that_takes_more_than_half() {
        const GIBIBYTE: u64 = 1 << 30;
        assert_eq!(raised_size(GIBIBYTE, GIBIBYTE / 2), None);
        assert_eq!(raised_size(GIBIBYTE, GIBIBYTE / 2 + 1), Some(GIBIBYTE + (1 << 20)));
        assert_eq!(raised_size(GIBIBYTE, 5 * GIBIBYTE), Some(10 * GIBIBYTE));
    }
}
