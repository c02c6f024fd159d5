//! Makes one object in a Ready cluster equal to its copy.

use super::copies::{self, Copy};
use super::{Blocked, Cluster, Operation, Plan, Progress, fields, namespaces};
use crate::api::{HUB, HUB_LABEL, POD_SECURITY, REPLACED, SOURCE};
use crate::body::{Drift, JOB_LABELS, REVISION};
use crate::client::Propagation;
use crate::kinds::Kind;
use crate::mirror::Unlisted;
use crate::objects::{Key, Object, decode};
use crate::queue::Reason;
use crate::stamp::Stamp;
use crate::views::Service;
use kubus_proto::json::entries;
use serde_json::{Value, json};

pub const FOREIGN: &str = "it already exists and the hub did not create it; rename or delete one of them, or select it in a policy with adopt";
const NOT_REPLACED: &str = "to replace it, delete it in that member";

/// Whether a cluster completes this kind's spec with fields that no update may drop.
pub fn has_generated_spec(kind: Kind) -> bool {
    matches!(kind, Kind::Job | Kind::PersistentVolumeClaim)
}

impl<'a> Plan<'a> {
    /// Has a kind mirrored, and succeeds once it is.
    pub fn mirror_kind(&mut self, cluster: &Cluster<'a>, kind: Kind) -> Progress {
        let is_basic = Kind::BASIC.contains(&kind) || matches!(kind, Kind::ServiceImport | Kind::EndpointSlice);
        if !is_basic || !cluster.mirror.knows(kind) {
            self.needs(cluster.name).kinds.insert(kind);
        }
        let name = cluster.name;
        let plural = kind.plural();
        Err(Blocked::Problem(match cluster.mirror.unlisted.get(&kind) {
            _ if cluster.mirror.knows(kind) => return Ok(()),
            None => return Err(Blocked::Pending),
            Some(Unlisted::NotServed) => format!("it does not serve {plural} in {}", kind.api_version()),
            Some(Unlisted::Forbidden) if Kind::GRANTED.contains(&kind) => {
                format!("it has not granted {plural}; run: kubus federation join {name}")
            }
            Some(Unlisted::Forbidden) => {
                format!("it has not granted {plural}; run: kubus federation join {name} --grant CLUSTERROLE")
            }
        }))
    }

