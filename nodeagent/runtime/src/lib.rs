//! The container runtime interface of the node agent, with a Docker backend and a simulator.

// These macros panic when the log's disk is full or has failed.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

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
pub mod statistics;
pub mod subprocess;

pub use devices::{DeviceNode, Devices};
pub use disk_usage::disk_usage;
pub use docker::control_group::{ControlGroup, Tasks};
pub use login::Login;
pub use statistics::{Interface, Statistics};

/// Container labels that identify a container's pod, node and cluster.
pub mod label {
    /// Pod's name.
    pub const POD_NAME: &str = "io.kubernetes.pod.name";
    /// Pod's namespace.
    pub const POD_NAMESPACE: &str = "io.kubernetes.pod.namespace";
    /// Pod's uid.
    pub const POD_UID: &str = "io.kubernetes.pod.uid";
    /// Container's name in the pod, `POD` for the sandbox.
    pub const CONTAINER_NAME: &str = "io.kubernetes.container.name";
    /// Restart count of the container or sandbox.
    pub const RESTART_COUNT: &str = "annotation.io.kubernetes.container.restartCount";
    /// Hash of the container's definition. Older agents hashed the whole spec, under another label.
    pub const HASH: &str = "kubus.definition";
    /// Termination grace period in seconds, for a container whose pod is no longer known.
    pub const GRACE_PERIOD: &str = "annotation.io.kubernetes.pod.terminationGracePeriod";
    /// Cluster the container belongs to.
    pub const CLUSTER: &str = "kubus.cluster";
    /// Node the container belongs to; in development several share a Docker daemon.
    pub const NODE: &str = "kubus.node";
    /// On a sandbox: its node's data directory, for the cleanup after an agent that has died.
    pub const DATA_DIRECTORY: &str = "kubus.data-directory";
}

pub mod exec {
    /// The state of an exec session's process.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum ExecState {
        /// The runtime is still creating it, or has failed to.
        NotStarted,
        Running,
        Exited,
    }
}
pub mod limits {
    /// The least memory limit that Docker accepts.
    pub const MEMORY_MINIMUM_BYTES: i64 = 6 << 20;
}

/// The [`propagation`](crate::BindMount::propagation) of a recursively read-only mount, which must be private.
pub const RECURSIVE_READ_ONLY: &str = "rro";

/// The directory in a node's data directory that holds the volumes of the default StorageClass.
pub fn local_volumes(data_dir: &std::path::Path) -> std::path::PathBuf {
    data_dir.join("local-volumes")
}

/// The container name of a sandbox.
pub const SANDBOX: &str = "POD";

/// A runtime call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuntimeError {
    /// The daemon does not respond.
    #[error("cannot reach the Docker daemon: {0}")]
    Unreachable(String),
    /// There is no such container.
    #[error("No such container: {0}")]
    NotFound(String),
    /// The daemon rejected the request.
    #[error("Error response from daemon: {0}")]
    Refused(String),
    /// A subPath mount could not be prepared.
    #[error("failed to prepare subPath for volumeMount: {0}")]
    SubPath(String),
}

/// An image pull failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PullError {
    /// The registry is unreachable, so it is unknown whether it has the image.
    #[error("{0}")]
    RegistryUnreachable(String),
    /// The registry or the daemon rejected the pull.
    #[error("{0}")]
    Refused(String),
}

/// A container failed to start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// It could not be created; nothing is left behind.
    #[error("{0}")]
    Create(RuntimeError),
    /// It was created but its process failed to start; it remains as `id`.
    #[error("failed to start container {name:?}: {error}")]
    Start {
        /// Container's id.
        id: String,
        /// Container's name in the pod.
        name: String,
        /// The daemon's error.
        error: RuntimeError,
        /// Exit code that the daemon reports.
        exit_code: i32,
    },
}

/// A connection to a pod's port failed.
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
    /// Architecture as Kubernetes names it: `amd64`, `arm64`.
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
    /// `nginx@sha256:…`, if it came from a registry.
    pub digest: Option<String>,
    /// Name with tag as the runtime knows it.
    pub reference: String,
    /// Bytes.
    pub size: i64,
    /// Signal that stops a container; empty means `SIGTERM`.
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

