//! Keeps this member's liveness table. [`kubus_liveness`] has the table's type, and the decisions that follow from it.

pub(super) mod heartbeat;
pub(super) mod own_row;

use kubus_liveness::{Link, Row, Table};
use kubus_os::starvation;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

/// Rows by member.
type Rows = BTreeMap<u64, Row>;

/// The table of one member.
#[derive(Default)]
pub struct Liveness {
    observations: Mutex<Observations>,
    table: watch::Sender<Arc<Table>>,
}

/// What the table is made of. No row needs an expiry, since each lasts only as long as the link that brought it.
#[derive(Default)]
struct Observations {
    id: u64,
    members: BTreeSet<u64>,
    voters: BTreeSet<u64>,
    own: Row,
    /// The response to the last heartbeat of each member; empty after a failure.
    responses: BTreeMap<u64, Rows>,
}

impl Observations {
    /// The rows that came from their authors. Only these are passed on, or the row of a dead member would circle.
    fn first_hand(&self) -> Rows {
        let others = self.responses.iter().filter_map(|(id, rows)| Some((*id, rows.get(id)?.clone())));
        others.chain([(self.id, self.own.clone())]).collect()
    }

    fn table(&self) -> Table {
        let mut rows = self.first_hand();
        for (id, row) in self.responses.values().flatten().filter(|(id, _)| self.members.contains(id)) {
            rows.entry(*id).or_insert_with(|| row.clone());
        }
        Table { observer: self.id, members: self.members.clone(), voters: self.voters.clone(), rows }
    }
}

impl Liveness {
    pub(super) fn new(id: u64) -> Self {
        Self { observations: Mutex::new(Observations { id, ..Observations::default() }), ..Self::default() }
    }

    /// The current table.
    pub fn table(&self) -> Arc<Table> {
        self.table.borrow().clone()
    }

    /// Changes with every heartbeat, and with every check of this member.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Table>> {
        self.table.subscribe()
    }

    /// Names the NATS server that this member uses.
    pub fn set_nats_server(&self, url: String) {
        self.lock().own.nats_server = url;
    }

    pub(super) fn set_disk_stalled(&self, is_stalled: bool) {
        if self.lock().own.is_disk_stalled != is_stalled {
            self.update(|observations| observations.own.is_disk_stalled = is_stalled);
        }
    }

    fn set_membership(&self, members: BTreeSet<u64>, voters: BTreeSet<u64>) {
        self.update(|observations| {
            observations.own.links.retain(|id, _| members.contains(id));
            observations.responses.retain(|id, _| members.contains(id));
            observations.members = members;
            observations.voters = voters;
        });
    }

    fn record_heartbeat(&self, member: u64, link: Link, response: Rows) {
        self.update(|observations| {
            // The heartbeat may have ended just as its member was removed.
            if observations.members.contains(&member) {
                observations.own.links.insert(member, link);
                observations.responses.insert(member, response);
            }
        });
    }

    fn update(&self, change: impl FnOnce(&mut Observations)) {
        let mut observations = self.lock();
        change(&mut observations);
        let score = starvation::score();
        observations.own.score_percent = score.percent;
        observations.own.is_starved = score.is_starved();
        self.table.send_replace(Arc::new(observations.table()));
    }

    fn lock(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
