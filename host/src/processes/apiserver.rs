//! The API server processes: their arguments, and encryption key rotation by rolling restart.

use crate::config::settings::BuiltIn;
use crate::config::spec::ClusterSpec;
use crate::home::{Home, write_private};
use crate::processes::gateway;
use crate::processes::process::{self, Process, binary_path};
use crate::security::{encryption, pki};
use crate::{connection, progress};
use anyhow::bail;
use encryption::Step;
use kubus_client::Bus;
use kubus_proto::network::SERVICE_IPV6_RANGE;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The audit policy of a new cluster.
const AUDIT_POLICY: &str = include_str!("audit-policy.yaml");
/// Grace period for an API server to exit.
const STOP_GRACE: Duration = Duration::from_secs(10);
/// Timeout for a restarted API server to catch up with the leader.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The slowest expected rate at which a starting API server reads its store, in bytes per second.
const LOAD_RATE: u64 = 20 << 20;
/// Timeout of one metrics request.
const METRICS_TIMEOUT: Duration = Duration::from_secs(1);
/// Largest lag, in revisions, that counts as caught up.
const LAG_LIMIT: u64 = 100;
/// Polling interval.
const POLL: Duration = Duration::from_millis(25);

/// Creates the encryption configuration and the audit policy if they are missing.
pub fn ensure_files(home: &Home) -> anyhow::Result<()> {
    encryption::ensure(home)?;
    if !home.audit_policy().exists() {
        write_private(&home.audit_policy(), AUDIT_POLICY.as_bytes())?;
    }
    Ok(())
}

/// The process of API server `id`.
pub fn process(spec: &ClusterSpec, home: &Home, id: u64) -> Process {
    let text = |path: std::path::PathBuf| path.display().to_string();
    let name = format!("apiserver-{id}");
    let arguments = [
        ("--credentials", text(home.credentials(&name))),
        ("--id", id.to_string()),
        ("--data-dir", text(home.data(&name))),
        ("--watermark", text(home.watermark(id))),
        ("--backup-dir", text(home.backups())),
        ("--backup-interval", format!("{}s", spec.settings.backup_interval_s)),
        ("--backup-retention", spec.settings.backup_retention.to_string()),
        ("--credential-lifetime", format!("{}s", spec.settings.credential_lifetime_s)),
        ("--epoch", spec.epoch.to_string()),
        ("--bus-authority", text(pki::operator_file(home))),
        ("--service-account-key", text(home.pki("service-account.key"))),
        ("--encryption-provider-config", text(encryption::file(home))),
        ("--audit-policy-file", text(home.audit_policy())),
        ("--audit-log-path", text(home.log(&format!("{name}-audit")))),
    ];
    let initial_members = spec.initial_members().filter(|_| !spec.learners.contains(&id)).map(|ids| ("--members", ids));
    let restore = spec.restore.as_ref().map(|file| ("--restore", file.display().to_string()));
    let ipv6 = spec.is_dual_stack.then(|| ("--service-ipv6-cidr", SERVICE_IPV6_RANGE.to_owned()));
    let ipv4 = spec.network.service_cidr.map(|cidr| ("--service-cidr", cidr.to_string()));
    let age = spec.settings.history_retention_s.map(|seconds| ("--history-retention", format!("{seconds}s")));
    let holds = spec.settings.backup_holds.iter().map(|hold| ("--backup-hold", hold.to_string()));
    let size = spec.settings.history_bytes.map(|bytes| ("--history-size", bytes.to_string()));
    let quota = spec.settings.store_quota_bytes.map(|bytes| ("--store-quota", bytes.to_string()));
    let peers = spec.peer_port().into_iter().flat_map(|port| {
        [
            ("--peer-listen", SocketAddr::new(spec.listen_address(), port).to_string()),
            ("--peer-certificate", text(home.pki("server.crt"))),
            ("--peer-key", text(home.pki("server.key"))),
        ]
    });
    let peers = peers.chain(spec.public_address.map(|address| ("--peer-advertise", address.to_string())));
    let arguments = arguments.into_iter().chain(peers).chain(age).chain(size).chain(quota).chain(holds);
    let arguments = arguments.chain(ipv4).chain(initial_members).chain(restore).chain(ipv6);
    let arguments = arguments.flat_map(|(flag, value)| [flag.to_owned(), value]);
    let arguments = arguments
        .chain(spec.settings.if_disabled(BuiltIn::Ingress, "--disable-ingress"))
        .chain(spec.settings.if_disabled(BuiltIn::LocalStorage, "--disable-local-storage"))
        .chain(spec.settings.if_disabled(BuiltIn::Metrics, "--disable-metrics"));
    let arguments = arguments.chain(spec.settings.oidc.iter().flat_map(|oidc| oidc.arguments(home)));
    let arguments = arguments.chain(gateway::embedded_arguments(spec, home, id)).collect();
    Process { name, program: binary_path("kubus-apiserver"), arguments }
}

