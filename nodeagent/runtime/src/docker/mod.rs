//! The Docker backend, over the Engine API.

use crate::exec::ExecState;
use crate::{
    Connection, ContainerSpec, ControlGroup, Counters, Devices, DialError, ExecSpec, HostCounters, HostFacts,
    ImageInfo, ImageSettings, Interruption, Layer, Limits, Listed, LogQuery, Login, NamedImage, NetworkSpec, Observed,
    Output, PodNetwork, PullError, Runtime, RuntimeError, RuntimeEvent, SandboxInfo, SandboxSpec, Session, SessionId,
    StartError, Statistics,
};
use bollard::Docker;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

mod binds;
mod body;
mod cgroup_files;
mod cgroups;
pub(crate) mod control_group;
pub(crate) mod details;
mod dial;
mod events;
mod held;
mod helper;
mod hijack;
mod host;
mod image_store;
mod images;
mod interruption;
mod lifecycle;
mod listing;
mod log_files;
mod logs;
mod network;
mod node_sandbox;
pub mod oom;
mod open_files;
pub(crate) mod pause;
mod pins;
mod process;
mod progress;
mod pull;
mod pull_progress;
mod purge;
mod resolver;
mod session;
mod settings;
mod shim;
mod sockets;
mod statistics;
mod sub_path;
mod unpack;
mod usage;
mod volumes;

pub use cgroups::purge as purge_cgroups;
pub use purge::{data_directories, halt, purge, terminate};
pub use settings::{NodeConfig, Settings};

/// Timeout for the start of the daemon's response, in seconds.
const REQUEST_TIMEOUT_S: u64 = 120;

/// Docker for one node of one cluster. Clones share the connection.
#[derive(Clone)]
pub struct DockerRuntime {
    docker: Docker,
    cluster: String,
    node: String,
    data_dir: PathBuf,
    /// The lowest OOM score adjustment that its containers may have.
    oom_floor: i64,
    addresses: network::Rotation,
    /// The daemon's socket, if it is a Unix socket.
    socket: Option<PathBuf>,
    settings: Settings,
    directories: image_store::Directories,
    log_changes: log_files::Changes,
    sandbox_processes: process::MainProcesses,
    /// Starts of other containers are not tracked, because one can hang on its pod's own volume.
    sandbox_starts: progress::Progress,
    lists: progress::Progress,
    held: held::HeldSessions,
}

/// Whether the daemon lacks the subject of a request, or something that it needs.
fn is_missing(error: &bollard::errors::Error) -> bool {
    matches!(error, bollard::errors::Error::DockerResponseServerError { status_code: 404, .. })
}

/// Converts a bollard error; `id` names the subject of the request. A 404 for anything but a container, such as its
/// network or image, keeps Docker's message.
fn failure(id: &str, error: bollard::errors::Error) -> RuntimeError {
    use bollard::errors::Error;
    match error {
        Error::DockerResponseServerError { status_code: 404, message }
            if message.to_lowercase().contains("no such container") =>
        {
            RuntimeError::NotFound(id.to_owned())
        }
        // Docker creates its iptables chains only when it starts.
        Error::DockerResponseServerError { message, .. } if message.contains("No chain/target/match") => {
            RuntimeError::Refused(format!(
                "{message}; a firewall reload has removed Docker's own rules, so restart Docker"
            ))
        }
        Error::DockerResponseServerError { message, .. } => RuntimeError::Refused(message),
        Error::DockerStreamError { error } => RuntimeError::Refused(error),
        other => RuntimeError::Unreachable(other.to_string()),
    }
}

/// Connects to the daemon at `socket` (if `None`, that of the Docker context) and negotiates the API version.
pub async fn connect(socket: Option<&Path>) -> Result<Docker, RuntimeError> {
    let socket = match socket {
        Some(path) => Some(path.to_owned()),
        None => kubus_os::docker::context_socket().map_err(|e| RuntimeError::Unreachable(e.to_string()))?,
    };
    let docker = match socket {
        Some(path) => {
            Docker::connect_with_unix(&path.display().to_string(), REQUEST_TIMEOUT_S, bollard::API_DEFAULT_VERSION)
        }
        None => Docker::connect_with_local_defaults(),
    };
    let docker = docker.map_err(|e| failure("daemon", e))?;
    docker.negotiate_version().await.map_err(|e| failure("daemon", e))
}

