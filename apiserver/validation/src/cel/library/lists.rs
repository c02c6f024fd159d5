//! Kubernetes' functions of lists: `isSorted`, `sum`, `min`, `max`, `indexOf`, `lastIndexOf`, and those that
//! return or take optional values.

use super::failed;
use cel::common::types::{CelBool, CelInt, CelList, CelOptional, DYN_TYPE, LIST_TYPE};
use cel::common::value::{CowVal, Val};
use cel::{DeclarationError, Env, ExecutionError};
use std::cmp::Ordering;

pub(super) fn extend(env: &mut Env) -> Result<(), DeclarationError> {
    env.add_member_overload("isSorted", "list.isSorted()", LIST_TYPE, vec![], is_sorted)?;
    env.add_member_overload("first", "list.first()", LIST_TYPE, vec![], |list| {
        Ok(optional(items(&list[0]).first().copied()))
    })?;
    env.add_member_overload("last", "list.last()", LIST_TYPE, vec![], |list| {
        Ok(optional(items(&list[0]).last().copied()))
    })?;
    env.add_member_overload("unwrapOpt", "list.unwrapOpt()", LIST_TYPE, vec![], present_values)?;
    env.add_overload("optional.unwrap", "optional.unwrap(list)", vec![LIST_TYPE], present_values)?;
    env.add_member_overload("sum", "list.sum()", LIST_TYPE, vec![], sum)?;
    env.add_member_overload("min", "list.min()", LIST_TYPE, vec![], |list| extreme(list, "min", Ordering::Less))?;
    env.add_member_overload("max", "list.max()", LIST_TYPE, vec![], |list| extreme(list, "max", Ordering::Greater))?;
    env.add_member_overload("indexOf", "list.indexOf(dyn)", LIST_TYPE, vec![DYN_TYPE], |arguments| {
        place(&arguments, |found| found.first().copied())
    })?;
    env.add_member_overload("lastIndexOf", "list.lastIndexOf(dyn)", LIST_TYPE, vec![DYN_TYPE], |arguments| {
        place(&arguments, |found| found.last().copied())
    })
}

/// The items of a list.
pub(super) fn items<'a, 'v>(list: &'a CowVal<'_, 'v>) -> Vec<&'a (dyn Val + 'v)> {
    let mut all = Vec::new();
    if let Some(list) = list.as_iterable() {
        let mut iterator = list.iter();
        while let Some(item) = iterator.next() {
            all.push(item);
        }
    }
    all
}

fn optional<'b, 'v>(item: Option<&(dyn Val + 'v)>) -> CowVal<'b, 'v> {
    CowVal::owned(item.map_or_else(CelOptional::none, |item| CelOptional::of(item.clone_as_boxed())))
}

/// The values in a list of optionals.
fn present_values<'b, 'v>(arguments: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let mut values: Vec<Box<dyn Val + 'v>> = Vec::new();
    for item in items(&arguments[0]) {
        let item = item.downcast_ref::<CelOptional>().ok_or_else(|| failed("unwrapOpt", "an item is not optional"))?;
        values.extend(item.inner().map(|value| value.clone_as_boxed()));
    }
    Ok(CowVal::owned(CelList::from(values)))
}

fn compare(a: &dyn Val, b: &dyn Val) -> Result<Ordering, ExecutionError> {
    let names = || vec![a.get_type().name().to_owned(), b.get_type().name().to_owned()];
    a.as_comparer().ok_or_else(|| ExecutionError::no_such_overload("_<_", names()))?.compare(b)
}

fn is_sorted<'b, 'v>(arguments: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    for pair in items(&arguments[0]).windows(2) {
        if compare(pair[0], pair[1])? == Ordering::Greater {
            return Ok(CowVal::owned(CelBool::from(false)));
        }
    }
    Ok(CowVal::owned(CelBool::from(true)))
}

fn sum<'b, 'v>(arguments: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let mut total: Option<Box<dyn Val + 'v>> = None;
    for item in items(&arguments[0]) {
        total = Some(match total {
            None => item.clone_as_boxed(),
            Some(total) => {
                let adder = total.as_adder().ok_or_else(|| ExecutionError::no_such_overload("sum", vec![]))?;
                adder.add(item)?.into_owned()
            }
        });
    }
    Ok(total.map_or_else(|| CowVal::owned(CelInt::from(0)), CowVal::Owned))
}

fn extreme<'b, 'v>(
    arguments: Vec<CowVal<'b, 'v>>,
    name: &str,
    wanted: Ordering,
) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let all = items(&arguments[0]);
    let Some((first, rest)) = all.split_first() else {
        return Err(failed(name, format!("{name} called on empty list")));
    };
    let mut best = *first;
    for item in rest {
        if compare(*item, best)? == wanted {
            best = *item;
        }
    }
    Ok(CowVal::Owned(best.clone_as_boxed()))
}

fn place<'b, 'v>(
    arguments: &[CowVal<'b, 'v>],
    choose: fn(&[usize]) -> Option<usize>,
) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let all = items(&arguments[0]);
    let equal = all.iter().enumerate().filter(|(_, item)| item.equals(arguments[1].as_ref()));
    let found: Vec<usize> = equal.map(|(i, _)| i).collect();
    let place = choose(&found).and_then(|i| i64::try_from(i).ok()).unwrap_or(-1);
    Ok(CowVal::owned(CelInt::from(place)))
}
