//! Copies the containers' logs into the node's store, and to the kubelet's paths in the CRI format for log collectors.
//! <https://kubernetes.io/docs/concepts/cluster-administration/logging/#log-location-node>

mod copy;
mod file;
mod format;

use crate::directories::entries;
use crate::pod::context::Context;
use crate::pod::state::{ContainerState, PodState, Run, container};
use crate::telemetry::LazyLogStore;
use copy::LogCopy;
use kubus_telemetry::PodInfo;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// How long the removal of a container waits for the rest of its log.
const FINISH_TIMEOUT: Duration = Duration::from_secs(10);

/// The directory that holds `pods` and `containers`.
#[derive(Clone)]
pub struct PodLogs {
    directory: PathBuf,
    max_size: u64,
}

impl PodLogs {
    pub fn new(directory: &Path, max_size: u64) -> Self {
        Self { directory: directory.to_owned(), max_size }
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Removes a pod's files and their links.
    pub fn remove(&self, uid: &str) {
        let suffix = format!("_{uid}");
        for pod in entries(&self.directory.join("pods")).filter(|pod| pod.to_string_lossy().ends_with(&suffix)) {
            self.remove_links(|target| target.starts_with(&pod));
            let _ = fs::remove_dir_all(pod);
        }
    }

    fn remove_links(&self, is_stale: impl Fn(&Path) -> bool) {
        let stale = entries(&self.directory.join("containers"))
            .filter(|link| fs::read_link(link).is_ok_and(|target| is_stale(&target)));
        stale.for_each(|link| drop(fs::remove_file(link)));
    }

    /// Creates the directory and the link for a container's attempt, and removes those before the previous attempt.
    fn prepare(&self, state: &PodState, name: &str, attempt: u32, id: &str) -> std::io::Result<PathBuf> {
        let (pod, namespace) = (state.name(), state.pod.metadata.namespace.as_deref().unwrap_or_default());
        // Long pod names are cut, since a file name has at most 255 bytes.
        let short = |other_bytes: usize| &pod[..pod.floor_char_boundary(255usize.saturating_sub(other_bytes))];
        let uid = state.uid();
        let directory = self
            .directory
            .join("pods")
            .join(format!("{namespace}_{}_{uid}", short(namespace.len() + uid.len() + 2)))
            .join(name);
        let suffix = format!("_{namespace}_{name}-{id}.log");
        let link = self.directory.join("containers").join(format!("{}{suffix}", short(suffix.len())));
        let path = directory.join(format!("{attempt}.log"));
        fs::create_dir_all(&directory)?;
        fs::create_dir_all(self.directory.join("containers"))?;
        let number = |file: &Path| file.file_name()?.to_str()?.split('.').next()?.parse::<u32>().ok();
        for old in
            entries(&directory).filter(|file| number(file).is_some_and(|number| number.saturating_add(1) < attempt))
        {
            self.remove_links(|target| target == old);
            fs::remove_file(old)?;
        }
        if !link.is_symlink() {
            std::os::unix::fs::symlink(&path, link)?;
        }
        Ok(path)
    }
}

/// The tasks that copy the logs of one pod's containers.
#[derive(Default)]
pub struct LogCopies {
    /// By container id; `None` once the container is being removed.
    tasks: BTreeMap<String, Option<AbortOnDropHandle<()>>>,
    pod: watch::Sender<Arc<PodInfo>>,
    store: Option<Arc<LazyLogStore>>,
}

impl LogCopies {
    /// Starts to copy the log of each container that is new in `state`.
    pub fn follow(&mut self, context: &Context, state: &PodState) {
        let files = context.host.as_ref().map(|host| &host.logs);
        if files.is_none() && context.log_store.is_none() {
            return;
        }
        self.store.clone_from(&context.log_store);
        let is_current = |known: &PodInfo| {
            !known.uid.is_empty() && known.labels.iter().eq(state.pod.metadata.labels.iter().flatten())
        };
        if !is_current(&self.pod.borrow()) {
            self.pod.send_replace(Arc::new(PodInfo::of(&state.pod)));
        }
        for (index, one) in state.containers.iter().enumerate() {
            let current = one.id().filter(|_| matches!(one.run, Run::Running(_) | Run::Ended(_)));
            // The agent may have crashed before it had the end of the previous run.
            let previous = one.last.as_ref().map(|last| (last.id.as_str(), one.attempt.saturating_sub(1), None));
            for (id, attempt, files) in current.map(|id| (id, one.attempt, files)).into_iter().chain(previous) {
                if id.is_empty() || self.tasks.contains_key(id) {
                    continue;
                }
                let file = files.and_then(|files| {
                    let path = files.prepare(state, &one.name, attempt, id).inspect_err(|error| {
                        tracing::warn!(%error, pod = state.name(), "cannot create a log file for collectors");
                    });
                    Some((path.ok()?, files.max_size))
                });
                let copy = LogCopy {
                    runtime: context.runtime.clone(),
                    id: id.to_owned(),
                    tty: container(&state.pod, index).is_some_and(|container| container.tty == Some(true)),
                    container: one.name.clone(),
                    attempt,
                    pod: self.pod.subscribe(),
                    store: context.log_store.clone(),
                    file,
                };
                self.tasks.insert(id.to_owned(), Some(AbortOnDropHandle::new(tokio::spawn(copy.run()))));
            }
        }
    }

    /// Waits for the copy of one container, or of all, before Docker removes the log.
    pub fn finish(&mut self, id: Option<&str>) -> impl Future<Output = ()> + use<> {
        let selected = self.tasks.iter_mut().filter(|(own, _)| id.is_none_or(|id| id == *own));
        let (ids, tasks): (Vec<_>, Vec<_>) = selected.filter_map(|(id, task)| Some((id.clone(), task.take()?))).unzip();
        let store = self.store.clone();
        async move {
            if tokio::time::timeout(FINISH_TIMEOUT, futures::future::join_all(tasks)).await.is_err() {
                tracing::warn!("removing a container before its log is copied");
                let Some(store) = store else { return };
                // In a task, since a slow disk may be the cause.
                tokio::spawn(async move {
                    if let Err(error) = store.abandon(ids).await {
                        tracing::warn!(%error, "cannot record the gap in the stored log");
                    }
                });
            }
        }
    }

    /// Forgets the containers that `state` no longer has.
    pub fn prune(&mut self, state: &PodState) {
        let has = |one: &ContainerState, id: &str| {
            one.id() == Some(id) || one.last.as_ref().is_some_and(|last| last.id == id)
        };
        self.tasks.retain(|id, task| {
            task.as_ref().is_some_and(|task| !task.is_finished()) || state.containers.iter().any(|one| has(one, id))
        });
    }
}
