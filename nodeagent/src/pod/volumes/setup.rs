//! Sets up and tears down all volumes of a pod. Those that are mounted elsewhere are linked from the pod's directory.

use super::error::{Cause, SetupError, blocking};
use super::{
    Backing, Claimed, Layout, VolumeError, access, claim, has_files, helper, host_path, presence, secrets, sized,
    volume_directory, write,
};
use crate::api::ApiFailure;
use crate::csi;
use crate::managers::HostManagers;
use crate::mounts::{self, Kind};
use crate::node::local_volumes;
use crate::pod::certificates;
use crate::pod::context::Context;
use crate::pod::env::Sources;
use crate::pod::hold;
use crate::pod::message::Record;
use crate::pod::perform::{self, pod_directory};
use crate::pod::state::{containers, spec, uid};
use crate::runtime::SandboxInfo;
use k8s_openapi::api::core::v1::{
    Container, ImageVolumeSource, NFSVolumeSource, PersistentVolume, PersistentVolumeSpec, Pod, Volume,
};
use kubus_proto::pod_resources::PodResources;
use kubus_proto::quantity::Quantity;
use kubus_proto::unsupported::{self, Effect};
use std::io;
use std::path::{Path, PathBuf};

/// One volume of a pod, with what its claim is bound to.
struct Setup<'a> {
    context: &'a Context,
    host: Option<&'a HostManagers>,
    layout: &'a Layout,
    pod: &'a Pod,
    volume: &'a Volume,
    claimed: Option<&'a Claimed>,
}

/// Creates the pod's directories. This must precede the start of its sandbox, which depends on the layout.
pub fn create_directories(context: &Context, pod: &Pod) -> io::Result<Layout> {
    let kubelet_dir = context.host.as_ref().map(|host| &host.kubelet_dir);
    // First, because a restarted agent finds the pods that have mounts by this directory.
    let layout = Layout::choose(&pod_directory(context, pod), kubelet_dir.map(|root| root.pod(uid(pod))))?;
    kubelet_dir.map(|root| root.create_pod(uid(pod))).transpose()?;
    Ok(layout)
}

fn is_mounted_by(container: &Container, volume: &Volume) -> bool {
    container.volume_mounts.iter().flatten().any(|mount| mount.name == volume.name) || is_device_of(container, volume)
}

fn is_device_of(container: &Container, volume: &Volume) -> bool {
    container.volume_devices.iter().flatten().any(|device| device.name == volume.name)
}

/// Whether the pod's start has set the volume up, and checked the mode in which `container` uses it.
fn is_prepared_for(pod: &Pod, container: &Container, volume: &Volume) -> bool {
    containers(pod).any(|(other, _)| {
        is_mounted_by(other, volume) && is_device_of(other, volume) == is_device_of(container, volume)
    })
}

fn is_needed(pod: &Pod, volume: &Volume) -> bool {
    containers(pod).any(|(container, _)| is_mounted_by(container, volume))
}

/// Creates, fills and mounts the pod's volumes. It may be repeated.
pub async fn set_up(context: &Context, pod: &Pod) -> Result<(), SetupError> {
    let (needed, unused): (Vec<&Volume>, Vec<&Volume>) =
        spec(pod).volumes.iter().flatten().partition(|volume| is_needed(pod, volume));
    let users: Vec<&Container> = containers(pod).map(|(container, _)| container).collect();
    set_up_volumes(context, pod, &users, &needed).await?;
    // As in the kubelet, a volume that no container mounts never holds up the pod.
    for volume in unused.into_iter().filter(|volume| has_files(volume) || volume.empty_dir.is_some()) {
        if let Err(error) = set_up_volumes(context, pod, &[], &[volume]).await {
            tracing::debug!(%error, "cannot set up an unused volume");
        }
    }
    Ok(())
}

/// Runs before each start of a container. Sets up the volumes that only an ephemeral container mounts, and those whose
/// directory was lost or restored since the pod's start.
pub async fn set_up_late(context: &Context, pod: &Pod, container: &Container) -> Result<(), SetupError> {
    let volumes = spec(pod).volumes.iter().flatten();
    let directory = pod_directory(context, pod);
    let is_due =
        |volume: &Volume| !is_prepared_for(pod, container, volume) || presence::is_stale(&directory, &volume.name);
    let late: Vec<&Volume> = volumes.filter(|volume| is_mounted_by(container, volume) && is_due(volume)).collect();
    if late.is_empty() { Ok(()) } else { set_up_volumes(context, pod, &[container], &late).await }
}