/// What an image sets for its containers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageSettings {
    /// `USER`.
    pub user: String,
    /// The names of its variables.
    pub variables: Vec<String>,
    /// The TCP ports of `EXPOSE`, in ascending order.
    pub ports: Vec<u16>,
    /// The program of `ENTRYPOINT`.
    pub entrypoint: String,
    /// `WORKDIR`.
    pub working_directory: String,
}

/// An entry of the image list.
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

/// The pod that a container belongs to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owner {
    /// Pod's namespace.
    pub namespace: String,
    /// Pod's name.
    pub pod: String,
    /// Pod's uid.
    pub uid: String,
    /// Termination grace period in seconds.
    pub grace_seconds: i64,
}

/// The container that holds a pod's namespaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SandboxSpec {
    /// Its pod.
    pub owner: Owner,
    /// Counts up from 0 with each new sandbox of the pod.
    pub attempt: u32,
    /// The Docker runtime (RuntimeClass handler); empty for the default.
    pub handler: String,
    /// Host name of the pod.
    pub hostname: String,
    /// Domain the pod is in, empty for none.
    pub domain: String,
    /// Set the host name to the fully qualified name.
    pub qualified: bool,
    /// Use the host's network namespace.
    pub host_network: bool,
    /// Use the host's IPC namespace.
    pub host_ipc: bool,
    /// Ports to bind on the host.
    pub ports: Vec<HostPort>,
    /// `name:address` lines for `/etc/hosts`.
    pub extra_hosts: Vec<String>,
    /// Docker network to join; empty for the default bridge.
    pub network: String,
    /// Name servers; empty for the daemon's.
    pub dns_servers: Vec<String>,
    /// Search domains.
    pub dns_search: Vec<String>,
    /// Resolver options.
    pub dns_options: Vec<String>,
    /// Namespaced sysctls.
    pub sysctls: BTreeMap<String, String>,
    /// tmpfs volumes that it keeps mounted for the pod's containers.
    pub memory: Vec<MemoryVolume>,
}

/// The desired pod network of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkSpec {
    /// Pod CIDRs, at most one per IP family; none for a network that the cluster's nodes on this machine share.
    pub ranges: Vec<ipnet::IpNet>,
    /// MTU in bytes.
    pub mtu: u32,
}

/// The Docker network of one node's pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodNetwork {
    /// Its name.
    pub name: String,
    /// Its bridge interface on the Docker host.
    pub bridge: String,
}

/// A tmpfs volume that the containers of a pod share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryVolume {
    /// Name in the pod.
    pub name: String,
    /// Name of the Docker volume.
    pub id: String,
    /// Size limit in bytes; 0 for half of the host's memory.
    pub size_bytes: i64,
    /// The group that owns it and new files in it.
    pub group: Option<u32>,
}

/// A mount of a tmpfs volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryMount {
    /// The volume.
    pub volume: MemoryVolume,
    /// Path in the container.
    pub target: String,
    /// Not writable in the container.
    pub read_only: bool,
}

/// A bind mount of a host directory or file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindMount {
    /// Path on the host.
    pub source: String,
    /// The subPath; empty for the whole source. Untrusted: containers can replace its components with symlinks.
    pub part: String,
    /// Path in the container.
    pub target: String,
    /// Not writable in the container.
    pub read_only: bool,
    /// `rprivate`, `rslave`, `rshared`, or `rro` for a private mount that is recursively read-only.
    pub propagation: &'static str,
}

/// Limits of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Relative CPU weight; 0 for the daemon's default.
    pub cpu_shares: i64,
    /// CPU time per period in microseconds, 0 for no limit.
    pub cpu_quota_us: i64,
    /// Period in microseconds.
    pub cpu_period_us: i64,
    /// Bytes, 0 for no limit.
    pub memory_bytes: i64,
    /// OOM score adjustment, −1000…1000.
    pub oom_score_adj: i64,
}

