//! The data of local volumes on a node's disk, which the node agent and the host's supervisor share. Every function blocks.
//!
//! | Below the node's `local-volumes/` | Contents |
//! |---|---|
//! | `NAME/` | The files of a plain volume |
//! | `NAME.sized/btrfs.img`, `ext4.img` | A file system whose directory `files` is the volume |
//! | `NAME.sized/block.img` | A block volume |
//! | `NAME.sized/files/` | Files that a restore has brought, and that go into an image before their next use |
//! | `.snapshots/ID/` | `files/` or `block.img`, and `snapshot.json` |
//! | `.moves/NAME/` | The state of a move, and on its target the copy |
//! | `.deleted/ID/`, `.replaced/*/` | Deleted volumes and snapshots, and old copies, until they are purged |
//! | `.staging/*/` | Unfinished work, which is removed once no process holds its lock |
//!
//! Copies take a file system's files and not its image, so no two file systems have the same UUID.

mod capture;
mod command;
mod compact;
mod deleted;
mod disks;
mod image;
mod moves;
mod old_copies;
mod snapshots;
mod space;
mod staging;
mod sync;
mod users;
mod view;
mod volume;

/// For Kubus' other crates; not API.
#[doc(hidden)]
pub mod internal {
    pub use crate::capture::{Capture, Changes};
    pub use crate::compact::Compactor;
    pub use crate::disks::Disks;
    pub use crate::image::supported_formats;
    pub use crate::moves::{Move, Pass};
    pub use crate::old_copies::{set_aside, set_aside_until_purged};
    pub use crate::snapshots::Snapshots;
    pub use crate::space::{ReserveGuard, Space};
    pub use crate::staging::{Staging, rename_durably};
    pub use crate::sync::copy_exactly;
    pub use crate::sync::{Archiver, Inspection, Protocol, extended_bytes_at};
    pub use crate::users::Users;
    pub use crate::view::View;
    pub use crate::volume::{Size, Volume};

    pub mod old_copies {
        pub use crate::old_copies::{DIRECTORY, OldCopy, hold_newest, list};
    }

    pub mod deleted {
        pub use crate::deleted::{DIRECTORY, PURGING, purge};
    }
}
