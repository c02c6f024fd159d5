//! Copies of the containers' logs at the kubelet's paths and in the CRI format, where log collectors read them.
//! <https://kubernetes.io/docs/concepts/cluster-administration/logging/#log-location-node>

mod file;
mod format;

use crate::directories::entries;
use crate::pod::state::{PodState, Run, container};
use crate::runtime::{LogQuery, Runtime, RuntimeError};
use file::LogFile;
use futures::{FutureExt, StreamExt};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

/// Records are written once they have this size, or no more are ready.
const BATCH_LIMIT_BYTES: usize = 64 << 10;
/// The pause after Docker or the disk failed.
const RETRY: Duration = Duration::from_secs(5);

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

/// The tasks that copy the logs of one pod's containers, by container id.
#[derive(Default)]
pub struct LogCopies(BTreeMap<String, Option<AbortOnDropHandle<()>>>);

impl LogCopies {
    /// Starts to copy the log of each container that is new in `state`.
    pub fn follow(&mut self, logs: &PodLogs, runtime: &Arc<dyn Runtime>, state: &PodState) {
        let is_kept = |id: &str| {
            state
                .containers
                .iter()
                .any(|one| one.id() == Some(id) || one.last.as_ref().is_some_and(|last| last.id == id))
        };
        self.0.retain(|id, _| is_kept(id));
        for (index, one) in
            state.containers.iter().enumerate().filter(|(_, one)| matches!(one.run, Run::Running(_) | Run::Ended(_)))
        {
            let Some(id) = one.id().filter(|id| !self.0.contains_key(*id)) else { continue };
            let path = logs.prepare(state, &one.name, one.attempt, id);
            let path = path.inspect_err(
                |error| tracing::warn!(%error, pod = state.name(), "cannot create a log file for collectors"),
            );
            let tty = container(&state.pod, index).is_some_and(|container| container.tty == Some(true));
            let task = path
                .ok()
                .map(|path| tokio::spawn(keep_copying(runtime.clone(), id.to_owned(), tty, path, logs.max_size)));
            self.0.insert(id.to_owned(), task.map(AbortOnDropHandle::new));
        }
    }
}

async fn keep_copying(runtime: Arc<dyn Runtime>, id: String, tty: bool, path: PathBuf, max_size: u64) {
    let mut has_warned = false;
    // The directory goes with the pod.
    while path.parent().is_some_and(Path::exists) {
        match copy(runtime.as_ref(), &id, tty, &path, max_size).await {
            Ok(()) => return,
            Err(error) if !std::mem::replace(&mut has_warned, true) => {
                tracing::warn!(%error, file = %path.display(), "cannot copy a log; retrying")
            }
            Err(_) => {}
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Appends what follows the file's last line, until the container has exited.
async fn copy(runtime: &dyn Runtime, id: &str, tty: bool, path: &Path, max_size: u64) -> anyhow::Result<()> {
    let mut file = LogFile::open(path, max_size).await?;
    // Docker may end a followed log before its last lines, so one more pass reads the rest.
    for follow in [true, false] {
        let since = file.last_time().await?.map(|last| last + jiff::SignedDuration::from_nanos(1));
        let query = LogQuery { follow, since, timestamps: true, tty, tail_lines: None };
        let (mut entries, mut lines) = (runtime.logs(id, &query).fuse(), format::Lines::default());
        while let Some(first) = entries.next().await {
            let (mut records, mut next) = (Vec::new(), Some(first));
            while let Some(entry) = next.take() {
                match entry {
                    Ok(entry) => lines.push(entry, &mut records),
                    Err(RuntimeError::NotFound(_) | RuntimeError::Refused(_)) => break,
                    Err(error) => return Err(error.into()),
                }
                if records.len() < BATCH_LIMIT_BYTES {
                    next = entries.next().now_or_never().flatten();
                }
            }
            file.append(&records).await?;
        }
        file.append(&lines.finish()).await?;
    }
    // The stream also ends when Docker restarts, and with live-restore the container runs on.
    match runtime.inspect(id).await {
        Ok(found) if matches!(found.state, crate::runtime::RunState::Running { .. }) => {
            anyhow::bail!("the log ended before its container")
        }
        Ok(_) | Err(RuntimeError::NotFound(_)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
