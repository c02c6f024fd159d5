//! Allocates devices to containers. Each pod's allocations are in a file, so they outlast restarts of containers and agent.

use super::messages::{AllocateResponse, Choice, ContainerResponse, Ids, IdsPerContainer, PreferenceRequest};
use super::{Devices, Plugin};
use crate::grpc::{OPERATION_TIMEOUT, QUERY_TIMEOUT};
use crate::pod::state::{Role, containers};
use crate::record_file;
use crate::runtime::{self, BindMount, ContainerSpec, DeviceNode};
use k8s_openapi::api::core::v1::{Container, Pod};
use kubus_proto::quantity::Quantity;
use prost::Message;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The prefix of the annotations in which older plugins name CDI devices.
const CDI_ANNOTATION: &str = "cdi.k8s.io/";

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Allocation {
    pub container: String,
    pub resource: String,
    pub ids: Vec<String>,
    /// The container exits before the pod's next one starts.
    is_reusable: bool,
    /// The plugin's encoded [`ContainerResponse`].
    response: Vec<u8>,
}

/// The healthy devices that are not `taken`, those of the pod's finished init containers first; and how many of those there are.
fn candidates(plugin: &Plugin, own: &[&Allocation], taken: &BTreeSet<String>) -> (Vec<String>, usize) {
    let holders = |id: &String| {
        own.iter()
            .filter(|allocation| allocation.ids.contains(id))
            .map(|allocation| allocation.is_reusable)
            .collect::<Vec<_>>()
    };
    let free = plugin
        .devices
        .iter()
        .filter(|(id, is_healthy)| **is_healthy && !taken.contains(*id) && !holders(id).contains(&false));
    let (reused, new): (Vec<String>, Vec<String>) =
        free.map(|(id, _)| id.clone()).partition(|id| !holders(id).is_empty());
    let count = reused.len();
    ([reused, new].concat(), count)
}

fn apply(response: ContainerResponse, spec: &mut ContainerSpec, devices: &mut runtime::Devices) {
    // As in Kubernetes, the pod's own variables win.
    let env: Vec<_> =
        response.envs.into_iter().filter(|(name, _)| spec.env.iter().all(|(own, _)| own != name)).collect();
    spec.env.extend(env);
    for mount in response.mounts {
        if spec.mounts.iter().all(|known| known.target != mount.container_path) {
            spec.mounts.push(BindMount {
                source: mount.host_path,
                part: String::new(),
                target: mount.container_path,
                read_only: mount.read_only,
                propagation: "rprivate",
            });
        }
    }
    let nodes = response.devices.into_iter();
    devices.nodes.extend(nodes.map(|node| DeviceNode {
        host_path: node.host_path,
        container_path: node.container_path,
        permissions: node.permissions,
    }));
    devices.cdi.extend(response.cdi_devices.into_iter().map(|device| device.name));
    let annotated = response.annotations.iter().filter(|(key, _)| key.starts_with(CDI_ANNOTATION));
    devices.cdi.extend(annotated.flat_map(|(_, names)| names.split(',').map(str::to_owned)));
}

impl Devices {
    fn file(&self, uid: &str) -> PathBuf {
        self.directory.pod(uid).join("devices.json")
    }

    pub(super) fn allocations(&self, uid: &str) -> Result<Vec<Allocation>, String> {
        Ok(record_file::read(&self.file(uid))?.unwrap_or_default())
    }