    /// Creates a namespace, and succeeds once the hub may use it.
    pub fn namespace(&mut self, cluster: &Cluster<'a>, name: &str) -> Progress {
        if cluster.name == HUB || name.is_empty() {
            return Ok(());
        }
        let key = Key::new(Kind::Namespace, "", name);
        let id = self.view.id;
        let source = self.view.hub.get(&key);
        let Some(namespace) = cluster.get(&key) else {
            // With the labels of Pod Security admission.
            let mut labels = source.map(|source| source.meta.labels.clone()).unwrap_or_default();
            labels.insert(HUB_LABEL.to_owned(), id.to_owned());
            // Only the member may let the hub's pods reach its hosts.
            if !cluster.spec.trusts_hub() && labels.get(POD_SECURITY).is_none_or(|level| level != "restricted") {
                labels.insert(POD_SECURITY.to_owned(), "baseline".to_owned());
            }
            let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}});
            let labels = source.map(namespaces::followed_labels).unwrap_or_default();
            let object = self.stamp(Stamp { labels, ..Stamp::default() }).added_to(object);
            return Err(self.request(cluster.name, &key, Operation::Create(object)));
        };
        if !namespace.is_of_hub(id) {
            // The flag replaces the list, so the advice repeats the present shares.
            let mut names = namespaces::shares(cluster, id);
            names.push(name.to_owned());
            let command = format!("kubus federation join {} --share-namespaces {}", cluster.name, names.join(","));
            return Err(Blocked::Problem(format!("its namespace {name} is not shared; run: {command}")));
        }
        if namespace.is_deleting() {
            return Err(Blocked::Problem(format!("its namespace {name} is being deleted")));
        }
        if !cluster.mirror.knows_namespace(name) {
            let next = format!("run: kubus federation join {}", cluster.name);
            return Err(match cluster.mirror.refusals.get(name) {
                Some(why) => Blocked::Problem(format!("the hub has no rights in its namespace {name}: {why}; {next}")),
                None => Blocked::Pending,
            });
        }
        // Only the member sees the pods, so it must enforce the hub's level.
        let level = source.and_then(|source| source.label(POD_SECURITY));
        let rank = |level| ["baseline", "restricted"].iter().position(|other| Some(*other) == level);
        match level.filter(|_| rank(namespace.label(POD_SECURITY)) < rank(level)) {
            Some(level) => Err(Blocked::Problem(format!(
                "its namespace {name} needs the label {POD_SECURITY}={level}, as on the hub"
            ))),
            None => Ok(()),
        }
    }

    /// Sets the replica count of the copy that was seen.
    pub fn scale(&mut self, cluster: &Cluster<'a>, old: &Object, replicas: Option<i64>) -> Progress {
        if replicas.is_none() {
            return Ok(());
        }
        let key = old.key();
        let whole = self.view.hub.get(&copies::source_of(cluster.name, &key)).and_then(|source| source.body().replicas);
        let is_scaled = old.workload.spec.replicas == replicas;
        if is_scaled && (old.stamp.replicas.is_none() || old.stamp.replicas == whole) {
            return Ok(());
        }
        let stamp = self.stamp(Stamp { replicas: whole, ..old.stamp.clone() });
        let mut patch = stamp.added_to(json!({"metadata": {"uid": old.meta.uid}}));
        if !is_scaled {
            patch["spec"] = json!({"replicas": replicas});
        }
        Err(self.request(cluster.name, &key, Operation::Patch(patch)))
    }

    fn stamped(&self, copy: &Copy) -> Value {
        let object = copy.to_json(self.view.id);
        let Some(origin) = &copy.origin else { return object };
        self.stamp(Stamp { digest: origin.digest.clone(), replicas: origin.replicas, ..Stamp::default() })
            .added_to(object)
    }

    fn creation(&self, cluster: &Cluster<'a>, copy: &Copy) -> Operation {
        let mut object = self.stamped(copy);
        // The member may have another range. It then allocates an address, which the policy's notes report.
        let failure = self.view.queue.failure(cluster.name, &copy.key);
        if let Some(address) = copy.origin.as_ref().and_then(|origin| origin.address.as_deref())
            && failure.is_none_or(|failure| failure.reason != Reason::Address)
        {
            object["spec"]["clusterIP"] = address.into();
        }
        Operation::Create(object)
    }

    pub fn put(&mut self, cluster: &Cluster<'a>, copy: &Copy) -> Progress {
        let key = &copy.key;
        let id = self.view.id;
        self.mirror_kind(cluster, key.kind)?;
        let failure = self.view.queue.failure(cluster.name, key);
        let adopt = copy.origin.as_ref().filter(|origin| origin.may_adopt);
        let adopt = adopt.map(|origin| Operation::Adopt { hub_id: id.to_owned(), policy: origin.policy.clone() });
        let operation = match cluster.get(key) {
            // The mirror has only the hub's own objects of most kinds, so a clash shows when a creation fails.
            None => adopt
                .filter(|_| {
                    failure.is_some_and(|failure| matches!(failure.reason, Reason::Foreign | Reason::NotAdopted))
                })
                .unwrap_or_else(|| self.creation(cluster, copy)),
            Some(old) if !old.is_of_hub(id) => adopt.ok_or(Blocked::Foreign)?,
            Some(old) if old.is_deleting() => return Err(Blocked::Problem("it is being deleted".to_owned())),
            Some(old) => return self.update(cluster, copy, old),
        };
        Err(self.request(cluster.name, key, operation))
    }

    fn update(&mut self, cluster: &Cluster<'a>, copy: &Copy, old: &Object) -> Progress {
        let key = &copy.key;
        let drift = copy.drift(old);
        if matches!(drift, Some(Drift::None | Drift::Retained(_))) {
            self.scale(cluster, old, copy.replicas)?;
            // Only now does the hub know which of its values were replaced, and its next update needs that.
            if drift != Some(&Drift::None) {
                let replaced = fields::retain(&mut copy.body.json.clone(), old, true);
                if replaced.as_deref() != old.annotation(REPLACED) {
                    let patch = json!({"metadata": {"uid": old.meta.uid, "annotations": {REPLACED: replaced}}});
                    self.request(cluster.name, key, Operation::Patch(patch));
                }
            }
            return Ok(());
        }
        let failure = self.view.queue.failure(cluster.name, key);
        let is_refused =
            failure.is_some_and(|failure| failure.reason == Reason::Immutable && failure.hash == copy.hash);
        let old_source = old.annotation(SOURCE);
        let is_recreated = old_source.zip(copy.origin.as_ref()).is_some_and(|(uid, origin)| uid != origin.source_uid);
        // An API server would keep the address, and not refuse the update.
        let changes_address = key.kind == Kind::Service
            && old.view::<Service>().is_headless() != decode::<Service>(&copy.body.json).is_headless();
        let needs_successor = is_refused || changes_address || (key.kind == Kind::Job && is_recreated);
        // Pods stop only if a user has deleted their source. An adopted object is not deleted at all.
        let has_no_pods = !key.kind.is_workload() && !matches!(key.kind, Kind::Other(_));
        let is_disposable = has_no_pods && (old_source.is_some() || copy.origin.is_none());
        let mut object = self.stamped(copy);
        if needs_successor && !key.kind.holds_data() && (is_recreated || is_disposable) {
            // The new StatefulSet takes over the pods, as after a change of its claim templates by hand.
            let keeps_pods =
                key.kind == Kind::StatefulSet && old.json["spec"]["selector"] == object["spec"]["selector"];
            let propagation = if keeps_pods { Propagation::Orphan } else { Propagation::Background };
            let recreate = Operation::Recreate { uid: old.meta.uid.clone(), propagation, successor: object };
            return Err(self.request(cluster.name, key, recreate));
        }
        if changes_address {
            return Err(Blocked::Problem(format!("only one of the two Services is headless; {NOT_REPLACED}")));
        }
        if let Some(replaced) = fields::retain(&mut object, old, drift.is_some()) {
            object["metadata"]["annotations"][REPLACED] = replaced.into();
        }
        keep_allocated(&mut object, old);
        Err(match (self.request(cluster.name, key, Operation::Replace(object)), drift) {
            (Blocked::Problem(why), Some(Drift::Edited(path))) => {
                Blocked::Problem(format!("{path} was changed there, and cannot be restored: {why}"))
            }
            (Blocked::Problem(why), _) if is_refused => Blocked::Problem(format!("{why}; {NOT_REPLACED}")),
            (blocked, _) => blocked,
        })
    }
}