/// The PID namespace of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Processes {
    /// Its own.
    #[default]
    Own,
    /// The host's.
    Host,
    /// That of the container with this id.
    Of(String),
}

/// An app or init container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerSpec {
    /// Its pod.
    pub owner: Owner,
    /// Container's name in the pod.
    pub name: String,
    /// Counts up from 0 with each start.
    pub attempt: u32,
    /// Sandbox to join.
    pub sandbox_id: String,
    /// Use the sandbox's Docker runtime instead of the default.
    pub like_sandbox: bool,
    /// Hash of its definition.
    pub hash: String,
    /// Image's id.
    pub image: String,
    /// Entrypoint; the image's if empty.
    pub command: Vec<String>,
    /// Arguments; the image's if both are empty.
    pub args: Vec<String>,
    /// Working directory; the image's if empty.
    pub working_dir: String,
    /// Environment variables in order.
    pub env: Vec<(String, String)>,
    /// Bind mounts.
    pub mounts: Vec<BindMount>,
    /// Mounts of tmpfs volumes.
    pub memory: Vec<MemoryMount>,
    /// Limits.
    pub limits: Limits,
    /// `uid[:gid]`; the image's if empty.
    pub user: String,
    /// Supplementary groups.
    pub groups: Vec<String>,
    /// Run privileged.
    pub privileged: bool,
    /// Mount the root file system read-only.
    pub read_only: bool,
    /// Capabilities to add.
    pub cap_add: Vec<String>,
    /// Capabilities to drop.
    pub cap_drop: Vec<String>,
    /// `no-new-privileges`, seccomp and the like.
    pub security_options: Vec<String>,
    /// No path in `/proc` is masked or read-only.
    pub all_of_proc: bool,
    /// Its PID namespace.
    pub processes: Processes,
    /// Keep stdin open.
    pub stdin: bool,
    /// Close stdin after the first attached client.
    pub stdin_once: bool,
    /// Allocate a TTY.
    pub tty: bool,
    /// Attach before the start, for [`Runtime::take_held_session`].
    pub holds_output: bool,
}

/// A running sandbox.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SandboxInfo {
    /// Container id.
    pub id: String,
    /// Its IPv4 address; empty on the host network.
    pub ip: String,
    /// Its IPv6 address; empty if it has none.
    pub ipv6: String,
}

/// The state of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunState {
    /// Created, never started.
    Created,
    /// Running.
    Running {
        /// Start time.
        started_at: Timestamp,
    },
    /// Exited.
    Exited(Exit),
}

/// How a container exited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    /// Exit code; 128 + signal for a signal.
    pub code: i32,
    /// It was OOM-killed.
    pub oom: bool,
    /// The daemon's error, if the process could not be started.
    pub error: String,
    /// Start time, if it ever ran.
    pub started_at: Option<Timestamp>,
    /// Exit time.
    pub finished_at: Timestamp,
}

/// Why a container that has exited may not have finished its work, whatever its exit code is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Interruption {
    /// A client of the runtime, which may be the node agent, sent it a stop signal.
    Signal,
    /// It was stopped together with its sandbox, as when the runtime or the host shuts down.
    Shutdown,
}

/// A container as the runtime sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// Container id.
    pub id: String,
    /// Its pod.
    pub owner: Owner,
    /// Container's name in the pod, [`SANDBOX`] for the sandbox.
    pub name: String,
    /// Restart count.
    pub attempt: u32,
    /// Its state.
    pub state: RunState,
    /// IPv4 address, for a sandbox.
    pub ip: String,
    /// Its IPv6 address; empty if it has none.
    pub ipv6: String,
    /// Its image.
    pub image: ImageInfo,
    /// Hash of its definition; empty if unknown.
    pub hash: String,
}

/// An entry of the container list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Container id.
    pub id: String,
    /// Its pod.
    pub owner: Owner,
    /// Container's name in the pod, [`SANDBOX`] for the sandbox.
    pub name: String,
    /// Whether it runs.
    pub running: bool,
}

