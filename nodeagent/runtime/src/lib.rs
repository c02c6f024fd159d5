//! What the agent asks of a container runtime. Docker and the simulation are the two implementations.

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use jiff::Timestamp;
use kubus_proto::usage::DiskUsage;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncWrite};

mod devices;
mod disk_usage;
pub mod docker;
pub mod host;
mod login;
pub mod sim;
mod statistics;
pub mod subprocess;

pub use devices::{DeviceNode, Devices};
pub use disk_usage::disk_usage;
pub use login::Login;
pub use statistics::{Interface, Statistics};

/// Labels that tell whose a container is.
pub mod label {
    /// Pod's name.
    pub const POD_NAME: &str = "io.kubernetes.pod.name";
    /// Pod's namespace.
    pub const POD_NAMESPACE: &str = "io.kubernetes.pod.namespace";
    /// Pod's uid.
    pub const POD_UID: &str = "io.kubernetes.pod.uid";
    /// Container's name in the pod, `POD` for the sandbox.
    pub const CONTAINER_NAME: &str = "io.kubernetes.container.name";
    /// How often the container (or sandbox) was started before.
    pub const RESTART_COUNT: &str = "annotation.io.kubernetes.container.restartCount";
    /// Hash of what the container is made of. Older agents wrote another one, of all of its spec, under another name.
    pub const HASH: &str = "kubus.definition";
    /// Seconds a stopping container gets when its pod is not known any more.
    pub const GRACE_PERIOD: &str = "annotation.io.kubernetes.pod.terminationGracePeriod";
    /// Cluster the container belongs to.
    pub const CLUSTER: &str = "kubus.cluster";
    /// Node the container belongs to; several share an engine in development.
    pub const NODE: &str = "kubus.node";
}

/// Name of the sandbox where a container's name is expected.
pub const SANDBOX: &str = "POD";

/// A runtime did not do what was asked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuntimeError {
    /// The engine does not answer.
    #[error("cannot reach the container engine: {0}")]
    Unreachable(String),
    /// There is no such container.
    #[error("No such container: {0}")]
    NotFound(String),
    /// The engine refuses.
    #[error("Error response from daemon: {0}")]
    Refused(String),
    /// A part of a volume cannot be had.
    #[error("failed to prepare subPath for volumeMount: {0}")]
    SubPath(String),
}

/// An image could not be had.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PullError {
    /// Its registry cannot be reached at all, so it is unknown whether it has the image.
    #[error("{0}")]
    RegistryUnreachable(String),
    /// The registry or the engine says no.
    #[error("{0}")]
    Refused(String),
}

/// Why a container does not run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// It could not be made; nothing is left of it.
    #[error("{0}")]
    Create(RuntimeError),
    /// It was made and its process could not be started; it is left as `id`.
    #[error("failed to start container {name:?}: {error}")]
    Start {
        /// Container's id.
        id: String,
        /// Container's name in the pod.
        name: String,
        /// What the engine said.
        error: RuntimeError,
        /// Exit code the engine gave it.
        exit_code: i32,
    },
}

/// A port of a pod cannot be connected to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DialError(pub String);

/// The runtime and the host it runs on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostFacts {
    /// `docker://20.10.24`.
    pub runtime_version: String,
    /// `Debian GNU/Linux 12 (bookworm)`.
    pub os_image: String,
    /// `6.1.0`.
    pub kernel_version: String,
    /// Kubernetes' name of it: `amd64`, `arm64`.
    pub architecture: String,
    /// Logical processors.
    pub cpus: i64,
    /// Memory in bytes.
    pub memory_bytes: i64,
    /// Size of the file system that holds containers, in bytes.
    pub storage_bytes: i64,
}

/// An image that is on this host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageInfo {
    /// `sha256:…`.
    pub id: String,
    /// `nginx@sha256:…` where a registry gave one.
    pub digest: Option<String>,
    /// Name with tag as the runtime knows it.
    pub reference: String,
    /// Bytes.
    pub size: i64,
    /// What a stopping container gets, `SIGTERM` if empty.
    pub stop_signal: String,
    /// User the image sets.
    pub user: String,
}

impl ImageInfo {
    /// `imageID` of a container's status.
    pub fn image_id(&self) -> String {
        match &self.digest {
            Some(digest) => format!("docker-pullable://{digest}"),
            None => format!("docker://{}", self.id),
        }
    }
}

