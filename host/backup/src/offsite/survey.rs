//! Compares the cluster's local PersistentVolumes with the directories that its hosts have.

pub use super::local_volume::{LocalVolume, uses_claim};

use super::volume_ledger;
use anyhow::Context;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kubus_api::standby::VolumeStandby;
use kubus_client::{HasMetadata, Unless};
use kubus_host::archive::Listing;
use kubus_host::{Admin, Host, Request};
use kubus_proto::Reason;
use kubus_proto::local_data::annotation;
use kubus_proto::sized_volumes::CAPACITY;
use kubus_proto::storage::{HOSTNAME, LOCAL_DIRECTORY};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

pub use kubus_failover::relocation::HOSTNAME_OF_VOLUME;
/// The taint with which an operator declares that a node is off.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// How long a node agent may take to move a deleted volume back.
const RETURN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long work waits for the host of a node that is ready. It outlasts a brief loss of its network.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct NodeFacts {
    /// The label that volumes select it by.
    pub hostname: String,
    pub is_ready: bool,
    pub has_sized_volumes: bool,
    pub is_out_of_service: bool,
    pub address: Option<std::net::IpAddr>,
}

impl NodeFacts {
    pub fn from_node(node: &Node) -> Self {
        let hostname = node.metadata.labels.as_ref().and_then(|labels| labels.get(HOSTNAME));
        let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let ready = conditions.find(|condition| condition.type_ == "Ready");
        let mut addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        let internal = addresses.find(|address| address.type_ == "InternalIP");
        let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        Self {
            hostname: hostname.map_or(node.name(), String::as_str).to_owned(),
            is_ready: ready.is_some_and(|ready| ready.status == "True"),
            has_sized_volumes: annotation(&node.metadata, CAPACITY).is_some(),
            is_out_of_service: taints.any(|taint| taint.key == OUT_OF_SERVICE),
            address: internal.and_then(|internal| internal.address.parse().ok()),
        }
    }

    /// Whether an operator has declared it off, and it does not report otherwise.
    pub fn is_lost(&self) -> bool {
        self.is_out_of_service && !self.is_ready
    }
}

/// The directory of a node's local volumes, as its agent spells it.
pub fn directory_of(node: &Node) -> anyhow::Result<PathBuf> {
    let directory = annotation(&node.metadata, LOCAL_DIRECTORY);
    Ok(directory.with_context(|| format!("the node {} has no local volumes", node.name()))?.into())
}

/// What is known about a volume's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Present,
    /// Its host does not have its directory.
    Lost,
    /// Its host does not respond, or is no longer in the cluster.
    Unreachable,
}

#[derive(Default)]
pub struct Survey {
    pub hosts: Vec<Host>,
    pub nodes: BTreeMap<String, NodeFacts>,
    pub volumes: Vec<LocalVolume>,
    /// By PersistentVolume.
    pub standbys: BTreeMap<String, VolumeStandby>,
    /// By node, for the hosts that responded.
    pub listings: BTreeMap<String, Listing>,
    /// The store's revision.
    pub revision: u64,
    /// Whether `volumes` includes the hand-made ones.
    pub has_hand_made: bool,
}

impl Survey {
    pub fn new(nodes: &[Node], volumes: Vec<Value>) -> anyhow::Result<Self> {
        let nodes = nodes.iter().map(|node| (node.name().to_owned(), NodeFacts::from_node(node))).collect();
        let mut survey = Self { nodes, ..Self::default() };
        for object in volumes {
            survey.volumes.extend(LocalVolume::decode(object, &survey.nodes)?);
        }
        Ok(survey)
    }

    /// Reads the objects, and asks no host.
    pub fn of_objects(admin: &Admin) -> anyhow::Result<Self> {
        let nodes = admin.all::<Node>().list()?;
        let (objects, version) = admin.all::<PersistentVolume>().cast::<Value>().list_with_version()?;
        let mut survey = Self { revision: version.parse().unwrap_or_default(), ..Self::new(&nodes, objects)? };
        if !survey.volumes.is_empty() {
            // The kind is missing until an upgrade has finished.
            let standbys = admin.all::<VolumeStandby>().list().unless(Reason::NotFound)?.unwrap_or_default();
            survey.standbys = standbys.into_iter().map(|standby| (standby.name().to_owned(), standby)).collect();
            let entries = volume_ledger::read(admin)?;
            for volume in &mut survey.volumes {
                volume.backups = entries.get(volume.name()).cloned().unwrap_or_default();
            }
        }
        Ok(survey)
    }

