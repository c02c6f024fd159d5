//! Sets up and tears down all volumes of a pod. Those that are mounted elsewhere are linked from the pod's directory.

use super::{Backing, Claimed, VolumeError, claim, clone, helper, volume_directory, write};
use crate::csi;
use crate::managers::{HostManagers, Managers};
use crate::mounts::{self, Kind};
use crate::pod::context::Context;
use crate::pod::env::Sources;
use crate::pod::message::Record;
use crate::pod::perform::{self, blocking, pod_directory};
use crate::pod::state::{spec, uid};
use crate::runtime::SandboxInfo;
use k8s_openapi::api::core::v1::{ImageVolumeSource, NFSVolumeSource, PersistentVolumeSpec, Pod, Volume};
use kubus_proto::unsupported::{self, Effect};
use std::path::{Path, PathBuf};

const NEEDS_ROOT: &str = "this volume needs a node agent that runs as root on the Docker host";

/// One volume of a pod, with what its claim is bound to.
struct Setup<'a> {
    context: &'a Context,
    host: Option<&'a HostManagers>,
    pod: &'a Pod,
    volume: &'a Volume,
    claimed: Option<&'a Claimed>,
}

/// Creates, fills and mounts the pod's volumes. It may be repeated.
pub async fn set_up(context: &Context, managers: &Managers, pod: &Pod) -> Result<(), String> {
    let sources = perform::sources(context, pod, super::needs(pod))
        .await
        .map_err(|error| format!("Unable to attach or mount volumes: {error}"))?;
    let (directory, host) = (pod_directory(context, pod), managers.host.as_ref());
    // First, because a restarted agent finds the pods that have mounts by this directory.
    if let Some(host) = host {
        let created = std::fs::create_dir_all(&directory).and_then(|()| host.kubelet_dir.create_pod(uid(pod)));
        created.map_err(|error| format!("cannot create the pod's directory: {error}"))?;
    }
    let volumes = spec(pod).volumes.iter().flatten();
    let all: Vec<Setup<'_>> =
        volumes.map(|volume| Setup { context, host, pod, volume, claimed: claimed(pod, volume, &sources) }).collect();
    let is_plain = |volume: &Volume| all.iter().any(|one| one.volume.name == volume.name && !one.is_external());
    let downward = context.downward_values(&SandboxInfo::default());
    let mut plan = super::plan(pod, is_plain, &sources, &downward).map_err(|error| error.to_string())?;
    for one in &all {
        one.prepare(&directory, plan.get_mut(&one.volume.name))
            .await
            .map_err(|reason| VolumeError::SetUp { volume: one.volume.name.clone(), reason }.to_string())?;
    }
    let mut ownership = super::ownership(pod);
    if let Some(group) = ownership.take_if(|_| helper::is_needed()) {
        helper::apply_ownership(context.runtime.as_ref(), &directory, &mut plan, group).await?;
    }
    blocking(move || super::apply(&directory, &plan, ownership).map_err(|error| error.to_string())).await
}

/// Unmounts the volumes of a pod whose containers have exited.
pub async fn tear_down(host: &HostManagers, uid: &str) -> Result<(), String> {
    let (directory, pod) = (host.kubelet_dir.clone(), uid.to_owned());
    let unmounted = blocking(move || directory.unmount(&pod).map_err(|error| error.to_string())).await;
    host.csi.tear_down(uid).await.and(unmounted)
}

fn claimed<'a>(pod: &Pod, volume: &Volume, sources: &'a Sources) -> Option<&'a Claimed> {
    sources.claims.get(&claim::name(pod, volume)?)?.as_ref()
}