/// The objects and tokens that `volumes` need.
async fn sources(context: &Context, pod: &Pod, volumes: &[&Volume]) -> Result<Sources, SetupError> {
    let needs = super::needs_of(pod, volumes.iter().copied());
    let mut sources = perform::sources(context, pod, needs).await.map_err(SetupError::Sources)?;
    for volume in volumes {
        for need in super::needs_of(pod, std::iter::once(*volume)).tokens {
            if sources.tokens.contains_key(&need) {
                continue;
            }
            let token = context.api.service_account_token(pod, &need).await;
            sources.tokens.insert(need, token.map_err(|failure| token_error(volume, failure))?);
        }
    }
    Ok(sources)
}

fn token_error(volume: &Volume, failure: ApiFailure) -> SetupError {
    match failure {
        ApiFailure::Refused(message) => {
            let reason = format!("failed to fetch token: {message}");
            VolumeError::SetUp { volume: volume.name.clone(), reason }.into()
        }
        other => SetupError::Sources(other),
    }
}

async fn set_up_volumes(
    context: &Context,
    pod: &Pod,
    users: &[&Container],
    volumes: &[&Volume],
) -> Result<(), SetupError> {
    let layout = &create_directories(context, pod).map_err(SetupError::Directory)?;
    let projected = certificates::read(context, pod, volumes, !users.is_empty()).await;
    let sources = Sources { projected, ..sources(context, pod, volumes).await? };
    let (directory, host) = (pod_directory(context, pod), context.host.as_ref());
    if host.is_none() {
        secrets::record(pod, &directory).map_err(|error| SetupError::Directory(io::Error::other(error)))?;
    }
    let mut all = Vec::new();
    for volume in volumes {
        all.push(Setup { context, host, layout, pod, volume, claimed: claimed(pod, volume, &sources) });
    }
    for setup in &all {
        if let Some(persistent) = setup.persistent_volume() {
            access::check_mode(users, &setup.volume.name, persistent)?;
            access::grant(context, pod, persistent).await?;
        }
    }
    let is_plain = |volume: &Volume| all.iter().any(|one| one.volume.name == volume.name && !one.is_external());
    let downward = context.downward_values(&SandboxInfo::default());
    let mut plan = super::plan(pod, is_plain, &sources, &downward)?;
    for one in &all {
        one.prepare(&directory, plan.get_mut(&one.volume.name)).await.map_err(|cause| cause.of(&one.volume.name))?;
    }
    if let Some(ownership) = super::ownership(pod).filter(|_| helper::is_needed()) {
        helper::apply_ownership(context.runtime.as_ref(), &directory, &mut plan, ownership).await?;
    }
    let owners = super::Owners::of(pod, &directory);
    Ok(blocking(move || Ok(super::apply(&directory, &plan, &owners))).await??)
}

/// Unmounts the volumes of a pod whose containers have exited.
pub async fn tear_down(host: &HostManagers, uid: &str) -> Result<(), Cause> {
    let (directory, pod) = (host.kubelet_dir.clone(), uid.to_owned());
    let unmounted = blocking(move || directory.unmount(&pod)).await;
    host.csi.tear_down(uid).await.map_err(Cause::Csi).and(unmounted)
}

fn claimed<'a>(pod: &Pod, volume: &Volume, sources: &'a Sources) -> Option<&'a Claimed> {
    sources.claims.get(&claim::name(pod, volume)?)?.as_ref()
}

