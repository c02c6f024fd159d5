//! Traces a node's error message to the ConfigMap, Secret or claim that it is about.

use crate::finding::Finding;
use crate::report::ObjectRef;
use crate::rules::follow;
use crate::text::{quoted, word_after};
use crate::typed::{OrEmpty, Pod};
use crate::view::{CLAIM, CONFIG_MAP, Kind, SECRET, View};
use k8s_openapi::api::core::v1::{KeyToPath, Volume};
use kubus_proto::internal::pod::containers;

/// The cause that a message names. The message is used instead of reading the object, since few users may read Secrets.
pub fn blame(view: &View, pod: Pod, message: &str, summary: &str) -> Option<Finding> {
    let object = |kind: Kind, name: &str| ObjectRef::new(kind, pod.namespace(), name);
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
    let volume = pod.spec.volumes.or_empty().iter().find(|own| Some(own.name.as_str()) == volume);
    for (kind, marker) in [(CONFIG_MAP, "non-existent config key: "), (SECRET, "non-existent secret key: ")] {
        if let Some(key) = word_after(message, marker) {
            let has_key = |items: &[KeyToPath]| items.iter().any(|item| item.key == key);
            let (_, name, _) =
                volume_sources(volume?).into_iter().find(|(own, _, items)| *own == kind && has_key(items))?;
            return lacks_key(object(kind, name), key);
        }
    }
    claims(pod).iter().find_map(|claim| follow(view, view.get(CLAIM, pod.namespace(), claim), summary))
}

/// The names of the claims that a pod mounts.
pub fn claims(pod: Pod) -> Vec<String> {
    let claim = |volume: &Volume| match &volume.persistent_volume_claim {
        Some(source) => Some(source.claim_name.clone()),
        None => volume.ephemeral.is_some().then(|| format!("{}-{}", pod.name(), volume.name)),
    };
    pod.spec.volumes.or_empty().iter().filter_map(claim).collect()
}

/// The ConfigMaps and Secrets that a pod uses.
pub fn references(pod: Pod) -> Vec<ObjectRef> {
    let volumes = pod.spec.volumes.or_empty().iter().flat_map(volume_sources);
    let mut all: Vec<(Kind, &str)> = volumes.map(|(kind, name, _)| (kind, name)).collect();
    for container in containers(pod.spec) {
        for from in container.env_from.or_empty() {
            all.extend(from.config_map_ref.iter().map(|source| (CONFIG_MAP, &*source.name)));
            all.extend(from.secret_ref.iter().map(|source| (SECRET, &*source.name)));
        }
        for from in container.env.or_empty().iter().flat_map(|variable| &variable.value_from) {
            all.extend(from.config_map_key_ref.iter().map(|source| (CONFIG_MAP, &*source.name)));
            all.extend(from.secret_key_ref.iter().map(|source| (SECRET, &*source.name)));
        }
    }
    // Every pod mounts the cluster's CA.
    all.retain(|(_, name)| !matches!(*name, "" | "kube-root-ca.crt"));
    all.into_iter().map(|(kind, name)| ObjectRef::new(kind, pod.namespace(), name)).collect()
}

/// The kind, name and items of each ConfigMap and Secret in a volume.
fn volume_sources(volume: &Volume) -> Vec<(Kind<'static>, &str, &[KeyToPath])> {
    let mut all = Vec::from_iter(volume.config_map.iter().map(|own| (CONFIG_MAP, &*own.name, own.items.or_empty())));
    all.extend(volume.secret.iter().map(|own| (SECRET, own.secret_name.or_empty(), own.items.or_empty())));
    for source in volume.projected.iter().flat_map(|projected| projected.sources.or_empty()) {
        all.extend(source.config_map.iter().map(|own| (CONFIG_MAP, &*own.name, own.items.or_empty())));
        all.extend(source.secret.iter().map(|own| (SECRET, &*own.name, own.items.or_empty())));
    }
    all
}
