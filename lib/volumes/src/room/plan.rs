//! Decides how long a Btrfs volume's file system is, and how much of it the node's disk reserves. No I/O.

use super::usage::Usage;
use kubus_proto::sized_volumes::Size;

const MEBIBYTE: u64 = 1 << 20;
/// The kernel makes no file system shorter.
const SHORTEST_BYTES: u64 = 256 * MEBIBYTE;
/// The longest file system, in claim sizes: the files, their overwritten parts, and a snapshot's version of both.
const LENGTH_FACTOR: u64 = 4;
/// The room for overwrites is as large as the data, within these bounds. The upper one outlasts a few checks.
const LEAST_MARGIN_BYTES: u64 = 64 * MEBIBYTE;
const MOST_MARGIN_BYTES: u64 = 4_096 * MEBIBYTE;
/// Reserved beyond what is used. A volume keeps this when its neighbours have filled the disk.
const HEADROOM_BYTES: u64 = 256 * MEBIBYTE;
/// An idle volume returns unused blocks to a disk that is not short of space once it has this many.
const SURPLUS_BYTES: u64 = 1_024 * MEBIBYTE;
/// The smallest resize, which also covers the gaps between chunks.
const STEP_BYTES: u64 = 16 * MEBIBYTE;
/// How much a replica receives between two plans. That is well within the headroom.
const RECEPTION_BYTES: u64 = 64 * MEBIBYTE;
/// A replica keeps a surplus of this part of what it needs, unless the disk is short of space.
const REPLICA_SURPLUS_DIVISOR: u64 = 8;
/// The most by which one resize cuts a replica. Btrfs first moves the data that is there.
const CUT_BYTES: u64 = 256 * MEBIBYTE;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    Idle,
    /// Pods add data fast and overwrite none. They would fill a margin before the next check.
    Appending,
    Changing,
}

#[derive(Clone, Copy, Debug)]
pub struct Facts {
    pub size: Size,
    pub usage: Usage,
    /// See [`super::live_bytes`].
    pub live_bytes: u64,
    /// What the node's disk can still give.
    pub spare_bytes: u64,
    pub activity: Activity,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    pub length_bytes: u64,
    /// From the start of the image.
    pub reserved_bytes: u64,
}

/// What a replica may receive before the next plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Intake {
    pub bytes: u64,
    /// What the disk lacks for the usual headroom. Without that, the replica has only the room in its image.
    pub lacking_bytes: u64,
}

impl Facts {
    /// Files that share their blocks take them only once.
    pub fn is_full(&self) -> bool {
        self.live_bytes.min(self.usage.used_bytes()) > self.size.bytes
    }

    /// Whether it is close to the most that it can grow to.
    pub fn is_cramped(&self) -> bool {
        self.longest_bytes().saturating_sub(self.usage.taken_bytes()) < HEADROOM_BYTES.min(self.size.bytes / 2)
    }

    /// Whether two thirds of the most that it can grow to are taken.
    pub fn is_filling_up(&self) -> bool {
        self.usage.taken_bytes() > self.longest_bytes() / 3 * 2
    }

    fn longest_bytes(&self) -> u64 {
        self.bounded(u64::MAX).max(self.usage.length_bytes)
    }

    /// The shortest length that needs no chunk to be given up.
    fn occupied_bytes(&self) -> u64 {
        (self.usage.chunk_bytes + STEP_BYTES).next_multiple_of(MEBIBYTE)
    }

    /// Whether metadata will soon need another chunk.
    fn lacks_metadata(&self) -> bool {
        let Usage { metadata_bytes, metadata_chunk_bytes, .. } = self.usage;
        metadata_chunk_bytes.saturating_sub(metadata_bytes) < (metadata_bytes / 4).max(2 * STEP_BYTES)
    }

    fn shortest_bytes(&self) -> u64 {
        if self.size.is_thin { SHORTEST_BYTES } else { self.size.bytes }
    }

    fn needed_reservation(&self) -> u64 {
        let with_headroom = (self.usage.taken_bytes() + HEADROOM_BYTES).next_multiple_of(STEP_BYTES);
        with_headroom.max(self.occupied_bytes() + LEAST_MARGIN_BYTES).max(self.shortest_bytes())
    }

    /// The most that the image can occupy above the disk's floor.
    fn affordable_bytes(&self) -> u64 {
        self.usage.allocated_bytes + self.spare_bytes
    }