/// Resource usage of a running container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Container id.
    pub id: String,
    /// Whether it belongs to this node; several may share a daemon.
    pub own: bool,
    /// Its pod.
    pub owner: Owner,
    /// Container's name in the pod, [`SANDBOX`] for the sandbox.
    pub name: String,
    /// Cumulative CPU time in nanoseconds.
    pub cpu_ns: u64,
    /// Memory in use, in bytes.
    pub memory_bytes: u64,
}

/// Disk usage of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layer {
    /// uid of its pod.
    pub uid: String,
    /// Its name in the pod.
    pub container: String,
    /// Size of its writable layer and its log, in bytes.
    pub bytes: u64,
}

/// Resource usage and capacity of the host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HostCounters {
    /// Cumulative CPU time in nanoseconds.
    pub cpu_ns: u64,
    /// Total memory in bytes.
    pub memory_bytes: u64,
    /// Available memory in bytes.
    pub memory_available_bytes: u64,
    /// The system's PID limit.
    pub pids: u64,
    /// Unused PIDs.
    pub pids_available: u64,
    /// The disk that holds pods' files.
    pub disk: DiskUsage,
    /// The disk that holds images and containers.
    pub image_disk: DiskUsage,
}

/// An event of the runtime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuntimeEvent {
    /// A container of that pod exited or was removed.
    Changed {
        /// Pod's uid.
        uid: String,
        /// Container id.
        id: String,
    },
    /// Events may have been missed: list again.
    Relist,
}

/// Selects log lines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogQuery {
    /// Keep streaming until the container exits.
    pub follow: bool,
    /// Only the last lines.
    pub tail_lines: Option<u64>,
    /// Only lines written at or after this time.
    pub since: Option<Timestamp>,
    /// Prefix each line with a timestamp.
    pub timestamps: bool,
    /// The container has a TTY.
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
    /// Command and arguments.
    pub command: Vec<String>,
    /// Attach stdin.
    pub stdin: bool,
    /// Attach stdout.
    pub stdout: bool,
    /// Attach stderr.
    pub stderr: bool,
    /// Allocate a TTY.
    pub tty: bool,
}

/// The streams of an exec or attach session. Dropping `output` closes the connection.
pub struct Session {
    /// Identifies it for [`Runtime::resize`] and [`Runtime::exit_code`].
    pub id: SessionId,
    /// The process's output, with backpressure.
    pub output: BoxStream<'static, Result<Output, RuntimeError>>,
    /// The process's stdin; shutting it down sends EOF.
    pub input: std::pin::Pin<Box<dyn AsyncWrite + Send>>,
}

/// A byte stream; shutting it down sends EOF.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// Identifies a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionId {
    /// A process started in a container.
    Exec(String),
    /// A container's main process.
    Attach(String),
}