/// Adds the fields that the cluster chose for the old object, which have no manager.
pub fn keep_allocated(object: &mut Value, old: &Object) {
    let metadata = &mut object["metadata"];
    // With these two, the write fails if the object is not the one that was seen.
    metadata["uid"] = old.meta.uid.as_str().into();
    metadata["resourceVersion"] = old.meta.resource_version.as_str().into();
    metadata["finalizers"] = json!(old.meta.finalizers);
    metadata["ownerReferences"] = json!(old.meta.owner_references);
    old.annotation(REVISION).into_iter().for_each(|revision| metadata["annotations"][REVISION] = revision.into());
    let kept: &[&str] = match old.kind {
        Kind::Service => &["clusterIP", "clusterIPs", "ipFamilies"],
        Kind::PersistentVolumeClaim => &["volumeName", "storageClassName", "volumeAttributesClassName"],
        Kind::Job => &["selector"],
        _ => &[],
    };
    for (name, value) in entries(&old.json["spec"]).filter(|(name, _)| kept.contains(&name.as_str())) {
        if object["spec"][name].is_null() {
            object["spec"][name] = value.clone();
        }
    }
    let labels = old.workload.spec.template.metadata.labels.iter().filter(|_| old.kind == Kind::Job);
    for (name, value) in labels.filter(|(name, _)| JOB_LABELS.contains(&name.as_str())) {
        object["spec"]["template"]["metadata"]["labels"][name] = value.as_str().into();
    }
}
