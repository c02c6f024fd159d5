//! What the task has for one volume: its state machine, that machine's record on the disk, and its requests.

use super::lag::Lag;
use super::nodes::Nodes;
use super::task::{Event, Shared};
use crate::api::ApiFailure;
use crate::pod::perform::blocking;
use crate::record_file;
use futures::StreamExt;
use kubus_api::lineage::Lineage;
use kubus_api::standby::{Round, VolumeStandby};
use kubus_failover::{Local, Party, Record};
use kubus_os::retry::Backoff;
use kubus_proto::request::Method;
use kubus_volumes::Volume;
use kubus_volumes::standby::{RoundId, Source, Target};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::DropGuard;
use tokio_util::task::AbortOnDropHandle;

/// A request that hangs must not keep the next from renewing the lease.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
/// The least time between two equal patches. During an upgrade, the API may still drop a new field from the status.
const PATCH_REPETITION: Duration = Duration::from_secs(5);

/// Work on the volume or its replica. It lasts until its thread has returned.
pub struct Job {
    pub kind: JobKind,
    /// Dropping it ends a transfer.
    pub cancellation: Option<DropGuard>,
}

pub enum JobKind {
    SendTo(String),
    ReceiveFrom(String),
    Other,
}

/// A round that the standby has acknowledged.
#[derive(Clone, PartialEq, Eq)]
pub struct Confirmation {
    pub epoch: u64,
    pub volumes: Vec<String>,
    pub time: Duration,
}

/// The lineage of the volume, as it was read in an epoch.
pub struct KnownLineage {
    pub epoch: u64,
    /// That of the image that was in place then.
    pub inode: Option<u64>,
    pub lineage: Lineage,
}

pub struct Entry {
    name: String,
    pub party: Party,
    /// What the disk has.
    saved: Option<Record>,
    /// Whether the PersistentVolume is on this node, so that an object may yet be created for it.
    pub is_listed: bool,
    /// The pods that use it, as of the last renewal or admission.
    pub users: BTreeSet<String>,
    pub is_gate_loaded: bool,

    pub needs_read: bool,
    is_requesting: bool,
    failed_requests: u32,
    pub request_at: Duration,
    /// The last patch that has not failed, and when it was sent.
    last_patch: Option<(Value, Duration)>,

    pub job: Option<Job>,
    /// When the next round is due, and the next attempt at any other duty.
    pub job_at: Duration,
    pub duty_at: Duration,
    pub source: Option<Source>,
    pub lag: Lag,
    pub confirmation: Option<Confirmation>,
    pub last_round: Option<(u64, Round)>,
    pub lineage: Option<KnownLineage>,
    /// When the last round that has ended began.
    pub attempted_at: Duration,
    _invalidations: AbortOnDropHandle<()>,
}

pub fn round(id: RoundId) -> Round {
    Round { id: id.to_string(), time: id.time().try_into().unwrap_or_default() }
}

/// The records of the previous agent, by the names of their volumes.
pub fn saved_records(shared: &Shared) -> Vec<(String, Record)> {
    let read = |path: PathBuf| {
        let name = path.file_name()?.to_str()?.strip_suffix(".json")?.to_owned();
        let record = record_file::read(&path).inspect_err(|error| tracing::warn!("{error}"));
        // Reading the object brings it back.
        Some((name, record.ok().flatten().unwrap_or_default()))
    };
    std::fs::read_dir(&shared.records).into_iter().flatten().flatten().filter_map(|file| read(file.path())).collect()
}

impl Entry {
    pub fn new(shared: &Arc<Shared>, name: &str, saved: Option<Record>) -> Self {
        let events = shared.events.clone();
        let touched = name.to_owned();
        let mut touches = shared.api.touches(name);
        let forward = async move {
            while touches.next().await.is_some() && events.send(Event::Touched(touched.clone())).await.is_ok() {}
        };
        Self {
            name: name.to_owned(),
            party: Party::new(&shared.node, saved.clone().unwrap_or_default(), super::now()),
            saved,
            is_listed: false,
            users: BTreeSet::new(),
            is_gate_loaded: false,
            needs_read: false,
            is_requesting: false,
            failed_requests: 0,
            request_at: Duration::ZERO,
            last_patch: None,
            job: None,
            job_at: Duration::ZERO,
            duty_at: Duration::ZERO,
            source: None,
            lag: Lag::default(),
            confirmation: None,
            last_round: None,
            lineage: None,
            attempted_at: Duration::ZERO,
            _invalidations: AbortOnDropHandle::new(tokio::spawn(forward)),
        }
    }

    pub fn target(&self) -> Target {
        let spec = &self.party.record().spec;
        Target { directory: spec.directory.clone(), bytes: spec.bytes }
    }

    pub fn directory(&self, shared: &Shared) -> PathBuf {
        shared.root.join(&self.party.record().spec.directory)
    }

