//! The steps with which a restore and an import give a claim its data. A claim names its volume from the start, and the
//! volume's directory appears only with all of its data, so a pod can only wait.

use super::contents::is_bound;
use super::marks::{RESTORING, STARTED};
use super::placement::Place;
use super::target::{Author, VOLUMES, claims_path};
use crate::mapping::Object;
use crate::offsite::restore::{beside, facts, reservation};
use crate::offsite::survey::{LocalVolume, Presence, Survey};
use anyhow::Context;
use kubus_client::HasMetadata;
use kubus_host::{Admin, Host};
use kubus_proto::quantity::Quantity;
use kubus_proto::sized_volumes::{FORMAT, SIZED_SUFFIX};
use serde::de::IgnoredAny;
use serde_json::{Value, json};

/// With a namespace, a UID and a suffix, this much of a claim's name fits into a directory's name.
const NAME_LIMIT_BYTES: usize = 140;

pub struct Volumes<'a> {
    pub admin: &'a Admin,
    pub controller: &'a Admin,
    pub author: &'a Author,
    pub survey: &'a Survey,
}

impl Volumes<'_> {
    /// Creates the claim unless it exists. `gets_volume` is true if [`Self::create`] follows.
    pub fn claim(&self, existing: Option<&Object>, mapped: &Object, gets_volume: bool) -> anyhow::Result<Object> {
        if let Some(existing) = existing {
            return Ok(existing.clone());
        }
        let mut claim = mapped.json().clone();
        if gets_volume {
            // With a volume's name from the start, the provisioner gives it no empty one.
            claim["spec"]["volumeName"] = json!(format!("pvc-{}", uuid::Uuid::new_v4()));
            claim["metadata"]["annotations"][RESTORING] = json!(STARTED);
        }
        self.author.writer(&claims_path(mapped.namespace())).create(&claim)
    }

    /// Gives a claim a volume like `spec`, whose directory does not exist yet.
    pub fn create(&self, claim: &Object, spec: &Value, place: &Place) -> anyhow::Result<()> {
        let namespace = claim.namespace();
        let name = claim.name();
        let uid = claim.uid();
        let suffix = if place.format.is_some() { SIZED_SUFFIX } else { "" };
        let directory = format!("{namespace}_{}_{uid}{suffix}", name.get(..NAME_LIMIT_BYTES).unwrap_or(name));
        let mut volume = beside::new_volume(self.admin, self.survey, spec, &place.node, &directory)?;
        volume["metadata"]["name"] = json!(claim.volume_name());
        if let Some(format) = place.format {
            volume["metadata"]["annotations"][FORMAT] = json!(format.name());
            volume["spec"]["capacity"]["storage"] = json!(Quantity::from_bytes(place.bytes.try_into()?).to_string());
        }
        volume["spec"]["storageClassName"] = json!(place.class);
        volume["spec"]["claimRef"] =
            json!({"apiVersion": "v1", "kind": claim.kind(), "namespace": namespace, "name": name, "uid": uid});
        self.controller.at::<IgnoredAny>(VOLUMES).create(&volume).map(drop)
    }

    /// Runs `work` while no other operation can have the claim, with the state that its volume has then.
    pub fn while_reserved(
        &self,
        claim: &Object,
        work: impl FnOnce(&Admin, &LocalVolume, Presence) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let find = |survey: &Survey| survey.volumes.iter().find(|volume| is_bound(volume, claim)).cloned();
        let volume = find(&Survey::of_objects(self.admin)?).context("it was deleted meanwhile")?;
        reservation::during(self.admin, &[&volume], |admin| {
            // Another operation, or another run of this command, may have had the claim first.
            let survey = facts::refresh(admin, self.survey, &volume.node)?;
            let current = find(&survey).filter(|current| current.node == volume.node);
            let current = current.context("it was moved or deleted meanwhile")?;
            work(admin, &current, survey.presence(&current))
        })
    }

    pub fn host(&self, node: &str) -> anyhow::Result<&Host> {
        self.survey.host_of(node).with_context(|| format!("no host with the node {node} responds"))
    }
}
