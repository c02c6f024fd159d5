//! Compares the cluster's local PersistentVolumes with the directories that its hosts have.

use super::restic::Policy;
use super::volume_ledger;
use kubus_api::backups::VolumeEntry;
use kubus_host::archive::Listing;
use kubus_host::{Admin, Host, Request, unless};
use kubus_proto::Reason;
use kubus_proto::json::{items, text};
use kubus_proto::kinds::node;
use kubus_proto::request::Method;
use kubus_proto::sized_volumes::{CAPACITY, SIZED_SUFFIX};
use kubus_proto::storage::{CREATE_DIRECTORY, HOSTNAME, LOCAL_FINALIZER};
use kubus_proto::time::timestamp;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

pub const VOLUMES_PATH: &str = "/api/v1/persistentvolumes";
pub const HOSTNAME_OF_VOLUME: &str = "/spec/nodeAffinity/required/nodeSelectorTerms/0/matchExpressions/0/values/0";
/// The taint with which an operator declares that a node is off.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// How long a node agent may take to move a deleted volume back.
const RETURN_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_secs(1);

/// A PersistentVolume of the built-in provisioner.
#[derive(Clone, Debug)]
pub struct LocalVolume {
    pub object: Value,
    pub node: String,
    pub path: PathBuf,
    /// What its claim asks of its backups. Only [`Survey::take`] reads that.
    pub policy: Policy,
    pub backups: VolumeEntry,
}

impl LocalVolume {
    /// `None` for other volumes, and for those that are being deleted.
    pub fn from_object(object: &Value, nodes: &BTreeMap<String, NodeFacts>) -> Option<Self> {
        let is_local = items(&object["metadata"]["finalizers"]).any(|finalizer| finalizer == LOCAL_FINALIZER);
        let is_discarded =
            object["status"]["phase"] == "Released" && object["spec"]["persistentVolumeReclaimPolicy"] == "Delete";
        if !is_local || is_discarded || !object["metadata"]["deletionTimestamp"].is_null() {
            return None;
        }
        let path = object["spec"]["local"]["path"].as_str().or(object["spec"]["hostPath"]["path"].as_str())?;
        let hostname = object.pointer(HOSTNAME_OF_VOLUME)?.as_str()?;
        let node = nodes.iter().find(|(_, node)| node.hostname == hostname).map_or(hostname, |(name, _)| name);
        Some(Self {
            object: object.clone(),
            node: node.to_owned(),
            path: path.into(),
            policy: Policy::default(),
            backups: VolumeEntry::default(),
        })
    }

    pub fn name(&self) -> &str {
        text(&self.object["metadata"]["name"])
    }

    /// The name of its directory.
    pub fn directory(&self) -> &str {
        self.path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
    }

    /// `NAMESPACE/NAME` of its claim. Another claim may have the name of a deleted one, so a volume without a claim is
    /// `persistentvolume/NAME`.
    pub fn claim(&self) -> String {
        if !self.has_claim() {
            return format!("persistentvolume/{}", self.name());
        }
        let claim = &self.object["spec"]["claimRef"];
        format!("{}/{}", text(&claim["namespace"]), text(&claim["name"]))
    }

    /// Its name in a sentence.
    pub fn label(&self) -> String {
        format!("the {} {}", if self.has_claim() { "claim" } else { "released" }, self.claim())
    }

    /// Whether its claim exists.
    pub fn has_claim(&self) -> bool {
        let is_released = matches!(text(&self.object["status"]["phase"]), "Released" | "Failed");
        !is_released && self.object["spec"]["claimRef"]["name"].is_string()
    }

    /// Whether a backup that lacks it is partial. A released volume is backed up if it can be.
    pub fn is_required(&self) -> bool {
        self.has_claim() && !self.policy.is_excluded
    }

    /// Takes the policy of its claim. `claims` are by UID, and were read after the volume.
    fn read_policy(&mut self, claims: &BTreeMap<&str, &Value>) {
        let uid = self.object["spec"]["claimRef"]["uid"].as_str();
        let claim = uid.and_then(|uid| claims.get(uid)).copied();
        if uid.is_some() && claim.is_none() {
            // The volume controller has yet to notice.
            self.object["status"]["phase"] = json!("Released");
        }
        self.policy = Policy::from_claim(claim.unwrap_or(&self.object));
    }

    pub fn last_backup(&self) -> Option<&str> {
        self.backups.newest_backup.as_deref()
    }

    /// Whether a pod may have written to it.
    pub(super) fn is_used(&self) -> bool {
        self.object["metadata"]["annotations"][CREATE_DIRECTORY].is_null()
    }

