//! Restarts the processes whose settings have changed. A Lease lets one host do so at a time.

use super::api;
use super::exchange::Session;
use super::memory::Memory;
use crate::config::spec::ClusterSpec;
use crate::membership::members;
use crate::processes::control::RESTART_GRACE;
use crate::processes::process::{self, Process};
use crate::processes::{apiserver, components};
use crate::refusal::unless;
use crate::{Home, home};
use kubus_api::host::control_plane_name;
use kubus_proto::Reason;
use kubus_proto::server_status::{Health, Member};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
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
    for old in components::all(before, home)?.into_iter().filter(|old| !wanted.contains(old)) {
        memory.restarts.extend(process::running(home, &old.name).map(|id| (old.name, id)));
    }
    Ok(())
}

fn member_of(process: &str) -> Option<u64> {
    process.strip_prefix("apiserver-")?.parse().ok()
}

#[derive(Default)]
pub struct Restarter {
    /// The version of another host's Lease, and since when it has had it.
    observed: Option<(Value, Instant)>,
}

impl Restarter {
    pub async fn run(&mut self, session: &Session) -> anyhow::Result<Restarts> {
        let home = &session.home;
        let _lock = home::lock_async(home).await?;
        let spec = ClusterSpec::existing(home)?;
        let mut memory = Memory::load(&spec, home);
        let wanted = components::all(&spec, home)?;
        memory.restarts.retain(|name, id| process::running(home, name) == Some(*id));
        let mut held = None;
        for name in memory.restarts.clone().into_keys() {
            if !is_safe(session, &name).await? {
                continue;
            }
            held = self.acquire(session).await?;
            if held.is_none() {
                return Ok(Restarts::AwaitTurn);
            }
            // The previous holder may have stopped its API server since the first check.
            if is_safe(session, &name).await? {
                restart(session, &name, &wanted).await?;
                memory.restarts.remove(&name);
            }
        }
        if let Some(version) = held {
            api::delete(&session.bus, &format!("{LEASES}/{LEASE}"), json!({"resourceVersion": version})).await?;
        }
        memory.save(home)?;
        Ok(if memory.restarts.is_empty() { Restarts::Done } else { Restarts::AwaitQuorum })
    }

    /// Takes or renews the Lease, and returns its version.
    async fn acquire(&mut self, session: &Session) -> anyhow::Result<Option<Value>> {
        let bus = &session.bus;
        let path = format!("{LEASES}/{LEASE}");
        let holder = control_plane_name(session.replica);
        let version_of = |lease: &Value| lease["metadata"]["resourceVersion"].clone();
        let mut lease = json!({"metadata": {"name": LEASE}, "spec": {"holderIdentity": holder,
            "leaseDurationSeconds": LEASE_DURATION.as_secs(), "renewTime": format!("{:.6}", jiff::Timestamp::now())}});
        let Some(stored) = api::get::<Value>(bus, &path).await? else {
            let created: Option<Value> = unless(Reason::AlreadyExists, api::create(bus, LEASES, lease).await)?;
            return Ok(created.as_ref().map(version_of));
        };
        let version = version_of(&stored);
        self.observed.take_if(|(known, _)| *known != version);
        let (_, since) = self.observed.get_or_insert_with(|| (version.clone(), Instant::now()));
        if stored["spec"]["holderIdentity"] != holder && since.elapsed() < LEASE_DURATION {
            return Ok(None);
        }
        lease["metadata"]["resourceVersion"] = version;
        let patched: Option<Value> = unless(Reason::Conflict, api::patch(bus, &path, lease).await)?;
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
    tokio::task::spawn_blocking(move || process::stop(&home, &names, RESTART_GRACE)).await??;
    let Some(process) = wanted.iter().find(|process| process.name == name) else { return Ok(()) };
    process::start(&session.home, process)?;
    match member_of(name) {
        Some(id) => apiserver::wait_for(&session.home, &session.admin, id).await,
        None => Ok(()),
    }
}
