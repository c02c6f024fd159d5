//! Evaluates JSONPath expressions.

use super::parse::{Part, Slice, Step, wrong};
use super::{JsonPathError, Missing};
use crate::go_format::{plain, type_name};
use serde_json::Value;
use std::cell::Cell;
use std::cmp::Ordering;

/// How to walk.
#[derive(Clone, Copy)]
pub(super) struct Walk<'w> {
    pub(super) missing: Missing,
    /// How many values may still be come by: `..` behind `..`, or a range in a range, leads to more and more.
    pub(super) left: &'w Cell<usize>,
}

impl Walk<'_> {
    fn pass(self, count: usize) -> Result<(), JsonPathError> {
        match self.left.get().checked_sub(count) {
            Some(left) => self.left.set(left),
            None => return wrong("the path leads to too many values"),
        }
        Ok(())
    }
}

type Found<'a> = Result<Vec<&'a Value>, JsonPathError>;

/// What each part leads to, in the order in which it is printed.
pub(super) fn results<'a>(
    parts: &'a [Part],
    current: &'a Value,
    walk: Walk<'_>,
    out: &mut Vec<Vec<&'a Value>>,
) -> Result<(), JsonPathError> {
    for part in parts {
        match part {
            Part::Text(text) => out.push(vec![text]),
            Part::Action(steps) => out.push(find(steps, current, walk)?),
            Part::Range(steps, inner) => {
                for item in find(steps, current, walk)? {
                    results(inner, item, walk, out)?;
                }
            }
        }
    }
    Ok(())
}

/// Everything `steps` lead to from `current`.
pub(super) fn find<'a>(steps: &'a [Step], current: &'a Value, walk: Walk<'_>) -> Found<'a> {
    follow_all(steps, vec![current], walk)
}

fn follow_all<'a>(steps: &'a [Step], mut found: Vec<&'a Value>, walk: Walk<'_>) -> Found<'a> {
    for step in steps {
        found = follow(step, found, walk)?;
        walk.pass(1 + found.len())?;
    }
    Ok(found)
}

fn follow<'a>(step: &'a Step, input: Vec<&'a Value>, walk: Walk<'_>) -> Found<'a> {
    Ok(match step {
        Step::Literal(text @ Value::String(_)) => vec![text],
        Step::Literal(value) => vec![value; input.len()],
        Step::Word(word) if word == "end" => return wrong("not in range, nothing to end"),
        Step::Word(word) => return wrong(format!("unrecognized identifier {word}")),
        Step::Field(name) => {
            let found: Vec<&Value> = input.iter().filter_map(|value| value.get(name.as_str())).collect();
            if found.is_empty() && !input.is_empty() && walk.missing == Missing::Refused {
                return wrong(format!("{name} is not found"));
            }
            found
        }
        Step::Wildcard => input.into_iter().flat_map(children).collect(),
        Step::Recursive => {
            let mut out = Vec::new();
            for value in input {
                let before = out.len();
                descend(value, &mut out);
                walk.pass(out.len() - before)?;
            }
            out
        }
        Step::Slice(slice) => {
            let mut out = Vec::new();
            for value in input.into_iter().filter(|value| !value.is_null()) {
                let Value::Array(items) = value else {
                    return wrong(format!("{} is not array or slice", type_name(value)));
                };
                out.extend(items_of(*slice, items)?);
            }
            out
        }
        Step::Union(paths) => {
            let mut out = Vec::new();
            for path in paths {
                out.extend(follow_all(path, input.clone(), walk)?);
            }
            out
        }
        Step::Filter { left, compared } => {
            let mut out = Vec::new();
            for value in input {
                let Value::Array(items) = value else {
                    return wrong(format!("{} is not array or slice and cannot be filtered", plain(value)));
                };
                for item in items {
                    if passes(left, compared.as_ref(), item, walk)? {
                        out.push(item);
                    }
                }
            }
            out
        }
    })
}