impl DockerRuntime {
    /// A runtime for the containers of `node` in `cluster`. The node reports the size of the file system of `data_dir`.
    pub fn new(docker: Docker, cluster: &str, node: &str, data_dir: &Path) -> Self {
        Self {
            docker,
            cluster: cluster.to_owned(),
            node: node.to_owned(),
            data_dir: data_dir.to_owned(),
            oom_floor: i64::MIN,
            addresses: network::Rotation::default(),
            socket: kubus_os::facts::docker_socket(),
            settings: Settings::default(),
            directories: image_store::Directories::default(),
            log_changes: log_files::Changes::default(),
            held: held::HeldSessions::default(),
            sandbox_processes: process::MainProcesses::default(),
            sandbox_starts: progress::Progress::default(),
            lists: progress::Progress::default(),
        }
    }

    /// Sets the daemon's socket, if it is not Docker's default.
    pub fn with_socket(self, socket: Option<&Path>) -> Self {
        let socket = socket.map_or_else(kubus_os::facts::docker_socket, |path| Some(path.to_owned()));
        Self { socket, ..self }
    }

    /// Sets the lowest OOM score adjustment, see [`oom::floor`].
    pub fn with_oom_floor(self, oom_floor: i64) -> Self {
        Self { oom_floor, ..self }
    }

    /// Checks that the daemon is Docker, and loads the pause image if it lacks it. Needs no registry.
    pub async fn prepare(&self) -> Result<(), RuntimeError> {
        host::refuse_podman(&self.docker).await?;
        images::ensure_pause(&self.docker).await
    }

    async fn check_health(&self) -> Result<(), RuntimeError> {
        self.docker.ping().await.map_err(|e| failure("daemon", e))?;
        let operations = [(&self.sandbox_starts, "start pods"), (&self.lists, "list containers")];
        let Some((_, action)) = operations.iter().find(|(requests, _)| requests.is_stalled()) else { return Ok(()) };
        let seconds = progress::STALL_TIMEOUT.as_secs();
        Err(RuntimeError::Unreachable(format!(
            "requests to {action} have hung for over {seconds} s; check containerd and Docker's disk"
        )))
    }
}

