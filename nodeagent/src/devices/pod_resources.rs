//! The pod-resources API, which tells exporters which container has which device. No CPUs or memory are assigned
//! exclusively, so it lists none.
//! <https://kubernetes.io/docs/concepts/extend-kubernetes/compute-storage-net/device-plugins/#monitoring-device-plugin-resources>

use super::messages::Topology;
use super::{Devices, Plugin, until_unused};
use crate::directories::unless_missing;
use crate::grpc_server::{self, Refusal};
use crate::pod::state::{Role, containers, uid};
use crate::sync::Pods;
use k8s_openapi::api::core::v1::Pod;
use prost::Message;
use std::os::unix::fs::DirBuilderExt;
use std::sync::Arc;
use tokio::net::UnixListener;
use tonic::Code;

#[derive(Clone, PartialEq, Message)]
struct GetRequest {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    namespace: String,
}

/// The response to `List`. With one pod it is encoded like that to `Get`.
#[derive(Clone, PartialEq, Message)]
struct PodList {
    #[prost(message, repeated, tag = "1")]
    pods: Vec<PodResources>,
}

#[derive(Clone, PartialEq, Message)]
struct Allocatable {
    #[prost(message, repeated, tag = "1")]
    devices: Vec<Device>,
}

#[derive(Clone, PartialEq, Message)]
struct PodResources {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    namespace: String,
    #[prost(message, repeated, tag = "3")]
    containers: Vec<ContainerResources>,
}

#[derive(Clone, PartialEq, Message)]
struct ContainerResources {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    devices: Vec<Device>,
}

#[derive(Clone, PartialEq, Message)]
struct Device {
    #[prost(string, tag = "1")]
    resource: String,
    #[prost(string, repeated, tag = "2")]
    ids: Vec<String>,
    #[prost(message, optional, tag = "3")]
    topology: Option<Topology>,
}

/// As with a kubelet, a device has one entry for each of its NUMA nodes.
fn entries(resource: &str, id: &str, plugin: Option<&Plugin>) -> Vec<Device> {
    let entry = |topology| Device { resource: resource.to_owned(), ids: vec![id.to_owned()], topology };
    match plugin.and_then(|plugin| plugin.topology.get(id)).filter(|topology| !topology.nodes.is_empty()) {
        Some(all) => all.nodes.iter().map(|node| entry(Some(Topology { nodes: vec![node.clone()] }))).collect(),
        None => vec![entry(None)],
    }
}

fn is_active(pod: &Pod) -> bool {
    !matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed"))
}

impl Devices {
    /// Serves `pod-resources/kubelet.sock` until it is dropped.
    pub async fn serve_pod_resources(self: Arc<Self>, pods: Pods) {
        if !self.listens {
            return;
        }
        let directory = self.directory.root().join("pod-resources");
        let socket = directory.join("kubelet.sock");
        until_unused(&socket).await;
        let listener = std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o750)
            .create(&directory)
            .and_then(|()| unless_missing(std::fs::remove_file(&socket)))
            .and_then(|()| UnixListener::bind(&socket));
        match listener {
            Ok(listener) => {
                let respond = move |method: &str, message: &[u8]| self.pod_resources(&pods, method, message);
                grpc_server::serve(listener, Arc::new(respond)).await;
            }
            Err(error) => tracing::warn!(%error, socket = %socket.display(), "cannot serve the pod-resources API"),
        }
    }

    fn pod_resources(&self, pods: &Pods, method: &str, message: &[u8]) -> Result<Vec<u8>, Refusal> {
        let mut pods = pods.all().into_iter().map(|(_, handle)| handle.pod.borrow().clone());
        let wanted: Vec<Arc<Pod>> = match method {
            "/v1.PodResourcesLister/List" => pods.filter(|pod| is_active(pod)).collect(),
            "/v1.PodResourcesLister/Get" => {
                let GetRequest { name, namespace } = grpc_server::request(message)?;
                let names = (Some(&name), Some(&namespace));
                let pod = pods.find(|pod| (pod.metadata.name.as_ref(), pod.metadata.namespace.as_ref()) == names);
                let message = format!("pod {name} in namespace {namespace} not found");
                vec![pod.ok_or(Refusal { code: Code::Unknown, message })?]
            }
            "/v1.PodResourcesLister/GetAllocatableResources" => return Ok(self.allocatable().encode_to_vec()),
            _ => return Err(Refusal::unimplemented(method)),
        };
        let pods = wanted.iter().map(|pod| self.resources_of(pod)).collect::<Result<_, _>>()?;
        Ok(PodList { pods }.encode_to_vec())
    }

    fn allocatable(&self) -> Allocatable {
        let mut devices = Vec::new();
        for (resource, plugin) in self.plugins().iter() {
            let healthy = plugin.iter().flat_map(|plugin| &plugin.devices).filter(|(_, is_healthy)| **is_healthy);
            devices.extend(healthy.flat_map(|(id, _)| entries(resource, id, plugin.as_ref())));
        }
        Allocatable { devices }
    }

    fn resources_of(&self, pod: &Pod) -> Result<PodResources, Refusal> {
        let allocations = self.allocations(uid(pod)).map_err(|message| Refusal { code: Code::Internal, message })?;
        let plugins = self.plugins();
        let lasting = containers(pod).filter(|(_, role)| matches!(role, Role::Sidecar | Role::App));
        let containers = lasting.map(|(container, _)| {
            let mut devices = Vec::new();
            for allocation in allocations.iter().filter(|allocation| allocation.container == container.name) {
                let plugin = plugins.get(&allocation.resource).and_then(Option::as_ref);
                devices.extend(allocation.ids.iter().flat_map(|id| entries(&allocation.resource, id, plugin)));
            }
            ContainerResources { name: container.name.clone(), devices }
        });
        let (name, namespace) = (pod.metadata.name.clone(), pod.metadata.namespace.clone());
        Ok(PodResources {
            name: name.unwrap_or_default(),
            namespace: namespace.unwrap_or_default(),
            containers: containers.collect(),
        })
    }
}
