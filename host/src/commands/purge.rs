//! `kubus down --purge`: removes the files that Kubus created in a home, and no others.

use crate::commands::{down, node_data};
use crate::config::spec::ClusterSpec;
use crate::config::{clusters, disk, kubeconfig};
use crate::processes::{federation, handover, operations, stand_in};
use crate::security::credentials;
use crate::security::identity::{is_component, is_identity};
use crate::{Home, home, installation};
use kubus_client::backups;
use kubus_client::certificate::REVOKED_FILE;
use kubus_proto::join::SHARED_FILES;
use std::io::IsTerminal;

/// Exists while a purge is incomplete. What is left then must not be started.
pub const MARKER: &str = "purging";
const DIRECTORIES: [&str; 8] = ["data", "backups", "cache", "credentials", "logs", "nats", "pki", "run"];

/// Whether Kubus creates `name` in `directory` of a home.
fn is_ours(directory: &str, name: &str) -> bool {
    // A write that was interrupted leaves NAME.RANDOM.new.
    let name = name.strip_suffix(".new").and_then(|rest| rest.rsplit_once('.')).map_or(name, |(name, _)| name);
    let (stem, extension) = name.rsplit_once('.').unwrap_or((name, ""));
    let is_process = |name: &str| {
        is_component(name.split_once(handover::PREDECESSOR).map_or(name, |(name, _)| name))
            || ["supervisor", federation::PROCESS, operations::PROCESS, stand_in::NAME].contains(&name)
            || name.starts_with("nodeagent-")
    };
    match (directory, extension) {
        ("", "watermark") | ("nats", "conf") => is_component(stem),
        ("", "") if name == crate::cluster_settings::DIRECTORY => true,
        ("", "") if [home::OFFSITE_DIRECTORY, installation::host::DIRECTORY].contains(&name) => true,
        ("", _) => ["audit-policy.yaml", "kubeconfig", "supervisor", "supervisor.pause"].contains(&name),
        ("backups", "backup") if stem.starts_with("before-upgrade-") => true,
        ("backups", "backup") => stem.strip_prefix("recovered-").is_some_and(|time| time.parse::<u64>().is_ok()),
        ("backups", "") => name == "scheduled",
        ("cache", _) => name == "kinds.json",
        ("credentials", "json") => is_identity(stem),
        ("logs", _) => name.rsplit_once(".log").is_some_and(|(process, _)| {
            is_process(
                process.split_once("-audit").or(process.split_once("-access")).map_or(process, |(process, _)| process),
            )
        }),
        ("pki", "crt" | "key") if ["admin", "server"].contains(&stem) || is_component(stem) => true,
        ("pki", "pem") => [crate::config::oidc::CA_FILE, crate::config::acme::CA_FILE].contains(&name),
        ("pki", _) => {
            SHARED_FILES.contains(&name)
                || [REVOKED_FILE, crate::security::pki::REVOKED_KEYS_FILE, credentials::RENEWAL_TOKEN].contains(&name)
        }
        ("run", "pid" | "started" | "starting") => is_process(stem),
        ("run", "error" | "lock" | "upload") => ["manifests", "offsite", "upgrade", stand_in::NAME].contains(&stem),
        ("run", "handover") => is_component(stem),
        ("run", "") => ["boot", "lock", crate::processes::startup::FILE].contains(&name),
        _ => false,
    }
}

/// Whether an API server creates `name` in its data directory, which may be the root of a disk.
pub fn is_store_file(name: &str) -> bool {
    name == "store" || name == home::DAMAGED_MARKER || name.starts_with("store.")
}

/// On a terminal, asks before the nodes' data is deleted. Without one, `--purge` is the consent only if the whole cluster
/// ends with this host.
pub fn confirm(home: &Home) -> anyhow::Result<()> {
    if !has_terminal() {
        return check_unattended(&ClusterSpec::existing(home)?, home);
    }
    confirm_volumes(&node_data::list(home, None).unwrap_or_else(|error| vec![format!("unknown data: {error:#}")]))
}

fn has_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

fn check_unattended(spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    let outlives_host = spec.joined || spec.local().count() < spec.control_planes.len();
    if outlives_host { node_data::refuse_loss(home, None) } else { Ok(()) }
}

pub fn confirm_volumes(volumes: &[String]) -> anyhow::Result<()> {
    if volumes.is_empty() || !has_terminal() {
        return Ok(());
    }
    eprint!("This deletes the data of:\n  {}\nContinue? [y/N] ", volumes.join("\n  "));
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    anyhow::ensure!(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"), "cancelled; nothing was changed");
    Ok(())
}

/// Removes the cluster's files. `cluster.json` goes last, so the command can be repeated after a failure.
pub fn run(spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    let root = home.root();
    std::fs::File::create(root.join(MARKER))?;
    for name in home::names(&home.data(""))? {
        if let Some(node) = name.strip_prefix("nodeagent-") {
            down::remove_node_data(spec, home, node)?;
        } else if is_component(&name) {
            let (data, files) = (home.data(&name), home::names(&home.data(&name))?);
            files.iter().filter(|file| is_store_file(file)).try_for_each(|file| home::remove(&data.join(file)))?;
            _ = std::fs::remove_dir(data);
        }
    }
    kubeconfig::unmerge(spec)?;
    clusters::remove_node_directories(home)?;
    backups::list(&home.backups()).iter().try_for_each(|(_, file)| home::remove(file))?;
    for directory in DIRECTORIES.into_iter().chain([""]) {
        let path = root.join(directory);
        home::names(&path)?
            .iter()
            .filter(|name| is_ours(directory, name))
            .try_for_each(|name| home::remove(&path.join(name)))?;
        // Fails if other files remain.
        _ = std::fs::remove_dir(path);
    }
    [home.spec(), root.join(MARKER), root.join("lock")].iter().try_for_each(|file| home::remove(file))?;
    disk::forget(home)?;
    _ = std::fs::remove_dir(root);
    match home::names(root)?.join(", ").as_str() {
        "" => eprintln!("Removed {}", root.display()),
        kept => eprintln!("Removed the cluster from {}; other files remain: {kept}", root.display()),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::spec::ControlPlane;

    #[test]
    fn unattended_purge_of_one_of_several_hosts_keeps_its_claims() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().to_owned());
        let alone = crate::config::tests::spec_of("address: 10.0.0.1").expect("valid");
        let joined = ClusterSpec { joined: true, ..alone.clone() };
        let mut first = alone.clone();
        first.control_planes.push(ControlPlane::on_host(2, [10, 0, 0, 2].into()));
        check_unattended(&joined, &home).expect("it has no data");

        std::fs::create_dir_all(home.data("nodeagent-a").join("local-volumes/shop_data_1")).expect("created");
        check_unattended(&alone, &home).expect("the whole cluster is deleted");
        for spec in [joined, first] {
            let error = check_unattended(&spec, &home).expect_err("refused").to_string();
            assert!(error.contains("claim shop/data") && error.contains("--delete-data"), "{error}");
        }
    }
}