    fn is_unaffordable(&self) -> bool {
        self.usage.length_bytes > self.affordable_bytes() + self.spare_bytes / 4
    }

    /// Keeps a length within the limit of the claim and of the node's disk.
    fn bounded(&self, length_bytes: u64) -> u64 {
        let length = length_bytes.clamp(self.size.bytes, self.size.bytes.saturating_mul(LENGTH_FACTOR));
        length.min(self.affordable_bytes()).max(self.shortest_bytes()) / MEBIBYTE * MEBIBYTE
    }

    fn wanted_length(&self) -> u64 {
        let Self { size, usage, .. } = *self;
        if self.is_full() {
            return self.bounded(0);
        }
        // Deleted small files leave chunks that only metadata can use.
        let unused_metadata = usage.metadata_chunk_bytes.saturating_sub(usage.metadata_bytes + 2 * STEP_BYTES);
        let for_files = size.bytes.saturating_add(usage.data_bytes.saturating_sub(self.live_bytes) + unused_metadata);
        if self.activity == Activity::Appending {
            return self.bounded(for_files);
        }
        let margin = usage.data_bytes.min(size.bytes).clamp(LEAST_MARGIN_BYTES, MOST_MARGIN_BYTES);
        // Free space in chunks of data is of no use to metadata. Fragmented data would take any other room that it gets.
        let for_metadata = if self.lacks_metadata() { self.occupied_bytes() + LEAST_MARGIN_BYTES } else { 0 };
        self.bounded(for_files.max(usage.taken_bytes() + margin).max(for_metadata))
    }

    /// Whether the image has many blocks on the node's disk that deleted data has left.
    fn has_surplus(&self) -> bool {
        let needed = self.needed_reservation();
        let surplus = self.usage.allocated_bytes.saturating_sub(needed);
        surplus > self.spare_bytes.max(2 * STEP_BYTES)
            || (self.activity == Activity::Idle && surplus > needed.max(SURPLUS_BYTES))
    }

    fn with_length(&self, length_bytes: u64) -> Layout {
        Layout { length_bytes, reserved_bytes: self.needed_reservation().min(length_bytes) }
    }
}

/// The layout of an empty volume.
pub fn initial(size: Size, spare_bytes: u64) -> Layout {
    let facts = Facts { size, usage: Usage::default(), live_bytes: 0, spare_bytes, activity: Activity::Idle };
    facts.with_length(facts.bounded(0))
}

pub fn widest(facts: &Facts) -> Layout {
    facts.with_length(facts.longest_bytes())
}

pub fn next(facts: &Facts) -> Layout {
    facts.with_length(next_length(facts))
}

/// The layout of a replica that is about to receive data. It reserves nothing below the disk's floor.
pub fn for_reception(facts: &Facts) -> (Layout, Intake) {
    // Btrfs may write anywhere within the length.
    let shorter = facts.bounded(u64::MAX).max(facts.occupied_bytes());
    let must_shrink = facts.is_unaffordable() && shorter + STEP_BYTES <= facts.usage.length_bytes;
    let length_bytes = if must_shrink { shorter } else { facts.longest_bytes() };
    let needed_bytes = facts.needed_reservation().min(facts.size.bytes.saturating_mul(LENGTH_FACTOR));
    let reserved_bytes = needed_bytes.min(length_bytes).min(facts.affordable_bytes());
    let lacking_bytes = needed_bytes.saturating_sub(facts.affordable_bytes());
    // A stream of small files takes more room than it has bytes.
    let room_bytes = reserved_bytes.saturating_sub(facts.usage.taken_bytes() + STEP_BYTES) / 4;
    let bytes = if lacking_bytes == 0 { RECEPTION_BYTES } else { room_bytes.min(RECEPTION_BYTES) };
    (Layout { length_bytes, reserved_bytes }, Intake { bytes, lacking_bytes })
}

/// The next length of a replica that has blocks to return to the disk, as after a full copy has replaced its data.
/// Unless it `is_thorough`, some stay for the next large round.
pub fn cut_length(facts: &Facts, is_thorough: bool) -> Option<u64> {
    let needed = facts.needed_reservation();
    let allocated = facts.usage.allocated_bytes;
    let tolerated = if is_thorough { 0 } else { (needed / REPLICA_SURPLUS_DIVISOR).max(HEADROOM_BYTES) };
    if allocated <= needed + tolerated.min(facts.spare_bytes).max(2 * STEP_BYTES) {
        return None;
    }
    let length = needed.max(allocated.saturating_sub(CUT_BYTES) / MEBIBYTE * MEBIBYTE);
    (length < facts.usage.length_bytes).then_some(length)
}

