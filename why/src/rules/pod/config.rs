//! Traces a node's error message to the ConfigMap, Secret or claim that it is about.

use super::containers;
use crate::finding::Finding;
use crate::json::*;
use crate::report::ObjectRef;
use crate::rules::follow;
use crate::view::{CLAIM, CONFIG_MAP, Kind, SECRET, View};
use serde_json::Value;

/// The cause that a message names. The message is used instead of reading the object, since few users may read Secrets.
pub fn blame(view: &View, pod: &Value, message: &str, summary: &str) -> Option<Finding> {
    let object = |kind: Kind, name: &str| ObjectRef::new(kind, namespace(pod), name);
    for (kind, marker, create) in [(CONFIG_MAP, "configmap \"", "configmap"), (SECRET, "secret \"", "secret generic")] {
        if let Some(name) = word_after(message, marker).filter(|_| message.contains("\" not found")) {
            let missing = object(kind, name);
            let next = missing.command_in_namespace(&format!("create {create} {}", quoted(name)));
            return Some(Finding::missing(summary, missing).next(format!("{next} --from-literal=KEY=VALUE")));
        }
    }
    let lacks_key = |object: ObjectRef, key: &str| {
        let next = object.command("edit");
        Some(Finding::unhealthy("KeyNotFound", summary).caused_by(object, &format!("has no key {key}")).next(next))
    };
    if let Some(key) = word_after(message, "couldn't find key ") {
        let kind = if message.contains(" in Secret ") { SECRET } else { CONFIG_MAP };
        return lacks_key(object(kind, message.rsplit('/').next()?), key);
    }
    let volume = word_after(message, "failed for volume ");
    let volume = list(&pod["spec"]["volumes"]).iter().find(|own| own["name"].as_str() == volume);
    for (kind, marker) in [(CONFIG_MAP, "non-existent config key: "), (SECRET, "non-existent secret key: ")] {
        if let Some(key) = word_after(message, marker) {
            let has_key = |source: &Value| list(&source["items"]).iter().any(|item| item["key"] == key);
            let (_, name, _) = volume_sources(volume?).find(|(own, _, source)| *own == kind && has_key(source))?;
            return lacks_key(object(kind, name), key);
        }
    }
    claims(pod).iter().find_map(|claim| follow(view, view.get(CLAIM, namespace(pod), claim), summary))
}

/// The names of the claims that a pod mounts.
pub fn claims(pod: &Value) -> Vec<String> {
    let claim = |volume: &Value| match volume["persistentVolumeClaim"]["claimName"].as_str() {
        Some(claim) => Some(claim.to_owned()),
        None => volume["ephemeral"].is_object().then(|| format!("{}-{}", name(pod), text(&volume["name"]))),
    };
    list(&pod["spec"]["volumes"]).iter().filter_map(claim).collect()
}

/// The ConfigMaps and Secrets that a pod uses.
pub fn references(pod: &Value) -> Vec<ObjectRef> {
    let volumes = list(&pod["spec"]["volumes"]).iter().flat_map(volume_sources);
    let mut all: Vec<(Kind, &str)> = volumes.map(|(kind, name, _)| (kind, name)).collect();
    for container in containers(pod) {
        for from in list(&container["envFrom"]) {
            all.extend([(CONFIG_MAP, text(&from["configMapRef"]["name"])), (SECRET, text(&from["secretRef"]["name"]))]);
        }
        for from in list(&container["env"]).iter().map(|variable| &variable["valueFrom"]) {
            all.push((CONFIG_MAP, text(&from["configMapKeyRef"]["name"])));
            all.push((SECRET, text(&from["secretKeyRef"]["name"])));
        }
    }
    // Every pod mounts the cluster's CA.
    all.retain(|(_, name)| !matches!(*name, "" | "kube-root-ca.crt"));
    all.into_iter().map(|(kind, name)| ObjectRef::new(kind, namespace(pod), name)).collect()
}

/// The kind, name and source field of each ConfigMap and Secret in a volume.
fn volume_sources(volume: &Value) -> impl Iterator<Item = (Kind<'static>, &str, &Value)> {
    let holders = std::iter::once(volume).chain(list(&volume["projected"]["sources"]));
    let sources = holders.flat_map(|holder| [(CONFIG_MAP, &holder["configMap"]), (SECRET, &holder["secret"])]);
    sources
        .filter_map(|(kind, source)| Some((kind, source["name"].as_str().or(source["secretName"].as_str())?, source)))
}
