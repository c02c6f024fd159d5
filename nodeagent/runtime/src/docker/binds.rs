//! Chooses between Docker's two forms of a bind mount. Only a `Binds` string can relabel for SELinux, and before Docker 23
//! create a missing source. Only a `Mounts` entry can have a colon in a path, or leave the mounts below it writable.

use crate::{BindMount, ContainerSpec, RECURSIVE_READ_ONLY};
use bollard::ClientVersion;
use bollard::models::{HostConfig, Mount, MountBindOptions, MountBindOptionsPropagationEnum, MountType};
use std::path::Path;

/// From this API version on (Docker 25), read-only mounts are recursive unless they opt out.
const RECURSIVE_API: ClientVersion = ClientVersion { major_version: 1, minor_version: 44 };
/// The first Linux with `mount_setattr`.
const RECURSIVE_KERNEL: [u32; 2] = [5, 12];

/// Whether a daemon can make the mounts below a read-only mount read-only too.
pub(super) fn has_recursive_read_only(api: ClientVersion, kernel: &str) -> bool {
    let release: Vec<u32> = kernel.split(['.', '-']).map_while(|number| number.parse().ok()).collect();
    api >= RECURSIVE_API && release[..] >= RECURSIVE_KERNEL[..]
}

/// The `Mounts` entry. Its source must exist.
pub(super) fn entry(mount: &BindMount) -> Mount {
    let is_recursive = mount.propagation == RECURSIVE_READ_ONLY;
    let options = MountBindOptions {
        propagation: match mount.propagation {
            "rslave" => Some(MountBindOptionsPropagationEnum::RSLAVE),
            "rshared" => Some(MountBindOptionsPropagationEnum::RSHARED),
            // Private is the default. Docker refuses it by name for a source that contains its own data.
            _ => None,
        },
        read_only_non_recursive: (mount.read_only && !is_recursive).then_some(true),
        read_only_force_recursive: is_recursive.then_some(true),
        ..MountBindOptions::default()
    };
    Mount {
        typ: Some(MountType::BIND),
        source: Some(mount.source.clone()),
        target: Some(mount.target.clone()),
        read_only: Some(mount.read_only),
        bind_options: Some(options),
        ..Mount::default()
    }
}

/// What the choice depends on.
pub(super) struct Daemon<'a> {
    pub has_se_linux: bool,
    pub has_recursive_read_only: bool,
    /// The node's data directory.
    pub data_dir: &'a Path,
}

