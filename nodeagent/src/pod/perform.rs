//! Executes a pod's commands; each returns the resulting event.

mod limits;
mod removal;

pub(super) use limits::{limit_pod, resize};
pub(super) use removal::remove_container;
pub(crate) use removal::{tear_down_pod, tear_down_sandbox};

use super::accounts::Entry;
use super::container::{self, Start};
use super::context::Context;
use super::env::{self, Needs, Sources};
use super::message::{Event, Found, Record, StartFailure};
use super::state::{PodState, Role, Run, Sandbox, container as container_at, containers, spec, uid};
use super::user::Identities;
use super::volumes::{self, Claimed};
use super::{env_file, etc_hosts, hold, interruption, runtime_class, service_links, simulation, termination, user};
use crate::api::ApiFailure;
use crate::configs::{Config, Key};
use crate::image::login::Logins;
use crate::runtime::{
    BindMount, Devices, ImageInfo, Listed, MemoryMount, Observed, RunState, RuntimeError, SandboxInfo, SandboxSpec,
    StartError,
};
use crate::telemetry::PodRecords;
use k8s_openapi::api::core::v1::{Container, Pod, Service};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;

/// The longest that a terminating pod waits to be removed from its Services.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a static pod waits for its network rules, which are unknown without the API server.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

/// Looks up the objects that `needs` names in the namespace of `pod`. It requests no tokens.
pub(super) async fn sources(context: &Context, pod: &Pod, needs: Needs) -> Result<Sources, ApiFailure> {
    let namespace = pod.metadata.namespace.clone().unwrap_or_default();
    let key = |secret, name: &str| Key { secret, namespace: namespace.clone(), name: name.to_owned() };
    let mut sources = Sources::default();
    for name in needs.config_maps {
        if let Some(Config::Map(map)) = context.configs.read(&key(false, &name)).await?.as_deref() {
            sources.config_maps.insert(name, Some(map.clone()));
        }
    }
    for name in needs.secrets {
        if let Some(Config::Secret(secret)) = context.configs.read(&key(true, &name)).await?.as_deref() {
            sources.secrets.insert(name, Some(secret.clone()));
        }
    }
    for name in needs.claims {
        let claimed = match context.api.claim(&namespace, &name).await? {
            Some(claim) => {
                let volume = match volumes::bound(&claim) {
                    Some(volume) => context.api.volume(volume).await?,
                    None => None,
                };
                Some(Claimed { claim, volume })
            }
            None => None,
        };
        sources.claims.insert(name, claimed);
    }
    Ok(sources)
}

/// The Services that get environment variables in the containers of `pod`.
async fn services(context: &Context, pod: &Pod) -> Result<Vec<Service>, ApiFailure> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let is_told_more = namespace != service_links::API_NAMESPACE && spec(pod).enable_service_links != Some(false);
    let mut services = Vec::new();
    for namespace in [service_links::API_NAMESPACE].into_iter().chain(is_told_more.then_some(namespace)) {
        services.extend(match context.network.services(namespace) {
            Some(known) => known,
            None => context.api.services(namespace).await?,
        });
    }
    Ok(services)
}

pub(crate) fn pod_directory(context: &Context, pod: &Pod) -> PathBuf {
    volumes::pod_directory(&context.node.data_dir, uid(pod))
}

/// Runs something that blocks.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|e| e.to_string())?
}

