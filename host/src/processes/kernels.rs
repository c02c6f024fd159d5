//! Compares the installed kernels with the running one.

use std::path::Path;

pub const MODULES: &str = "/lib/modules";

/// Whether a reboot would start another kernel.
pub fn is_running_one_outdated() -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    is_outdated(Path::new(MODULES), release.trim())
}

/// A container or a kernel without modules has no directory at all.
fn is_outdated(modules: &Path, running: &str) -> bool {
    let is_removed = !modules.join(running).exists();
    modules.read_dir().into_iter().flatten().flatten().any(|entry| {
        // A removed package leaves the directory behind, with generated files only.
        let is_installed = entry.path().join("kernel").is_dir();
        is_removed || (is_installed && is_newer(&entry.file_name().to_string_lossy(), running))
    })
}

/// A host can have one version in several flavours, such as `-rpi-v8` and `-rpi-2712`, of which none is the newer.
fn is_newer(installed: &str, running: &str) -> bool {
    match (installed.rsplit_once('-'), running.rsplit_once('-')) {
        (Some((new, new_flavour)), Some((old, flavour))) if new_flavour == flavour => numbers(new) > numbers(old),
        _ => numbers(version(installed)) > numbers(version(running)),
    }
}

/// The part of a release before its first word.
fn version(release: &str) -> &str {
    release.split(|letter: char| !matches!(letter, '0'..='9' | '.' | '-')).next().unwrap_or_default()
}

fn numbers(text: &str) -> Vec<u64> {
    text.split(|letter: char| !letter.is_ascii_digit()).filter_map(|digits| digits.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_ordered_by_their_numbers_and_not_by_their_flavours() {
        for (old, new) in [
            ("6.1.0-9-amd64", "6.1.0-18-amd64"),
            ("6.1.0-18-cloud-amd64", "6.12.12+bpo-cloud-amd64"),
            ("6.12.57+deb13-amd64", "6.12.57+deb13+1-amd64"),
            ("6.8.0-45-generic", "6.8.0-100-generic"),
            ("6.11.4-301.fc41.x86_64", "6.11.10-300.fc41.x86_64"),
            ("5.14.0-427.13.1.el9_4.x86_64", "5.14.0-503.el9.x86_64"),
        ] {
            assert!(is_newer(new, old) && !is_newer(old, new) && !is_newer(old, old), "{old} {new}");
        }
        for (one, other) in [("6.6.51+rpt-rpi-v8", "6.6.51+rpt-rpi-2712"), ("6.1.0-18-amd64", "6.1.0-18-rt-amd64")] {
            assert!(!is_newer(one, other) && !is_newer(other, one), "{one} {other}");
        }
    }

    #[test]
    fn replaced_or_newer_kernel_needs_a_reboot() {
        let modules = tempfile::tempdir().expect("a directory");
        let create = |path| std::fs::create_dir_all(modules.path().join(path)).expect("created");
        assert!(!is_outdated(modules.path(), "6.1"));
        create("6.2/kernel");
        assert!(is_outdated(modules.path(), "6.1"));
        create("6.1/kernel");
        create("6.3");
        assert!(is_outdated(modules.path(), "6.1"));
        assert!(!is_outdated(modules.path(), "6.2"));
    }
}