impl Setup<'_> {
    fn persistent(&self) -> Option<&PersistentVolumeSpec> {
        self.claimed?.volume.as_ref()?.spec.as_ref()
    }

    fn nfs(&self) -> Option<&NFSVolumeSource> {
        self.volume.nfs.as_ref().or(self.persistent().and_then(|spec| spec.nfs.as_ref()))
    }

    fn has_csi_driver(&self) -> bool {
        self.volume.csi.is_some() || self.persistent().is_some_and(|spec| spec.csi.is_some())
    }

    /// Whether the volume comes from a server, a driver or an image, and so has no [`Backing`].
    fn is_external(&self) -> bool {
        self.nfs().is_some() || self.has_csi_driver() || self.volume.image.is_some()
    }

    fn mount_options(&self) -> Vec<String> {
        self.persistent().and_then(|spec| spec.mount_options.clone()).unwrap_or_default()
    }

    fn mount_point(&self, kind: Kind) -> Result<PathBuf, String> {
        Ok(self.host.ok_or(NEEDS_ROOT)?.kubelet_dir.volume(uid(self.pod), kind, &self.volume.name))
    }

    /// Does what the plan cannot express, and points `backing` to the result.
    async fn prepare(&self, pod_dir: &Path, backing: Option<&mut Backing>) -> Result<(), String> {
        let link = volume_directory(pod_dir, &self.volume.name);
        let found = unsupported::in_volume(&serde_json::json!(self.persistent()));
        if let Some(refused) = found.iter().find(|found| found.field.effect == Effect::Refused) {
            return Err(format!("the PersistentVolume's spec.{refused}"));
        }
        if let Some(image) = &self.volume.image {
            return self.unpack(image, &link).await;
        }
        let target = match backing {
            Some(Backing::Host { path, kind, open, .. }) => {
                if let Some(volume) = self.claimed.and_then(|claimed| claimed.volume.as_ref()) {
                    clone::fill(self.context, volume).await?;
                }
                let options = self.mount_options();
                if !options.is_empty() {
                    super::host_path::check(path, kind, *open)?;
                    let (source, target) = (path.clone(), self.mount_point(Kind::Local)?);
                    path.clone_from(&target);
                    blocking(move || mounts::bind(&source, &target, &options).map_err(|error| error.to_string()))
                        .await?;
                }
                return Ok(());
            }
            // A pod that an older agent started keeps the directory that its containers have mounted.
            Some(Backing::Files(_))
                if self.is_secret() && self.host.is_some() && (link.is_symlink() || !link.exists()) =>
            {
                let target = self.mount_point(Kind::Memory)?;
                blocking(move || {
                    mounts::tmpfs(&target).map(|()| target).map_err(|error| format!("cannot mount a tmpfs: {error}"))
                })
                .await?
            }
            // The tmpfs of an agent that could mount is gone.
            Some(Backing::Files(_)) if link.is_symlink() && !link.exists() => {
                return std::fs::remove_file(link).map_err(|error| error.to_string());
            }
            Some(_) => return Ok(()),
            None => self.mount_shared().await?,
        };
        write::link(&link, &target)
    }

    fn is_secret(&self) -> bool {
        self.volume.secret.is_some() || self.volume.projected.is_some()
    }

    async fn mount_shared(&self) -> Result<PathBuf, String> {
        if let Some(export) = self.nfs() {
            let target = self.mount_point(Kind::Nfs)?;
            return mounts::nfs(export, &target, &self.mount_options())
                .await
                .map(|()| target)
                .map_err(|error| error.to_string());
        }
        let request = csi::Request {
            pod: self.pod,
            volume: self.volume,
            claimed: self.claimed,
            is_read_only: super::mounts::is_read_only(self.volume),
        };
        self.host.ok_or(NEEDS_ROOT)?.csi.set_up(request).await
    }

    /// Copies an image's files once, so that they stay the same for the life of the pod.
    async fn unpack(&self, image: &ImageVolumeSource, directory: &Path) -> Result<(), String> {
        if directory.exists() {
            return Ok(());
        }
        let (context, name) = (self.context, image.reference.as_deref().unwrap_or_default());
        let record = |reason, message| {
            context.record(self.pod, Record { warning: false, reason, message, field_path: String::new() })
        };
        let (logins, policy) =
            (perform::logins(context, self.pod).await, image.pull_policy.as_deref().unwrap_or_default());
        let fetched =
            context.images.fetch(name, policy, &logins, || record("Pulling", format!("Pulling image {name:?}"))).await;
        let fetched = fetched.map_err(|failure| format!("{}: {}", failure.reason, failure.message))?;
        record("Pulled", fetched.message);
        let partial = directory.with_extension("partial");
        helper::remove(context.runtime.as_ref(), &partial).await?;
        std::fs::create_dir_all(&partial).map_err(|error| error.to_string())?;
        context.runtime.unpack_image(&fetched.image.id, &partial).await.map_err(|error| error.to_string())?;
        std::fs::rename(partial, directory).map_err(|error| error.to_string())
    }
}
