//! Replicas of a simulation: they start, lose power, come back, join and leave.

use super::control_plane;
use super::disk::FrailDisk;
use super::ledger::Ledger;
use super::network::{Cable, Network};
use super::runtime;
use crate::encryption::Keyring;
use crate::publish;
use crate::raft::join::Parts;
use crate::raft::log::Log;
use crate::raft::machine::Machine;
use crate::raft::{Replica, config};
use crate::server::Desk;
use crate::state::{Limits, State};
use crate::store::writer::Writer;
use crate::store::{Consensus, MemberChange, layout};
use openraft::{Config, SnapshotPolicy};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Log entries after which the log is cut, so that a short run needs snapshots.
const SNAPSHOT_ENTRIES: u64 = 40;
/// The same where whole apiservers run, which begin with hundreds of objects.
const API_SNAPSHOT_ENTRIES: u64 = 400;
/// Entries kept then.
const KEPT_ENTRIES: u64 = 10;
/// Longest time a commit usually takes, in microseconds.
const COMMIT_US: u64 = 3_000;
/// A commit in fifty takes up to so many times as long.
const SLOW: u64 = 100;
/// Pause before something is asked again.
const RETRY: Duration = Duration::from_millis(50);

/// Members that found the group.
pub const FOUNDERS: [u64; 3] = [1, 2, 3];

/// One replica that runs.
#[derive(Clone)]
pub struct Member {
    pub id: u64,
    pub replica: Arc<Replica>,
    pub power: CancellationToken,
    /// Where requests are answered, if this is a whole apiserver.
    pub desk: Option<Desk>,
    disk: Arc<FrailDisk>,
}

/// All replicas.
pub struct Group {
    pub network: Arc<Network>,
    pub ledger: Arc<Ledger>,
    running: Mutex<BTreeMap<u64, Member>>,
    /// Log entries after which the log is cut.
    snapshot_entries: u64,
    has_apis: bool,
    /// How long every commit takes at least, in milliseconds.
    commit_ms: Arc<AtomicU64>,
}

impl Group {
    /// Without any replica.
    pub fn new(network: Arc<Network>, ledger: Arc<Ledger>) -> Arc<Self> {
        let (running, snapshot_entries, commit_ms) = (Mutex::default(), SNAPSHOT_ENTRIES, Arc::default());
        Arc::new(Self { network, ledger, running, snapshot_entries, has_apis: false, commit_ms })
    }

    /// Of whole apiservers, without any.
    pub fn with_apis(network: Arc<Network>, ledger: Arc<Ledger>) -> Arc<Self> {
        let (running, snapshot_entries, commit_ms) = (Mutex::default(), API_SNAPSHOT_ENTRIES, Arc::default());
        Arc::new(Self { network, ledger, running, snapshot_entries, has_apis: true, commit_ms })
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<u64, Member>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Those that run now.
    pub fn members(&self) -> Vec<Member> {
        self.running().values().filter(|member| !member.power.is_cancelled()).cloned().collect()
    }

    /// One of those of whom `wanted` is true.
    pub fn any(&self, wanted: impl Fn(&Member) -> bool) -> Option<Member> {
        let members: Vec<Member> = self.members().into_iter().filter(wanted).collect();
        let at = runtime::random().checked_rem(members.len() as u64)?;
        members.into_iter().nth(at as usize)
    }

    /// Starts a replica over what its disk holds.
    pub async fn start(&self, id: u64, disk: FrailDisk) {
        if let Err(reason) = self.try_start(id, Arc::new(disk)).await {
            self.ledger.broken(format!("replica {id} does not start: {reason}"));
        }
    }

    async fn try_start(&self, id: u64, disk: Arc<FrailDisk>) -> Result<(), String> {
        let keyring: Arc<Keyring> = Arc::default();
        let text = |error: &dyn std::fmt::Display| error.to_string();
        let (state, applied) = layout::load(&*disk, Limits::default(), &keyring).map_err(|e| text(&e))?;
        layout::remove_other_generations(&*disk, applied.generation).map_err(|e| text(&e))?;
        let commit_ms = self.commit_ms.clone();
        let pause = move || {
            let usual = runtime::random() % COMMIT_US;
            let usual = if runtime::random().is_multiple_of(50) { usual * SLOW } else { usual };
            Duration::from_millis(commit_ms.load(Ordering::Relaxed)) + Duration::from_micros(usual)
        };
        let writer = Writer::start_task(disk.clone(), keyring.clone(), applied.generation, state.log_first(), pause);
        let log = Log::open(disk.clone(), keyring.clone(), writer.clone()).map_err(|e| text(&e))?;
        let leading = Arc::new(AtomicBool::new(false));
        let (outbox, inbox) = publish::outbox(leading.clone());
        let machine = Machine::new(state, &applied.raft, keyring.clone(), writer, outbox).map_err(|e| text(&e))?;
        let config = Config {
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_entries),
            replication_lag_threshold: self.snapshot_entries,
            max_in_snapshot_log_to_keep: KEPT_ENTRIES,
            ..config::config().map_err(|e| text(&e))?
        };
        let power = disk.power().clone();
        let carrier = Arc::new(Cable { network: self.network.clone(), host: id, power: power.clone() });
        let (clock, random) = (runtime::clock as fn() -> i64, runtime::random as fn() -> u64);
        let parts =
            Parts { id, config, disk: disk.clone(), keyring, log, machine, inbox, leading, carrier, clock, random };
        let (replica, server) = parts.join().await?;
        self.network.serve(id, server, power.clone());
        let founded = replica.form_group(if FOUNDERS.contains(&id) { &FOUNDERS } else { &[] }).await;
        let replica = Arc::new(replica);
        let desk = self.has_apis.then(|| control_plane::open(&replica, &power));
        let member = Member { id, replica, power: power.clone(), desk, disk };
        self.running().insert(id, member);
        // Its power may have failed already.
        if power.is_cancelled() { Ok(()) } else { founded }
    }

