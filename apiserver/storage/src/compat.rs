//! Paths of releases that were moved or renamed, and auto traits that their types had.

#![allow(missing_docs)]

use crate::state::{Key, RequestId, Snapshot, State};
use crate::store::{StoreDirs, Switch};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::Path;

// Their semaphores are not marked, but only count queued bytes, and a panic returns the permits.
impl UnwindSafe for crate::publish::Outbox {}
impl RefUnwindSafe for crate::publish::Outbox {}
impl UnwindSafe for crate::store::writer::Writer {}
impl RefUnwindSafe for crate::store::writer::Writer {}

pub mod raft {
    pub use crate::raft::{SharedState as Shown, Transport as Carrier};
}

pub mod wire {
    pub use crate::raft::wire::Reassembler as Assembly;
}

pub mod rpc {
    pub use crate::raft::wire::rpc::FREE_SPACE as ROOM;
}

pub mod state {
    pub use crate::state::{
        ResourceRevisions as ResourceImage, Snapshot as Image, SnapshotError as ImageError, SnapshotPart as Taken,
    };
}

pub mod store {
    pub use crate::store::{CHECK_INTERVAL as LOOK_PAUSE, StoreDirs as Place};
}

pub mod layout {
    pub use crate::store::layout::{mark_applied as mark, remove_undo as forget};
}

impl State {
    #[doc(hidden)]
    pub fn image(&self) -> Snapshot {
        self.snapshot()
    }

    #[doc(hidden)]
    pub fn answered(&self, id: &RequestId) -> Option<Vec<(Key, u64)>> {
        self.committed_changes(id)
    }
}

impl StoreDirs {
    #[doc(hidden)]
    pub fn home(&self) -> &Path {
        self.data_dir()
    }
}

impl Switch {
    #[doc(hidden)]
    pub fn make(self) -> std::io::Result<()> {
        self.commit()
    }
}
