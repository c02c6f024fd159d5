//! Traces a node's error message to the ConfigMap, Secret or claim that it is about.

use crate::finding::Finding;
use crate::phrase::{Name, Phrase, phrase};
use crate::report::ObjectRef;
use crate::rules::follow;
use crate::text::{quoted, word_after};
use crate::typed::{OrEmpty, Pod};
use crate::view::{CLAIM, CONFIG_MAP, Kind, SECRET, SERVICE_ACCOUNT, View};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, KeyToPath, Volume, VolumeMount};
use kubus_api::recreate::is_automatic;
use kubus_api::references;

/// The cause that a message names. Few users may read Secrets, so the message counts unless the object disproves it.
pub fn blame(view: &View, pod: Pod, message: &str, summary: &str) -> Option<Finding> {
    let object = |kind: Kind, name: &str| ObjectRef::new(kind, pod.namespace(), name);
    let read =
        |object: &ObjectRef| view.optional(|| view.get(("v1", &object.kind), &object.namespace, &object.name).found());
    for (kind, marker, create, flags) in [
        (CONFIG_MAP, "configmap \"", "configmap", " --from-literal=KEY=VALUE"),
        (SECRET, "secret \"", "secret generic", " --from-literal=KEY=VALUE"),
        (SERVICE_ACCOUNT, "serviceaccounts \"", "serviceaccount", ""),
    ] {
        if let Some(name) = word_after(message, marker).filter(|_| message.contains("\" not found")) {
            let missing = object(kind, name);
            if let Some(found) = read(&missing) {
                return Some(awaits_retry(view, pod, found.created(), phrase!("{} exists now", missing)));
            }
            let next = missing.command_in_namespace(&format!("create {create} {}", quoted(name)));
            return Some(Finding::missing(summary, missing).next(format!("{next}{flags}")));
        }
    }
    let lacks_key = |object: ObjectRef, key: &str| {
        let found = read(&object);
        let keys: Vec<&String> =
            found.iter().flat_map(|own| own.json["data"].as_object()).flat_map(|all| all.keys()).collect();
        if keys.iter().any(|known| *known == key) {
            let changes = view.optional(|| view.changes(&object));
            let edited = changes.iter().filter_map(|change| change.time.parse().ok()).max();
            let change = phrase!("{} has the key {} now", object, Name(key));
            return Some(awaits_retry(view, pod, edited.or(Some(view.now())), change));
        }
        let keys =
            (!keys.is_empty()).then(|| phrase!("{} has the keys {}", object, Name(crate::text::enumerate(&keys))));
        let (next, predicate) = (object.command("edit"), phrase!("has no key {}", Name(key)));
        Some(Finding::unhealthy("KeyNotFound", summary).caused_by(object, &predicate).evidence(keys).next(next))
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
            let source = volume_sources(volume?).into_iter().find(|own| own.kind == kind && has_key(own.items))?;
            return lacks_key(object(kind, source.name), key);
        }
    }
    claims(pod).iter().find_map(|claim| follow(view, view.get(CLAIM, pod.namespace(), claim), summary))
}

/// The node's last message is outdated until it tries again.
fn awaits_retry(view: &View, pod: Pod, mended: Option<Timestamp>, change: Phrase) -> Finding {
    let summary = phrase!("waits for {} to try again; {}", Name(pod.node()), change);
    Finding::new(view.overdue(mended, super::START_TIMEOUT_S), "Starting", summary)
}

/// The names of the claims that a pod mounts.
pub fn claims(pod: Pod) -> Vec<String> {
    let claim = |volume: &Volume| match &volume.persistent_volume_claim {
        Some(source) => Some(source.claim_name.clone()),
        None => volume.ephemeral.is_some().then(|| format!("{}-{}", pod.name(), volume.name)),
    };
    pod.spec.volumes.or_empty().iter().filter_map(claim).collect()
}

/// A container's use of a ConfigMap or Secret.
pub struct Use<'a> {
    pub object: ObjectRef,
    /// `None` for all keys.
    pub key: Option<&'a str>,
    pub is_optional: bool,
    /// Whether the container sees no later change, as with variables and `subPath`.
    pub is_read_once: bool,
}