impl Runtime for DockerRuntime {
    fn facts(&self) -> BoxFuture<'_, Result<HostFacts, RuntimeError>> {
        host::facts(&self.docker, &self.data_dir).boxed()
    }

    fn ping(&self) -> BoxFuture<'_, Result<(), RuntimeError>> {
        self.check_health().boxed()
    }

    fn counters(&self) -> BoxFuture<'_, Result<Vec<Counters>, RuntimeError>> {
        usage::counters(self).boxed()
    }

    fn host(&self) -> BoxFuture<'_, Result<HostCounters, RuntimeError>> {
        usage::host(self).boxed()
    }

    fn written(&self) -> BoxFuture<'_, Result<Vec<(Layer, u64)>, RuntimeError>> {
        usage::written(self).boxed()
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<Listed>, RuntimeError>> {
        self.lists.track(listing::list(self)).boxed()
    }

    fn inspect<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Observed, RuntimeError>> {
        listing::inspect(&self.docker, id).boxed()
    }

    fn interruption<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Interruption>, RuntimeError>> {
        interruption::find(self, id).boxed()
    }

    fn events(&self) -> BoxStream<'static, RuntimeEvent> {
        events::events(self.clone()).boxed()
    }

    fn image<'a>(&'a self, reference: &'a str) -> BoxFuture<'a, Result<Option<ImageInfo>, RuntimeError>> {
        images::find(&self.docker, reference).boxed()
    }

    fn image_settings<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<ImageSettings>, RuntimeError>> {
        images::settings(&self.docker, id).boxed()
    }

    fn pull<'a>(&'a self, reference: &'a str, login: Option<&'a Login>) -> BoxFuture<'a, Result<ImageInfo, PullError>> {
        pull::pull(self, reference, login).boxed()
    }

    fn pull_as<'a>(&'a self, source: &'a str, reference: &'a str) -> BoxFuture<'a, Result<ImageInfo, PullError>> {
        pull::pull_as(self, source, reference).boxed()
    }

    fn confirm_access<'a>(
        &'a self,
        reference: &'a str,
        login: Option<&'a Login>,
    ) -> BoxFuture<'a, Result<(), PullError>> {
        pull::confirm_access(self, reference, login).boxed()
    }

    fn load_image(
        &self,
        archive: BoxStream<'static, std::io::Result<bytes::Bytes>>,
    ) -> BoxFuture<'_, Result<(), RuntimeError>> {
        images::load(&self.docker, archive).boxed()
    }

    fn images(&self) -> BoxFuture<'_, Result<Vec<NamedImage>, RuntimeError>> {
        images::all(&self.docker).boxed()
    }

    fn images_in_use(&self) -> BoxFuture<'_, Result<BTreeSet<String>, RuntimeError>> {
        images::in_use(&self.docker).boxed()
    }

    fn remove_image<'a>(&'a self, reference: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>> {
        images::remove(&self.docker, reference).boxed()
    }

    fn pod_network<'a>(&'a self, spec: &'a NetworkSpec) -> BoxFuture<'a, Result<Option<PodNetwork>, RuntimeError>> {
        network::ensure(self, spec).map(|made| made.map(Some)).boxed()
    }

    fn run_helper<'a>(
        &'a self,
        arguments: Vec<String>,
        directories: &'a [PathBuf],
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        helper::run(self, arguments, directories).boxed()
    }

    fn start_sandbox<'a>(&'a self, spec: &'a SandboxSpec) -> BoxFuture<'a, Result<SandboxInfo, RuntimeError>> {
        let start = lifecycle::start_sandbox(self, spec).boxed();
        // A broken RuntimeClass does not affect other pods.
        if spec.handler.is_empty() { self.sandbox_starts.track(start).boxed() } else { start }
    }

    fn start_container<'a>(
        &'a self,
        spec: &'a ContainerSpec,
        devices: &'a Devices,
        created: &'a (dyn Fn(&str) + Sync),
    ) -> BoxFuture<'a, Result<Observed, StartError>> {
        lifecycle::start_container(self, spec, devices, created).boxed()
    }

    fn is_pod_paused(&self, uid: &str) -> bool {
        self.pod_cgroup(uid).is_some_and(|group| group.is_frozen())
    }

    fn limit_pod<'a>(&'a self, uid: &'a str, limits: &'a Limits) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let group = self.pod_cgroup(uid).ok_or_else(|| "the node agent is not root on the Docker host".to_owned());
            let group = group.map_err(RuntimeError::Refused)?;
            let files = cgroup_files::Files::open(Path::new(cgroup_files::ROOT), group.path());
            lifecycle::check_memory(files.as_ref(), limits)?;
            group.limit(limits).await
        }
        .boxed()
    }

    fn cgroup(&self, uid: &str, container: Option<&str>) -> Option<ControlGroup> {
        let files = match container {
            Some(id) => cgroup_files::find(self, uid, id),
            None => cgroup_files::Files::open(Path::new(cgroup_files::ROOT), self.pod_cgroup(uid)?.path()),
        };
        files.map(control_group::ControlGroup)
    }

    fn statistics(&self) -> BoxFuture<'_, Result<Vec<Statistics>, RuntimeError>> {
        statistics::all(self).boxed()
    }

    fn has_recursive_read_only(&self) -> bool {
        self.settings.has_recursive_read_only
    }

    fn unpack_image<'a>(&'a self, id: &'a str, directory: &'a Path) -> BoxFuture<'a, Result<(), RuntimeError>> {
        unpack::image(self, id, directory).boxed()
    }

    fn image_accounts<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<[String; 2]>, RuntimeError>> {
        unpack::accounts(self, id).map(|files| files.map(Some)).boxed()
    }

    fn resize_container<'a>(&'a self, id: &'a str, limits: &'a Limits) -> BoxFuture<'a, Result<(), RuntimeError>> {
        lifecycle::resize(self, id, limits).boxed()
    }

    fn signal<'a>(&'a self, id: &'a str, signal: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>> {
        lifecycle::signal(&self.docker, id, signal).boxed()
    }

    fn remove<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>> {
        lifecycle::remove(&self.docker, id).boxed()
    }

    fn remove_pod<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>> {
        lifecycle::remove_pod(self, uid).boxed()
    }

    fn logs(&self, id: &str, query: &LogQuery) -> BoxStream<'static, Result<Output, RuntimeError>> {
        logs::read(self, id, query)
    }

    fn is_log_full<'a>(&'a self, id: &'a str) -> BoxFuture<'a, bool> {
        log_files::is_full(self, id).boxed()
    }

    fn exec<'a>(&'a self, id: &'a str, spec: &'a ExecSpec) -> BoxFuture<'a, Result<Session, RuntimeError>> {
        session::exec(self, id, spec).boxed()
    }

    fn attach<'a>(&'a self, id: &'a str, spec: &'a ExecSpec) -> BoxFuture<'a, Result<Session, RuntimeError>> {
        session::attach(self, id, spec).boxed()
    }

    fn take_held_session(&self, id: &str) -> Option<Session> {
        self.held.take(id)
    }

    fn resize<'a>(&'a self, id: &'a SessionId, width: u16, height: u16) -> BoxFuture<'a, Result<(), RuntimeError>> {
        session::resize(&self.docker, id, width, height).boxed()
    }

    fn exit_code<'a>(&'a self, id: &'a SessionId) -> BoxFuture<'a, Result<Option<i32>, RuntimeError>> {
        session::exit_code(&self.docker, id).boxed()
    }

    fn exec_state<'a>(&'a self, id: &'a SessionId) -> BoxFuture<'a, Result<ExecState, RuntimeError>> {
        session::exec_state(&self.docker, id).boxed()
    }

    fn abandon<'a>(&'a self, id: &'a SessionId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        session::abandon(&self.docker, id).boxed()
    }

    fn dial<'a>(
        &'a self,
        sandbox: &'a SandboxInfo,
        port: u16,
    ) -> BoxFuture<'a, Result<Box<dyn Connection>, DialError>> {
        dial::dial(self, sandbox, port).boxed()
    }

    fn listening<'a>(&'a self, sandbox: &'a SandboxInfo) -> BoxFuture<'a, io::Result<[Vec<SocketAddr>; 2]>> {
        sockets::listening(&self.docker, &sandbox.id).boxed()
    }

    fn connect_from_node(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Connection>>> {
        dial::from_node(self, address).boxed()
    }

    fn reach<'a>(
        &'a self,
        sandbox: &'a SandboxInfo,
        address: SocketAddr,
    ) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        dial::reach(self, sandbox, address).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_name_the_api_version_of_an_older_daemon() {
        use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
        let directory = tempfile::tempdir().expect("a directory");
        let socket = directory.path().join("docker.sock");
        let listener = tokio::net::UnixListener::bind(&socket).expect("a socket");
        let respond = async || {
            let mut stream = BufReader::new(listener.accept().await.expect("a client").0);
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                assert_ne!(stream.read_line(&mut head).await.expect("a request"), 0);
            }
            let body = r#"{"ApiVersion": "1.41"}"#;
            let response =
                format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            stream.write_all(response.as_bytes()).await.expect("a response");
            head
        };
        let (docker, _) = tokio::join!(connect(Some(&socket)), respond());
        let docker = docker.expect("a daemon");
        let (_, request) = tokio::join!(docker.info(), respond());
        assert!(request.contains("/v1.41/info "), "{request}");
    }

    #[test]
    fn missing_iptables_chain_names_the_remedy() {
        let message = "iptables: No chain/target/match by that name.".to_owned();
        let error = failure("n", bollard::errors::Error::DockerResponseServerError { status_code: 500, message });
        assert!(error.to_string().ends_with("restart Docker"), "{error}");
    }

    #[test]
    fn missing_network_keeps_dockers_message() {
        let missing = |message: &str| {
            failure(
                "abc",
                bollard::errors::Error::DockerResponseServerError { status_code: 404, message: message.into() },
            )
        };
        assert_eq!(missing("No such container: abc"), RuntimeError::NotFound("abc".into()));
        assert_eq!(missing("network pods not found"), RuntimeError::Refused("network pods not found".into()));
    }
}
