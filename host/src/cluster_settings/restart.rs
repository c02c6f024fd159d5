//! Restarts the processes whose settings have changed. A Lease lets one host do so at a time.

use super::exchange::Session;
use super::memory::Memory;
use crate::config::spec::ClusterSpec;
use crate::connection::SYSTEM_NAMESPACE;
use crate::membership::members;
use crate::processes::process::{self, Process};
use crate::processes::{apiserver, components, control, stand_in};
use crate::{Home, home};
use k8s_openapi::api::coordination::v1::Lease;
use kubus_api::host::control_plane_name;
use kubus_client::api::{DeleteOptions, Preconditions};
use kubus_client::{Api, Patch, Unless};
use kubus_proto::Reason;
use kubus_proto::server_status::{Health, Member};
use serde_json::json;
use std::time::{Duration, Instant};

/// It exists only while a host restarts.
const LEASE: &str = "kubus-settings";
/// After this time without a renewal, the holder is taken for dead. Its API server's health still guards the quorum.
const LEASE_DURATION: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restarts {
    Done,
    AwaitTurn,
    AwaitQuorum,
}

/// Whether member `id` can stop. One or two voters have no member to spare, so they need only be healthy.
pub fn can_stop(id: u64, members: &[Member]) -> bool {
    let voters = members.iter().filter(|member| member.is_voter);
    let others = voters.clone().filter(|member| member.id != id);
    let healthy = others.clone().filter(|member| member.health == Health::Healthy).count();
    healthy == others.count() || healthy > voters.count() / 2
}

/// Notes the running processes that `planned` starts differently, or not at all.
pub fn note(memory: &mut Memory, before: &ClusterSpec, planned: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    let wanted = components::all(planned, home)?;
    for name in control::outdated(&components::all(before, home)?, &wanted) {
        memory.restarts.extend(process::running(home, &name).map(|id| (name, id)));
    }
    Ok(())
}

fn member_of(process: &str) -> Option<u64> {
    process.strip_prefix("apiserver-")?.parse().ok()
}

#[derive(Default)]
pub struct Restarter {
    /// The version of another host's Lease, and since when it has had it.
    observed: Option<(String, Instant)>,
}

impl Restarter {
    pub async fn run(&mut self, session: &Session) -> anyhow::Result<Restarts> {
        let home = &session.home;
        let _lock = home::lock_async(home).await?;
        let spec = ClusterSpec::existing(home)?;
        let mut memory = Memory::load(&spec, home);
        let wanted = components::all(&spec, home)?;
        memory.restarts.retain(|name, id| process::running(home, name) == Some(*id));
        let leases = Api::<Lease>::namespaced(&session.bus, SYSTEM_NAMESPACE);
        let mut held = None;
        for name in memory.restarts.clone().into_keys() {
            if !is_safe(session, &name).await? {
                continue;
            }
            held = self.acquire(&leases, &control_plane_name(session.replica)).await?;
            if held.is_none() {
                return Ok(Restarts::AwaitTurn);
            }
            // The previous holder may have stopped its API server since the first check.
            if is_safe(session, &name).await? {
                stand_in::during(&spec, home, std::slice::from_ref(&name), restart(session, &name, &wanted)).await?;
                memory.restarts.remove(&name);
            }
        }
        if let Some(version) = held {
            let preconditions = Preconditions { resource_version: Some(version), uid: None };
            let options = DeleteOptions { preconditions: Some(preconditions), ..DeleteOptions::default() };
            leases.delete(LEASE, &options).await.unless(Reason::NotFound).unless(Reason::Conflict)?;
        }
        memory.save(home)?;
        Ok(if memory.restarts.is_empty() { Restarts::Done } else { Restarts::AwaitQuorum })
    }

    /// Takes or renews the Lease, and returns its version.
    async fn acquire(&mut self, leases: &Api<Lease>, holder: &str) -> anyhow::Result<Option<String>> {
        let version_of = |lease: &Lease| lease.metadata.resource_version.clone().unwrap_or_default();
        let mut lease = json!({"metadata": {"name": LEASE}, "spec": {"holderIdentity": holder,
            "leaseDurationSeconds": LEASE_DURATION.as_secs(), "renewTime": format!("{:.6}", jiff::Timestamp::now())}});
        let Some(stored) = leases.get_opt(LEASE).await? else {
            let created = leases.create(&lease).await.unless(Reason::AlreadyExists)?;
            return Ok(created.as_ref().map(version_of));
        };
        let version = version_of(&stored);
        self.observed.take_if(|(known, _)| *known != version);
        let (_, since) = self.observed.get_or_insert_with(|| (version.clone(), Instant::now()));
        let stored_holder = stored.spec.and_then(|spec| spec.holder_identity);
        if stored_holder.as_deref() != Some(holder) && since.elapsed() < LEASE_DURATION {
            return Ok(None);
        }
        lease["metadata"]["resourceVersion"] = version.into();
        let patched = leases.patch(LEASE, Patch::Merge(&lease)).await.unless(Reason::Conflict)?;
        Ok(patched.as_ref().map(version_of))
    }
}

async fn is_safe(session: &Session, process: &str) -> anyhow::Result<bool> {
    let Some(id) = member_of(process) else { return Ok(true) };
    Ok(can_stop(id, &members::list(&session.admin).await?))
}

async fn restart(session: &Session, name: &str, wanted: &[Process]) -> anyhow::Result<()> {
    eprintln!("Restarting {name} with the cluster's settings");
    let home = session.home.clone();
    let names = [name.to_owned()];
    let replacements = wanted.to_vec();
    tokio::task::spawn_blocking(move || control::make_way(&home, &names, &replacements)).await??;
    let Some(process) = wanted.iter().find(|process| process.name == name) else { return Ok(()) };
    process::start(&session.home, process)?;
    match member_of(name) {
        Some(id) => apiserver::wait_for(&session.home, &session.admin, id).await,
        None => Ok(()),
    }
}