    pub fn local(&self, shared: &Shared, nodes: &Nodes, now: Duration) -> Local {
        let record = self.party.record();
        let spec = &record.spec;
        if spec.directory.is_empty() {
            return Local::default();
        }
        let directory = self.directory(shared);
        let has_volume = directory.is_dir();
        // Finding the users reads every pod's directory, so it is done only when they decide something.
        let is_in_service = self.party.is_primary() && spec.takeover.is_none();
        Local {
            has_volume,
            is_used: is_in_service || ((has_volume || record.is_gated) && shared.users.is_used(&directory)),
            has_replica: shared.replicas.exists(&spec.directory),
            round: shared.replicas.round(&spec.directory).map(round),
            replica_lineage: shared.replicas.lineage(&spec.directory),
            lineage: self.lineage.as_ref().map(|known| (known.epoch, known.lineage.clone())),
            is_busy: self.job.is_some(),
            is_gate_loaded: self.is_gate_loaded,
            progress: self.lag.progress(self.party.served_until(now)),
            last_round: self.last_round.clone(),
            is_primary_down: nodes.is_down(&spec.primary),
        }
    }

    /// Forgets the lineage of an image that was replaced or lost. That of a deleted claim stays, also through its purge.
    pub fn check_lineage(&mut self, shared: &Shared) {
        let Some(known) = &self.lineage else { return };
        let inode = Volume::at(&self.directory(shared)).image_inode();
        let is_deleted = inode.is_none() && self.party.record().spec.is_claim_deleted;
        if known.inode != inode && !is_deleted {
            self.lineage = None;
        }
    }

    /// Forgets what the rounds have found, after the volume or its standby has changed.
    pub fn reset_rounds(&mut self) {
        self.source = None;
        self.lag = Lag::default();
        self.confirmation = None;
        self.job_at = Duration::ZERO;
    }

    fn file(&self, shared: &Shared) -> PathBuf {
        shared.records.join(format!("{}.json", self.name))
    }

    pub fn is_saved(&self) -> bool {
        self.saved.as_ref() == Some(self.party.record())
    }

    pub fn is_requesting(&self) -> bool {
        self.is_requesting
    }

    /// Returns whether the disk has the record.
    pub async fn save(&mut self, shared: &Shared) -> bool {
        if self.is_saved() {
            return true;
        }
        let record = self.party.record();
        let file = self.file(shared);
        let directory = shared.records.clone();
        let written = record.clone();
        let write = move || {
            record_file::write(&file, &written)?;
            File::open(directory).and_then(|directory| directory.sync_all()).map_err(|error| error.to_string())
        };
        match blocking(write).await {
            Ok(()) => self.saved = Some(record.clone()),
            Err(error) => tracing::warn!(volume = self.name, error, "cannot record the role of this node; retrying"),
        }
        self.is_saved()
    }

    pub fn remove_record(&mut self, shared: &Shared) {
        if self.saved.take().is_some() {
            _ = std::fs::remove_file(self.file(shared));
        }
    }

    /// Reads the object if that is due, or else writes `patch`. `timer` is that of the newest renewal.
    pub fn request(&mut self, shared: &Arc<Shared>, patch: Option<Value>, timer: Option<Duration>, now: Duration) {
        if self.is_requesting || now < self.request_at {
            return;
        }
        let path = VolumeStandby::path_of("", &self.name);
        let is_repeated = |patch: &Value| {
            self.last_patch.as_ref().is_some_and(|(last, time)| last == patch && now < *time + PATCH_REPETITION)
        };
        let (method, path, body) = match patch {
            _ if self.needs_read => (Method::Get, path, Value::Null),
            Some(patch) if !is_repeated(&patch) => {
                self.last_patch = Some((patch.clone(), now));
                (Method::Patch, format!("{path}/status"), patch)
            }
            _ => return,
        };
        self.needs_read = false;
        self.is_requesting = true;
        let shared = shared.clone();
        let name = self.name.clone();
        tokio::spawn(async move {
            let response = tokio::time::timeout(REQUEST_TIMEOUT, shared.api.request(method, path, body)).await;
            let result = match response.unwrap_or_else(|elapsed| Err(ApiFailure::Unavailable(elapsed.to_string()))) {
                Ok(object) => serde_json::from_value(object).map_err(|error| ApiFailure::Refused(error.to_string())),
                Err(ApiFailure::Gone) if method == Method::Get => Ok(None),
                Err(failure) => Err(failure),
            };
            // A write that changes nothing may be answered from a stale state.
            let timer = timer.filter(|_| method == Method::Get);
            _ = shared.events.send(Event::Response { name, timer, result }).await;
        });
    }

    /// Returns the object, unless the request has failed.
    pub fn responded<T>(&mut self, result: Result<T, ApiFailure>, now: Duration) -> Option<T> {
        self.is_requesting = false;
        let failure = match result {
            Ok(object) => {
                self.failed_requests = 0;
                return Some(object);
            }
            Err(failure) => failure,
        };
        self.needs_read = true;
        self.last_patch = None;
        // That is a conflict with the other node's write.
        if failure != ApiFailure::Gone {
            tracing::debug!(volume = self.name, %failure, "a request for a VolumeStandby has failed");
            self.request_at = now + REQUEST_RETRY.delay(self.failed_requests);
            self.failed_requests += 1;
        }
        None
    }
}
