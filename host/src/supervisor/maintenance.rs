//! The supervisor's periodic work: log rotation, renewal of credentials, applying the cluster's revocations and the
//! host's manifests, holding the API's virtual IP, keeping `operations` running, and serving the administrator's requests.

use crate::config::spec::ClusterSpec;
use crate::health::network;
use crate::membership::{api_address, hosts};
use crate::processes::{configuration, logs, manifests, nat, operations, process, stand_in};
use crate::security::credentials;
use crate::supervisor::{hub, role};
use crate::{Home, cluster_settings, home, installation, remote};
use jiff::Timestamp;
use kubus_client::{Bus, Credentials};
use kubus_os::panics;
use kubus_os::starvation::stretch;
use std::net::{IpAddr, SocketAddrV4};
use std::time::Duration;
use tokio::task::JoinSet;

/// Also bounds how long a revocation takes to reach this host.
const INTERVAL: Duration = Duration::from_secs(2);
/// The longest time between two checks of the credentials' expiry.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3_600);
/// How long the cluster may take to respond in one round.
const TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(2_500);

/// Every so many rounds, a control plane checks whether the cluster has become a hub.
const HUB_CHECK_ROUNDS: u64 = 5;

/// Runs until it is dropped. It starts again after a panic, since nothing restarts a background supervisor.
pub async fn run(home: Home) {
    if let Err(error) = installation::host::watch(&home) {
        eprintln!("Cannot watch the unfinished upgrade; if it does not end, run: kubus-host rollback: {error:#}");
    }
    if let Err(error) = crate::volumes::archive::resume_pods(&home) {
        eprintln!("Cannot look for pods that an interrupted backup has left paused: {error:#}");
    }
    while panics::contain(repeat(&home)).await.is_none() {
        eprintln!("The supervisor's periodic work panicked; restarting it");
    }
}

/// The work that has its own pace. Dropping it ends the tasks.
#[derive(Default)]
struct Tasks {
    manifests: JoinSet<()>,
    api_address: JoinSet<()>,
    operations: JoinSet<()>,
    remote: JoinSet<()>,
    settings: JoinSet<()>,
    role: JoinSet<()>,
    /// The node that the task `role` was started with.
    role_node: Option<String>,
    /// The virtual and the own address that the task was started with, and the CA that it trusts.
    addresses: Option<(SocketAddrV4, IpAddr, Vec<u8>)>,
}

impl Tasks {
    /// Starts those that `spec` needs, also after a panic.
    fn update(&mut self, spec: &ClusterSpec, home: &Home) {
        self.manifests.try_join_next();
        if spec.manifests_dir.is_some() && self.manifests.is_empty() {
            self.manifests.spawn(manifests::follow(home.clone()));
        }
        self.operations.try_join_next();
        if spec.is_control_plane() && self.operations.is_empty() {
            self.operations.spawn(operations::keep_running(home.clone()));
        }
        self.settings.try_join_next();
        if self.settings.is_empty() && !spec.is_control_plane() {
            self.settings.spawn(cluster_settings::worker::follow(home.clone()));
        } else if self.settings.is_empty() && !spec.awaits_vote && spec.restore.is_none() {
            self.settings.spawn(cluster_settings::follow(home.clone()));
        }
        let role_node = role::node(spec).filter(|_| !spec.awaits_vote && spec.restore.is_none());
        if self.role.try_join_next().is_some() || role_node != self.role_node.as_deref() {
            self.role = JoinSet::new();
            self.role_node = role_node.map(str::to_owned);
            if let Some(node) = role_node {
                self.role.spawn(role::follow(home.clone(), node.to_owned()));
            }
        }
        self.remote.try_join_next();
        if !spec.is_on_one_machine() && self.remote.is_empty() {
            self.remote.spawn(remote::follow(home.clone(), |home, bus, node| {
                Box::pin(network::serve_reports(home, bus, node))
            }));
        }
        let ca = || std::fs::read(home.pki("ca.crt")).unwrap_or_default();
        let addresses = spec.api_address().filter(|_| !spec.awaits_vote).map(|own| (own, spec.address, ca()));
        if self.api_address.try_join_next().is_some() || addresses != self.addresses {
            (self.api_address, self.addresses) = (JoinSet::new(), addresses);
            if self.addresses.is_some() {
                self.api_address.spawn(api_address::follow(spec.clone(), home.clone()));
            }
        }
    }
}

