//! The cgroups of a node and of its pods: `kubepods/<node>/pod<uid>`. Docker creates those of the containers below them.

use super::cgroup_files::ROOT;
use super::failure;
use crate::{Limits, RuntimeError};
use bollard::Docker;
use bollard::models::{SystemInfo, SystemInfoCgroupDriverEnum};
use kubus_proto::names::fnv32a;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Where `systemctl set-property --runtime` keeps a unit's settings.
const SYSTEMD_SETTINGS: &str = "/run/systemd/system.control";
/// Drop-ins here apply to new units without a reload, which would reset the cgroups of all containers on the host.
const SYSTEMD_UNITS: &str = "/run/systemd/system";
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(30);

/// The `kubepods` cgroup.
#[derive(Clone, Debug)]
pub struct Hierarchy(Cgroup);

/// A cgroup by the names of its ancestors and its own.
#[derive(Clone, Debug)]
pub struct Cgroup {
    names: Vec<String>,
    /// systemd owns the hierarchy, and the cgroup is a slice.
    is_slice: bool,
}

impl Hierarchy {
    /// The hierarchy below `root`, if this process may create cgroups for that daemon.
    pub fn of(info: &SystemInfo, root: &str) -> Option<Self> {
        let is_slice = match info.cgroup_driver? {
            SystemInfoCgroupDriverEnum::SYSTEMD => true,
            SystemInfoCgroupDriverEnum::CGROUPFS => false,
            _ => return None,
        };
        let is_rootless = info.security_options.iter().flatten().any(|option| option == "name=rootless");
        let names = root.split('/').filter(|name| !name.is_empty()).chain(["kubepods"]).map(str::to_owned).collect();
        (crate::host::can_mount() && !is_rootless).then_some(Self(Cgroup { names, is_slice }))
    }

    /// The cgroup of a node. Its name is hashed, since a slice's name has at most 255 characters.
    pub fn node(&self, cluster: &str, node: &str) -> Cgroup {
        self.0.child(format!("{}{:08x}", cluster_prefix(cluster), fnv32a(node.as_bytes())))
    }

    /// Leaves the pods to the agent when the host shuts down. By default systemd stops every slice at once, and signals
    /// its containers without their preStop hooks or their order.
    pub fn exempt_from_shutdown(&self) -> io::Result<()> {
        for name in self.drop_in_directories() {
            let directory = Path::new(SYSTEMD_UNITS).join(name);
            fs::create_dir_all(&directory)?;
            fs::write(directory.join("kubus.conf"), "[Unit]\nDefaultDependencies=no\n")?;
        }
        Ok(())
    }

    /// Those of its slice, of the ancestors, which would stop it, and of all descendants.
    fn drop_in_directories(&self) -> Vec<String> {
        let Self(top) = self;
        if !top.is_slice {
            return Vec::new();
        }
        let descendants = top.child(String::new());
        (1..=descendants.names.len()).map(|depth| format!("{}.d", descendants.slice(depth))).collect()
    }
}

fn cluster_prefix(cluster: &str) -> String {
    format!("{:08x}_", fnv32a(cluster.as_bytes()))
}

fn is_unified() -> bool {
    Path::new(ROOT).join("cgroup.controllers").exists()
}

/// The cgroup v2 weight for v1 shares, as Kubernetes converts it.
fn weight(shares: i64) -> i64 {
    1 + (shares - 2) * 9_999 / 262_142
}

impl Cgroup {
    fn child(&self, name: String) -> Self {
        Self { names: [&self.names[..], &[name]].concat(), is_slice: self.is_slice }
    }

    /// The cgroup of one of this node's pods.
    pub fn pod(&self, uid: &str) -> Self {
        self.child(format!("pod{uid}"))
    }

    fn slice(&self, depth: usize) -> String {
        let names: Vec<String> = self.names[..depth].iter().map(|name| name.replace('-', "_")).collect();
        format!("{}.slice", names.join("-"))
    }

    /// Its name for Docker and systemd.
    pub fn name(&self) -> String {
        if self.is_slice { self.slice(self.names.len()) } else { format!("/{}", self.path()) }
    }

    /// Its path in a mounted hierarchy.
    pub fn path(&self) -> String {
        let slices = || (1..=self.names.len()).map(|depth| self.slice(depth)).collect::<Vec<_>>().join("/");
        if self.is_slice { slices() } else { self.names.join("/") }
    }

