//! Normalizes a container's mount paths, and creates the mount points inside volumes of projected files. The runtime cannot:
//! it has already mounted the outer volume read-only.

use super::{has_files, host_directory, write};
use crate::pod::state::spec;
use crate::runtime::{BindMount, MemoryMount};
use k8s_openapi::api::core::v1::Pod;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path, PathBuf};

/// Files that Docker mounts into every container.
const RUNTIME_FILES: [&str; 3] = ["/etc/hosts", "/etc/hostname", "/etc/resolv.conf"];

/// A mount path as the runtime applies it: from the root, and without `.`, `..` or repeated slashes.
fn normalized(path: &str) -> String {
    let mut clean = PathBuf::from("/");
    for component in Path::new(path).components() {
        match component {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir => drop(clean.pop()),
            _ => {}
        }
    }
    clean.display().to_string()
}

/// Makes all mounts of one container ready for the runtime. Of several at one path, the last wins. Blocks.
pub fn arrange(pod: &Pod, pod_dir: &Path, binds: &mut Vec<BindMount>, memory: &mut [MemoryMount]) -> io::Result<()> {
    let targets = binds.iter_mut().map(|bind| &mut bind.target).chain(memory.iter_mut().map(|one| &mut one.target));
    targets.for_each(|target| *target = normalized(target));
    let mut seen = BTreeSet::new();
    binds.reverse();
    binds.retain(|bind| seen.insert(bind.target.clone()));
    binds.reverse();

    let mut all: BTreeMap<&Path, Inner<'_>> = RUNTIME_FILES.map(|file| (Path::new(file), Inner::File)).into();
    all.extend(memory.iter().map(|one| (Path::new(&one.target), Inner::Directory)));
    all.extend(binds.iter().map(|bind| (Path::new(&bind.target), Inner::Bind(bind))));
    let projected = spec(pod).volumes.iter().flatten().filter(|volume| has_files(volume));
    let projected: Vec<PathBuf> = projected.map(|volume| host_directory(pod_dir, &volume.name)).collect();
    for (target, inner) in &all {
        if let Some(Inner::Bind(outer)) = target.ancestors().skip(1).find_map(|parent| all.get(parent))
            && projected.iter().any(|volume| volume == Path::new(&outer.source))
            && let Ok(path) = target.strip_prefix(&outer.target)
        {
            write::mount_point(Path::new(&outer.source), path, inner.is_directory())?;
        }
    }
    Ok(())
}

/// What is mounted at a path.
enum Inner<'a> {
    File,
    Directory,
    Bind(&'a BindMount),
}

impl Inner<'_> {
    fn is_directory(&self) -> bool {
        match self {
            Self::File => false,
            Self::Directory => true,
            Self::Bind(bind) => {
                let mut source = PathBuf::from(&bind.source);
                source.extend(Path::new(&bind.part));
                // A missing source is created as a directory.
                source.is_dir() || !source.exists()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_paths_start_at_the_root_and_stay_below_it() {
        for (path, expected) in [("data", "/data"), ("./a//b/", "/a/b"), ("/a/b/../c", "/a/c"), ("../../x", "/x")] {
            assert_eq!(normalized(path), expected);
        }
    }
}