/// An image by all of its names, as a list shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamedImage {
    /// `nginx:1`, `nginx@sha256:…`.
    pub names: Vec<String>,
    /// Bytes.
    pub size: i64,
}

/// A port of the pod that is bound on the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// Port in the pod.
    pub container_port: u16,
    /// Port on the host.
    pub host_port: u16,
    /// `tcp`, `udp`, `sctp`.
    pub protocol: String,
    /// Address on the host, empty for all.
    pub host_ip: String,
}

/// Whom a container belongs to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owner {
    /// Pod's namespace.
    pub namespace: String,
    /// Pod's name.
    pub pod: String,
    /// Pod's uid.
    pub uid: String,
    /// Seconds a stopping container gets.
    pub grace_seconds: i64,
}

/// The container that holds a pod's namespaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SandboxSpec {
    /// Whose it is.
    pub owner: Owner,
    /// Counts up from 0 with each new sandbox of the pod.
    pub attempt: u32,
    /// Which of the engine's runtimes runs it, empty for the one that runs what says nothing.
    pub handler: String,
    /// Host name of the pod.
    pub hostname: String,
    /// Domain the pod is in, empty for none.
    pub domain: String,
    /// The host name has the domain in it.
    pub qualified: bool,
    /// The host's own network instead of one of its own.
    pub host_network: bool,
    /// The host's IPC instead of one of its own.
    pub host_ipc: bool,
    /// Ports to bind on the host.
    pub ports: Vec<HostPort>,
    /// `name:address` lines for `/etc/hosts`.
    pub extra_hosts: Vec<String>,
    /// Network of the engine that it is on, empty for the one that everybody is on.
    pub network: String,
    /// Name servers, empty for the engine's.
    pub dns_servers: Vec<String>,
    /// Search domains.
    pub dns_search: Vec<String>,
    /// Resolver options.
    pub dns_options: Vec<String>,
    /// Kernel parameters of the namespaces.
    pub sysctls: BTreeMap<String, String>,
    /// Volumes in memory, which it holds for the pod's containers.
    pub memory: Vec<MemoryVolume>,
}

/// What the network of a node's pods is to be like.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkSpec {
    /// Ranges of the pods' addresses, at most one a family.
    pub ranges: Vec<ipnet::IpNet>,
    /// Longest packet, in bytes.
    pub mtu: u32,
}

/// A network of the engine for the pods of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodNetwork {
    /// Its name.
    pub name: String,
    /// The bridge on the engine's host that pods are on.
    pub bridge: String,
}

/// A file system in memory that containers of a pod share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryVolume {
    /// Name in the pod.
    pub name: String,
    /// Name on the engine.
    pub id: String,
    /// Most that fits, in bytes; 0 for half of the host's memory.
    pub size_bytes: i64,
    /// The group that it belongs to, with what is made in it.
    pub group: Option<u32>,
}

/// A volume in memory in a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryMount {
    /// The volume.
    pub volume: MemoryVolume,
    /// Path in the container.
    pub target: String,
    /// Not writable in the container.
    pub read_only: bool,
}

/// A directory or file of the host in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindMount {
    /// Path on the host.
    pub source: String,
    /// The part of it that is wanted, empty for all of it. Containers may change where this path leads.
    pub part: String,
    /// Path in the container.
    pub target: String,
    /// Not writable in the container.
    pub read_only: bool,
    /// `rprivate`, `rslave`, `rshared`.
    pub propagation: &'static str,
}

/// Limits of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Weight among others, 0 for the engine's default.
    pub cpu_shares: i64,
    /// CPU time per period in microseconds, 0 for no limit.
    pub cpu_quota_us: i64,
    /// Period in microseconds.
    pub cpu_period_us: i64,
    /// Bytes, 0 for no limit.
    pub memory_bytes: i64,
    /// How gladly the kernel kills it, −1000…1000.
    pub oom_score_adj: i64,
}

/// Whose processes a container sees.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Processes {
    /// Its own.
    #[default]
    Own,
    /// The host's.
    Host,
    /// Those of another container, by its id.
    Of(String),
}