    /// Ends a replica; gives what the next one finds on its disk. Of what was not synced all is there where only the
    /// process died, and a beginning where the power failed.
    pub fn end(&self, id: u64, power_fails: bool) -> Option<FrailDisk> {
        let member = self.running().remove(&id)?;
        self.ledger.applied(id, &member.replica.state(), 0);
        let kept = |count: usize| if power_fails { runtime::random() as usize % (count + 1) } else { count };
        let left = member.disk.end(kept);
        // What is left of it can reach nobody.
        tokio::spawn(async move { member.replica.stop().await });
        Some(left)
    }

    /// Lets the power of a replica fail at one of the next things its disk does.
    pub fn fail_in(&self, id: u64, steps: u32) {
        if let Some(member) = self.running().get(&id) {
            member.disk.fail_in(steps);
        }
    }

    /// Takes all space of a replica's disk, or gives it back.
    pub fn fill(&self, id: u64, is_full: bool) {
        if let Some(member) = self.running().get(&id) {
            member.disk.fill(is_full);
        }
    }

    /// Lets every commit take so long at least, as on a disk that others write to.
    pub fn slow_disks(&self, commit: Duration) {
        self.commit_ms.store(commit.as_millis() as u64, Ordering::Relaxed);
    }

    /// Whoever takes writes now; for a moment there may be two.
    pub fn leader(&self) -> Option<Member> {
        self.any(|member| member.replica.is_leader())
    }

    /// Asks leaders for a change until one has made it; `false` if none did in time.
    pub async fn change(&self, change: MemberChange, patience: Duration) -> bool {
        let ask = async {
            loop {
                if let Some(leader) = self.leader() {
                    let asked = leader.power.run_until_cancelled(leader.replica.change_members(change)).await;
                    if matches!(asked, Some(Ok(()))) {
                        return;
                    }
                }
                tokio::time::sleep(RETRY).await;
            }
        };
        tokio::time::timeout(patience, ask).await.is_ok()
    }

    /// Who has a vote, as the leader knows it.
    pub fn voters(&self) -> Vec<u64> {
        self.leader().map(|leader| leader.replica.status().members).unwrap_or_default()
    }

    /// Waits until every member has applied the same; the state, or who is behind.
    pub async fn settle(&self, patience: Duration) -> Result<Arc<State>, String> {
        let deadline = tokio::time::Instant::now() + patience;
        let mut voters = self.voters();
        while voters.is_empty() {
            if tokio::time::Instant::now() > deadline {
                return Err("nobody leads any more".to_owned());
            }
            tokio::time::sleep(RETRY).await;
            voters = self.voters();
        }
        loop {
            let mut states = Vec::new();
            for member in self.members().into_iter().filter(|member| voters.contains(&member.id)) {
                while let Err(error) = member.replica.barrier().await {
                    if tokio::time::Instant::now() > deadline {
                        return Err(format!("replica {} does not come back: {error}", member.id));
                    }
                    tokio::time::sleep(RETRY).await;
                }
                let state = member.replica.state();
                self.ledger.applied(member.id, &state, 0);
                states.push((member.id, state));
            }
            let (_, first) = states.first().ok_or("nobody runs")?;
            if states.iter().all(|(_, state)| state.revision() == first.revision()) {
                let other = states.iter().find(|(_, state)| state.image() != first.image());
                return other
                    .map_or_else(|| Ok(first.clone()), |(id, _)| Err(format!("replica {id} has another state")));
            }
            if tokio::time::Instant::now() > deadline {
                return Err("writes do not end".to_owned());
            }
            tokio::time::sleep(RETRY).await;
        }
    }
}