/// A container runtime. Every call is idempotent.
pub trait Runtime: Send + Sync + 'static {
    /// Describes the runtime and its host. Fails if the daemon does not respond.
    fn facts(&self) -> BoxFuture<'_, Result<HostFacts, RuntimeError>>;
    /// Checks that the daemon responds, and that its work on containers does not hang.
    fn ping(&self) -> BoxFuture<'_, Result<(), RuntimeError>>;
    /// Resource usage of the running containers of every node on this daemon.
    fn counters(&self) -> BoxFuture<'_, Result<Vec<Counters>, RuntimeError>>;
    /// Resource usage of the host.
    fn host(&self) -> BoxFuture<'_, Result<HostCounters, RuntimeError>>;
    /// Disk usage of every container of this node, each with the bytes of it that are its log. This is expensive for the
    /// daemon.
    fn written(&self) -> BoxFuture<'_, Result<Vec<(Layer, u64)>, RuntimeError>>;
    /// Lists every container of this node.
    fn list(&self) -> BoxFuture<'_, Result<Vec<Listed>, RuntimeError>>;
    /// Inspects one container.
    fn inspect<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Observed, RuntimeError>>;
    /// What has interrupted a container that has exited. Its sandbox is part of the evidence, so ask before removing that.
    fn interruption<'a>(&'a self, _id: &'a str) -> BoxFuture<'a, Result<Option<Interruption>, RuntimeError>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    /// An endless stream of events. It starts with a [`RuntimeEvent::Relist`] once it is subscribed.
    fn events(&self) -> BoxStream<'static, RuntimeEvent>;
    /// The image, if it is on this host.
    fn image<'a>(&'a self, reference: &'a str) -> BoxFuture<'a, Result<Option<ImageInfo>, RuntimeError>>;
    /// The settings of the image with this id, if it is on this host and has any.
    fn image_settings<'a>(&'a self, _id: &'a str) -> BoxFuture<'a, Result<Option<ImageSettings>, RuntimeError>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    /// Pulls the image, with credentials if given.
    fn pull<'a>(&'a self, reference: &'a str, login: Option<&'a Login>) -> BoxFuture<'a, Result<ImageInfo, PullError>>;
    /// Pulls the image `source` without credentials, and leaves it under the name `reference` instead.
    fn pull_as<'a>(&'a self, source: &'a str, reference: &'a str) -> BoxFuture<'a, Result<ImageInfo, PullError>>;
    /// Asks the registry whether `login` may read the image. Needed by a runtime whose pull can succeed from its cache.
    fn confirm_access<'a>(
        &'a self,
        reference: &'a str,
        login: Option<&'a Login>,
    ) -> BoxFuture<'a, Result<(), PullError>>;
    /// Whether a container's log has as many files as are kept, so that a rotation may have deleted its start.
    fn is_log_full<'a>(&'a self, id: &'a str) -> BoxFuture<'a, bool>;
    /// Loads an archive in the format of `docker save`.
    fn load_image(&self, archive: BoxStream<'static, io::Result<Bytes>>) -> BoxFuture<'_, Result<(), RuntimeError>>;
    /// Every named image on this host. Empty for a runtime that stores none.
    fn images(&self) -> BoxFuture<'_, Result<Vec<NamedImage>, RuntimeError>>;
    /// Ids of the images that any container on this daemon uses, including containers of other nodes and users.
    fn images_in_use(&self) -> BoxFuture<'_, Result<BTreeSet<String>, RuntimeError>>;
    /// Removes an image's name, and the image with its last name. Fails while a container uses it.
    fn remove_image<'a>(&'a self, reference: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>>;
    /// Finds or creates the node's pod network. `None` if the runtime has no networks.
    fn pod_network<'a>(&'a self, spec: &'a NetworkSpec) -> BoxFuture<'a, Result<Option<PodNetwork>, RuntimeError>>;
    /// Runs `kubus-nodeagent` as root in a container, with `arguments` followed by the mounted `directories`. A runtime without
    /// real containers does nothing.
    fn run_helper<'a>(
        &'a self,
        arguments: Vec<String>,
        directories: &'a [std::path::PathBuf],
    ) -> BoxFuture<'a, Result<(), RuntimeError>>;
    /// Creates and starts a sandbox, or adopts the existing one.
    fn start_sandbox<'a>(&'a self, spec: &'a SandboxSpec) -> BoxFuture<'a, Result<SandboxInfo, RuntimeError>>;
    /// Creates and starts a container. If this attempt was already started, returns that container in whatever state it
    /// is. `created` receives the id of a new container before its first process exists.
    fn start_container<'a>(
        &'a self,
        spec: &'a ContainerSpec,
        devices: &'a Devices,
        created: &'a (dyn Fn(&str) + Sync),
    ) -> BoxFuture<'a, Result<Observed, StartError>>;
    /// Creates or updates the cgroup that holds all containers of a pod.
    fn limit_pod<'a>(&'a self, uid: &'a str, limits: &'a Limits) -> BoxFuture<'a, Result<(), RuntimeError>>;
    /// Whether a backup has frozen the pod's cgroup.
    fn is_pod_paused(&self, _uid: &str) -> bool {
        false
    }
    /// The cgroup of a pod or of one of its containers, if this process sees it.
    fn cgroup(&self, _uid: &str, _container: Option<&str>) -> Option<ControlGroup> {
        None
    }
    /// Detailed counters of the node's running containers and of their pods.
    fn statistics(&self) -> BoxFuture<'_, Result<Vec<Statistics>, RuntimeError>>;
    /// Whether it can make the mounts below a read-only mount read-only too.
    fn has_recursive_read_only(&self) -> bool;
    /// Writes the files of the image with this id into an existing directory.
    fn unpack_image<'a>(
        &'a self,
        id: &'a str,
        directory: &'a std::path::Path,
    ) -> BoxFuture<'a, Result<(), RuntimeError>>;
    /// The contents of `/etc/passwd` and `/etc/group` of the image with this id; `None` if images have no files.
    fn image_accounts<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<[String; 2]>, RuntimeError>>;
    /// Changes the limits of a running container.
    fn resize_container<'a>(&'a self, id: &'a str, limits: &'a Limits) -> BoxFuture<'a, Result<(), RuntimeError>>;
    /// Sends a signal (`SIGTERM`, `SIGKILL`). A container that is not running is not an error.
    fn signal<'a>(&'a self, id: &'a str, signal: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>>;
    /// Kills and removes a container. A missing container is not an error.
    fn remove<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>>;
    /// Kills and removes every container of a pod, the sandbox last.
    fn remove_pod<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>>;
    /// Log lines of a container.
    fn logs(&self, id: &str, query: &LogQuery) -> BoxStream<'static, Result<Output, RuntimeError>>;
    /// Runs a process in a container.
    fn exec<'a>(&'a self, id: &'a str, spec: &'a ExecSpec) -> BoxFuture<'a, Result<Session, RuntimeError>>;
    /// Attaches to a container's main process.
    fn attach<'a>(&'a self, id: &'a str, spec: &'a ExecSpec) -> BoxFuture<'a, Result<Session, RuntimeError>>;
    /// The session that has a container's output from its start, even after its exit. Only one caller gets it.
    fn take_held_session(&self, _id: &str) -> Option<Session> {
        None
    }
    /// Sets the size of a session's terminal.
    fn resize<'a>(&'a self, id: &'a SessionId, width: u16, height: u16) -> BoxFuture<'a, Result<(), RuntimeError>>;
    /// Exit code of a session whose output has ended. Call either this or [`abandon`](Self::abandon) once for every
    /// session.
    fn exit_code<'a>(&'a self, id: &'a SessionId) -> BoxFuture<'a, Result<Option<i32>, RuntimeError>>;
    /// How far the process of an exec session has come.
    fn exec_state<'a>(&'a self, id: &'a SessionId) -> BoxFuture<'a, Result<exec::ExecState, RuntimeError>>;
    /// Kills the process of an exec session. An attached main process keeps running.
    fn abandon<'a>(&'a self, id: &'a SessionId) -> BoxFuture<'a, Result<(), RuntimeError>>;
    /// Connects to a pod's port, from inside its network namespace if the runtime can enter it.
    fn dial<'a>(&'a self, sandbox: &'a SandboxInfo, port: u16)
    -> BoxFuture<'a, Result<Box<dyn Connection>, DialError>>;
    /// The addresses of a pod's listening TCP and UDP sockets.
    fn listening<'a>(&'a self, sandbox: &'a SandboxInfo) -> BoxFuture<'a, io::Result<[Vec<SocketAddr>; 2]>>;
    /// Connects to an address as the node's host network sees it.
    fn connect_from_node(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Connection>>>;
    /// Connects to a pod's IP address; unlike [`dial`](Self::dial), it does not reach servers on the pod's loopback.
    fn reach<'a>(
        &'a self,
        sandbox: &'a SandboxInfo,
        address: SocketAddr,
    ) -> BoxFuture<'a, io::Result<Box<dyn Connection>>>;
}