/// An app or init container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerSpec {
    /// Whose it is.
    pub owner: Owner,
    /// Container's name in the pod.
    pub name: String,
    /// Counts up from 0 with each start.
    pub attempt: u32,
    /// Sandbox to join.
    pub sandbox_id: String,
    /// What runs the sandbox runs it too, be it what it may.
    pub like_sandbox: bool,
    /// Hash of what it is made of.
    pub hash: String,
    /// Image's id.
    pub image: String,
    /// Entrypoint; the image's if empty.
    pub command: Vec<String>,
    /// Arguments; the image's if both are empty.
    pub args: Vec<String>,
    /// Working directory; the image's if empty.
    pub working_dir: String,
    /// Variables in order.
    pub env: Vec<(String, String)>,
    /// Bind mounts.
    pub mounts: Vec<BindMount>,
    /// Mounts of volumes in memory.
    pub memory: Vec<MemoryMount>,
    /// Limits.
    pub limits: Limits,
    /// `uid[:gid]`; the image's if empty.
    pub user: String,
    /// Further groups.
    pub groups: Vec<String>,
    /// Everything allowed.
    pub privileged: bool,
    /// Root file system not writable.
    pub read_only: bool,
    /// Capabilities to add.
    pub cap_add: Vec<String>,
    /// Capabilities to drop.
    pub cap_drop: Vec<String>,
    /// `no-new-privileges`, seccomp and the like.
    pub security_options: Vec<String>,
    /// Nothing of `/proc` is hidden or read-only.
    pub all_of_proc: bool,
    /// Whose processes it sees.
    pub processes: Processes,
    /// Keeps its input open.
    pub stdin: bool,
    /// Closes its input after the first client.
    pub stdin_once: bool,
    /// On a terminal.
    pub tty: bool,
}

/// A sandbox that runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SandboxInfo {
    /// Container id.
    pub id: String,
    /// Its address, empty on the host's network.
    pub ip: String,
    /// Its address of IPv6, empty where it has none.
    pub ipv6: String,
}

/// What a container is doing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunState {
    /// Made, never started.
    Created,
    /// Runs.
    Running {
        /// Since when.
        started_at: Timestamp,
    },
    /// Does not run any more.
    Exited(Exit),
}

/// How a container ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    /// Exit code; 128 + signal for a signal.
    pub code: i32,
    /// The kernel killed it for want of memory.
    pub oom: bool,
    /// What the engine says of a process that could not be started.
    pub error: String,
    /// Since when it ran.
    pub started_at: Option<Timestamp>,
    /// When it ended.
    pub finished_at: Timestamp,
}

/// A container as the runtime sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// Container id.
    pub id: String,
    /// Whose it is.
    pub owner: Owner,
    /// Container's name in the pod, [`SANDBOX`] for the sandbox.
    pub name: String,
    /// How often it was started before.
    pub attempt: u32,
    /// What it does.
    pub state: RunState,
    /// Address, of a sandbox.
    pub ip: String,
    /// Its address of IPv6, empty where it has none.
    pub ipv6: String,
    /// Its image.
    pub image: ImageInfo,
    /// Hash of what it was made of, empty where that is not known.
    pub hash: String,
}

/// A container without its details, as a list shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Container id.
    pub id: String,
    /// Whose it is.
    pub owner: Owner,
    /// Container's name in the pod, [`SANDBOX`] for the sandbox.
    pub name: String,
    /// Whether it runs.
    pub running: bool,
}

/// What a running container has used up to now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Container id.
    pub id: String,
    /// Whether it is this node's: several may share an engine.
    pub own: bool,
    /// Whose it is.
    pub owner: Owner,
    /// Container's name in the pod, [`SANDBOX`] for the sandbox.
    pub name: String,
    /// CPU time in nanoseconds, ever since it runs.
    pub cpu_ns: u64,
    /// Memory in use, in bytes.
    pub memory_bytes: u64,
}

/// What a container has written to the engine's disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layer {
    /// uid of its pod.
    pub uid: String,
    /// Its name in the pod.
    pub container: String,
    /// What it changed of its image, and its log, in bytes.
    pub bytes: u64,
}