    /// Also asks the hosts for the directories of the nodes that have volumes.
    pub fn take(admin: &Admin) -> anyhow::Result<Self> {
        let mut survey = Self { hosts: admin.hosts()?, ..Self::of_objects(admin)? };
        survey.read_policies(admin)?;
        let nodes: BTreeSet<String> = survey.volumes.iter().map(|volume| volume.node.clone()).collect();
        survey.listings =
            nodes.into_iter().filter_map(|node| Some((node.clone(), survey.list(admin, &node)?))).collect();
        Ok(survey)
    }

    /// Repeats `take` for some time while a host does not respond, if its node is `needed` and still counts as ready.
    pub fn when_responding(
        admin: &Admin,
        take: fn(&Admin) -> anyhow::Result<Self>,
        needed: impl Fn(&Self) -> Vec<String>,
    ) -> anyhow::Result<Self> {
        let deadline = Instant::now() + SILENCE_TIMEOUT;
        loop {
            let survey = take(admin)?;
            if Instant::now() >= deadline || !needed(&survey).iter().any(|node| survey.is_ready_but_silent(node)) {
                return Ok(survey);
            }
            admin.check_stop()?;
            std::thread::sleep(POLL);
        }
    }

    fn is_ready_but_silent(&self, node: &str) -> bool {
        let lacks_listing = self.volumes_of(node).next().is_some() && !self.listings.contains_key(node);
        self.nodes.get(node).is_some_and(|facts| facts.is_ready) && (self.host_of(node).is_none() || lacks_listing)
    }

    /// With the directories of every node that responds, whether or not the cluster has volumes.
    pub fn of_all_nodes(admin: &Admin) -> anyhow::Result<Self> {
        let survey = Self { hosts: admin.hosts()?, ..Self::of_objects(admin)? };
        let listings = survey.nodes.keys().filter_map(|node| Some((node.clone(), survey.list(admin, node)?))).collect();
        Ok(Self { listings, ..survey })
    }

    /// Gives each volume the policy of its claim.
    pub(super) fn read_policies(&mut self, admin: &Admin) -> anyhow::Result<()> {
        let claims = admin.all::<PersistentVolumeClaim>().list()?;
        let claims: BTreeMap<&str, &PersistentVolumeClaim> = claims.iter().map(|claim| (claim.uid(), claim)).collect();
        self.volumes.iter_mut().for_each(|volume| volume.read_policy(&claims));
        Ok(())
    }

    /// Asks all nodes, once the node agents have moved back the deleted volumes whose objects a restore has returned.
    /// A backup's older data must not take their place.
    pub fn take_settled(admin: &Admin) -> anyhow::Result<Self> {
        let deadline = Instant::now() + RETURN_TIMEOUT;
        loop {
            let survey = super::copies::survey(admin)?;
            let is_returning = |volume: &&LocalVolume| {
                let listing = survey.listings.get(&volume.node);
                listing.is_some_and(|listing| listing.deleted.contains(volume.directory()))
            };
            let returning = survey.missing().find(is_returning).map(|volume| (volume.claim(), volume.node.clone()));
            let Some((claim, node)) = returning else { return Ok(survey) };
            anyhow::ensure!(
                Instant::now() < deadline,
                "{node} keeps the data of {claim} as a deleted volume, and has not moved it back; see: kubus why node/{node}"
            );
            std::thread::sleep(POLL);
        }
    }

    /// A value of `listings`, if the node's host responds.
    pub fn list(&self, admin: &Admin, node: &str) -> Option<Listing> {
        admin.call(self.host_of(node)?, Request::ListVolumes { node: node.to_owned() }, &mut std::io::empty()).ok()
    }

    /// The directories that no volume has, as `NODE:PATH`.
    pub fn unclaimed(&self, admin: &Admin) -> Vec<String> {
        let mut found = Vec::new();
        for node in self.hosts.iter().flat_map(Host::nodes) {
            let Some(Listing { directory, mut names, .. }) = self.list(admin, node) else { continue };
            self.volumes.iter().for_each(|volume| _ = names.remove(volume.directory()));
            found.extend(names.iter().map(|name| format!("{node}:{}", directory.join(name).display())));
        }
        found
    }

    /// `None` if it does not respond.
    pub fn host_of(&self, node: &str) -> Option<&Host> {
        self.hosts.iter().find(|host| host.has_node(node))
    }

    pub fn volumes_of<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a LocalVolume> {
        self.volumes.iter().filter(move |volume| volume.node == node)
    }

    /// The node's volumes whose owners have not declined backups.
    pub fn included_on<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a LocalVolume> {
        self.volumes_of(node).filter(|volume| !volume.policy.is_excluded)
    }

    /// The nodes without whose volumes a backup would be partial.
    pub fn required_nodes(&self) -> Vec<String> {
        self.volumes.iter().filter(|volume| volume.is_required()).map(|volume| volume.node.clone()).collect()
    }