/// Each resize is a commit, so small differences stay.
fn next_length(facts: &Facts) -> u64 {
    let Facts { size, usage, .. } = *facts;
    let length = usage.length_bytes;
    if facts.has_surplus() {
        // Only cutting the image returns blocks. The next plan grows it again, without them.
        return facts.needed_reservation().min(length);
    }
    let wanted = facts.wanted_length();
    if wanted > length {
        let step = (length.saturating_sub(usage.taken_bytes()) / 4).max(STEP_BYTES);
        let reaches_size = length < size.bytes && wanted >= size.bytes;
        let is_urgent = facts.lacks_metadata() && length < facts.occupied_bytes() && wanted - length >= STEP_BYTES;
        return if wanted - length >= step || reaches_size || is_urgent { wanted } else { length };
    }
    let is_oversized = facts.activity == Activity::Idle && length > wanted + wanted / 4;
    let shorter = wanted.max(facts.occupied_bytes());
    let must_shrink = facts.is_full() || facts.is_unaffordable() || is_oversized;
    if must_shrink && shorter + STEP_BYTES <= length { shorter } else { length }
}

#[cfg(test)]
mod tests {
    use super::Activity::{Appending, Changing, Idle};
    use super::*;
    use kubus_proto::sized_volumes::Format;

    /// A thin volume on a large disk, in mebibytes. Its chunks are just those of its data.
    fn facts(size: u64, length: u64, data: u64, live: u64, activity: Activity) -> Facts {
        let usage = Usage {
            length_bytes: length * MEBIBYTE,
            data_bytes: data * MEBIBYTE,
            metadata_bytes: 0,
            metadata_chunk_bytes: 0,
            chunk_bytes: data * MEBIBYTE,
            allocated_bytes: length.min(data + 256) * MEBIBYTE,
        };
        let size = Size::converted(size * MEBIBYTE);
        Facts { size, usage, live_bytes: live * MEBIBYTE, spare_bytes: 1 << 40, activity }
    }

    fn planned(facts: Facts) -> [u64; 2] {
        let layout = next(&facts);
        [layout.length_bytes, layout.reserved_bytes].map(|bytes| bytes / MEBIBYTE)
    }

    #[test]
    fn length_follows_the_overwritten_data_and_not_the_files() {
        for (case, length, data, live, activity, expected) in [
            ("empty", 1_000, 0, 0, Idle, 1_000),
            ("being filled", 1_000, 900, 900, Appending, 1_000),
            ("being filled beside overwritten data", 1_000, 700, 500, Appending, 1_200),
            ("nearly full", 1_000, 900, 900, Idle, 1_800),
            ("a little overwritten", 1_800, 950, 900, Changing, 1_800),
            ("overwritten beside a snapshot", 1_800, 1_700, 900, Changing, 2_700),
            ("overwritten without end", 3_900, 3_800, 900, Changing, 4_000),
            ("after the snapshot", 2_700, 900, 900, Idle, 1_800),
            ("full", 1_800, 1_100, 1_100, Changing, 1_116),
            ("full, and cut already", 1_116, 1_115, 1_115, Changing, 1_116),
            ("with shared blocks", 1_000, 600, 3_000, Changing, 1_200),
        ] {
            assert_eq!(planned(facts(1_000, length, data, live, activity))[0], expected, "{case}");
        }
    }

    #[test]
    fn thin_volume_reserves_its_chunks_and_never_has_more_than_the_disk_can_give() {
        let on_disk =
            |spare: u64, length| Facts { spare_bytes: spare * MEBIBYTE, ..facts(8_000, length, 512, 512, Idle) };
        assert_eq!(planned(on_disk(20_000, 8_000)), [8_000, 768]);
        assert_eq!(planned(on_disk(2_000, 8_000)), [2_768, 768]);
        assert_eq!(planned(on_disk(0, 2_768)), [768, 768]);
        assert_eq!(planned(on_disk(20_000, 768)), [8_000, 768]);
        let empty = initial(Size::converted(100 << 30), 5 << 30);
        assert_eq!(empty, Layout { length_bytes: 5 << 30, reserved_bytes: 256 * MEBIBYTE });
    }

