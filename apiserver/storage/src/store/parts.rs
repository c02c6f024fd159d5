//! How a value is laid out in sled: whole in one row, or as parts with a head row that counts them.
//!
//! A part exists for readers only while a head counts it. So new parts are written before the atomic batch that has their
//! head, and old ones are removed after it. A crash in between leaves parts without a head, which the next compaction omits.
//! Inside the batch, sled would apply them in random order and keep every version of their pages until its end.
//!
//! sled appends a change of a row to its log, but writes the whole page again when it splits or merges it, and at every
//! tenth change. So a large value is spread out with empty parts, until none of that happens to a page with data:
//!
//! - A page has nine rows after a split. If every second one has data, its tenth change removes the last of them.
//! - The pages that the value shares with its neighbours have only its empty parts.
//!
//! Readers join parts of any size, so every release reads this layout.

use super::disk::{Batch, DiskError};
use sled::IVec;

/// Values above this many bytes are split into parts. sled caches hundreds of pages regardless of its limit, each with
/// about twenty values, so values must be small. With the 8 bytes that sled adds, a part fills an allocation of 4 KiB.
pub(super) const PART_BYTES: usize = (4 << 10) - 8;
/// Values above this many bytes are spread out. For smaller ones, the empty parts would cost more than they save.
const SPREAD_BYTES: usize = 16 << 10;
/// Size of the parts with data in such a value, in bytes. Up to five share a page, and each page costs a few KiB of writes
/// to sled's index.
const SPREAD_PART_BYTES: usize = (16 << 10) - 8;
/// The most rows that sled keeps in one page.
pub(super) const PAGE_ROWS: usize = 16;
/// Empty parts before the data. A split leaves up to this many rows of the value in the page before it.
const LEADING_PARTS: usize = PAGE_ROWS / 2;
/// Empty parts after the data. The next value is inserted into the last page, which may be full.
const TRAILING_PARTS: usize = PAGE_ROWS;
/// Key prefix of parts.
pub(super) const PREFIX: u8 = b'~';
/// First byte of a value that is stored whole.
const WHOLE: u8 = 0;
/// First byte of a head. The number of parts follows.
const SPLIT: u8 = 1;

/// The row under a value's own key.
pub(super) enum Head<'a> {
    Whole(&'a [u8]),
    Split(u16),
}

impl<'a> Head<'a> {
    pub fn parse(stored: &'a [u8]) -> Result<Self, DiskError> {
        match stored {
            [WHOLE, value @ ..] => Ok(Self::Whole(value)),
            [SPLIT, high, low] => Ok(Self::Split(u16::from_be_bytes([*high, *low]))),
            [SPLIT, ..] => Err(DiskError::Damaged("invalid part count".to_owned())),
            _ => Err(DiskError::Damaged("unknown value tag".to_owned())),
        }
    }

    fn for_value(value: &'a [u8], parts: &[&[u8]]) -> Result<Self, DiskError> {
        if parts.is_empty() {
            return Ok(Self::Whole(value));
        }
        let count = u16::try_from(parts.len());
        count.map(Self::Split).map_err(|_| DiskError::Failed("a value is too large".to_owned()))
    }

    pub fn part_count(&self) -> u16 {
        match self {
            Self::Whole(_) => 0,
            Self::Split(count) => *count,
        }
    }

    fn encode(&self) -> IVec {
        match self {
            Self::Whole(value) => [&[WHOLE], *value].concat().into(),
            Self::Split(count) => [&[SPLIT], count.to_be_bytes().as_slice()].concat().into(),
        }
    }
}

pub(super) fn part_key(key: &[u8], part: u16) -> Vec<u8> {
    [&[PREFIX], key, &part.to_be_bytes()].concat()
}

/// The parts of `value`, or none if it is stored whole. If it is spread out, only parts with even numbers have data.
fn split(value: &[u8]) -> Vec<&[u8]> {
    const EMPTY: &[u8] = &[];
    if value.len() <= PART_BYTES {
        return Vec::new();
    }
    if value.len() <= SPREAD_BYTES {
        return value.chunks(PART_BYTES).collect();
    }
    let mut parts = vec![EMPTY; LEADING_PARTS];
    parts.extend(value.chunks(SPREAD_PART_BYTES).flat_map(|data| [data, EMPTY]));
    parts.extend(std::iter::repeat_n(EMPTY, TRAILING_PARTS - 1));
    parts
}

/// The sled writes of one batch, in the order of the fields.
#[derive(Default)]
pub(super) struct Plan {
    /// Parts that no head counts yet.
    pub new_parts: Vec<(Vec<u8>, IVec)>,
    /// The writes that readers see. `None` removes a row.
    pub rows: Vec<(Vec<u8>, Option<IVec>)>,
    /// Whether `rows` may be written one by one.
    pub in_order: bool,
    /// Parts that no head counts any more. Those with even numbers come first, so that pages have no data when sled merges them.
    pub old_parts: Vec<Vec<u8>>,
}

