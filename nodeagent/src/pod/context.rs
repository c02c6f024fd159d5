//! What the tasks of a node's pods share.

use crate::api::NodeApi;
use crate::configs::Configs;
use crate::event::{About, News, Recorder};
use crate::image::ImageFetcher;
use crate::image::pulled::PulledImages;
use crate::managers::Managers;
use crate::network::Network;
use crate::pod::env::DownwardValues;
use crate::pod::message::Record;
use crate::runtime::{Runtime, SandboxInfo};
use crate::static_pods::mirror::Mirrors;
use k8s_openapi::api::core::v1::Pod;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Concurrent container and sandbox starts per node. More make the Docker daemon slower.
pub const STARTS_IN_FLIGHT: usize = 8;

/// The node as its pods see it.
#[derive(Clone, Debug, Default)]
pub struct NodeContext {
    /// Node's name.
    pub name: String,
    /// Node's address.
    pub host_ip: String,
    /// Allocatable CPUs in thousandths.
    pub cpu_milli: i64,
    /// Allocatable memory in bytes.
    pub memory_bytes: i64,
    /// Where pods' files are, absolute.
    pub data_dir: PathBuf,
}

/// Shared by all pods of a node: the successor of [`Context`], to which it dereferences. It contains one, because
/// `Agent::context` hands that out, and its semaphore and image fetcher cannot be in two places.
pub(crate) struct AgentContext<'a> {
    pub released: Released<'a>,
    /// Everything that was added since the release.
    pub managers: Managers,
}

/// The agent's own [`Context`], or one that the caller of a released function lends.
pub(crate) enum Released<'a> {
    Shared(Arc<Context>),
    Borrowed(&'a Context),
}

impl Deref for AgentContext<'_> {
    type Target = Context;

    fn deref(&self) -> &Context {
        match &self.released {
            Released::Shared(context) => context,
            Released::Borrowed(context) => context,
        }
    }
}

/// Shared by all pods of a node.
pub struct Context {
    /// Runs containers.
    pub runtime: Arc<dyn Runtime>,
    /// The API client.
    pub api: Arc<dyn NodeApi>,
    /// Records events.
    pub recorder: Recorder,
    /// Finds images.
    pub images: ImageFetcher,
    /// ConfigMaps and Secrets of its pods.
    pub configs: Arc<Configs>,
    /// The node.
    pub node: NodeContext,
    /// Bounds starts.
    pub starts: Semaphore,
    /// Pod networking.
    pub network: Network,
    /// The mirror pods of static pods.
    pub mirrors: Mirrors,
}

impl Context {
    /// For the pods of `node`.
    pub fn new(runtime: Arc<dyn Runtime>, api: Arc<dyn NodeApi>, node: NodeContext, network: Network) -> Self {
        Self {
            recorder: Recorder::start(api.clone(), &node.name),
            images: ImageFetcher::new(runtime.clone(), PulledImages::open(node.data_dir.join("images.json"))),
            configs: Arc::new(Configs::new(api.clone())),
            runtime,
            api,
            node,
            starts: Semaphore::new(STARTS_IN_FLIGHT),
            network,
            mirrors: Mirrors::default(),
        }
    }

    /// Records an event on a pod.
    pub fn record(&self, pod: &Pod, record: Record) {
        let meta = &pod.metadata;
        self.recorder.record(News {
            about: About {
                kind: "Pod".to_owned(),
                namespace: meta.namespace.clone().unwrap_or_default(),
                name: meta.name.clone().unwrap_or_default(),
                uid: meta.uid.clone().unwrap_or_default(),
                field_path: record.field_path,
            },
            warning: record.warning,
            reason: record.reason.to_owned(),
            message: record.message,
        });
    }

    /// The node and pod values for the downward API.
    pub fn downward_values(&self, sandbox: &SandboxInfo) -> DownwardValues {
        let pod_ip = if sandbox.ip.is_empty() { &self.node.host_ip } else { &sandbox.ip };
        let all = [pod_ip, &sandbox.ipv6].into_iter().filter(|ip| !ip.is_empty());
        DownwardValues {
            host_ip: self.node.host_ip.clone(),
            pod_ip: pod_ip.clone(),
            pod_ips: all.map(String::as_str).collect::<Vec<_>>().join(","),
            node_cpu_milli: self.node.cpu_milli,
            node_memory_bytes: self.node.memory_bytes,
        }
    }
}