/// Makes the sandbox.
pub async fn start_sandbox(context: &Context, pod: &Pod, attempt: u32) -> Event {
    if let Some(refusal) = container::refusal(pod) {
        return Event::SandboxStarted(Err(refusal));
    }
    let handler = match runtime_class::handler(context.api.as_ref(), pod).await {
        Ok(handler) => handler,
        Err(why) => return Event::SandboxStarted(Err(why)),
    };
    let mut spec = SandboxSpec { handler, ..container::sandbox(pod, attempt) };
    if volumes::Layout::of(&pod_directory(context, pod)).is_kubelet() {
        // The agent mounts them itself.
        spec.memory.clear();
    }
    // Static pods must start without the API, and so without a list of policies.
    let is_static = context.mirrors.is_static(uid(pod));
    let is_gated = !spec.host_network && !is_static;
    let required = match hold::admit(context, pod, attempt > 0).await {
        Ok(required) => required,
        Err(refusal) => return Event::SandboxStarted(Err(refusal.to_string())),
    };
    if is_gated && let Err(refusal) = context.network.admit(pod).await {
        return Event::SandboxStarted(Err(refusal.to_string()));
    }
    if let Err(error) = context.network.configure_sandbox(pod, &mut spec).await {
        return Event::SandboxStarted(Err(error.to_string()));
    }
    let Ok(permit) = context.starts.acquire().await else {
        return Event::SandboxStarted(Err("the agent is stopping".to_owned()));
    };
    let started = match limit_pod(context, pod).await {
        Ok(()) => context.runtime.start_sandbox(&spec).await.map_err(|e| e.to_string()),
        Err(error) => Err(error),
    };
    // The rest does not involve the Docker daemon and must not delay other starts.
    drop(permit);
    if let Ok(sandbox) = &started {
        let joining = context.network.join(pod, sandbox);
        let mut refusal = if spec.host_network {
            None
        } else if is_static {
            // A static pod runs without the API server, and gets its rules once they are known.
            let _ = tokio::time::timeout(JOIN_TIMEOUT, joining).await;
            None
        } else if joining.await < required {
            Some(hold::Refusal::NotLoaded.to_string())
        } else {
            // Loading this pod's rules may have failed.
            context.network.admit(pod).await.err().map(|refusal| refusal.to_string())
        };
        if refusal.is_none() {
            refusal = context.standbys.admit(pod).await.err().map(|refusal| refusal.to_string());
        }
        if let Some(refusal) = refusal {
            context.network.leave(uid(pod)).await;
            if let Err(error) = context.runtime.remove(&sandbox.id).await {
                tracing::warn!(%error, "cannot remove a sandbox without networking");
            }
            return Event::SandboxStarted(Err(refusal));
        }
    }
    Event::SandboxStarted(started)
}

/// Signals a container. In a deleted pod the first signal waits until Services no longer route to it, so that a server
/// that stops listening at once drops no requests.
pub async fn signal(context: &Context, pod: &Pod, id: &str, signal: &str, drained: &OnceCell<()>) -> Event {
    if signal != "SIGKILL" && pod.metadata.deletion_timestamp.is_some() {
        let grace_s = u64::try_from(pod.metadata.deletion_grace_period_seconds.unwrap_or_default()).unwrap_or_default();
        let limit = DRAIN_TIMEOUT.min(Duration::from_secs(grace_s) / 2);
        drained.get_or_init(|| context.network.drain(pod, limit)).await;
    }
    if let Err(error) = context.runtime.signal(id, signal).await {
        tracing::warn!(%id, %signal, %error, "cannot signal container");
    }
    Event::Tick
}

/// Finds or pulls the image of a container, whose last run had the image `previous`.
pub async fn fetch_image(context: &Context, pod: &Pod, index: usize, previous: Option<ImageInfo>) -> Event {
    let Some(container) = container_at(pod, index) else { return Event::Tick };
    let name = container.image.as_deref().unwrap_or_default();
    let logins = logins(context, pod).await;
    let field_path = field_path(pod, index, &container.name);
    let pulling = || {
        context.record(
            pod,
            Record {
                warning: false,
                reason: "Pulling",
                message: format!("Pulling image {name:?}"),
                field_path: field_path.clone(),
            },
        );
    };
    let policy = container.image_pull_policy.as_deref().unwrap_or_default();
    let result = context.images.fetch(name, policy, previous.as_ref(), &logins, pulling).await;
    Event::Image { index, name: name.to_owned(), result }
}

fn field_path(pod: &Pod, index: usize, name: &str) -> String {
    let role = containers(pod).nth(index).map_or(Role::Ephemeral, |(_, role)| role);
    format!("spec.{}{{{name}}}", role.list())
}

/// The credentials from the pod's `imagePullSecrets`.
pub(super) async fn logins(context: &Context, pod: &Pod) -> Logins {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let (mut logins, mut missing) = (Logins::default(), Vec::new());
    for reference in spec(pod).image_pull_secrets.iter().flatten() {
        let secret = context.api.secret(namespace, &reference.name).await;
        if !matches!(&secret, Ok(Some(secret)) if logins.add(secret)) {
            missing.push(reference.name.as_str());
        }
    }
    if !missing.is_empty() {
        let message = format!(
            "Unable to retrieve some image pull secrets ({}); attempting to pull the image may not succeed.",
            missing.join(", ")
        );
        let (reason, field_path) = ("FailedToRetrieveImagePullSecret", String::new());
        context.record(pod, Record { warning: true, reason, message, field_path });
    }
    logins
}

/// What a start of a container needs to know.
pub struct ContainerStart {
    /// Which container.
    pub index: usize,
    /// Counts up with each start.
    pub attempt: u32,
    /// Sandbox to join.
    pub sandbox: SandboxInfo,
    /// What it runs.
    pub image: ImageInfo,
    /// Container whose processes it is to see.
    pub processes_of: Option<String>,
}