async fn repeat(home: &Home) {
    let (mut renew_at, mut bus, mut printed) = (Timestamp::MIN, None, Vec::new());
    let mut tasks = Tasks::default();
    ClusterSpec::existing(home).iter().for_each(|spec| tasks.update(spec, home));
    for round in 0..=u64::MAX {
        tokio::time::sleep(stretch(INTERVAL)).await;
        let Ok(spec) = ClusterSpec::existing(home) else { continue };
        tasks.update(&spec, home);
        // One log that fails must not keep the others from being rotated.
        let rotated: Vec<_> = process::known(home).iter().map(|name| logs::rotate(&home.log(name))).collect();
        let rotated: std::io::Result<()> = rotated.into_iter().collect();
        let addressed = follow_address(&spec, home).await;
        let renewed = renew(&spec, home, &mut renew_at).await;
        let followed = tokio::time::timeout(stretch(TIMEOUT), follow_cluster(&spec, home, &mut bus, round)).await;
        let results = [
            ("rotate logs", rotated.map_err(Into::into)),
            ("follow the host's address", addressed),
            ("renew credentials", renewed),
            ("stop the stand-in gateway", stand_in::stop_abandoned(home).await),
            ("apply revocations", followed.unwrap_or_else(|timeout| Err(timeout.into()))),
        ];
        let errors: Vec<String> = results
            .into_iter()
            .filter_map(|(task, result)| Some(format!("Cannot {task}, retrying: {:#}", result.err()?)))
            .collect();
        errors.iter().filter(|error| !printed.contains(*error)).for_each(|error| eprintln!("{error}"));
        printed = errors;
    }
}

async fn follow_address(spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    if spec.public_address.is_none() && !spec.is_behind_nat {
        return Ok(());
    }
    let spec = spec.clone();
    let home = home.clone();
    tokio::task::spawn_blocking(move || nat::maintain(&spec, &home)).await?
}

/// Goes by the wall clock, which unlike timers advances while a machine is suspended.
async fn renew(spec: &ClusterSpec, home: &Home, at: &mut Timestamp) -> anyhow::Result<()> {
    let (now, longest) = (Timestamp::now(), RENEWAL_INTERVAL.min(spec.settings.lifetime() / 10));
    if (now..=now + longest).contains(at) {
        return Ok(());
    }
    if !spec.is_control_plane() {
        let expiry = credentials::renew_node(spec, home).await?;
        *at = now + longest.min(now.duration_until(expiry).unsigned_abs() / 2);
    } else if let Some(_lock) = home::try_lock(home) {
        configuration::write_configuration(&ClusterSpec::existing(home)?, home)?;
        *at = now + longest;
    }
    Ok(())
}

/// The administrator's connection. It also serves the workers' `kubus status`, which thus needs none of its own.
struct Connection {
    bus: Bus,
    _overviews: JoinSet<()>,
}

impl Connection {
    async fn open(home: &Home) -> anyhow::Result<Self> {
        let bus = Bus::connect(&Credentials::load(&home.credentials("admin"))?).await?.with_deadline(REQUEST_TIMEOUT);
        let mut overviews = JoinSet::new();
        let home = home.clone();
        let served = bus.clone();
        overviews.spawn(async move {
            // After an error, another control plane responds.
            while network::serve_overviews(&home, &served).await.is_err() {
                tokio::time::sleep(TIMEOUT).await;
            }
        });
        Ok(Self { bus, _overviews: overviews })
    }
}

/// Registers this control plane's keys, and takes over the revoked keys and the other control planes' addresses.
async fn follow_cluster(
    spec: &ClusterSpec,
    home: &Home,
    kept: &mut Option<Connection>,
    round: u64,
) -> anyhow::Result<()> {
    if spec.is_on_one_machine() || !spec.is_control_plane() || spec.restore.is_some() {
        return Ok(());
    }
    // Reconnect after a failure, since the CA or the address may have changed.
    let connection = match kept.take().filter(|kept| kept.bus.is_connected()) {
        Some(connection) => connection,
        None => Connection::open(home).await?,
    };
    let bus = connection.bus.with_deadline(stretch(REQUEST_TIMEOUT));
    let mut next = spec.clone();
    let registry = credentials::registry(&bus).await?;
    next.revoked.extend(registry.revoked().cloned());
    next.revoked.sort_unstable();
    next.revoked.dedup();
    // Both need a quorum, which the revocations must not wait for.
    let registered = credentials::register_host(spec, home, &bus, &registry).await;
    let learned = hosts::refresh_control_planes_from(&mut next, &bus).await;
    next.is_hub = spec.is_hub || (round.is_multiple_of(HUB_CHECK_ROUNDS) && hub::is_hub(&bus).await);
    if next != *spec
        && let Some(_lock) = home::try_lock(home)
        && ClusterSpec::existing(home)? == *spec
    {
        configuration::write_configuration(&next, home)?;
        next.save(home)?;
    }
    *kept = Some(connection);
    registered.and(learned)
}
