//! The steps with which a restore and an import give a claim its volume. A claim names its volume from the start, and the
//! volume's directory appears only with all of its data, so a pod can only wait.

use super::contents::is_bound;
use super::marks::{RESTORING, STARTED};
use super::placement::Place;
use super::target::{Author, NODES, claims_path};
use crate::mapping::Object;
use crate::offsite::restore::{beside, facts, reservation};
use crate::offsite::survey::{LocalVolume, Survey};
use anyhow::Context;
use k8s_openapi::api::core::v1::Node;
use kubus_client::HasMetadata;
use kubus_host::Admin;
use kubus_proto::quantity::Quantity;
use kubus_proto::sized_volumes::{FORMAT, Format, SIZED_SUFFIX, THIN};
use serde_json::{Value, json};

/// With a namespace, a UID and a suffix, this much of a claim's name fits into a directory's name.
const NAME_LIMIT_BYTES: usize = 140;

/// Creates the claim unless it exists. `gets_volume` is true if it then gets a [`new_volume`].
pub fn claim(author: &Author, existing: Option<&Object>, mapped: &Object, gets_volume: bool) -> anyhow::Result<Object> {
    if let Some(existing) = existing {
        return Ok(existing.clone());
    }
    let mut claim = mapped.json().clone();
    if gets_volume {
        // With a volume's name from the start, the provisioner gives it no empty one.
        claim["spec"]["volumeName"] = json!(format!("pvc-{}", uuid::Uuid::new_v4()));
        claim["metadata"]["annotations"][RESTORING] = json!(STARTED);
    }
    author.writer(&claims_path(mapped.namespace())).create(&claim)
}

/// A claim's volume like `original`, whose directory does not exist yet.
pub fn new_volume(author: &Author, claim: &Object, mut original: Value, place: &Place) -> anyhow::Result<Value> {
    let namespace = claim.namespace();
    let name = claim.name();
    let uid = claim.uid();
    let suffix = if place.format.is_some() { SIZED_SUFFIX } else { "" };
    let directory = format!("{namespace}_{}_{uid}{suffix}", name.get(..NAME_LIMIT_BYTES).unwrap_or(name));
    if original["metadata"]["annotations"][FORMAT].as_str() != place.format.map(Format::name) {
        // They describe another kind of volume.
        original["metadata"]["annotations"] = Value::Null;
    }
    let mut volume = beside::new_volume(&original, &author.at::<Node>(NODES).get(&place.node)?, &directory)?;
    volume["metadata"]["name"] = json!(claim.volume_name());
    if let Some(format) = place.format {
        volume["metadata"]["annotations"][FORMAT] = json!(format.name());
        volume["metadata"]["annotations"][THIN] = json!(place.is_thin.to_string());
        volume["spec"]["capacity"]["storage"] = json!(Quantity::from_bytes(place.bytes.try_into()?).to_string());
    }
    volume["spec"]["storageClassName"] = json!(place.class);
    volume["spec"]["claimRef"] =
        json!({"apiVersion": "v1", "kind": claim.kind(), "namespace": namespace, "name": name, "uid": uid});
    Ok(volume)
}

/// Runs `work` while no other operation can have the claim, with the state that its volume has then.
pub fn while_reserved(
    admin: &Admin,
    earlier: &Survey,
    claim: &Object,
    work: impl FnOnce(&Admin, &Survey, &LocalVolume) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let find = |survey: &Survey| survey.volumes.iter().find(|volume| is_bound(volume, claim)).cloned();
    let volume = find(&Survey::of_objects(admin)?).context("it was deleted meanwhile")?;
    reservation::during(admin, &[&volume], |admin| {
        // Another operation, or another run of this command, may have had the claim first.
        let survey = facts::refresh(admin, earlier, &volume.node)?;
        let current = find(&survey).filter(|current| current.node == volume.node);
        work(admin, &survey, &current.context("it was moved or deleted meanwhile")?)
    })
}