    #[test]
    fn chunks_that_deleted_small_files_have_left_do_not_count_against_the_size() {
        let mut emptied = facts(256, 256, 0, 0, Appending);
        emptied.usage.metadata_chunk_bytes = 164 * MEBIBYTE;
        assert_eq!(planned(emptied)[0], 388);
    }

    #[test]
    fn file_system_without_room_for_a_chunk_grows_only_if_metadata_needs_one() {
        for (metadata, expected) in [(10, 1_500), (60, 1_580)] {
            let mut fragmented = facts(1_000, 1_500, 600, 500, Changing);
            fragmented.usage.chunk_bytes = 1_500 * MEBIBYTE;
            fragmented.usage.metadata_chunk_bytes = 64 * MEBIBYTE;
            fragmented.usage.metadata_bytes = metadata * MEBIBYTE;
            assert_eq!(planned(fragmented)[0], expected, "{metadata}");
        }
    }

    #[test]
    fn free_space_for_metadata_is_no_room_for_data() {
        let with_metadata_chunks = |data, length| {
            let mut facts = facts(1_000, length, data, 300, Changing);
            facts.usage.metadata_chunk_bytes = 264 * MEBIBYTE;
            facts
        };
        assert_eq!([3_480, 3_481].map(|data| with_metadata_chunks(data, 4_000).is_cramped()), [false, true]);
        assert_eq!(planned(with_metadata_chunks(1_000, 1_700)), [2_264, 1_520]);
    }

    #[test]
    fn replica_reserves_nothing_below_the_floor_and_still_uses_its_image() {
        for (case, data, spare, expected) in [
            ("on an empty disk", 1_024, 20_000, [21_024, 1_280, 64, 0]),
            ("near the floor", 1_024, 100, [1_124, 1_124, 21, 156]),
            ("at the floor, with room in its image", 800, 0, [1_024, 1_024, 52, 32]),
            ("at the floor, and full", 1_008, 0, [1_024, 1_024, 0, 240]),
        ] {
            let mut replica = Facts { spare_bytes: spare * MEBIBYTE, ..facts(8_000, 8_000, data, data, Idle) };
            replica.usage.allocated_bytes = 1_024 * MEBIBYTE;
            let (layout, intake) = for_reception(&replica);
            let found = [layout.length_bytes, layout.reserved_bytes, intake.bytes, intake.lacking_bytes];
            assert_eq!(found.map(|bytes| bytes / MEBIBYTE), expected, "{case}");
        }
    }

    #[test]
    fn replica_is_cut_in_steps_and_further_on_a_full_disk() {
        for (allocated, spare, expected) in
            [(2_304, 20_000, Some(2_048)), (1_500, 20_000, None), (1_500, 0, Some(1_280)), (1_300, 0, None)]
        {
            let mut replica = Facts { spare_bytes: spare * MEBIBYTE, ..facts(8_000, 8_000, 1_024, 1_024, Idle) };
            replica.usage.allocated_bytes = allocated * MEBIBYTE;
            assert_eq!(cut_length(&replica, false).map(|bytes| bytes / MEBIBYTE), expected, "{allocated} {spare}");
        }
    }

    #[test]
    fn small_surplus_returns_to_a_full_disk() {
        let mut emptied = Facts { spare_bytes: 0, ..facts(1_000, 493, 0, 0, Changing) };
        emptied.usage.allocated_bytes = 493 * MEBIBYTE;
        assert_eq!(planned(emptied), [256, 256]);
    }

    #[test]
    fn reserved_volume_keeps_its_size_on_a_full_disk() {
        let mut full_disk = Facts { spare_bytes: 0, ..facts(1_000, 1_800, 100, 100, Idle) };
        full_disk.size = Size { format: Format::Btrfs, bytes: 1_000 * MEBIBYTE, is_thin: false };
        assert_eq!(planned(full_disk), [1_000, 1_000]);
    }

    #[test]
    fn blocks_of_deleted_data_return_when_the_volume_is_idle_or_the_disk_is_short() {
        for (activity, spare, expected) in [(Idle, 20_000, 368), (Changing, 20_000, 8_000), (Changing, 100, 368)] {
            let mut emptied = Facts { spare_bytes: spare * MEBIBYTE, ..facts(8_000, 8_000, 100, 100, activity) };
            emptied.usage.allocated_bytes = 6_000 * MEBIBYTE;
            assert_eq!(planned(emptied)[0], expected, "{activity:?} {spare}");
        }
    }
}