/// Plans `batch`. `stored_parts` returns the number of parts that a key has now.
pub(super) fn plan(batch: Batch, stored_parts: impl Fn(&[u8]) -> Result<u16, DiskError>) -> Result<Plan, DiskError> {
    let mut plan = Plan { in_order: batch.in_order, ..Plan::default() };
    let mut odd_parts = Vec::new();
    for (key, value) in batch.writes {
        let parts = split(value.as_deref().unwrap_or_default());
        let head = value.as_deref().map(|value| Head::for_value(value, &parts)).transpose()?;
        let new_count = head.as_ref().map_or(0, Head::part_count);
        let old_count = stored_parts(&key)?;
        plan.in_order &= head.is_some() && old_count == 0;
        for (part, bytes) in (0..new_count).zip(parts) {
            if part < old_count {
                plan.rows.push((part_key(&key, part), Some(bytes.into())));
            } else {
                plan.new_parts.push((part_key(&key, part), bytes.into()));
            }
        }
        for part in new_count..old_count {
            let removed = if part.is_multiple_of(2) { &mut plan.old_parts } else { &mut odd_parts };
            removed.push(part_key(&key, part));
        }
        plan.rows.push((key, head.as_ref().map(Head::encode)));
    }
    plan.old_parts.append(&mut odd_parts);
    Ok(plan)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    const KEY: &[u8] = b"k";

    type Rows = BTreeMap<Vec<u8>, IVec>;

    fn read(rows: &Rows) -> Option<Vec<u8>> {
        Some(match Head::parse(rows.get(KEY)?).expect("a head") {
            Head::Whole(value) => value.to_vec(),
            Head::Split(count) => (0..count).flat_map(|part| rows[&part_key(KEY, part)].to_vec()).collect(),
        })
    }

    /// Writes `value`, and returns what a crash after each atomic step would leave.
    fn write(rows: &mut Rows, value: Option<Vec<u8>>, in_order: bool) -> Vec<Option<Vec<u8>>> {
        let batch = Batch { writes: [(KEY.to_vec(), value)].into(), in_order, ..Batch::default() };
        let stored_parts = |key: &[u8]| rows.get(key).map_or(Ok(0), |row| Ok(Head::parse(row)?.part_count()));
        let plan = plan(batch, stored_parts).expect("a plan");
        let mut steps: Vec<_> = plan.new_parts.into_iter().map(|(key, part)| vec![(key, Some(part))]).collect();
        steps.extend(plan.rows.chunks(if plan.in_order { 1 } else { usize::MAX }).map(<[_]>::to_vec));
        steps.extend(plan.old_parts.into_iter().map(|key| vec![(key, None)]));
        let mut states = Vec::new();
        for step in steps {
            for (key, row) in step {
                rows.remove(&key);
                rows.extend(row.map(|row| (key, row)));
            }
            states.push(read(rows));
        }
        states
    }

    #[test]
    fn malformed_head_is_reported_as_damage() {
        for row in [&[][..], &[SPLIT], &[SPLIT, 0], &[SPLIT, 0, 1, 0], &[2, 0, 1]] {
            assert!(matches!(Head::parse(row), Err(DiskError::Damaged(_))), "{row:?}");
        }
    }

    #[test]
    fn spread_value_has_data_only_in_even_parts_and_away_from_its_ends() {
        for size in [SPREAD_BYTES + 1, 2 * SPREAD_PART_BYTES, 500_000] {
            let value: Vec<u8> = (0..size).map(|i| (i % 251) as u8).collect();
            let parts = split(&value);
            assert!(parts.concat() == value, "{size}");
            let inner = LEADING_PARTS..parts.len() - TRAILING_PARTS;
            for (number, part) in parts.iter().enumerate() {
                assert_eq!(!part.is_empty(), number.is_multiple_of(2) && inner.contains(&number), "{number} of {size}");
            }
        }
    }

    #[test]
    fn crash_at_any_step_leaves_the_old_or_the_new_value() {
        let sizes = [0, PART_BYTES, PART_BYTES + 1, 4 * PART_BYTES, SPREAD_BYTES + 1, 3 * SPREAD_BYTES];
        let sizes = || sizes.into_iter().map(Some).chain([None]);
        for (old_size, new_size) in sizes().flat_map(|old| sizes().map(move |new| (old, new))) {
            for in_order in [false, true] {
                let old = old_size.map(|size| vec![1; size]);
                let new = new_size.map(|size| vec![2; size]);
                let mut rows = Rows::new();
                write(&mut rows, old.clone(), in_order);
                let states = write(&mut rows, new.clone(), in_order);
                assert!(states.iter().all(|state| *state == old || *state == new), "{old_size:?} to {new_size:?}");
                assert!(read(&rows) == new, "{old_size:?} to {new_size:?}");
            }
        }
    }
}
