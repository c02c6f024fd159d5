//! What a cluster's copy of a hub's object contains.

use super::policies::Policy;
use super::{Blocked, Plan, Progress, batch, fields};
use crate::api::{HASH, HUB, HUB_LABEL, POLICY, REMOVE_WITH_POLICY, Replicas, SOURCE};
use crate::body::{Body, Drift, digest};
use crate::kinds::Kind;
use crate::objects::{Key, Object};
use crate::reviews::{Check, Review, Verdict};
use kubus_api::recreate::is_automatic;
use kubus_proto::json::items;
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;

/// The ending of the name of a workload's copy on the hub itself.
const HUB_SUFFIX: &str = "-hub";

/// What the hub wants in a cluster.
#[derive(Clone)]
pub struct Copy {
    pub key: Key,
    pub body: Arc<Body>,
    pub replicas: Option<i64>,
    /// `None` for what serves a ServiceImport.
    pub origin: Option<Origin>,
    pub hash: String,
}

#[derive(Clone, Debug)]
pub struct Origin {
    pub policy: String,
    pub source_uid: String,
    pub is_removed_with_policy: bool,
    pub may_adopt: bool,
    /// Of the source's body with its overrides.
    pub digest: String,
    /// The source's, before any division.
    pub replicas: Option<i64>,
    /// The cluster IP that a Service's author chose.
    pub address: Option<String>,
}

pub fn key_in(cluster: &str, source: &Key) -> Key {
    Key { name: format!("{}{}", source.name, if cluster == HUB { HUB_SUFFIX } else { "" }), ..source.clone() }
}

pub fn source_of(cluster: &str, copy: &Key) -> Key {
    let name = copy.name.strip_suffix(HUB_SUFFIX).filter(|_| cluster == HUB).unwrap_or(&copy.name);
    Key::new(copy.kind, &copy.namespace, name)
}

/// Whether a copy is of an earlier object with the source's name.
pub fn has_other_source(copy: &Object, source: &Object) -> bool {
    copy.annotation(SOURCE).is_some_and(|uid| uid != source.meta.uid)
}

/// Whether every cluster has its own object with this name.
pub fn is_cluster_specific(key: &Key, object: &Object) -> bool {
    match key.kind {
        Kind::ConfigMap | Kind::ServiceAccount => is_automatic(key.kind.name(), &key.name),
        Kind::Service => key.namespace == "default" && key.name == "kubernetes",
        Kind::Secret => object.json["type"] == "kubernetes.io/service-account-token",
        Kind::CustomResourceDefinition => {
            let own_groups = [Kind::PlacementPolicy.group(), kubus_api::GROUP];
            key.name.split_once('.').is_some_and(|(_, group)| own_groups.contains(&group))
        }
        Kind::ClusterRole | Kind::ClusterRoleBinding | Kind::Role | Kind::RoleBinding => {
            object.label("kubernetes.io/bootstrapping").is_some()
                || ["system:", "kubus:"].iter().any(|prefix| key.name.starts_with(prefix))
        }
        _ => false,
    }
}

impl Copy {
    pub fn new(key: Key, body: Arc<Body>, origin: Option<Origin>) -> Self {
        let marks = origin.as_ref().map_or(String::new(), |origin| {
            format!("{} {} {}", origin.policy, origin.source_uid, origin.is_removed_with_policy)
        });
        Self { key, replicas: body.replicas, hash: digest(&format!("{} {marks}", body.digest)), body, origin }
    }

    /// With a merge patch applied to its body.
    pub fn patched(self, patch: &Value) -> Self {
        let mut json = self.body.to_json();
        json_patch::merge(&mut json, patch);
        let body = Body::new(self.key.kind, &self.key.namespace, json);
        Self::new(self.key, Arc::new(body), self.origin)
    }

    pub fn to_json(&self, hub_id: &str) -> Value {
        let mut object = named(self.body.json.clone(), &self.key);
        self.replicas.into_iter().for_each(|replicas| object["spec"]["replicas"] = replicas.into());
        object["metadata"]["labels"][HUB_LABEL] = hub_id.into();
        let annotations = &mut object["metadata"]["annotations"];
        annotations[HASH] = self.hash.as_str().into();
        if let Some(origin) = &self.origin {
            annotations[POLICY] = origin.policy.as_str().into();
            annotations[SOURCE] = origin.source_uid.as_str().into();
            if origin.is_removed_with_policy {
                annotations[REMOVE_WITH_POLICY] = "true".into();
            }
        }
        object
    }