    /// Whether it was told to freeze. A frozen ancestor does not count.
    pub fn is_frozen(&self) -> bool {
        let (controller, file) =
            if is_unified() { ("", "cgroup.freeze") } else { ("freezer", "freezer.self_freezing") };
        fs::read_to_string(Path::new(ROOT).join(controller).join(self.path()).join(file))
            .is_ok_and(|flag| flag == "1\n")
    }

    /// Creates the cgroup if necessary, and sets its limits.
    pub async fn limit(&self, limits: &Limits) -> Result<(), RuntimeError> {
        let result = if self.is_slice {
            systemctl(&["set-property", "--runtime", &self.name()], properties(limits)).await
        } else {
            let (group, limits) = (self.clone(), limits.clone());
            tokio::task::spawn_blocking(move || group.write(&limits)).await.map_err(io::Error::other).flatten()
        };
        result.map_err(|error| RuntimeError::Refused(format!("cannot configure the cgroup {}: {error}", self.name())))
    }

    fn write(&self, limits: &Limits) -> io::Result<()> {
        let is_unified = is_unified();
        if is_unified {
            let mut directory = PathBuf::from(ROOT);
            for name in &self.names {
                fs::write(directory.join("cgroup.subtree_control"), "+cpu +memory")?;
                directory.push(name);
                fs::create_dir_all(&directory)?;
            }
        }
        for (file, value) in files(limits, is_unified) {
            let controller = if is_unified { "" } else { file.split('.').next().unwrap_or_default() };
            let directory = Path::new(ROOT).join(controller).join(self.path());
            fs::create_dir_all(&directory)?;
            match fs::File::options().write(true).open(directory.join(file)) {
                // The kernel has no swap accounting.
                Err(error)
                    if error.kind() == ErrorKind::NotFound && (file.contains("swap") || file.contains("memsw")) => {}
                opened => io::Write::write_all(&mut opened?, value.as_bytes())?,
            }
        }
        Ok(())
    }

    /// Removes the cgroup with its empty descendants.
    pub async fn remove(&self) {
        let group = self.clone();
        if self.is_slice && systemctl(&["stop", &self.name()], Vec::new()).await.is_ok() {
            // `systemctl revert` would reload every unit.
            let prefix = self.name().trim_end_matches(".slice").to_owned();
            let all = fs::read_dir(SYSTEMD_SETTINGS).into_iter().flatten().flatten();
            all.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix))
                .for_each(|entry| drop(fs::remove_dir_all(entry.path())));
        }
        let _ = tokio::task::spawn_blocking(move || group.directories().for_each(|directory| remove_tree(&directory)))
            .await;
    }

    /// Its directory in each mounted hierarchy.
    fn directories(&self) -> impl Iterator<Item = PathBuf> {
        let mounts = if is_unified() { vec![PathBuf::from(ROOT)] } else { subdirectories(Path::new(ROOT)) };
        mounts.into_iter().map(|mount| mount.join(self.path()))
    }
}

fn subdirectories(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path()).collect()
}

/// The kernel refuses to remove a cgroup that has processes.
fn remove_tree(directory: &Path) {
    subdirectories(directory).iter().for_each(|child| remove_tree(child));
    let _ = fs::remove_dir(directory);
}

/// The files that set `limits`, with their contents.
fn files(limits: &Limits, is_unified: bool) -> Vec<(&'static str, String)> {
    let Limits { cpu_shares: shares, cpu_quota_us: quota, cpu_period_us: period, memory_bytes: memory, .. } = *limits;
    let rows = if is_unified {
        [
            ("cpu.weight", (shares > 0).then(|| weight(shares).to_string())),
            ("cpu.max", (quota > 0).then(|| format!("{quota} {period}"))),
            ("memory.max", Some(if memory > 0 { memory.to_string() } else { "max".to_owned() })),
            ("memory.swap.max", Some("0".to_owned())),
        ]
        .to_vec()
    } else {
        [
            ("cpu.shares", (shares > 0).then(|| shares.to_string())),
            ("cpu.cfs_quota_us", (quota > 0).then(|| quota.to_string())),
            // The limit with swap may never be below the one without.
            ("memory.memsw.limit_in_bytes", Some("-1".to_owned())),
            ("memory.limit_in_bytes", Some(if memory > 0 { memory } else { -1 }.to_string())),
            ("memory.memsw.limit_in_bytes", (memory > 0).then(|| memory.to_string())),
        ]
        .to_vec()
    };
    rows.into_iter().filter_map(|(file, value)| Some((file, value?))).collect()
}