/// Makes and starts a container.
pub(crate) async fn create_and_start(
    context: &Context,
    identities: &Identities,
    records: &Arc<PodRecords>,
    pod: &Arc<Pod>,
    start: ContainerStart,
) -> Event {
    let index = start.index;
    Event::Started { index, result: try_start(context, identities, records, pod, start).await }
}

async fn try_start(
    context: &Context,
    identities: &Identities,
    records: &Arc<PodRecords>,
    pod: &Arc<Pod>,
    start: ContainerStart,
) -> Result<Box<Found>, StartFailure> {
    let config = |message: String| StartFailure::Create { reason: "CreateContainerConfigError", message };
    let create = |message: String| StartFailure::Create { reason: "CreateContainerError", message };
    let Some(container) = container_at(pod, start.index) else {
        return Err(config("the pod has no such container any more".to_owned()));
    };
    let container = container.as_ref();
    if let Some(refusal) = user::refusal(pod, container, &start.image) {
        return Err(config(refusal));
    }
    let seccomp = context.policy.seccomp.profile(&context.node.data_dir, pod, container).await;
    let seccomp = seccomp.map_err(|error| create(error.to_string()))?;
    let mut sources = sources(context, pod, env::needs(container)).await.map_err(|e| config(e.to_string()))?;
    sources.services = match services(context, pod).await {
        // Static pods also run without the API server.
        Err(ApiFailure::Unavailable(_)) if context.mirrors.is_static(uid(pod)) => Vec::new(),
        found => found.map_err(|e| config(e.to_string()))?,
    };
    let downward = context.downward_values(&start.sandbox);
    let inlined = env_file::inline(pod, container, pod_directory(context, pod)).await.map_err(config)?;
    let env = env::resolve(pod, &inlined, &sources, &downward).map_err(|e| config(e.to_string()))?;
    if let Some(name) = env::binary_variable(&env, &sources) {
        return Err(create(format!("variable {name} contains invalid UTF-8; mount its Secret as a volume instead")));
    }
    volumes::setup::set_up_late(context, pod, container).await.map_err(|e| config(e.to_string()))?;
    let (mounts, memory) = {
        let has_recursive = context.runtime.has_recursive_read_only();
        let (pod, container, env) = (pod.clone(), container.clone(), env.clone());
        let (directory, attempt, addresses) = (pod_directory(context, &pod), start.attempt, downward.pod_ips.clone());
        let prepare = move || {
            let (mut mounts, mut memory) = mounts(&pod, &container, &directory, &env, attempt, has_recursive)?;
            let hosts = etc_hosts::mount(&pod, &container, &directory, &addresses);
            mounts.extend(hosts.map_err(|error| format!("cannot write the pod's /etc/hosts: {error}"))?);
            volumes::arrange_mounts(&pod, &directory, &mut mounts, &mut memory)
                .map_err(|error| format!("cannot create a mount point inside a volume: {error}"))?;
            Ok((mounts, memory))
        };
        blocking(prepare).await.map_err(config)?
    };
    let inputs = Start {
        pod,
        container,
        attempt: start.attempt,
        sandbox_id: &start.sandbox.id,
        image: &start.image,
        env,
        mounts,
        memory,
        seccomp,
        processes_of: start.processes_of,
    };
    let mut spec = container::build(inputs, context.memory_capacity_bytes);
    if context.is_simulated && simulation::is_task(pod, start.index) {
        spec.command = simulation::task_command(&spec.command, &spec.args);
        spec.args.clear();
    }
    let name = user::account_name(pod, container, &start.image);
    let account = context.accounts.find(context.runtime.as_ref(), &start.image.id, &name).await;
    match account.map_err(|error| create(error.to_string()))? {
        Entry::Found(account) => {
            let identity = user::identity(pod, container, account);
            user::assign(&identity, &mut spec);
            identities.set(&container.name, identity);
        }
        Entry::Missing => return Err(create(format!("the image's /etc/passwd has no user {name:?}; set runAsUser"))),
        Entry::Unknown => {}
    }
    let mut devices = match &context.host {
        Some(host) => host.devices.allocate(pod, container, &mut spec).await.map_err(config)?,
        None => Devices::default(),
    };
    if container.volume_devices.is_some() {
        let directory = pod_directory(context, pod);
        let pod = pod.clone();
        let container = container.clone();
        let attach = move || volumes::devices(&pod, &container, &directory).map_err(|error| error.to_string());
        devices.nodes.extend(blocking(attach).await.map_err(config)?);
    }
    let Ok(_permit) = context.starts.acquire().await else {
        return Err(config("the agent is stopping".to_owned()));
    };
    if pod.metadata.generation > Some(1) {
        limits::make_room(context, pod).await;
    }
    let trace = records.prepare_start(start.index, &spec).await;
    let created = move |id: &str| trace.iter().for_each(|trace| trace.attach(id));
    match context.runtime.start_container(&spec, &devices, &created).await {
        Ok(observed) => {
            if let RunState::Exited(exit) = &observed.state {
                records.note_early_exit(start.index, &observed.id, exit).await;
            }
            Ok(Box::new(found(context, pod, Observed { image: start.image, ..observed }).await))
        }
        Err(StartError::Create(error @ RuntimeError::SubPath(_))) => Err(config(error.to_string())),
        Err(StartError::Create(error)) => Err(create(error.to_string())),
        Err(error @ StartError::Start { .. }) => {
            let message = error.to_string();
            let StartError::Start { id, exit_code, .. } = error else { return Err(config(message)) };
            Err(StartFailure::Run { id, exit_code, message })
        }
    }
}