    /// The pods that are on a node, have not ended, and use its claim.
    pub fn pods(&self, admin: &Admin) -> anyhow::Result<Vec<Value>> {
        Ok(self.pods_of_namespace(admin)?.into_iter().filter(|pod| uses_claim(pod, self)).collect())
    }

    /// The same, whatever claims they use.
    pub fn pods_of_namespace(&self, admin: &Admin) -> anyhow::Result<Vec<Value>> {
        if !self.has_claim() {
            return Ok(Vec::new());
        }
        let namespace = text(&self.object["spec"]["claimRef"]["namespace"]);
        let pods = admin.api(Method::Get, &format!("/api/v1/namespaces/{namespace}/pods"), &Value::Null)?;
        let is_active = |pod: &&Value| {
            let has_ended = matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed");
            pod["spec"]["nodeName"].is_string() && !has_ended
        };
        Ok(items(&pods["items"]).filter(is_active).cloned().collect())
    }

    pub fn set_last_backup(&self, admin: &Admin, backup: &str) -> anyhow::Result<()> {
        volume_ledger::change(admin, &[&self.object], |entry| entry.newest_backup = Some(backup.to_owned()))
    }

    /// Sets or removes an annotation, unless the volume is gone.
    pub fn annotate(&self, admin: &Admin, key: &str, value: Option<&str>) -> anyhow::Result<()> {
        let patch = json!({"metadata": {"annotations": {key: value}}});
        unless(Reason::NotFound, admin.api(Method::Patch, &format!("{VOLUMES_PATH}/{}", self.name()), &patch)).map(drop)
    }

    /// Records an event on its claim or else on itself, in place of an earlier one with this reason.
    pub fn warn(&self, admin: &Admin, reason: &str, message: &str) {
        if self.has_claim() {
            return warn_claim(admin, &self.object, reason, message);
        }
        let uid = &self.object["metadata"]["uid"];
        let subject = json!({"apiVersion": "v1", "kind": "PersistentVolume", "name": self.name(), "uid": uid});
        record_warning(admin, self.name(), &subject, reason, message);
    }
}

/// [`LocalVolume::warn`] for any PersistentVolume.
pub fn warn_claim(admin: &Admin, volume: &Value, reason: &str, message: &str) {
    let claim = &volume["spec"]["claimRef"];
    let subject = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": claim["namespace"],
        "name": claim["name"], "uid": claim["uid"]});
    record_warning(admin, text(&volume["metadata"]["name"]), &subject, reason, message);
}

fn record_warning(admin: &Admin, volume: &str, subject: &Value, reason: &str, message: &str) {
    let events = format!("/api/v1/namespaces/{}/events", subject["namespace"].as_str().unwrap_or("default"));
    let name = format!("{volume}.{}", reason.to_lowercase());
    let event = json!({"metadata": {"name": name}, "type": "Warning", "reason": reason, "message": message,
        "involvedObject": subject, "source": {"component": "kubus-backup"},
        "lastTimestamp": timestamp(jiff::Timestamp::now())});
    let recorded = match unless(Reason::AlreadyExists, admin.api(Method::Post, &events, &event)) {
        Ok(None) => admin.api(Method::Patch, &format!("{events}/{name}"), &event).map(drop),
        created => created.map(drop),
    };
    if let Err(error) = recorded {
        eprintln!("Warning: persistentvolume/{volume}: {message} (no event: {error:#})");
    }
}

/// Whether one of the pod's volumes is the claim of `volume`.
pub fn uses_claim(pod: &Value, volume: &LocalVolume) -> bool {
    let claim = &volume.object["spec"]["claimRef"];
    let ephemeral = |source: &Value| format!("{}-{}", text(&pod["metadata"]["name"]), text(&source["name"]));
    let is_claim = |source: &Value| {
        source["persistentVolumeClaim"]["claimName"] == text(&claim["name"])
            || (source["ephemeral"].is_object() && claim["name"] == ephemeral(source))
    };
    volume.has_claim()
        && pod["metadata"]["namespace"] == claim["namespace"]
        && items(&pod["spec"]["volumes"]).any(is_claim)
}

#[derive(Clone, Debug)]
pub struct NodeFacts {
    /// The label that volumes select it by.
    pub hostname: String,
    pub is_ready: bool,
    pub has_sized_volumes: bool,
    pub is_out_of_service: bool,
    pub address: Option<std::net::IpAddr>,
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
    /// By node, for the hosts that responded.
    pub listings: BTreeMap<String, Listing>,
    /// The store's revision.
    pub revision: u64,
}