    pub fn presence(&self, volume: &LocalVolume) -> Presence {
        match self.listings.get(&volume.node) {
            None => Presence::Unreachable,
            // Only reading it shows whether it is there.
            Some(_) if volume.hand_made.is_some() => Presence::Present,
            Some(listing) if listing.names.contains(volume.directory()) => Presence::Present,
            Some(_) => Presence::Lost,
        }
    }

    pub fn is_readable(&self, volume: &LocalVolume) -> bool {
        self.presence(volume) == Presence::Present
    }

    /// The volumes that have had data, which cannot be read now.
    pub fn missing(&self) -> impl Iterator<Item = &LocalVolume> {
        let is_missing =
            |volume: &&LocalVolume| matches!(self.presence(volume), Presence::Lost | Presence::Unreachable);
        self.volumes.iter().filter(|volume| volume.is_used()).filter(is_missing)
    }

    /// What a backup would lack now. The text changes only with the facts.
    pub fn gaps(&self) -> Vec<String> {
        let wanted = || self.missing().filter(|volume| volume.is_required());
        let silent = || self.hosts.iter().filter(|host| host.description.is_err());
        let of_hosts = silent().filter(|host| wanted().any(|volume| host.has_name(&volume.node)));
        let of_hosts = of_hosts.map(|host| format!("the volumes of {}, whose supervisor does not respond", host.name));
        let of_volumes = wanted().filter(|volume| !silent().any(|host| host.has_name(&volume.node)));
        let of_volumes =
            of_volumes.map(|volume| format!("the claim {}, which is missing on {}", volume.claim(), volume.node));
        of_hosts.chain(of_volumes).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::Pod;
    use kubus_proto::storage::{CREATE_DIRECTORY, LOCAL_FINALIZER};
    use serde_json::json;

    #[test]
    fn a_used_volume_without_a_directory_is_a_gap() {
        let nodes = [(
            "a".to_owned(),
            NodeFacts {
                hostname: "label".to_owned(),
                is_ready: true,
                has_sized_volumes: true,
                is_out_of_service: false,
                address: None,
            },
        )]
        .into();
        let volume = |name: &str, hostname: &str, more: Value| {
            let mut object = json!({"metadata": more, "spec": {"local": {"path": format!("/v/{name}")},
                "claimRef": {"namespace": "shop", "name": name},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"values": [hostname]}]}]}}}});
            object["metadata"]["finalizers"] = json!([LOCAL_FINALIZER]);
            LocalVolume::decode(object, &nodes).expect("a PersistentVolume")
        };
        let volumes = [
            volume("present", "label", json!({})),
            volume("lost", "label", json!({})),
            volume("unused", "label", json!({"annotations": {CREATE_DIRECTORY: "true"}})),
            volume("deleted", "label", json!({"deletionTimestamp": "2030-01-01T00:00:00Z"})),
            volume("of-deleted-node", "c", json!({})),
        ];
        let listing = Listing {
            directory: "/v".into(),
            names: ["present".to_owned()].into(),
            deleted: [].into(),
            old_copies: Vec::new(),
            changed: [].into(),
            lacks_restic: false,
        };
        let listings = [("a".to_owned(), listing)].into();
        let survey = Survey { volumes: volumes.into_iter().flatten().collect(), listings, ..Survey::default() };
        assert_eq!(
            kubus_host::summary(&survey.gaps()),
            "the claim shop/lost, which is missing on a; the claim shop/of-deleted-node, which is missing on c"
        );
    }

    #[test]
    fn volume_of_a_deleted_claim_is_not_the_new_claim_of_that_name() {
        let claim: PersistentVolumeClaim =
            serde_json::from_value(json!({"metadata": {"uid": "new"}})).expect("a claim");
        let volumes = ["old", "new"].map(|uid| {
            let object = json!({"metadata": {"name": format!("pvc-{uid}")}, "status": {"phase": "Bound"},
                "spec": {"claimRef": {"namespace": "shop", "name": "data", "uid": uid}}});
            let mut volume = LocalVolume::example(object, uid, uid);
            volume.read_policy(&[("new", &claim)].into());
            volume
        });
        assert_eq!(volumes.each_ref().map(LocalVolume::claim), ["persistentvolume/pvc-old", "shop/data"]);
        let pod = json!({"metadata": {"namespace": "shop"},
            "spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]}});
        let pod: Pod = serde_json::from_value(pod).expect("a pod");
        assert_eq!(volumes.each_ref().map(|volume| volume.is_used_by(&pod)), [false, true]);
        let survey = Survey { volumes: volumes.into(), ..Survey::default() };
        assert_eq!(survey.gaps(), ["the claim shop/data, which is missing on new"]);
    }
}
