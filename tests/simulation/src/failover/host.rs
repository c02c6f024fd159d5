//! What a host has apart from its agent: a disk, clocks, the kernel's gate and the pod's processes.

use super::world::VOLUMES;
use kubus_api::lineage::Lineage;
use kubus_api::standby::Round;
use kubus_failover::{Duty, Record};
use std::collections::BTreeMap;
use std::time::Duration;

/// For each pod, how many of its writes a copy has. It always has the earliest ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Data(pub BTreeMap<u64, u32>);

impl Data {
    /// How many writes of `other` it lacks.
    pub fn lacks(&self, other: &Self) -> u32 {
        other.0.iter().map(|(pod, count)| count.saturating_sub(self.0.get(pod).copied().unwrap_or(0))).sum()
    }

    pub fn merge(&mut self, other: &Self) {
        for (pod, count) in &other.0 {
            let own = self.0.entry(*pod).or_default();
            *own = (*own).max(*count);
        }
    }

    pub fn write(&mut self, pod: u64) {
        *self.0.entry(pod).or_default() += 1;
    }
}

/// The directory that pods use.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    pub data: Data,
    /// The last snapshot that a standby has acknowledged.
    pub base: Option<Round>,
    /// The snapshot of the last round that was sent.
    pub pending: Option<Round>,
    pub lineage: Lineage,
    /// It stands for the image's inode.
    pub image: String,
    /// The true time of the first write after it.
    pub unsent_since: Option<Duration>,
}

impl Directory {
    pub fn new(image: String, data: Data) -> Self {
        Self { data, lineage: Lineage::default().branch(image.clone()), image, ..Self::default() }
    }

    pub fn has_snapshot(&self, round: &Round) -> bool {
        [&self.base, &self.pending].iter().any(|own| own.as_ref() == Some(round))
    }
}

/// What a host's disk has of one volume.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    pub record: Record,
    pub volume: Option<Directory>,
    pub has_replica: bool,
    /// The replica's synced round.
    pub round: Option<(Round, Data)>,
    pub replica_lineage: Lineage,
    /// All that only a user removes.
    pub kept: Data,
    /// The old copies that expire.
    pub expiring: Data,
    /// What an undo of the claim's deletion would find.
    pub deleted: Option<Directory>,
}

impl Disk {
    /// The writes in any of its copies.
    pub fn all_data(&self) -> Data {
        let mut all = self.kept.clone();
        all.merge(&self.expiring);
        let directories = self.volume.iter().chain(&self.deleted).map(|directory| &directory.data);
        for data in directories.chain(self.round.iter().map(|(_, data)| data)) {
            all.merge(data);
        }
        all
    }

    /// Makes the replica a volume's directory.
    fn take_replica(&mut self) -> Option<Directory> {
        self.has_replica = false;
        let lineage = std::mem::take(&mut self.replica_lineage);
        let (round, data) = self.round.take()?;
        let image = format!("from {}", round.id);
        Some(Directory {
            data,
            base: Some(round),
            lineage: lineage.branch(image.clone()),
            image,
            ..Directory::default()
        })
    }

    /// What `Replicas` in `kubus-volumes` does for a duty.
    pub fn execute(&mut self, duty: Duty) {
        match duty {
            Duty::Send { .. } | Duty::ReadLineage { .. } => {}
            Duty::DropSnapshots => {
                if let Some(volume) = &mut self.volume {
                    volume.base = None;
                    volume.pending = None;
                }
            }
            Duty::Promote => {
                let Some(directory) = self.take_replica() else { return };
                self.execute(Duty::KeepAside);
                self.volume = Some(directory);
            }
            Duty::Demote => match self.volume.clone() {
                Some(Directory { data, base: Some(round), unsent_since: None, lineage, .. }) => {
                    self.execute(Duty::SetReplicaAside);
                    self.replica_lineage = lineage;
                    self.volume = None;
                    self.has_replica = true;
                    self.round = Some((round, data));
                }
                _ => self.execute(Duty::KeepAside),
            },
            Duty::KeepAside => self.kept.merge(&self.volume.take().unwrap_or_default().data),
            Duty::SetReplicaAside => {
                let directory = self.take_replica().unwrap_or_default();
                self.expiring.merge(&directory.data);
            }
            Duty::KeepReplicaAsDeleted => self.deleted = self.take_replica(),
            Duty::DiscardReplica => _ = self.take_replica(),
        }
    }
}

#[derive(Debug, Default)]
pub struct Host {
    pub disks: [Disk; VOLUMES],
    /// The monotonic clock, and how fast it runs.
    pub clock: Duration,
    pub clock_rate: f64,
    pub wall_offset_seconds: i64,
    /// For each gated volume, when on that clock the kernel begins to drop the pod's packets.
    pub gates: [Option<Duration>; VOLUMES],
    /// The pod whose processes exist.
    pub pod: Option<u64>,
    /// Until this time on its clock, a lease may have been stretched by a pause that stopped the clock.
    pub stretched_until: Duration,
    /// The newest pod that its Services know, and the addresses whose packets it drops.
    pub known_pod: u64,
    pub fenced_addresses: Vec<String>,
}

impl Host {
    /// The pod, if the kernel passes its packets.
    pub fn open_pod(&self) -> Option<u64> {
        self.pod.filter(|_| self.gates.iter().flatten().all(|expiry| self.clock < *expiry))
    }

    pub fn lose_power(&mut self) {
        self.clock = Duration::ZERO;
        self.stretched_until = Duration::ZERO;
        self.gates = Default::default();
        self.pod = None;
        self.known_pod = 0;
        self.fenced_addresses.clear();
    }
}
