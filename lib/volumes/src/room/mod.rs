//! The room in a Btrfs volume.
//!
//! Btrfs never overwrites a block, and frees an extent only when no file or snapshot uses any part of it. So the file
//! system must be larger than the claim. The node resizes it while the pods run: it has room to overwrite the data for as
//! long as the files are within the claim's size, and it never has more than the node's disk can give.
//!
//! Btrfs' quotas cannot do this. They count the overwritten parts of extents, and frequent snapshots invalidate them.

mod compact;
mod plan;
mod tracker;
mod upkeep;
mod usage;

pub(crate) use plan::{Intake, Layout, initial};
pub use upkeep::Upkeep;
pub(crate) use usage::{Stamp, file_system_bytes, file_system_id, limit_chunks, live_bytes};

use crate::image::Image;
use crate::space::Space;
use crate::volume::Volume;
use kubus_proto::sized_volumes::Size;
use plan::{Activity, Facts};
use std::io;
use usage::Usage;

/// Gives a mounted volume all the room that it can ever have, for a copy of a volume that had as much.
pub(crate) fn widen(volume: &Volume, image: &Image, size: Size) -> io::Result<()> {
    change(volume, image, size, plan::widest)
}

/// Gives a mounted volume the room for the data that it has now.
pub(crate) fn fit(volume: &Volume, image: &Image, size: Size) -> io::Result<()> {
    change(volume, image, size, plan::next)
}

/// Gives a mounted replica what room the node's disk has for the next part of a stream.
pub(crate) fn admit(replica: &Volume, image: &Image, size: Size) -> io::Result<Intake> {
    let facts = measure(replica, image, size)?;
    let (layout, intake) = plan::for_reception(&facts);
    apply(replica, image, facts.usage, layout).map(|()| intake)
}

/// The next shorter length of a mounted replica, if it has blocks that it no longer needs.
pub(crate) fn cut_length(replica: &Volume, image: &Image, size: Size, is_thorough: bool) -> io::Result<Option<u64>> {
    Ok(plan::cut_length(&measure(replica, image, size)?, is_thorough))
}

/// Whether a mounted volume must give up the snapshots for its standby, or its pods' writes would soon fail.
pub(crate) fn is_cramped(volume: &Volume, image: &Image, size: Size) -> io::Result<bool> {
    Ok(measure(volume, image, size)?.is_cramped())
}

fn change(volume: &Volume, image: &Image, size: Size, decide: fn(&Facts) -> Layout) -> io::Result<()> {
    let facts = measure(volume, image, size)?;
    apply(volume, image, facts.usage, decide(&facts))
}

fn measure(volume: &Volume, image: &Image, size: Size) -> io::Result<Facts> {
    let usage = Usage::read(image)?.ok_or_else(|| io::Error::other("the node cannot read /sys/fs/btrfs"))?;
    let spare_bytes = Space::measure(volume.root())?.spare_bytes();
    // Without a count of the files, the volume is not known to be full.
    let live_bytes = usage.data_bytes.min(size.bytes);
    Ok(Facts { size, usage, live_bytes, spare_bytes, activity: Activity::Idle })
}

/// The caller holds the lock of the volume's directory.
fn apply(volume: &Volume, image: &Image, usage: Usage, layout: Layout) -> io::Result<()> {
    if layout.length_bytes != usage.length_bytes {
        image.resize_btrfs(layout.length_bytes)?;
    }
    volume.reserve(image, layout.reserved_bytes)
}
