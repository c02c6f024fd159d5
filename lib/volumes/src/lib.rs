//! The data of local volumes on a node's disk, which the node agent and the host's supervisor share. Every function blocks.
//!
//! | Below the node's `local-volumes/` | Contents |
//! |---|---|
//! | `NAME/` | The files of a plain volume |
//! | `NAME.sized/btrfs.img`, `ext4.img` | A file system whose directory `files` is the volume |
//! | `NAME.sized/block.img` | A block volume |
//! | `NAME.sized/files/` | Files that a restore or an undo has brought, and that go into an image before their next use |
//! | `NAME/btrfs.img` | The image of a converted volume, if `.converted/` has the token in its link `.kubus-converted` |
//! | `.snapshots/ID/` | `files/` or `block.img`, and `snapshot.json` |
//! | `.moves/NAME/`, `.conversions/NAME/` | The state of a move or a conversion, and on its target the copy |
//! | `.deleted/ID/`, `.replaced/*/` | Deleted volumes and snapshots, and old copies, until they are purged |
//! | `.standbys/NAME/`, `.standbys/rounds.json` | The replica of another node's volume, and the newest synced round of each |
//! | `.staging/*/` | Unfinished work, which is removed once no process holds its lock |
//!
//! Copies take a file system's files and not its image, so no two file systems have the same UUID.

mod capture;
mod command;
mod conversion;
pub mod deleted;
mod disks;
mod image;
mod mounts;
mod moves;
pub mod old_copies;
mod room;
mod shed;
mod snapshots;
mod space;
mod staging;
pub mod standby;
mod sync;
mod users;
mod view;
mod volume;

pub use capture::{Capture, Changes, LastPass, WriteWatch};
pub use conversion::Conversion;
pub use disks::Disks;
pub use image::supported_formats;
pub use kubus_proto::sized_volumes::Size;
pub use mounts::{refuse_mount_at, refuse_mounts_below};
pub use moves::{Move, Pass};
pub use old_copies::{set_aside, set_aside_until_purged};
pub use room::Upkeep;
pub use snapshots::Snapshots;
pub use space::{ReserveGuard, Space};
pub use staging::{Staging, rename_durably};
pub use sync::{Inspection, Outline, copy_exactly, extended_bytes_at};
pub use users::Users;
pub use view::View;
pub use volume::Volume;