/// What the host has used up to now, and what it has left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HostCounters {
    /// CPU time in nanoseconds, ever since it runs.
    pub cpu_ns: u64,
    /// All its memory in bytes.
    pub memory_bytes: u64,
    /// Memory that can still be had, in bytes.
    pub memory_available_bytes: u64,
    /// Processes that the system can have.
    pub pids: u64,
    /// Processes that can still be started.
    pub pids_available: u64,
    /// The disk that holds pods' files.
    pub disk: DiskUsage,
    /// The disk that holds images and containers.
    pub image_disk: DiskUsage,
}

/// News of the runtime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuntimeEvent {
    /// A container of that pod ended or vanished.
    Changed {
        /// Pod's uid.
        uid: String,
        /// Container id.
        id: String,
    },
    /// Events may have been missed: list again.
    Relist,
}

/// Which log lines are wanted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogQuery {
    /// Go on with lines written later, until the container ends.
    pub follow: bool,
    /// Only the last lines.
    pub tail_lines: Option<u64>,
    /// Only what was written at or after this moment.
    pub since: Option<Timestamp>,
    /// A time before each line.
    pub timestamps: bool,
    /// The container is on a terminal.
    pub tty: bool,
}

/// Output of a container or process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Standard output, or a terminal's.
    Stdout(Bytes),
    /// Standard error.
    Stderr(Bytes),
}

/// A process to run in a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExecSpec {
    /// Program and arguments.
    pub command: Vec<String>,
    /// Its input is sent.
    pub stdin: bool,
    /// Its output is wanted.
    pub stdout: bool,
    /// Its errors are wanted.
    pub stderr: bool,
    /// On a terminal.
    pub tty: bool,
}

/// A process, or a container's main one, with its ends in our hands. Dropping `output` closes the connection.
pub struct Session {
    /// Names it for [`Runtime::resize`] and [`Runtime::exit_code`].
    pub id: SessionId,
    /// What it says; read only as fast as it is taken.
    pub output: BoxStream<'static, Result<Output, RuntimeError>>,
    /// What it is told; shutting it down is end of file.
    pub input: std::pin::Pin<Box<dyn AsyncWrite + Send>>,
}

/// A connection of bytes; shutting it down is end of file.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// Names a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionId {
    /// A process started in a container.
    Exec(String),
    /// A container's main process.
    Attach(String),
}