/// The systemd properties that set `limits`.
fn properties(limits: &Limits) -> Vec<String> {
    let Limits { cpu_shares: shares, cpu_quota_us: quota, cpu_period_us: period, memory_bytes: memory, .. } = *limits;
    let rows = [
        (shares > 0).then(|| format!("CPUWeight={}", weight(shares))),
        (quota > 0).then(|| format!("CPUQuota={}%", (quota * 100 + period - 1) / period)),
        Some(if memory > 0 { format!("MemoryMax={memory}") } else { "MemoryMax=infinity".to_owned() }),
        // Unlike the swap limit of a container, this one survives a reload of systemd.
        Some("MemorySwapMax=0".to_owned()),
    ];
    rows.into_iter().flatten().collect()
}

async fn systemctl(command: &[&str], arguments: Vec<String>) -> io::Result<()> {
    crate::subprocess::run(tokio::process::Command::new("systemctl").args(command).args(arguments), SYSTEMCTL_TIMEOUT)
        .await
        .map(drop)
}

/// Removes the cgroups of a cluster's nodes, or of one of them, after their containers.
pub async fn purge(docker: &Docker, root: &str, cluster: &str, node: Option<&str>) -> Result<(), RuntimeError> {
    let info = docker.info().await.map_err(|error| failure("daemon", error))?;
    let Some(hierarchy) = Hierarchy::of(&info, root) else { return Ok(()) };
    if let Some(node) = node {
        hierarchy.node(cluster, node).remove().await;
        return Ok(());
    }
    let name = |directory: PathBuf| Some(directory.file_stem()?.to_str()?.rsplit('-').next()?.to_owned());
    let nodes: std::collections::BTreeSet<String> =
        hierarchy.0.directories().flat_map(|top| subdirectories(&top)).filter_map(name).collect();
    for name in nodes.into_iter().filter(|name| name.starts_with(&cluster_prefix(cluster))) {
        hierarchy.0.child(name).remove().await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slice_repeats_the_names_of_its_ancestors() {
        let group = |is_slice| Cgroup { names: vec!["kubepods".into(), "n".into()], is_slice }.pod("a-b");
        assert_eq!(group(false).name(), "/kubepods/n/poda-b");
        assert_eq!(group(true).name(), "kubepods-n-poda_b.slice");
        assert_eq!(group(true).path(), "kubepods.slice/kubepods-n.slice/kubepods-n-poda_b.slice");
    }

    #[test]
    fn drop_ins_cover_the_ancestors_and_descendants_of_a_slice() {
        let hierarchy = |is_slice| Hierarchy(Cgroup { names: vec!["a".into(), "kubepods".into()], is_slice });
        assert_eq!(hierarchy(true).drop_in_directories(), ["a.slice.d", "a-kubepods.slice.d", "a-kubepods-.slice.d"]);
        assert!(hierarchy(false).drop_in_directories().is_empty());
    }

    #[test]
    fn a_pod_without_limits_of_its_own_cannot_swap() {
        assert!(files(&Limits::default(), true).contains(&("memory.swap.max", "0".to_owned())));
        assert_eq!(properties(&Limits::default()), ["MemoryMax=infinity", "MemorySwapMax=0"]);
    }

    #[test]
    fn limits_translate_to_cgroup_v2_and_systemd() {
        let limits = Limits {
            cpu_shares: 1_024,
            cpu_quota_us: 1_500,
            cpu_period_us: 100_000,
            memory_bytes: 4_096,
            oom_score_adj: 0,
        };
        let written: Vec<String> =
            files(&limits, true).into_iter().map(|(file, value)| format!("{file}={value}")).collect();
        assert_eq!(written, ["cpu.weight=39", "cpu.max=1500 100000", "memory.max=4096", "memory.swap.max=0"]);
        assert_eq!(properties(&limits), ["CPUWeight=39", "CPUQuota=2%", "MemoryMax=4096", "MemorySwapMax=0"]);
    }
}
