//! Keeps pods from a volume during the last pass, and points it at another copy.
//!
//! The hold is on the PersistentVolume, so that one write ends it and changes the node. If no controller renews it, the
//! volume's node removes it. It is never taken twice, so a hold that is still there shows that no pod has started since.

use super::plan::Holder;
use crate::offsite::survey::{HOSTNAME_OF_VOLUME, LocalVolume, VOLUMES_PATH};
use crate::operations::Transient;
use anyhow::{Context, bail, ensure};
use kubus_host::{Admin, record};
use kubus_proto::local_data::{MOVE_HOLD_TIMEOUT, MOVING_TO};
use kubus_proto::request::Method;
use kubus_proto::storage::CREATE_DIRECTORY;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use uuid::Uuid;

/// Renewals in the time after which a hold expires.
const RENEWALS: u32 = 5;
pub const HELD: &str = "is in the last step of another move";

pub struct Hold<'a> {
    controller: &'a Admin,
    /// The start of the annotation's value.
    prefix: String,
}

fn setting(value: Option<&str>) -> Value {
    json!({"metadata": {"annotations": {MOVING_TO: value}}})
}

pub fn expired() -> Transient {
    Transient("its node has resumed the pods, since the controller did not reach the API in time".to_owned())
}

/// The volume's object as it is now.
pub fn read(admin: &Admin, volume: &LocalVolume) -> anyhow::Result<Value> {
    let current = admin.api(Method::Get, &format!("{VOLUMES_PATH}/{}", volume.name()), &Value::Null)?;
    ensure!(current["metadata"]["uid"] == volume.object["metadata"]["uid"], "its PersistentVolume was replaced");
    Ok(current)
}

/// The spec of a volume whose data is in `path`, on the node with this hostname label.
fn spec_at(volume: &Value, hostname: &str, path: &Path) -> anyhow::Result<Value> {
    let mut moved = volume.clone();
    *moved.pointer_mut(HOSTNAME_OF_VOLUME).context("it has no node affinity")? = json!(hostname);
    let source = if moved["spec"]["local"].is_null() { "hostPath" } else { "local" };
    moved["spec"][source]["path"] = json!(path);
    Ok(moved["spec"].take())
}

/// Points a volume at its restored copy in `directory`, on the node with this hostname label. It may be repeated.
pub fn repoint(controller: &Admin, volume: &LocalVolume, hostname: &str, directory: &Path) -> anyhow::Result<()> {
    let current = read(controller, volume)?;
    if spec_at(&current, hostname, &directory.join(volume.directory()))? == current["spec"] {
        return Ok(());
    }
    let hold = Hold::new(controller, hostname, &Uuid::new_v4().to_string());
    // This replaces the hold of an interrupted move, which a lost node cannot end.
    hold.update(volume, |_| Ok(Some(setting(Some(&hold.prefix)))))?;
    hold.switch(volume, hostname, directory).inspect_err(|_| _ = hold.release(volume))
}

impl<'a> Hold<'a> {
    pub fn new(controller: &'a Admin, target: &str, attempt: &str) -> Self {
        Self { controller, prefix: format!("{target} {attempt} ") }
    }

    pub fn holder(&self, volume: &Value) -> Holder {
        match volume["metadata"]["annotations"][MOVING_TO].as_str() {
            None => Holder::Nobody,
            Some(value) if value.starts_with(&self.prefix) => Holder::Attempt,
            Some(_) => Holder::Other,
        }
    }

    pub fn take(&self, volume: &LocalVolume) -> anyhow::Result<()> {
        self.update(volume, |current| {
            ensure!(self.holder(current) == Holder::Nobody, "it {HELD}");
            let is_same =
                current["metadata"]["deletionTimestamp"].is_null() && current["spec"] == volume.object["spec"];
            ensure!(is_same, "its PersistentVolume has changed during the copy");
            Ok(Some(setting(Some(&self.prefix))))
        })
    }

    /// Renews the holds while `work` runs, until the work on `admin` has to stop.
    pub fn renewing<T>(&self, admin: &Admin, volumes: &[&LocalVolume], work: impl FnOnce() -> T) -> T {
        let (finished, is_finished) = mpsc::channel::<()>();
        std::thread::scope(|scope| {
            scope.spawn(move || {
                while is_finished.recv_timeout(MOVE_HOLD_TIMEOUT / RENEWALS) == Err(RecvTimeoutError::Timeout)
                    && admin.check_stop().is_ok()
                {
                    let renewal = format!("{}{}", self.prefix, Uuid::new_v4());
                    // The next step notices a hold that is lost.
                    volumes.iter().for_each(|volume| _ = self.replace(volume, Some(&renewal)));
                }
            });
            let _finished = finished;
            work()
        })
    }

    pub fn release(&self, volume: &LocalVolume) -> anyhow::Result<()> {
        self.replace(volume, None)
    }

    fn replace(&self, volume: &LocalVolume, value: Option<&str>) -> anyhow::Result<()> {
        self.update(volume, |current| Ok((self.holder(current) == Holder::Attempt).then(|| setting(value))))
    }

    /// Points the volume at another copy, and ends its hold. No other write changes a volume's node or path.
    pub fn switch(&self, volume: &LocalVolume, hostname: &str, directory: &Path) -> anyhow::Result<()> {
        self.update(volume, |current| {
            if self.holder(current) != Holder::Attempt {
                bail!(expired());
            }
            let mut spec = spec_at(current, hostname, &directory.join(volume.directory()))?;
            // It has data, so its node must never create an empty directory for it.
            if let Some(source) = spec.get_mut("hostPath").filter(|source| source.is_object()) {
                source["type"] = json!("Directory");
            }
            Ok(Some(json!({"metadata": {"annotations": {MOVING_TO: null, CREATE_DIRECTORY: null}}, "spec": spec})))
        })
    }

    /// Applies a patch, if there is one, to exactly the version that it was made for.
    fn update(
        &self,
        volume: &LocalVolume,
        patch: impl Fn(&Value) -> anyhow::Result<Option<Value>>,
    ) -> anyhow::Result<()> {
        let path = format!("{VOLUMES_PATH}/{}", volume.name());
        record::retry_conflicts(|| {
            let current = read(self.controller, volume)?;
            let Some(mut patch) = patch(&current)? else { return Ok(()) };
            patch["metadata"]["resourceVersion"] = current["metadata"]["resourceVersion"].clone();
            self.controller.api(Method::Patch, &path, &patch).map(drop)
        })
    }
}