fn children(value: &Value) -> Vec<&Value> {
    match value {
        Value::Array(items) => items.iter().collect(),
        Value::Object(map) => map.values().collect(),
        _ => Vec::new(),
    }
}

/// Everything below a value that has something below it, and the value itself.
fn descend<'a>(value: &'a Value, out: &mut Vec<&'a Value>) {
    let below = children(value);
    if !below.is_empty() {
        out.push(value);
        below.into_iter().for_each(|item| descend(item, out));
    }
}

fn items_of(slice: Slice, items: &[Value]) -> Result<Vec<&Value>, JsonPathError> {
    let length = i64::try_from(items.len()).unwrap_or(i64::MAX);
    let from_end = |at: i64| if at < 0 { at.saturating_add(length) } else { at };
    let start = from_end(slice.start.unwrap_or(0));
    let end = match slice.end {
        None => length,
        // Behind the last item, counted from the end, is the length.
        Some(0) if slice.single => length,
        Some(end) => from_end(end),
    };
    if start == end {
        return Ok(Vec::new());
    }
    let outside = |at: i64| wrong(format!("array index out of bounds: index {at}, length {length}"));
    if start >= length || start < 0 {
        return outside(start);
    }
    if end > length || end < 0 {
        return outside(end - 1);
    }
    if start > end {
        return wrong(format!("starting index {start} is greater than ending index {end}"));
    }
    let Some(stride) = usize::try_from(slice.step.unwrap_or(1)).ok().filter(|step| *step > 0) else {
        return wrong("step must be > 0");
    };
    let at = |position: i64| usize::try_from(position).unwrap_or_default();
    Ok(items[at(start)..at(end)].iter().step_by(stride).collect())
}

fn passes<'a>(
    left: &'a [Step],
    compared: Option<&'a (String, Vec<Step>)>,
    item: &'a Value,
    walk: Walk<'_>,
) -> Result<bool, JsonPathError> {
    let Some((operator, right)) = compared else {
        return Ok(find(left, item, walk).is_ok_and(|found| !found.is_empty()));
    };
    let one = |steps: &'a [Step]| match find(steps, item, walk)?.as_slice() {
        [] => Ok(None),
        [one] => Ok(Some(*one)),
        _ => wrong("can only compare one element at a time"),
    };
    let (Some(left), Some(right)) = (one(left)?, one(right)?) else { return Ok(false) };
    let order = || compare(left, right);
    Ok(match operator.as_str() {
        "==" => order()? == Some(Ordering::Equal),
        "!=" => order()? != Some(Ordering::Equal),
        "<" => ordered(order()?)? == Ordering::Less,
        "<=" => ordered(order()?)? != Ordering::Greater,
        ">" => ordered(order()?)? == Ordering::Greater,
        ">=" => ordered(order()?)? != Ordering::Less,
        _ => return wrong(format!("unrecognized filter operator {operator}")),
    })
}

/// Booleans are equal or not, and neither is more.
fn ordered(order: Option<Ordering>) -> Result<Ordering, JsonPathError> {
    order.map_or_else(|| wrong("invalid type for comparison"), Ok)
}

fn compare(left: &Value, right: &Value) -> Result<Option<Ordering>, JsonPathError> {
    match (left, right) {
        (Value::String(a), Value::String(b)) => Ok(Some(a.cmp(b))),
        (Value::Bool(a), Value::Bool(b)) => Ok((a == b).then_some(Ordering::Equal)),
        (Value::Number(a), Value::Number(b)) if a.is_f64() == b.is_f64() => {
            Ok(a.as_i64().zip(b.as_i64()).map(|(a, b)| a.cmp(&b)).or_else(|| a.as_f64()?.partial_cmp(&b.as_f64()?)))
        }
        (Value::Null | Value::Array(_) | Value::Object(_), _)
        | (_, Value::Null | Value::Array(_) | Value::Object(_)) => wrong("invalid type for comparison"),
        _ => wrong("incompatible types for comparison"),
    }
}
