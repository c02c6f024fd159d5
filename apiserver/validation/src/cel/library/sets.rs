//! `sets`: lists as sets, in which order and repetition do not count.

use super::lists::items;
use crate::cel::budget;
use cel::common::types::{CelBool, LIST_TYPE};
use cel::common::value::{CowVal, Val};
use cel::{DeclarationError, Env, ExecutionError};

pub(super) fn extend(env: &mut Env) -> Result<(), DeclarationError> {
    let two = || vec![LIST_TYPE, LIST_TYPE];
    env.add_overload("sets.contains", "sets.contains(list,list)", two(), |sets| compare(&sets, contains))?;
    env.add_overload("sets.equivalent", "sets.equivalent(list,list)", two(), |sets| compare(&sets, equivalent))?;
    env.add_overload("sets.intersects", "sets.intersects(list,list)", two(), |sets| compare(&sets, intersects))
}

/// Compares two sets, which costs a unit for each pair of their items.
fn compare<'b, 'v>(
    sets: &[CowVal<'b, 'v>],
    holds: fn(&[&dyn Val], &[&dyn Val]) -> bool,
) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let (one, other) = (items(&sets[0]), items(&sets[1]));
    budget::charge((one.len() as u64).saturating_mul(other.len() as u64))?;
    Ok(CowVal::owned(CelBool::from(holds(&one, &other))))
}

fn has(set: &[&dyn Val], wanted: &dyn Val) -> bool {
    set.iter().any(|item| item.equals(wanted))
}

fn contains(set: &[&dyn Val], part: &[&dyn Val]) -> bool {
    part.iter().all(|item| has(set, *item))
}

fn equivalent(one: &[&dyn Val], other: &[&dyn Val]) -> bool {
    contains(one, other) && contains(other, one)
}

fn intersects(one: &[&dyn Val], other: &[&dyn Val]) -> bool {
    other.iter().any(|item| has(one, *item))
}
