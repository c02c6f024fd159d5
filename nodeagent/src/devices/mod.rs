//! Device plugins: they register at `kubelet.sock`, list their devices, and prepare them for containers.
//! <https://kubernetes.io/docs/concepts/extend-kubernetes/compute-storage-net/device-plugins/>

mod allocation;
mod counts;
mod messages;
mod pod_resources;

pub use counts::Counts;

use crate::grpc::{QUERY_TIMEOUT, Socket};
use crate::grpc_server::{self, Refusal};
use crate::mounts::KubeletDir;
use crate::record_file;
use futures::TryStreamExt;
use messages::{DeviceList, Options, RegisterRequest, Topology};
use std::collections::BTreeMap;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tonic::Code;

/// The most resources that plugins may register.
const RESOURCES_LIMIT: usize = 256;
/// The pause before the agent tries again to get the socket from another agent on the machine.
const LISTEN_RETRY: Duration = Duration::from_secs(10);

/// A connected plugin.
#[derive(Clone)]
struct Plugin {
    socket: Socket,
    options: Options,
    /// Whether each device is healthy, by id.
    devices: BTreeMap<String, bool>,
    /// The NUMA nodes of the devices that name them.
    topology: BTreeMap<String, Topology>,
}

/// The device plugins of a node.
pub struct Devices {
    directory: KubeletDir,
    /// Only one node of a machine offers its devices.
    listens: bool,
    /// The file of the resources that plugins have ever registered. Their counts are 0 while they are disconnected.
    resources_file: PathBuf,
    plugins: Mutex<BTreeMap<String, Option<Plugin>>>,
    counts: watch::Sender<Counts>,
    /// One allocation at a time, so that no device is chosen twice.
    allocating: tokio::sync::Mutex<()>,
}

fn validate(request: &RegisterRequest) -> Result<(), String> {
    if request.version != "v1beta1" {
        return Err(format!("version {:?} is not supported; use v1beta1", request.version));
    }
    let domain = request
        .resource_name
        .split_once('/')
        .filter(|(_, name)| !name.is_empty() && !name.contains('/'))
        .map(|(domain, _)| domain);
    if domain.is_none_or(|domain| domain.is_empty() || domain.ends_with("kubernetes.io")) {
        return Err(format!("{:?} is not an extended resource name, such as example.com/gpu", request.resource_name));
    }
    match Path::new(&request.endpoint).file_name() {
        Some(name) if name == request.endpoint.as_str() => Ok(()),
        _ => Err(format!("the endpoint {:?} must be a file name in the plugin directory", request.endpoint)),
    }
}

/// Waits while another agent on the machine serves a socket.
async fn until_unused(socket: &Path) {
    while UnixStream::connect(socket).await.is_ok() {
        tokio::time::sleep(LISTEN_RETRY).await;
    }
}

impl Devices {
    pub fn open(directory: KubeletDir, data_dir: &Path, listens: bool) -> Self {
        let resources_file = data_dir.join("device-resources.json");
        let known = record_file::read::<Vec<String>>(&resources_file)
            .inspect_err(|error| tracing::warn!(%error, "device resources are unknown"));
        let plugins = Mutex::new(known.ok().flatten().into_iter().flatten().map(|name| (name, None)).collect());
        let devices = Self {
            directory,
            listens,
            resources_file,
            plugins,
            counts: watch::Sender::default(),
            allocating: tokio::sync::Mutex::default(),
        };
        devices.count(&devices.plugins());
        devices
    }

    pub fn counts(&self) -> watch::Receiver<Counts> {
        self.counts.subscribe()
    }

    fn plugins(&self) -> MutexGuard<'_, BTreeMap<String, Option<Plugin>>> {
        self.plugins.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn count(&self, plugins: &BTreeMap<String, Option<Plugin>>) {
        let count =
            |plugin: &Plugin| [plugin.devices.len(), plugin.devices.values().filter(|is_healthy| **is_healthy).count()];
        self.counts.send_replace(Counts(
            plugins.iter().map(|(name, plugin)| (name.clone(), plugin.as_ref().map_or([0; 2], count))).collect(),
        ));
    }

    fn update(&self, resource: &str, plugin: Option<Plugin>) {
        let mut plugins = self.plugins();
        if plugins.insert(resource.to_owned(), plugin).is_none()
            && let Err(error) = record_file::write(&self.resources_file, &plugins.keys().collect::<Vec<_>>())
        {
            tracing::warn!(%error, "cannot record a device resource");
        }
        self.count(&plugins);
    }