    /// Allocates what the container's limits ask of plugins, and adds their variables and mounts to `spec`.
    pub async fn allocate(
        &self,
        pod: &Pod,
        container: &Container,
        spec: &mut ContainerSpec,
    ) -> Result<runtime::Devices, String> {
        let mut devices = runtime::Devices::default();
        for (resource, amount) in container.resources.iter().flat_map(|resources| resources.limits.iter().flatten()) {
            let count =
                Quantity::parse(&amount.0).ok().and_then(|amount| usize::try_from(amount.value()).ok()).unwrap_or(0);
            // An administrator may have advertised a resource without a plugin.
            let Some(plugin) = self.plugins().get(resource).cloned().filter(|_| count > 0) else { continue };
            let allocation = self.allocation(pod, &container.name, (resource, count), plugin.as_ref()).await?;
            if let Some(plugin) = plugin.filter(|plugin| plugin.options.pre_start_required) {
                plugin
                    .socket
                    .call::<()>(
                        "/v1beta1.DevicePlugin/PreStartContainer",
                        Ids { ids: allocation.ids },
                        OPERATION_TIMEOUT,
                    )
                    .await?;
            }
            apply(
                ContainerResponse::decode(&allocation.response[..]).map_err(|error| error.to_string())?,
                spec,
                &mut devices,
            );
        }
        Ok(devices)
    }

    /// The container's earlier allocation, or a new one.
    async fn allocation(
        &self,
        pod: &Pod,
        container: &str,
        (resource, count): (&str, usize),
        plugin: Option<&Plugin>,
    ) -> Result<Allocation, String> {
        let _one_at_a_time = self.allocating.lock().await;
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let mut all = self.allocations(uid)?;
        let own: Vec<&Allocation> = all.iter().filter(|allocation| allocation.resource == resource).collect();
        if let Some(earlier) = own.iter().find(|allocation| allocation.container == container) {
            return Ok((*earlier).clone());
        }
        let plugin = plugin.ok_or_else(|| format!("the device plugin for {resource} is not connected"))?;
        let mut taken = BTreeSet::new();
        for other in self.directory.uids().iter().filter(|other| *other != uid) {
            taken.extend(
                self.allocations(other)?
                    .into_iter()
                    .filter(|allocation| allocation.resource == resource)
                    .flat_map(|allocation| allocation.ids),
            );
        }
        let (available, reused) = candidates(plugin, &own, &taken);
        if available.len() < count {
            return Err(format!(
                "requested number of devices unavailable for {resource}. Requested: {count}, Available: {}",
                available.len()
            ));
        }
        let ids = choose(plugin, available, reused, count).await?;
        let request = IdsPerContainer { containers: vec![Ids { ids: ids.clone() }] };
        let AllocateResponse { containers: responses } =
            plugin.socket.call("/v1beta1.DevicePlugin/Allocate", request, OPERATION_TIMEOUT).await?;
        let allocation = Allocation {
            container: container.to_owned(),
            resource: resource.to_owned(),
            ids,
            is_reusable: containers(pod).any(|(one, role)| one.name == container && role == Role::Init),
            response: responses.first().ok_or("the device plugin's response has no container")?.encode_to_vec(),
        };
        all.push(allocation.clone());
        record_file::write(&self.file(uid), &all).map(|()| allocation)
    }

    /// Frees the devices of a pod whose containers have exited for good.
    pub async fn release(&self, uid: &str) {
        // Most pods have none.
        let _ = tokio::fs::remove_file(self.file(uid)).await;
    }
}

/// Chooses `count` of `available`: the first `reused`, then what the plugin prefers, then any.
async fn choose(
    plugin: &Plugin,
    mut available: Vec<String>,
    reused: usize,
    count: usize,
) -> Result<Vec<String>, String> {
    if plugin.options.get_preferred_allocation_available && reused < count {
        let choice = Choice {
            available: available.clone(),
            must_include: available[..reused].to_vec(),
            size: i32::try_from(count).unwrap_or(i32::MAX),
        };
        let request = PreferenceRequest { containers: vec![choice] };
        let preferred: IdsPerContainer =
            plugin.socket.call("/v1beta1.DevicePlugin/GetPreferredAllocation", request, QUERY_TIMEOUT).await?;
        available[reused..].sort_by_key(|id| !preferred.containers.iter().any(|one| one.ids.contains(id)));
    }
    available.truncate(count);
    Ok(available)
}