impl Setup<'_> {
    fn persistent_volume(&self) -> Option<&PersistentVolume> {
        self.claimed?.volume.as_ref()
    }

    fn persistent(&self) -> Option<&PersistentVolumeSpec> {
        self.persistent_volume()?.spec.as_ref()
    }

    fn nfs(&self) -> Option<&NFSVolumeSource> {
        self.volume.nfs.as_ref().or(self.persistent().and_then(|spec| spec.nfs.as_ref()))
    }

    fn has_csi_driver(&self) -> bool {
        self.volume.csi.is_some() || self.persistent().is_some_and(|spec| spec.csi.is_some())
    }

    fn is_block(&self) -> bool {
        self.persistent_volume().is_some_and(claim::is_block)
    }

    /// Whether the volume is a device or comes from a server, a driver or an image, and so has no [`Backing`].
    fn is_external(&self) -> bool {
        self.is_block() || self.nfs().is_some() || self.has_csi_driver() || self.volume.image.is_some()
    }

    fn mount_options(&self) -> Vec<String> {
        self.persistent().and_then(|spec| spec.mount_options.clone()).unwrap_or_default()
    }

    /// The name of its directory in the kubelet directory.
    fn directory_name(&self) -> String {
        let name = self.persistent_volume().and_then(|volume| volume.metadata.name.clone());
        let Some(name) = name.filter(|_| self.layout.is_kubelet()) else { return self.volume.name.clone() };
        // An inline volume of the same name and plugin must not be mistaken for it.
        let is_inline = |other: &&Volume| other.nfs.is_some() || other.csi.is_some();
        let is_taken = spec(self.pod).volumes.iter().flatten().filter(is_inline).any(|other| other.name == name);
        if is_taken && self.is_external() { format!("{name}~claim") } else { name }
    }

    fn mount_point(&self, kind: Kind) -> Result<PathBuf, Cause> {
        Ok(self.host.ok_or(Cause::NeedsRoot)?.kubelet_dir.volume(uid(self.pod), kind, &self.directory_name()))
    }

    /// Whether the volume is to appear at the kubelet's path.
    fn has_kubelet_path(&self) -> bool {
        self.layout.is_kubelet() && self.host.is_some()
    }

    fn group(&self) -> Option<u32> {
        super::ownership(self.pod).map(|ownership| ownership.group)
    }

    /// Does what the plan cannot express, and points `backing` to the result.
    async fn prepare(&self, pod_dir: &Path, backing: Option<&mut Backing>) -> Result<(), Cause> {
        let link = volume_directory(pod_dir, &self.volume.name);
        let found = unsupported::in_volume(&serde_json::json!(self.persistent()));
        if let Some(refused) = found.iter().find(|found| found.field.effect == Effect::Refused) {
            return Err(Cause::UnsupportedField(refused.to_string()));
        }
        self.refuse_in_drill(&link).await?;
        if let Some(image) = &self.volume.image {
            return self.unpack(image, &link).await;
        }
        let target = match backing {
            Some(Backing::Host { path, kind, open, .. }) => {
                return self.prepare_directory(pod_dir, path, kind, *open).await;
            }
            Some(Backing::Scratch) if self.has_kubelet_path() => {
                // The data stays on the disk that the node reports and eviction watches.
                let target = self.mount_point(Kind::EmptyDir)?;
                let mount = move || std::fs::create_dir_all(&link).and_then(|()| mounts::bind(&link, &target, &[]));
                return blocking(mount).await;
            }
            Some(Backing::Memory) if self.layout.is_kubelet() => self.mount_memory(Kind::EmptyDir).await?,
            // Running containers may have mounted a directory that is already there.
            Some(Backing::Files(_)) if link.is_symlink() || !link.exists() => match self.kind_of_files() {
                Some(Kind::ConfigMap) => {
                    let target = self.mount_point(Kind::ConfigMap)?;
                    write::scratch(&target, self.group())?;
                    target
                }
                Some(kind) => self.mount_memory(kind).await?,
                // The tmpfs of an agent that could mount is gone.
                None if link.is_symlink() && !link.exists() => return Ok(std::fs::remove_file(link)?),
                None => return Ok(()),
            },
            Some(_) => return Ok(()),
            None if self.is_block() && !self.has_csi_driver() => self.prepare_device(pod_dir).await?,
            None => self.mount_shared().await?,
        };
        Ok(write::link(&link, &target)?)
    }

    /// Fails if the cluster is a drill, and the pod could change the original's data.
    async fn refuse_in_drill(&self, link: &Path) -> Result<(), Cause> {
        let root = local_volumes::directory(&self.context.node.data_dir);
        // A static pod is the host's, and must start without the API.
        if self.context.mirrors.is_static(uid(self.pod))
            || !hold::is_shared_with_original(self.pod, self.volume, self.persistent_volume(), &root)
        {
            return Ok(());
        }
        match hold::is_drill(self.context).await {
            Ok(false) => Ok(()),
            Ok(true) => Err(Cause::OfOriginal),
            // The pod has had the volume before, so its containers may restart without the API.
            Err(ApiFailure::Unavailable(_)) if link.is_symlink() => Ok(()),
            Err(failure) => Err(Cause::DrillUnknown(failure)),
        }
    }

    fn size(&self, volume: &PersistentVolume) -> Result<Option<kubus_volumes::Size>, Cause> {
        sized::size(volume, &local_volumes::directory(&self.context.node.data_dir))
    }

    /// Creates or checks a claim's directory, and mounts it where backup tools look or to apply its options.
    async fn prepare_directory(&self, pod_dir: &Path, path: &mut PathBuf, kind: &str, open: bool) -> Result<(), Cause> {
        let Some(claimed @ Claimed { volume: Some(volume), .. }) = self.claimed else { return Ok(()) };
        if claim::is_local(volume) {
            presence::establish(self.context, self.pod, claimed, path).await?;
        }
        if let Some(size) = self.size(volume)? {
            let target = self.mount_point(Kind::Local)?;
            sized::prepare(path, size).await?;
            sized::mount(path, target.clone(), self.mount_options()).await?;
            return Ok(presence::record_source(pod_dir, &self.volume.name, &std::mem::replace(path, target))?);
        }
        if kind == "Directory" {
            presence::record_source(pod_dir, &self.volume.name, path)?;
        }
        let options = self.mount_options();
        if !options.is_empty() || (self.has_kubelet_path() && claim::is_local(volume)) {
            host_path::check(path, kind, open)?;
            let target = self.mount_point(Kind::Local)?;
            let source = std::mem::replace(path, target.clone());
            blocking(move || mounts::bind(&source, &target, &options)).await?;
        }
        Ok(())
    }

    /// Checks a `local` block volume, and returns its device, or its directory if it is a sized one.
    async fn prepare_device(&self, pod_dir: &Path) -> Result<PathBuf, Cause> {
        let local = self.persistent().and_then(|spec| spec.local.as_ref());
        let (Some(claimed @ Claimed { volume: Some(volume), .. }), Some(local)) = (self.claimed, local) else {
            return Err(Cause::UnsupportedType);
        };
        let path = PathBuf::from(&local.path);
        let Some(size) = self.size(volume)? else {
            return host_path::check(&path, "BlockDevice", false).map(|()| path);
        };
        let host = self.host.ok_or(Cause::NeedsRoot)?;
        presence::establish(self.context, self.pod, claimed, &path).await?;
        sized::prepare(&path, size).await?;
        write::link(&host.kubelet_dir.device_link(uid(self.pod), &self.directory_name()), &path)?;
        presence::record_source(pod_dir, &self.volume.name, &path)?;
        Ok(path)
    }

    /// Where projected files are in the kubelet directory; `None` if they stay in the data directory.
    fn kind_of_files(&self) -> Option<Kind> {
        let volume = self.volume;
        if !self.has_kubelet_path() {
            return (secrets::is_secret(volume) && self.host.is_some()).then_some(Kind::Projected);
        }
        Some(match volume {
            Volume { config_map: Some(_), .. } => Kind::ConfigMap,
            Volume { secret: Some(_), .. } => Kind::Secret,
            Volume { downward_api: Some(_), .. } => Kind::DownwardApi,
            _ => Kind::Projected,
        })
    }

    async fn mount_memory(&self, kind: Kind) -> Result<PathBuf, Cause> {
        let own = super::in_memory(self.pod).into_iter().find(|memory| memory.name == self.volume.name);
        let of_pod = PodResources::from_spec(spec(self.pod)).ceiling("memory").map(Quantity::value);
        let limits = own.map(|memory| memory.size_bytes).or(of_pod).into_iter().chain([self.context.node.memory_bytes]);
        let (size_bytes, group) = (limits.filter(|bytes| *bytes > 0).min(), self.group());
        let target = self.mount_point(kind)?;
        blocking(move || mounts::tmpfs(&target, size_bytes, group).map(|()| target)).await
    }

    async fn mount_shared(&self) -> Result<PathBuf, Cause> {
        if let Some(export) = self.nfs() {
            let target = self.mount_point(Kind::Nfs)?;
            mounts::nfs(export, &target, &self.mount_options()).await?;
            return Ok(target);
        }
        // The pod's volumes that name one claim share one publication.
        let claim = claim::name(self.pod, self.volume).filter(|_| self.layout.is_kubelet());
        let is_writable = spec(self.pod).volumes.iter().flatten().any(|other| {
            let is_same = other.name == self.volume.name || (claim.is_some() && claim::name(self.pod, other) == claim);
            is_same && !super::mounts::is_read_only(other)
        });
        let request = csi::Request {
            pod: self.pod,
            volume: self.volume,
            claimed: self.claimed,
            directory: self.mount_point(Kind::Csi)?,
            is_read_only: !is_writable,
        };
        self.host.ok_or(Cause::NeedsRoot)?.csi.set_up(request).await.map_err(Cause::Csi)
    }

    /// Copies an image's files once, so that they stay the same for the life of the pod.
    async fn unpack(&self, image: &ImageVolumeSource, directory: &Path) -> Result<(), Cause> {
        if directory.exists() {
            return Ok(());
        }
        let (context, name) = (self.context, image.reference.as_deref().unwrap_or_default());
        let record = |reason, message| {
            context.record(self.pod, Record { warning: false, reason, message, field_path: String::new() })
        };
        let (logins, policy) =
            (perform::logins(context, self.pod).await, image.pull_policy.as_deref().unwrap_or_default());
        let fetched = context
            .images
            .fetch(name, policy, None, &logins, || record("Pulling", format!("Pulling image {name:?}")))
            .await;
        let fetched = fetched.map_err(|failure| Cause::Pull { reason: failure.reason, message: failure.message })?;
        record("Pulled", fetched.message);
        let partial = directory.with_extension("partial");
        helper::remove(context.runtime.as_ref(), &partial).await?;
        std::fs::create_dir_all(&partial)?;
        context.runtime.unpack_image(&fetched.image.id, &partial).await?;
        Ok(std::fs::rename(partial, directory)?)
    }
}