/// The ConfigMaps and Secrets that a container uses.
pub fn uses<'a>(pod: Pod<'a>, container: &'a Container) -> Vec<Use<'a>> {
    let mut all = Vec::new();
    let mut add = |kind: Kind, name: &str, key: Option<&'a str>, optional: Option<bool>, is_read_once: bool| {
        // Every pod mounts the cluster's CA.
        if !name.is_empty() && !is_automatic(kind.1, name) {
            let object = ObjectRef::new(kind, pod.namespace(), name);
            all.push(Use { object, key, is_optional: optional == Some(true), is_read_once });
        }
    };
    for mount in container.volume_mounts.or_empty() {
        let volume = pod.spec.volumes.or_empty().iter().find(|volume| volume.name == mount.name);
        let file = mount.sub_path.as_deref().filter(|file| !file.is_empty());
        for source in volume.into_iter().flat_map(volume_sources) {
            let renamed = source.items.iter().find(|item| Some(item.path.as_str()) == file);
            add(source.kind, source.name, renamed.map(|item| &*item.key).or(file), source.optional, file.is_some());
        }
    }
    for from in container.env_from.or_empty() {
        from.config_map_ref.iter().for_each(|own| add(CONFIG_MAP, &own.name, None, own.optional, true));
        from.secret_ref.iter().for_each(|own| add(SECRET, &own.name, None, own.optional, true));
    }
    for from in container.env.or_empty().iter().flat_map(|variable| &variable.value_from) {
        from.config_map_key_ref.iter().for_each(|own| add(CONFIG_MAP, &own.name, Some(&own.key), own.optional, true));
        from.secret_key_ref.iter().for_each(|own| add(SECRET, &own.name, Some(&own.key), own.optional, true));
    }
    all
}

/// The ConfigMaps and Secrets that a pod refers to.
pub fn references(pod: Pod) -> Vec<ObjectRef> {
    let all = references::find("Pod", pod.namespace(), &pod.json).into_iter();
    let objects = all.filter(|reference| !is_automatic(reference.kind, &reference.name)).filter_map(|reference| {
        let kind = [CONFIG_MAP, SECRET].into_iter().find(|kind| kind.1 == reference.kind)?;
        Some(ObjectRef::new(kind, pod.namespace(), &reference.name))
    });
    objects.collect()
}

/// A ConfigMap or Secret in a volume.
pub struct VolumeSource<'a> {
    pub kind: Kind<'static>,
    pub name: &'a str,
    pub items: &'a [KeyToPath],
    optional: Option<bool>,
}

pub fn volume_sources<'a>(volume: &'a Volume) -> Vec<VolumeSource<'a>> {
    let of = |kind, name: &'a str, items: &'a Option<Vec<KeyToPath>>, optional| VolumeSource {
        kind,
        name,
        items: items.or_empty(),
        optional,
    };
    let mut all =
        Vec::from_iter(volume.config_map.iter().map(|own| of(CONFIG_MAP, &own.name, &own.items, own.optional)));
    all.extend(volume.secret.iter().map(|own| of(SECRET, own.secret_name.or_empty(), &own.items, own.optional)));
    for source in volume.projected.iter().flat_map(|projected| projected.sources.or_empty()) {
        all.extend(source.config_map.iter().map(|own| of(CONFIG_MAP, &own.name, &own.items, own.optional)));
        all.extend(source.secret.iter().map(|own| of(SECRET, &own.name, &own.items, own.optional)));
    }
    all
}

/// Explains a `subPath` that names no file of its ConfigMap or Secret, for which the node mounts an empty directory.
pub fn empty_sub_path(view: &View, pod: Pod, mount: &VolumeMount) -> Option<Phrase> {
    let wanted = mount.sub_path.as_deref()?.split('/').find(|part| !matches!(*part, "" | "."))?;
    let volume = pod.spec.volumes.or_empty().iter().find(|own| own.name == mount.name && own.projected.is_none())?;
    let source = volume_sources(volume).into_iter().next()?;
    let object = view.get(source.kind, pod.namespace(), source.name).found()?;
    let keys = ["data", "binaryData"]
        .into_iter()
        .filter_map(|field| object.json[field].as_object())
        .flat_map(|all| all.keys());
    let files: Vec<&String> =
        if source.items.is_empty() { keys.collect() } else { source.items.iter().map(|item| &item.path).collect() };
    let is_missing = files.iter().all(|file| file.split('/').next() != Some(wanted));
    let (own, files) = (object.reference(), crate::text::enumerate(&files));
    is_missing.then(|| {
        phrase!(
            "{} is an empty directory: its subPath {} is not among the files of {}: {}",
            Name(&mount.mount_path),
            Name(wanted),
            own,
            Name(files)
        )
    })
}