/// The container's volumes and the file for its termination message.
fn mounts(
    pod: &Pod,
    container: &Container,
    directory: &Path,
    env: &[(String, String)],
    attempt: u32,
    has_recursive: bool,
) -> Result<(Vec<BindMount>, Vec<MemoryMount>), String> {
    use std::os::unix::fs::PermissionsExt;
    let (mut mounts, memory) =
        volumes::mounts(pod, container, directory, env, has_recursive).map_err(|e| e.to_string())?;
    if let Some(target) = container.termination_message_path.as_ref().filter(|p| !p.is_empty()) {
        let log = volumes::termination_log(directory, &container.name, attempt);
        let make = || {
            if let Some(parent) = log.parent() {
                std::fs::create_dir_all(parent)?;
            }
            std::fs::File::create(&log)?.set_permissions(std::fs::Permissions::from_mode(0o666))
        };
        make().map_err(|e| format!("cannot create the termination log: {e}"))?;
        mounts.push(BindMount {
            source: log.display().to_string(),
            part: String::new(),
            target: target.clone(),
            read_only: false,
            propagation: "rprivate",
        });
    }
    Ok((mounts, memory))
}

/// `observed` with its termination message and its interruption, if it ended.
pub async fn found(context: &Context, pod: &Pod, observed: Observed) -> Found {
    let message = termination::message(context, pod, &observed).await;
    let interruption = interruption::find(context, pod, &observed).await;
    Found { observed, message, interruption }
}

/// Inspects a container after a runtime event.
pub async fn look(context: &Context, pod: &Pod, id: &str, sandbox: bool) -> Event {
    let result = context.runtime.inspect(id).await;
    match result {
        Ok(Observed { state: RunState::Running { .. } | RunState::Created, .. }) => Event::Tick,
        Ok(_) if sandbox => Event::SandboxEnded { id: id.to_owned() },
        Ok(observed) => {
            let Found { observed, message, interruption } = found(context, pod, observed).await;
            match observed.state {
                RunState::Exited(exit) => Event::Ended { id: id.to_owned(), exit, message, interruption },
                RunState::Created | RunState::Running { .. } => Event::Tick,
            }
        }
        Err(RuntimeError::NotFound(_)) if sandbox => Event::SandboxEnded { id: id.to_owned() },
        Err(RuntimeError::NotFound(_)) => Event::Lost { id: id.to_owned() },
        // The next list finds out.
        Err(RuntimeError::Unreachable(_) | RuntimeError::Refused(_) | RuntimeError::SubPath(_)) => Event::Tick,
    }
}

/// Containers that the state has as running but `listed` does not, and whether each is the sandbox.
pub fn doubtful(state: &PodState, listed: &[Listed]) -> Vec<(String, bool)> {
    let runs = |id: &str| listed.iter().any(|l| l.id == id && l.running);
    let containers = state.containers.iter().filter_map(|c| match &c.run {
        Run::Running(running) if !runs(&running.id) => Some((running.id.clone(), false)),
        Run::Running(_) | Run::Idle | Run::Starting | Run::Ended(_) => None,
    });
    let sandbox = match &state.sandbox {
        Sandbox::Ready(SandboxInfo { id, .. }) if !runs(id) => Some((id.clone(), true)),
        _ => None,
    };
    containers.chain(sandbox).collect()
}