    fn socket(&self, name: &str) -> PathBuf {
        self.directory.root().join("device-plugins").join(name)
    }

    /// Removes the old sockets, which tells running plugins to register again.
    async fn listen(&self) -> std::io::Result<UnixListener> {
        until_unused(&self.socket("kubelet.sock")).await;
        for entry in std::fs::read_dir(self.socket(""))?
            .flatten()
            .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_socket()))
        {
            std::fs::remove_file(entry.path())?;
        }
        UnixListener::bind(self.socket("kubelet.sock"))
    }

    /// Accepts registrations and follows each plugin's devices until it is dropped.
    pub async fn run(self: Arc<Self>) {
        if !self.listens {
            return;
        }
        let listener = match self.listen().await {
            Ok(listener) => listener,
            Err(error) => return tracing::warn!(%error, "cannot listen for device plugins"),
        };
        let (registrations, mut registered) = mpsc::channel(RESOURCES_LIMIT);
        let devices = self.clone();
        let register = move |method: &str, message: &[u8]| match method {
            "/v1beta1.Registration/Register" => {
                let accepted = devices.accept(grpc_server::request(message)?, &registrations);
                accepted.map(|()| Vec::new()).map_err(|message| Refusal { code: Code::InvalidArgument, message })
            }
            _ => Err(Refusal::unimplemented(method)),
        };
        let mut server = std::pin::pin!(grpc_server::serve(listener, Arc::new(register)));
        let mut followers = JoinSet::new();
        let mut following: BTreeMap<String, AbortHandle> = BTreeMap::new();
        loop {
            tokio::select! {
                () = &mut server => return,
                Some(request) = registered.recv() => {
                    let (resource, follower) = (request.resource_name.clone(), self.clone().follow(request));
                    following.insert(resource, followers.spawn(follower)).inspect(AbortHandle::abort);
                }
                Some(_) = followers.join_next() => {}
            }
        }
    }

    fn accept(&self, request: RegisterRequest, queue: &mpsc::Sender<RegisterRequest>) -> Result<(), String> {
        validate(&request)?;
        let plugins = self.plugins();
        let has_room = plugins.len() < RESOURCES_LIMIT || plugins.contains_key(&request.resource_name);
        if has_room && queue.try_send(request).is_ok() {
            Ok(())
        } else {
            Err(format!("a node takes {RESOURCES_LIMIT} resources"))
        }
    }

    async fn follow(self: Arc<Self>, RegisterRequest { endpoint, resource_name: resource, .. }: RegisterRequest) {
        let socket = Socket(self.socket(&endpoint));
        let followed = async {
            let options: Options =
                socket.call("/v1beta1.DevicePlugin/GetDevicePluginOptions", (), QUERY_TIMEOUT).await?;
            let mut lists = socket.watch::<DeviceList>("/v1beta1.DevicePlugin/ListAndWatch").await?;
            while let Some(list) = lists.try_next().await? {
                let topology = list
                    .devices
                    .iter()
                    .filter_map(|device| Some((device.id.clone(), device.topology.clone()?)))
                    .collect();
                let devices = list.devices.into_iter().map(|device| (device.id, device.health == "Healthy")).collect();
                self.update(
                    &resource,
                    Some(Plugin { socket: socket.clone(), options: options.clone(), devices, topology }),
                );
            }
            Ok::<_, String>(())
        };
        let error = followed.await.err();
        tracing::warn!(resource, error, "a device plugin disconnected");
        self.update(&resource, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plugin_cannot_replace_a_native_resource_or_name_another_socket() {
        for (version, resource, endpoint, is_valid) in [
            ("v1beta1", "example.com/gpu", "gpu.sock", true),
            ("v1alpha", "example.com/gpu", "gpu.sock", false),
            ("v1beta1", "cpu", "gpu.sock", false),
            ("v1beta1", "kubernetes.io/gpu", "gpu.sock", false),
            ("v1beta1", "example.com/gpu", "../gpu.sock", false),
        ] {
            let request =
                RegisterRequest { version: version.into(), endpoint: endpoint.into(), resource_name: resource.into() };
            assert_eq!(validate(&request).is_ok(), is_valid, "{request:?}");
        }
    }
}
