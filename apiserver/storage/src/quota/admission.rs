//! Decides which writes a full store still accepts: those that free space, and those that keep the cluster running.
//!
//! The latter may grow a little. Their growth is taken from a margin above the limit, so that no sequence of them avoids the
//! quota. More important writes may use more of the margin, so that less important ones cannot use it up.

use crate::history::{Author, Class, StatusUpdates};
use crate::state::{Action, Draft, Key, LEASES, State, Stored, Transaction};
use kubus_proto::typed;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;

const NODES: &str = "/nodes";
/// The unit of the margin, in bytes. It grows by the limit divided by [`MARGIN_SHARE`].
const MARGIN_BYTES: u64 = 256 << 10;
const MARGIN_SHARE: u64 = 128;
/// Growth that any update may have, in bytes: enough for the managed fields of a scale-down or a cordon.
const UPDATE_BYTES: u64 = 512;
/// Growth by which an object is marked for deletion or eviction, in bytes.
const DELETION_BYTES: u64 = 1 << 10;
/// Maximum size of a Lease that is renewed or created, in bytes.
const LEASE_BYTES: u64 = 4 << 10;
/// Growth that a status update or a component's write may have, in bytes.
const STATUS_BYTES: u64 = 64 << 10;
/// On a full disk a user cannot update a larger object, in bytes, since even an update that does not grow takes space.
const FULL_DISK_BYTES: u64 = 64 << 10;

/// The change of one object.
struct Change<'a> {
    key: &'a Key,
    old: Option<&'a Stored>,
    /// `None` for a deletion.
    new: Option<&'a Draft>,
}

impl Change<'_> {
    fn old_bytes(&self) -> u64 {
        self.old.map_or(0, Stored::size)
    }

    fn new_bytes(&self) -> u64 {
        self.new.map_or(0, Draft::size)
    }

    /// How many units of the margin may be in use for this change to be accepted; `None` if it is not exempt.
    fn margins(&self, author: &Author, is_disk_full: bool) -> Option<u64> {
        let Some(new) = self.new else { return Some(u64::MAX) };
        let growth = self.new_bytes().saturating_sub(self.old_bytes());
        let is_component = author.class == Class::Component && growth <= STATUS_BYTES;
        let is_lease = self.key.resource == LEASES && self.new_bytes() <= LEASE_BYTES;
        let Some(old) = self.old else {
            // Components create nodes and default roles. What they create in a namespace is for a user.
            return if is_component && (is_lease || self.key.namespace.is_empty()) {
                Some(4)
            } else {
                is_lease.then_some(1)
            };
        };
        let is_terminating = is_terminating(&new.bytes);
        if is_disk_full && !is_component && !is_terminating && self.new_bytes() > FULL_DISK_BYTES {
            return None;
        }
        let is_marked = is_terminating && growth <= DELETION_BYTES && !self::is_terminating(&old.load().bytes);
        if growth == 0 || is_marked || is_component && (is_terminating || is_lease || self.key.resource == NODES) {
            Some(u64::MAX)
        } else if is_component {
            Some(4)
        } else if is_lease {
            Some(2)
        } else {
            let is_status = author.status_updates == StatusUpdates::All;
            (growth <= if is_status { STATUS_BYTES } else { UPDATE_BYTES }).then_some(1)
        }
    }
}

fn is_terminating(object: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Object {
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    struct Metadata {
        #[serde(rename = "deletionTimestamp")]
        deletion_timestamp: Option<IgnoredAny>,
    }
    typed::decode::<Object>(object).is_ok_and(|object| object.metadata.deletion_timestamp.is_some())
}

/// What the transactions of one proposal change.
pub(super) struct Proposed<'a> {
    changes: Vec<Change<'a>>,
    /// By how much the objects grow at most. Any transaction may fail, so one that shrinks them offsets no other.
    pub growth_bytes: u64,
    /// The size of each transaction in the change log.
    pub written_bytes: Vec<u64>,
}

impl<'a> Proposed<'a> {
    pub fn of(transactions: &'a [Transaction], state: &'a State) -> Self {
        let (mut changes, mut growth_bytes, mut written_bytes) = (Vec::new(), 0, Vec::new());
        for transaction in transactions {
            let writes = transaction.ops.iter().filter_map(|op| match &op.action {
                Action::Put(draft) => Some((&op.key, Some(draft))),
                Action::Delete => Some((&op.key, None)),
                Action::Check => None,
            });
            // The last write of an object counts.
            let writes: BTreeMap<_, _> = writes.collect();
            let first = changes.len();
            changes.extend(writes.into_iter().map(|(key, new)| Change { key, old: state.stored(key), new }));
            let sum = |bytes: fn(&Change<'a>) -> u64| changes[first..].iter().map(bytes).sum::<u64>();
            growth_bytes += sum(Change::new_bytes).saturating_sub(sum(Change::old_bytes));
            written_bytes.push(sum(|change| change.old_bytes().max(change.new_bytes())));
        }
        Self { changes, growth_bytes, written_bytes }
    }

    /// Whether a store accepts this although its objects would then take `used_bytes`, more than `limit_bytes`.
    pub fn is_exempt(&self, author: &Author, used_bytes: u64, limit_bytes: u64, is_disk_full: bool) -> bool {
        let margins = used_bytes.saturating_sub(limit_bytes).div_ceil(MARGIN_BYTES + limit_bytes / MARGIN_SHARE);
        let is_exempt = |change: &Change<'_>| change.margins(author, is_disk_full).is_some_and(|most| margins <= most);
        self.growth_bytes == 0 && !is_disk_full || self.changes.iter().all(is_exempt)
    }
}