/// Rotates the encryption key. The API servers restart one at a time, so a replicated cluster stays available.
pub async fn rotate_encryption_key(spec: &ClusterSpec, home: &Home, bus: &Bus) -> anyhow::Result<()> {
    if !spec.is_on_one_machine() {
        bail!(
            "--rotate-encryption-key: each host of a multi-host cluster has its own key file; edit {} on every control plane",
            encryption::file(home).display()
        );
    }
    let progress = progress::step("Rotating the encryption key");
    for step in [Step::Add, Step::Promote] {
        encryption::apply(step, home)?;
        for id in spec.local().map(|one| one.id) {
            let process = process(spec, home, id);
            progress.update(&format!("restarting {}", process.name));
            process::stop(home, std::slice::from_ref(&process.name), STOP_GRACE)?;
            process::start(home, &process)?;
            wait_for(home, bus, id).await?;
        }
    }
    progress.done(
        "Secrets are encrypted with a new key. Old keys are kept for earlier backups; copy pki/encryption.yaml again",
    );
    Ok(())
}

/// Waits until every API server of this host has opened its store.
pub async fn wait_for_all(spec: &ClusterSpec, home: &Home, bus: &Bus) -> anyhow::Result<()> {
    for one in spec.local() {
        wait_for(home, bus, one.id).await?;
    }
    Ok(())
}

/// The time that API server `id` may need to load its store, in addition to the usual timeouts.
pub fn load_time(home: &Home, id: u64) -> Duration {
    let entries = |directory: std::path::PathBuf| std::fs::read_dir(directory).into_iter().flatten().flatten();
    let files = entries(home.data(&format!("apiserver-{id}"))).flat_map(|store| entries(store.path()));
    Duration::from_secs(files.filter_map(|file| Some(file.metadata().ok()?.len())).sum::<u64>() / LOAD_RATE)
}

/// Waits until an API server responds and has caught up with a leader.
pub async fn wait_for(home: &Home, bus: &Bus, id: u64) -> anyhow::Result<()> {
    let timeout = START_TIMEOUT + load_time(home, id);
    let (name, deadline) = (format!("apiserver-{id}"), Instant::now() + timeout);
    while Instant::now() < deadline {
        process::check(home, &name)?;
        // Metrics are the only request that can address one specific process.
        if tokio::time::timeout(METRICS_TIMEOUT, kubus_client::metrics::of(bus, &name))
            .await
            .is_ok_and(|text| matches!(text, Ok(Some(_))))
            && is_caught_up(bus, id).await
        {
            return Ok(());
        }
        tokio::time::sleep(POLL).await;
    }
    bail!("{name} did not become ready within {} s; see {}", timeout.as_secs(), home.log(&name).display())
}

/// Whether there is a leader and member `id` is close behind it, so that the next member can be stopped.
async fn is_caught_up(bus: &Bus, id: u64) -> bool {
    let Ok(members) = crate::membership::members::list(bus).await else { return false };
    let has_leader = connection::status(bus).await.is_ok_and(|status| status.leader.is_some());
    has_leader && members.iter().all(|member| member.id != id || member.lag.is_none_or(|lag| lag <= LAG_LIMIT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_store_extends_the_timeout() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().to_owned());
        assert_eq!(load_time(&home, 1), Duration::ZERO);
        let store = home.data("apiserver-1").join("store.2");
        std::fs::create_dir_all(&store).expect("creates");
        std::fs::File::create(store.join("db")).and_then(|file| file.set_len(3 * LOAD_RATE)).expect("creates");
        assert_eq!([1, 2].map(|id| load_time(&home, id).as_secs()), [3, 0]);
    }
}