/// A container runtime. Every call is safe to repeat.
pub trait Runtime: Send + Sync + 'static {
    /// What it and the host are. Fails when the engine does not answer.
    fn facts(&self) -> BoxFuture<'_, Result<HostFacts, RuntimeError>>;
    /// Says that the engine answers.
    fn ping(&self) -> BoxFuture<'_, Result<(), RuntimeError>>;
    /// What every running container of a node on this engine has used.
    fn counters(&self) -> BoxFuture<'_, Result<Vec<Counters>, RuntimeError>>;
    /// What the host has used.
    fn host(&self) -> BoxFuture<'_, Result<HostCounters, RuntimeError>>;
    /// What every container of this node has written. Costs the engine more than other questions.
    fn written(&self) -> BoxFuture<'_, Result<Vec<Layer>, RuntimeError>>;
    /// Every container of this node.
    fn list(&self) -> BoxFuture<'_, Result<Vec<Listed>, RuntimeError>>;
    /// One container in full.
    fn inspect<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Observed, RuntimeError>>;
    /// News, for ever; begins with a [`RuntimeEvent::Relist`] once it listens.
    fn events(&self) -> BoxStream<'static, RuntimeEvent>;
    /// The image, if it is on this host.
    fn image<'a>(&'a self, reference: &'a str) -> BoxFuture<'a, Result<Option<ImageInfo>, RuntimeError>>;
    /// Fetches the image, as somebody where its registry wants to know.
    fn pull<'a>(&'a self, reference: &'a str, login: Option<&'a Login>) -> BoxFuture<'a, Result<ImageInfo, PullError>>;
    /// Every image on this host that has a name. None where the runtime keeps none.
    fn images(&self) -> BoxFuture<'_, Result<Vec<NamedImage>, RuntimeError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
    /// ids of the images that containers on this engine have, be they this node's or anybody's.
    fn images_in_use(&self) -> BoxFuture<'_, Result<BTreeSet<String>, RuntimeError>>;
    /// Removes a name of an image, and the image with its last one; refused while a container has it.
    fn remove_image<'a>(&'a self, reference: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>>;
    /// The network of the node's pods; it is made where it is not there. None where there are no networks to be had.
    fn pod_network<'a>(&'a self, _spec: &'a NetworkSpec) -> BoxFuture<'a, Result<Option<PodNetwork>, RuntimeError>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    /// Runs `kubus-nodeagent` as root in a container, with `arguments` followed by the mounted `directories`. A runtime without
    /// real containers does nothing.
    fn run_helper<'a>(
        &'a self,
        _arguments: Vec<String>,
        _directories: &'a [std::path::PathBuf],
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// Makes and starts a sandbox; one that is there already is taken.
    fn start_sandbox<'a>(&'a self, spec: &'a SandboxSpec) -> BoxFuture<'a, Result<SandboxInfo, RuntimeError>>;
    /// Makes and starts a container; one of the same attempt that was started already is taken, whatever became of it.
    fn start_container<'a>(&'a self, spec: &'a ContainerSpec) -> BoxFuture<'a, Result<Observed, StartError>>;
    /// The same with devices.
    fn start_container_with<'a>(
        &'a self,
        spec: &'a ContainerSpec,
        _devices: &'a Devices,
    ) -> BoxFuture<'a, Result<Observed, StartError>> {
        self.start_container(spec)
    }
    /// Creates or updates the cgroup that holds all containers of a pod.
    fn limit_pod<'a>(&'a self, _uid: &'a str, _limits: &'a Limits) -> BoxFuture<'a, Result<(), RuntimeError>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// Detailed counters of the node's running containers and of their pods.
    fn statistics(&self) -> BoxFuture<'_, Result<Vec<Statistics>, RuntimeError>> {
        Box::pin(async { Ok(self.counters().await?.into_iter().filter(|c| c.own).map(Statistics::from).collect()) })
    }
    /// Writes the files of the image with this id into an existing directory.
    fn unpack_image<'a>(
        &'a self,
        _id: &'a str,
        _directory: &'a std::path::Path,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// Changes the limits of a container that runs.
    fn resize_container<'a>(&'a self, id: &'a str, limits: &'a Limits) -> BoxFuture<'a, Result<(), RuntimeError>>;
    /// Sends a signal (`SIGTERM`, `SIGKILL`); one that does not run is fine.
    fn signal<'a>(&'a self, id: &'a str, signal: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>>;
    /// Kills and removes a container; one that is not there is fine.
    fn remove<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>>;
    /// Kills and removes every container of a pod, the sandbox last.
    fn remove_pod<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>>;
    /// Log lines of a container.
    fn logs(&self, id: &str, query: &LogQuery) -> BoxStream<'static, Result<Output, RuntimeError>>;
    /// Runs a process in a container.
    fn exec<'a>(&'a self, id: &'a str, spec: &'a ExecSpec) -> BoxFuture<'a, Result<Session, RuntimeError>>;
    /// Attaches to a container's main process.
    fn attach<'a>(&'a self, id: &'a str, spec: &'a ExecSpec) -> BoxFuture<'a, Result<Session, RuntimeError>>;
    /// Sets the size of a session's terminal.
    fn resize<'a>(&'a self, id: &'a SessionId, width: u16, height: u16) -> BoxFuture<'a, Result<(), RuntimeError>>;
    /// Exit code of a session whose output has ended. Every session is asked for it or abandoned, once.
    fn exit_code<'a>(&'a self, id: &'a SessionId) -> BoxFuture<'a, Result<Option<i32>, RuntimeError>>;
    /// Ends the process that a session started, whose client has left. A container's own process goes on.
    fn abandon<'a>(&'a self, id: &'a SessionId) -> BoxFuture<'a, Result<(), RuntimeError>>;
    /// Connects to a port in a pod's network, as seen from inside the pod where the runtime can get there.
    fn dial<'a>(&'a self, sandbox: &'a SandboxInfo, port: u16)
    -> BoxFuture<'a, Result<Box<dyn Connection>, DialError>>;
    /// Connects to an address of a pod, as everybody outside of it sees it.
    fn reach<'a>(
        &'a self,
        sandbox: &'a SandboxInfo,
        address: SocketAddr,
    ) -> BoxFuture<'a, io::Result<Box<dyn Connection>>>;
}
