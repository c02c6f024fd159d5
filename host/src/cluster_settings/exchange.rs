//! Sends a control plane's changes and its report to the API, and reads the cluster's settings.

use super::memory::Memory;
use super::proposal::Situation;
use super::values::{self, BUCKET};
use super::{credentials, hosts};
use crate::config::spec::ClusterSpec;
use crate::membership::members;
use crate::{Home, connection};
use anyhow::{Context, ensure};
use jiff::Timestamp;
use kubus_api::host::{ClusterHost, control_plane_name};
use kubus_api::settings::{CREDENTIALS_SECRET, ClusterSettings, ClusterSettingsSpec, NAME, Values};
use kubus_client::api::DeleteOptions;
use kubus_client::{Api, Bus, BusError, Patch, Unless};
use kubus_proto::Reason;
use serde_json::json;
use std::time::Duration;

/// It is short, because the background supervisor restarts nothing while the home is locked.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Session {
    pub home: Home,
    pub replica: u64,
    /// Only the administrator may list the Raft members.
    pub admin: Bus,
    /// A component's connection, whose writes `kubus undo` does not take for a user's.
    pub bus: Bus,
}

/// The state after an exchange.
pub struct Exchange {
    pub spec: ClusterSpec,
    pub memory: Memory,
    pub settings: ClusterSettings,
    pub secret: Option<String>,
    pub host: ClusterHost,
    /// The control planes that should report.
    pub ids: Vec<u64>,
    /// Whether a command's values went into the object.
    pub has_published: bool,
}

impl Session {
    pub async fn open(spec: &ClusterSpec, home: &Home) -> anyhow::Result<Self> {
        let replica = spec.replica().context("this host is not a control plane")?;
        let admin = connection::connect(home).await?.with_deadline(REQUEST_TIMEOUT);
        let bus = connection::connect_as_controllers(home, replica).await?.with_deadline(REQUEST_TIMEOUT);
        Ok(Self { home: home.clone(), replica, admin, bus })
    }

    /// The caller holds the home's lock.
    pub async fn exchange(&self) -> anyhow::Result<Exchange> {
        let Self { home, bus, .. } = self;
        let spec = ClusterSpec::existing(home)?;
        ensure!(spec.restore.is_none(), "the cluster is being restored");
        let mut memory = Memory::load(&spec, home);
        let saved = values::saved(&spec, home);
        let ids = self.member_ids(&spec).await?;
        let all = self.current_hosts(&spec, &ids).await?;
        let find = |id: u64| all.iter().find(|host| host.member() == Some(id));
        let stored = Api::<ClusterSettings>::all(bus).get_opt(NAME).await?.unwrap_or_default();
        let is_restored = memory.epoch != Some(spec.epoch);
        let report = |id: &u64| find(*id).map(|host| &host.status.settings).filter(|values| !values.is_empty());
        let peers = ids.iter().filter(|id| **id != self.replica).map(report).collect();
        let now = Timestamp::now();
        let changes =
            Situation { memory: &memory, saved: &saved, stored: &stored.spec.values, peers, is_restored, now }
                .changes();

        // The Secret comes first, so that a host that sees a new bucket has its credentials.
        let mut secret = credentials::read_secret(bus).await?;
        let has_same_bucket = changes.get(BUCKET).or(stored.spec.values.get(BUCKET)) == saved.get(BUCKET);
        if is_restored && spec.offsite.is_none() && secret.take().is_some() {
            credentials::secrets(bus)
                .delete(CREDENTIALS_SECRET, &DeleteOptions::default())
                .await
                .unless(Reason::NotFound)?;
        } else if has_same_bucket
            && let Some(lines) = credentials::proposed(&spec, home, &mut memory, is_restored || secret.is_none())
            && secret.as_ref() != Some(&lines)
        {
            credentials::write_secret(bus, &lines, secret.is_some()).await?;
            memory.secret.get_or_insert_with(|| values::digest(&lines));
            secret = Some(lines);
        }
        let settings = self.write(stored, &changes).await?;

        let has_published = !changes.is_empty() && !memory.given.is_empty();
        if is_restored {
            memory.accepted.clear();
        }
        memory.accepted.extend(changes);
        memory.epoch = Some(spec.epoch);
        let memory = settled(memory, saved);
        memory.save(home)?;
        let host = match find(self.replica) {
            Some(host) => host.clone(),
            None => hosts::apply(bus, &control_plane_name(self.replica), json!([])).await?,
        };
        Ok(Exchange { spec, memory, settings, secret, host, ids, has_published })
    }

    async fn member_ids(&self, spec: &ClusterSpec) -> anyhow::Result<Vec<u64>> {
        if spec.is_on_one_machine() {
            return Ok(vec![self.replica]);
        }
        let ids: Vec<u64> = members::list(&self.admin).await?.iter().map(|member| member.id).collect();
        ensure!(ids.contains(&self.replica), "this host is not a Raft member; see: kubus member list");
        Ok(ids)
    }

    /// Lists the hosts, and deletes those of removed members, and the one that this host had as a worker.
    async fn current_hosts(&self, spec: &ClusterSpec, ids: &[u64]) -> anyhow::Result<Vec<ClusterHost>> {
        // A member that is being repaired is out of Raft, but still listed.
        let is_known = |id: u64| ids.contains(&id) || spec.control_planes.iter().any(|member| member.id == id);
        let is_current = |host: &ClusterHost| {
            host.member().map_or_else(|| spec.nodes.iter().all(|node| node.name != host.status.node), is_known)
        };
        let (current, gone): (Vec<_>, Vec<_>) = hosts::list(&self.bus).await?.into_iter().partition(is_current);
        for host in gone {
            let deleted = Api::<ClusterHost>::all(&self.bus).delete_with_uid(host.name(), host.uid()).await;
            deleted.unless(Reason::NotFound).unless(Reason::Conflict)?;
        }
        Ok(current)
    }

    async fn write(&self, stored: ClusterSettings, changes: &Values) -> Result<ClusterSettings, BusError> {
        let api = Api::<ClusterSettings>::all(&self.bus);
        match stored.metadata.resource_version.clone() {
            None => {
                let object = ClusterSettings::new("", NAME, ClusterSettingsSpec { values: changes.clone() });
                api.create(&object).await
            }
            Some(_) if changes.is_empty() => Ok(stored),
            Some(version) => {
                let patch = json!({"metadata": {"resourceVersion": version}, "spec": changes});
                api.patch(NAME, Patch::Merge(&patch)).await
            }
        }
    }
}

/// The memory of a host that has nothing left to send.
fn settled(memory: Memory, saved: Values) -> Memory {
    Memory { exchanged: saved, given: Default::default(), given_at: None, consented: Default::default(), ..memory }
}
