//! Which of a node's pods have which PersistentVolumes. It is on the disk, so it outlasts a restart of the agent, and the
//! supervisor can read it. Each use is a link `pods/UID/in-use/VOLUME` to the volume's directory.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::{fs, io};

const DIRECTORY: &str = "in-use";

/// The open watches, by their volumes' directories. Its lock also orders the pods that ask for one volume.
static WATCHES: Mutex<Vec<(PathBuf, Weak<AtomicBool>)>> = Mutex::new(Vec::new());

fn watches() -> MutexGuard<'static, Vec<(PathBuf, Weak<AtomicBool>)>> {
    WATCHES.lock().unwrap_or_else(PoisonError::into_inner)
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Where the links in a directory lead.
fn targets(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    entries(directory).filter_map(|link| fs::read_link(link).ok())
}

/// Whether a pod that release 0.3 started, and so has no records, has a volume at a path that passes the test.
fn unrecorded(pod_dir: &Path, test: impl Fn(&Path) -> bool) -> bool {
    !pod_dir.join(DIRECTORY).exists() && targets(&pod_dir.join("volumes")).any(|used| test(&used) && used.exists())
}

/// The users of a node's volumes.
#[derive(Clone, Debug)]
pub struct Users {
    pods: PathBuf,
}

/// Tells whether a pod has had a volume since the watch began.
pub struct Watch(Arc<AtomicBool>);

impl Watch {
    /// Whether one has.
    pub fn has_been_used(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

impl Users {
    /// Those of the node with this data directory.
    pub fn new(data_dir: &Path) -> Self {
        Self { pods: data_dir.join("pods") }
    }

    /// Records that a pod has a volume, unless that `is_exclusive` and another pod has it. Returns whether the pod has it.
    pub fn enter(&self, uid: &str, volume: &str, directory: Option<&Path>, is_exclusive: bool) -> io::Result<bool> {
        let watches = watches();
        let has_volume = |pod_dir: PathBuf| pod_dir.join(DIRECTORY).join(volume).is_symlink();
        if has_volume(self.pods.join(uid)) {
            return Ok(true);
        }
        let has_had_it = |pod_dir: &Path| {
            unrecorded(pod_dir, |used| Some(used) == directory || used.iter().any(|name| name == volume))
        };
        let mut others = entries(&self.pods).filter(|pod_dir| !pod_dir.ends_with(uid));
        if is_exclusive && others.any(|pod_dir| has_had_it(&pod_dir) || has_volume(pod_dir)) {
            return Ok(false);
        }
        let affected = watches.iter().filter(|(watched, _)| Some(watched.as_path()) == directory);
        affected.filter_map(|(_, flag)| flag.upgrade()).for_each(|flag| flag.store(true, Ordering::SeqCst));
        let links = self.pods.join(uid).join(DIRECTORY);
        fs::create_dir_all(&links)?;
        std::os::unix::fs::symlink(directory.unwrap_or(".".as_ref()), links.join(volume)).map(|()| true)
    }

    /// Records that a pod's containers have exited for good.
    pub fn leave(&self, uid: &str) -> io::Result<()> {
        let links = self.pods.join(uid).join(DIRECTORY);
        // The empty directory marks a pod of release 0.3 as ended. It must not keep a full disk from being freed.
        let _ = fs::create_dir(&links);
        entries(&links).try_for_each(fs::remove_file)
    }

    /// Whether a pod has the local volume in `directory`. Its name decides, since links may lead to its parent.
    pub fn is_used(&self, directory: &Path) -> bool {
        !self.pods_using(directory).is_empty()
    }

    /// The uids of those pods.
    pub fn pods_using(&self, directory: &Path) -> BTreeSet<String> {
        let name = directory.file_name().unwrap_or_default().to_string_lossy();
        // The kubelet's path ends with the PersistentVolume's name, which has the same uid as the directory's.
        let is_it = |used: &Path| {
            let used = used.file_name().unwrap_or_default().to_string_lossy();
            used == name || used.strip_prefix("pvc-").is_some_and(|uid| name.ends_with(uid))
        };
        entries(&self.pods)
            .filter(|pod_dir| targets(&pod_dir.join(DIRECTORY)).any(|used| is_it(&used)) || unrecorded(pod_dir, is_it))
            .map(|pod_dir| pod_dir.file_name().unwrap_or_default().to_string_lossy().into_owned())
            .collect()
    }

    /// Starts to watch the local volume in `directory`. This works only in the agent's process.
    pub fn watch(&self, directory: &Path) -> Watch {
        let mut watches = watches();
        watches.retain(|(_, flag)| flag.strong_count() > 0);
        let flag = Arc::new(AtomicBool::new(self.is_used(directory)));
        watches.push((directory.to_owned(), Arc::downgrade(&flag)));
        Watch(flag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_of_an_earlier_release_counts_until_it_ends() {
        let data_dir = tempfile::tempdir().expect("a directory");
        let users = Users::new(data_dir.path());
        let mounted = data_dir.path().join("kubelet/pvc-1");
        let links = data_dir.path().join("pods/old/volumes");
        [&mounted, &links].into_iter().try_for_each(fs::create_dir_all).expect("created");
        std::os::unix::fs::symlink(&mounted, links.join("data")).expect("linked");
        let directory = Path::new("/local-volumes/shop_data_1");
        let enter = || users.enter("new", "pvc-1", Some(directory), true).expect("recorded");
        assert!(users.is_used(directory) && !enter());
        users.leave("old").expect("recorded");
        assert!(!users.is_used(directory) && enter());
    }

    #[test]
    fn an_exclusive_volume_has_one_pod_and_a_watch_notices_a_short_use() {
        let data_dir = tempfile::tempdir().expect("a directory");
        let users = Users::new(data_dir.path());
        let directory = data_dir.path().join("volume");
        let enter = |uid: &str| users.enter(uid, "pv", Some(&directory), true).expect("recorded");
        let watch = users.watch(&directory);
        assert!(!watch.has_been_used());
        assert_eq!([enter("first"), enter("second"), enter("first")], [true, false, true]);
        users.leave("first").expect("removed");
        assert!(watch.has_been_used() && !users.is_used(&directory));
        assert!(enter("second") && users.watch(&directory).has_been_used());
    }
}