    /// How an object has changed since the hub wrote this copy to it; `None` if the hub has not.
    pub fn drift<'o>(&self, old: &'o Object) -> Option<&'o Drift> {
        let policy = self.origin.as_ref().map(|origin| origin.policy.as_str());
        if old.annotation(HASH) != Some(&self.hash) || old.annotation(POLICY) != policy {
            return None;
        }
        let drift = old.drift.get_or_init(|| fields::drift(&self.body.json, old));
        // The member's admission may change any write, and would do so again.
        let is_as_written = || old.kind == Kind::Job || old.baseline.as_ref() == Some(&old.body().digest);
        Some(if matches!(drift, Drift::Edited(_)) && is_as_written() { &Drift::None } else { drift })
    }
}

pub fn named(mut object: Value, key: &Key) -> Value {
    object["apiVersion"] = key.kind.api_version().into();
    object["kind"] = key.kind.name().into();
    object["metadata"]["name"] = key.name.as_str().into();
    if key.kind.is_namespaced() {
        object["metadata"]["namespace"] = key.namespace.as_str().into();
    }
    object
}

/// The copy with the policy's overrides for the cluster.
pub fn copy<'a>(plan: &mut Plan<'a>, policy: &Policy<'a>, cluster: &str, key: &Key, source: &Object) -> Progress<Copy> {
    let cron_job = batch::cron_job_of(plan.view.hub, source);
    let inherited =
        cron_job.into_iter().flat_map(|cron_job| policy.patches(cluster, &cron_job.key(), &cron_job.meta.labels));
    let inherited: Vec<Value> = inherited.map(batch::patch_for_job).collect();
    let patches: Vec<&Value> = inherited.iter().chain(policy.patches(cluster, key, &source.meta.labels)).collect();
    let has_address = key.kind == Kind::Service && (source.has_set("clusterIP") || source.has_set("clusterIPs"));
    let body =
        if patches.is_empty() { source.body().clone() } else { overridden(plan, policy, key, source, &patches)? };
    let origin = Origin {
        policy: policy.name_on(key),
        source_uid: source.meta.uid.clone(),
        is_removed_with_policy: policy.spec.remove_on_delete,
        // Only a shared namespace shows that the member's administrator agrees.
        may_adopt: policy.spec.adopt && key.kind.is_namespaced() && cluster != HUB,
        digest: body.digest.clone(),
        replicas: source.body().replicas,
        address: source.json["spec"]["clusterIP"]
            .as_str()
            .filter(|address| has_address && *address != "None")
            .map(str::to_owned),
    };
    Ok(Copy::new(key_in(cluster, key), body, Some(origin)))
}

/// The patched body, as the hub's admission returns it to the policy's author.
fn overridden<'a>(
    plan: &mut Plan<'a>,
    policy: &Policy<'a>,
    key: &Key,
    source: &Object,
    patches: &[&Value],
) -> Progress<Arc<Body>> {
    let mut json = source.body().to_json();
    for patch in patches {
        if policy.spec.replicas != Replicas::Duplicate && items(patch).any(|step| step["path"] == "/spec/replicas") {
            let problem = "an override sets its replicas, but the policy divides them; use weights";
            return Err(Blocked::Problem(problem.to_owned()));
        }
        let patch = json_patch::Patch::deserialize(*patch);
        let patch = patch.map_err(|error| Blocked::Problem(format!("an override is invalid: {error}")))?;
        json_patch::patch(&mut json, &patch)
            .map_err(|error| Blocked::Problem(format!("an override does not apply: {error}")))?;
    }
    let body = Body::new(key.kind, &key.namespace, json);
    let Some(author) = policy.spec.author.clone() else { return Ok(Arc::new(body)) };
    let check = Check::Admission(format!("{} {:?}", body.digest, body.replicas));
    match plan.review(policy, Review { author, key: key.clone(), check }, named(body.to_json(), key)) {
        Some(Verdict::Admitted(admitted)) => Ok(admitted.clone()),
        Some(Verdict::Denied(why)) => Err(Blocked::Problem(why.clone())),
        Some(Verdict::Allowed) | None => Err(Blocked::Pending),
    }
}
