//! Diagnoses PersistentVolumeClaims and PersistentVolumes.

use super::{CONTROLLER_TIMEOUT_S, pods};
use crate::cache::Filter;
use crate::finding::Finding;
use crate::json::*;
use crate::report::ObjectRef;
use crate::view::{Lookup, POD, STORAGE_CLASS, VOLUME, View};
use kubus_proto::pod_references::refers;
use kubus_proto::storage::CLASS_ANNOTATION;
use serde_json::Value;

/// How long an external provisioner may take, in seconds.
const PROVISIONING_TIMEOUT_S: i64 = 30;
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

/// The pods that mount a claim and have not finished.
pub fn consumers<'a>(view: &View<'a>, claim: &Value) -> Option<Vec<&'a Value>> {
    let mut all = view.list(POD, namespace(claim), Filter::All)?;
    all.retain(|pod| {
        let owns = controller(claim).is_some_and(|owner| owner["uid"] == uid(pod));
        !pods::is_finished(pod) && (owns || refers(&pod["spec"]["volumes"], "persistentvolumeclaims", name(claim)))
    });
    Some(all)
}

pub fn claim(view: &View, claim: &Value) -> Finding {
    let volume = text(&claim["spec"]["volumeName"]);
    match text(&claim["status"]["phase"]) {
        "Bound" => return bound(view, claim, volume),
        "Lost" => return Finding::missing("has lost its volume", ObjectRef::new(VOLUME, "", volume)),
        _ => {}
    }
    let summary = "is not bound";
    if !volume.is_empty()
        && let Lookup::Missing(volume) = view.get(VOLUME, "", volume)
    {
        return Finding::missing(summary, volume);
    }
    let legacy = claim["metadata"]["annotations"][CLASS_ANNOTATION].as_str();
    let class_name = legacy.unwrap_or(text(&claim["spec"]["storageClassName"]));
    let lookup = (!class_name.is_empty() && volume.is_empty()).then(|| view.get(STORAGE_CLASS, "", class_name));
    let class = match lookup {
        Some(Lookup::Missing(class)) => return Finding::missing(summary, class).evidence(candidates(view, class_name)),
        other => other.and_then(Lookup::found).unwrap_or(&Value::Null),
    };
    let events = view.events(claim);
    let reasons =
        ["ProvisioningFailed", "VolumeMismatch", "FailedBinding", "ExternalProvisioning", "WaitForFirstConsumer"];
    let last = last_event(&events, &reasons).map(|event| (text(&event["reason"]), message(event)));
    let provisioner = text(&class["provisioner"]);
    let no_volume = || {
        let class = if class_name.is_empty() { "it has no StorageClass" } else { "its StorageClass provisions none" };
        Finding::unhealthy("NoMatchingVolume", format!("{summary}: no PersistentVolume matches it, and {class}"))
            .evidence(candidates(view, class_name))
            .next("kubus get persistentvolumes,storageclasses")
    };
    match last {
        Some(("FailedBinding", _)) if volume.is_empty() => no_volume(),
        Some(("ExternalProvisioning", _)) => {
            let summary = format!("{summary}: the provisioner {provisioner} has not created a volume; is it running?");
            let since = last_event(&events, &["ExternalProvisioning"]).map_or(created(claim), created);
            let failure = last_event(&events, &["ProvisioningFailed"]).map(message);
            let finding =
                Finding::new(view.overdue(since, PROVISIONING_TIMEOUT_S), "ProvisionerNotResponding", summary);
            finding.evidence(failure).next("kubus get csidrivers")
        }
        Some((reason, message)) if reason != "WaitForFirstConsumer" => {
            Finding::unhealthy(reason, format!("{summary}: {message}"))
        }
        _ if last.is_some() || class["volumeBindingMode"] == "WaitForFirstConsumer" => {
            let lacks_volume = |pod: &&Value| {
                condition(pod, "PodScheduled", "False")
                    .is_some_and(|c| message(c).contains("available persistent volumes"))
            };
            if provisioner == NO_PROVISIONER && consumers(view, claim).unwrap_or_default().iter().any(lacks_volume) {
                return no_volume();
            }
            Finding::healthy("will be bound when a pod that uses it is scheduled")
        }
        _ => Finding::new(view.overdue(created(claim), CONTROLLER_TIMEOUT_S), "NotBound", summary),
    }
}

/// The volumes of a class, to compare with a claim that none of them matches.
fn candidates(view: &View, class: &str) -> Option<String> {
    let mut volumes = view.optional(|| view.list(VOLUME, "", Filter::All))?;
    volumes.retain(|volume| text(&volume["spec"]["storageClassName"]) == class);
    let describe = |volume: &&Value| {
        let (spec, phase) = (&volume["spec"], text(&volume["status"]["phase"]));
        let modes: Vec<&str> = list(&spec["accessModes"]).iter().map(text).collect();
        format!("{} ({phase}, {}, {})", name(volume), text(&spec["capacity"]["storage"]), modes.join("+"))
    };
    let described: Vec<String> = volumes.iter().map(describe).collect();
    (!described.is_empty()).then(|| format!("volumes of the same class: {}", enumerate(&described)))
}

fn bound(view: &View, claim: &Value, volume: &str) -> Finding {
    let amount = |value: &Value| kubus_proto::quantity::Quantity::parse(text(value)).ok().map(|amount| amount.value());
    let (wanted, has) = (&claim["spec"]["resources"]["requests"]["storage"], &claim["status"]["capacity"]["storage"]);
    if has.is_null() || amount(wanted) <= amount(has) {
        return Finding::healthy(format!("is bound to PersistentVolume {volume}"));
    }
    let summary = format!("has {} of the {} that it requests", text(has), text(wanted));
    match last_event(&view.events(claim), &["VolumeResizeFailed", "FileSystemResizeFailed"]) {
        Some(event) => Finding::unhealthy("ResizeFailed", summary).evidence([message(event)]),
        None => {
            Finding::progressing("Resizing", summary).evidence(list(&claim["status"]["conditions"]).iter().map(message))
        }
    }
}

pub fn volume(_: &View, volume: &Value) -> Finding {
    let (status, claim) = (&volume["status"], &volume["spec"]["claimRef"]);
    let claim = format!("{}/{}", text(&claim["namespace"]), text(&claim["name"]));
    match text(&status["phase"]) {
        "Available" => Finding::healthy("is available"),
        "Bound" => Finding::healthy(format!("is bound to the claim {claim}")),
        "Failed" => Finding::unhealthy("VolumeFailed", format!("has failed: {}", message(status))),
        "Released" if volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete" => {
            Finding::progressing("Released", "is released, and waits to be deleted by its provisioner")
        }
        "Released" => {
            let patch = r#"--type=merge -p '{"spec":{"claimRef":null}}'    # the next claim gets its data"#;
            Finding::unhealthy("Released", format!("cannot be bound: it still refers to the deleted claim {claim}"))
                .next(format!("{} {patch}", ObjectRef::of(volume).command("patch")))
        }
        _ => Finding::progressing("Pending", "is pending"),
    }
}