impl Survey {
    /// Reads the objects, and asks no host.
    pub fn of_objects(admin: &Admin) -> anyhow::Result<Self> {
        let facts = |node: &Value| {
            let name = text(&node["metadata"]["name"]);
            let hostname = node["metadata"]["labels"][HOSTNAME].as_str().unwrap_or(name).to_owned();
            let internal = items(&node["status"]["addresses"]).find(|address| address["type"] == "InternalIP");
            let address = internal.and_then(|internal| text(&internal["address"]).parse().ok());
            let is_ready = node::is_ready(node) == Some(true);
            let is_out_of_service = items(&node["spec"]["taints"]).any(|taint| taint["key"] == OUT_OF_SERVICE);
            let has_sized_volumes = node["metadata"]["annotations"][CAPACITY].is_string();
            (name.to_owned(), NodeFacts { hostname, is_ready, has_sized_volumes, is_out_of_service, address })
        };
        let nodes = items(&admin.api(Method::Get, "/api/v1/nodes", &Value::Null)?["items"]).map(facts).collect();
        let list = admin.api(Method::Get, VOLUMES_PATH, &Value::Null)?;
        let mut volumes: Vec<LocalVolume> =
            items(&list["items"]).filter_map(|object| LocalVolume::from_object(object, &nodes)).collect();
        if !volumes.is_empty() {
            let entries = volume_ledger::read(admin)?;
            volumes.iter_mut().for_each(|volume| volume.backups = volume_ledger::entry_of(&entries, &volume.object));
        }
        let revision = text(&list["metadata"]["resourceVersion"]).parse().unwrap_or_default();
        Ok(Self { nodes, volumes, revision, ..Self::default() })
    }

    /// Also asks the hosts for the directories of the nodes that have volumes.
    pub fn take(admin: &Admin) -> anyhow::Result<Self> {
        let mut survey = Self { hosts: admin.hosts()?, ..Self::of_objects(admin)? };
        let claims = admin.api(Method::Get, "/api/v1/persistentvolumeclaims", &Value::Null)?;
        let claims: BTreeMap<&str, &Value> =
            items(&claims["items"]).map(|claim| (text(&claim["metadata"]["uid"]), claim)).collect();
        survey.volumes.iter_mut().for_each(|volume| volume.read_policy(&claims));
        let nodes: BTreeSet<String> = survey.volumes.iter().map(|volume| volume.node.clone()).collect();
        survey.listings =
            nodes.into_iter().filter_map(|node| Some((node.clone(), survey.list(admin, &node)?))).collect();
        Ok(survey)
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

    /// Forgets the directories that a node no longer has, and returns those that its last archive lacks, with the causes.
    pub fn drop_vanished(&mut self, admin: &Admin, node: &str) -> BTreeMap<String, String> {
        let Some((now, listing)) = self.list(admin, node).zip(self.listings.get_mut(node)) else {
            let is_sized = |volume: &&LocalVolume| volume.directory().ends_with(SIZED_SUFFIX);
            let unconfirmed =
                |volume: &LocalVolume| (volume.directory().to_owned(), "its host no longer responds".to_owned());
            return self.volumes_of(node).filter(is_sized).map(unconfirmed).collect();
        };
        listing.names.retain(|name| now.names.contains(name));
        listing.omissions = now.omissions;
        listing.point_in_time = now.point_in_time;
        now.unreadable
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

    pub fn presence(&self, volume: &LocalVolume) -> Presence {
        match self.listings.get(&volume.node) {
            None => Presence::Unreachable,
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
            LocalVolume::from_object(&object, &nodes)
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
            changed: [].into(),
            unreadable: [].into(),
            point_in_time: [].into(),
            omissions: [].into(),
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
        let claim = json!({"metadata": {"uid": "new"}});
        let volumes = ["old", "new"].map(|uid| {
            let mut volume = LocalVolume {
                object: json!({"metadata": {"name": format!("pvc-{uid}")}, "status": {"phase": "Bound"},
                    "spec": {"claimRef": {"namespace": "shop", "name": "data", "uid": uid}}}),
                node: uid.to_owned(),
                path: uid.into(),
                policy: Policy::default(),
                backups: VolumeEntry::default(),
            };
            volume.read_policy(&[("new", &claim)].into());
            volume
        });
        assert_eq!(volumes.each_ref().map(LocalVolume::claim), ["persistentvolume/pvc-old", "shop/data"]);
        let pod = json!({"metadata": {"namespace": "shop"},
            "spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]}});
        assert_eq!(volumes.each_ref().map(|volume| uses_claim(&pod, volume)), [false, true]);
        let survey = Survey { volumes: volumes.into(), ..Survey::default() };
        assert_eq!(survey.gaps(), ["the claim shop/data, which is missing on new"]);
    }
}