impl Daemon<'_> {
    /// Gives each bind mount in the request for `spec` its final form.
    pub fn complete(&self, spec: &ContainerSpec, host: &mut HostConfig) {
        let binds = host.binds.get_or_insert_default();
        host.mounts.get_or_insert_default().retain_mut(|entry| {
            let mount = spec.mounts.iter().find(|mount| entry.target.as_ref() == Some(&mount.target));
            let (Some(mount), Some(source), Some(options)) = (mount, &entry.source, &mut entry.bind_options) else {
                return true;
            };
            let Some(bind) = self.string(mount, source, &spec.owner.uid) else {
                options.create_mountpoint = (!self.must_exist(mount)).then_some(true);
                return true;
            };
            binds.push(bind);
            false
        });
    }

    /// The `Binds` string, if that is the better form. For a subPath, `source` is where it is staged.
    fn string(&self, mount: &BindMount, source: &str, uid: &str) -> Option<String> {
        let relabels = self.has_se_linux && self.is_relabelled(mount, uid);
        let needs_entry = self.must_exist(mount) || (mount.read_only && self.has_recursive_read_only);
        if source.contains(':') || mount.target.contains(':') || (needs_entry && !relabels) {
            return None;
        }
        let mut options = vec![if mount.read_only { "ro" } else { "rw" }];
        options.extend(relabels.then_some("z"));
        options.extend(["rslave", "rshared"].into_iter().filter(|name| *name == mount.propagation));
        Some(format!("{source}:{}:{}", mount.target, options.join(",")))
    }

    /// A lost claim, or a staged subPath that the daemon does not see, must be an error and not a new directory.
    fn must_exist(&self, mount: &BindMount) -> bool {
        !mount.part.is_empty() || self.is_claim(mount)
    }

    fn is_claim(&self, mount: &BindMount) -> bool {
        Path::new(&mount.source).parent() == Some(&crate::local_volumes(self.data_dir))
    }

    /// The pod's own directories and the default claims are relabelled, never a hostPath.
    fn is_relabelled(&self, mount: &BindMount, uid: &str) -> bool {
        let source = Path::new(&mount.source);
        // Only a source in the kubelet directory proves that the daemon sees this process's mounts.
        let is_visible = mount.part.is_empty() || !source.starts_with(self.data_dir);
        (self.is_claim(mount) || mount.source.contains(&format!("/pods/{uid}/"))) && is_visible
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The string of a mount at `target`, or the options of its entry.
    fn form(daemon: &Daemon<'_>, source: &str, part: &str, target: &str, mode: &'static str) -> String {
        let read_only = ["ro", RECURSIVE_READ_ONLY].contains(&mode);
        let (source, part, target) = (source.to_owned(), part.to_owned(), target.to_owned());
        let mount = BindMount { source, part, target, read_only, propagation: mode };
        let staged = if mount.part.is_empty() { mount.source.clone() } else { "/run/0".to_owned() };
        let mounts = Some(vec![entry(&BindMount { source: staged, ..mount.clone() })]);
        let mut spec = ContainerSpec { mounts: vec![mount], ..ContainerSpec::default() };
        spec.owner.uid = "u".to_owned();
        let mut host = HostConfig { mounts, ..HostConfig::default() };
        daemon.complete(&spec, &mut host);
        let entries = host.mounts.into_iter().flatten().filter_map(|entry| entry.bind_options).map(|options| {
            let flags = [
                (options.create_mountpoint, "create"),
                (options.read_only_non_recursive, "top"),
                (options.read_only_force_recursive, "recursive"),
            ];
            flags.into_iter().filter_map(|(flag, name)| flag.map(|_| name)).collect::<Vec<_>>().join(" ")
        });
        host.binds.into_iter().flatten().chain(entries).collect()
    }

    #[test]
    fn each_mount_gets_the_form_that_can_express_it() {
        let daemon = Daemon { has_se_linux: false, has_recursive_read_only: true, data_dir: Path::new("/data") };
        for (source, part, target, mode, expected) in [
            ("/a,b", "", "/v", "rprivate", "/a,b:/v:rw"),
            ("/a", "", "/v", "rslave", "/a:/v:rw,rslave"),
            ("/a:b", "", "/v", "rprivate", "create"),
            ("/a", "", "/v:ro", "rprivate", "create"),
            ("/a", "", "/v", "ro", "create top"),
            ("/a", "", "/v", RECURSIVE_READ_ONLY, "create recursive"),
            ("/a", "x", "/v", "ro", "top"),
            ("/data/local-volumes/c", "", "/v", "rprivate", ""),
        ] {
            assert_eq!(form(&daemon, source, part, target, mode), expected, "{source} {target} {mode}");
        }
    }

    #[test]
    fn claims_and_sub_paths_are_relabelled_but_no_host_path() {
        let daemon = Daemon { has_se_linux: true, has_recursive_read_only: true, data_dir: Path::new("/data") };
        for (source, part, mode, expected) in [
            ("/kubelet/pods/u/volumes/x/v", "", "ro", "/kubelet/pods/u/volumes/x/v:/v:ro,z"),
            ("/kubelet/pods/u/volumes/x/v", "x", "rprivate", "/run/0:/v:rw,z"),
            ("/data/local-volumes/c", "", "rshared", "/data/local-volumes/c:/v:rw,z,rshared"),
            ("/data/local-volumes", "", "rprivate", "/data/local-volumes:/v:rw"),
            ("/etc", "x", "ro", "top"),
        ] {
            assert_eq!(form(&daemon, source, part, "/v", mode), expected, "{source} {part}");
        }
    }

    #[test]
    fn recursive_read_only_needs_docker_25_and_linux_5_12() {
        let old = ClientVersion { major_version: 1, minor_version: 43 };
        assert!(has_recursive_read_only(RECURSIVE_API, "5.12.0-1-amd64") && !has_recursive_read_only(old, "6.1.0"));
        assert!(!has_recursive_read_only(RECURSIVE_API, "5.4.0") && !has_recursive_read_only(RECURSIVE_API, ""));
    }
}
