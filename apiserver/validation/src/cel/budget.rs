//! CEL runtime cost limits. Expressions always terminate, but `a.map(x, a.map(y, …))` can run for very long and a
//! repeated `s + s` can exhaust memory. Comprehensions and functions that build large values are therefore charged
//! before they run.

use super::{EvaluationError, struct_literals, value};
use cel::common::ast::{CallExpr, Expr, IdedEntryExpr, IdedExpr, LiteralValue, operators};
use cel::common::types::{CelBool, CelInt, CelString, DYN_TYPE, INT_TYPE, LIST_TYPE, STRING_TYPE};
use cel::common::value::{CowVal, Val};
use cel::{DeclarationError, Env, ExecutionError};
use std::cell::Cell;

/// Cost limit per expression. A unit is about one evaluation step, or ten bytes copied.
pub const EXPRESSION_LIMIT: u64 = 1_000_000;
/// Cost limit per request for all expressions of one CRD or policy.
pub const REQUEST_LIMIT: u64 = 10_000_000;
/// Bytes of text that cost one unit.
const BYTES_A_UNIT: u64 = 10;
/// Kubernetes' message for an exceeded cost limit.
pub const EXCEEDED: &str = "operation cancelled: actual cost limit exceeded";

const RANGE: &str = "@range";
const ADD: &str = "@add";
const REPLACE: &str = "@replace";
const MATCHES: &str = "@matches";
const JOIN: &str = "@join";

thread_local! {
    /// Units left for the evaluation that runs on this thread.
    static LEFT: Cell<u64> = const { Cell::new(0) };
}

/// The remaining cost budget of one request.
#[derive(Clone, Copy, Debug)]
pub struct Budget(u64);

impl Default for Budget {
    fn default() -> Self {
        Self(REQUEST_LIMIT)
    }
}

impl Budget {
    /// Runs one evaluation, which stops when it has cost too much.
    pub(super) fn spend<T>(
        &mut self,
        size: u64,
        evaluation: impl FnOnce() -> Result<T, ExecutionError>,
    ) -> Result<T, EvaluationError> {
        let allowed = self.0.min(EXPRESSION_LIMIT);
        LEFT.set(allowed);
        let result = charge(size).and_then(|()| evaluation());
        let left = LEFT.replace(0);
        self.0 -= allowed - left;
        result.map_err(EvaluationError::from)
    }
}

/// Charges the evaluation that runs on this thread.
pub(super) fn charge(units: u64) -> Result<(), ExecutionError> {
    match LEFT.get().checked_sub(units) {
        Some(left) => {
            LEFT.set(left);
            Ok(())
        }
        None => {
            LEFT.set(0);
            Err(ExecutionError::InternalError(EXCEEDED.to_owned()))
        }
    }
}

/// Charges for scanning a string.
pub(super) fn charge_text(text: &str) -> Result<(), ExecutionError> {
    charge(text.len() as u64 / BYTES_A_UNIT)
}

/// Bytes of a text, or ten for each element of a list or map.
fn weight(value: &dyn Val) -> u64 {
    if let Some(text) = value.downcast_ref::<CelString>() {
        return text.inner().len() as u64;
    }
    let size = value.as_sizer().map(|sizer| *sizer.size().inner());
    u64::try_from(size.unwrap_or(0)).unwrap_or(0).saturating_mul(BYTES_A_UNIT)
}

/// Registers the functions that [`charged`] inserts.
pub(super) fn extend(env: &mut Env) -> Result<(), DeclarationError> {
    env.add_overload(RANGE, "@range(dyn,int)", vec![DYN_TYPE, INT_TYPE], range)?;
    env.add_overload(ADD, "@add(dyn,dyn)", vec![DYN_TYPE, DYN_TYPE], add)?;
    let texts = vec![STRING_TYPE, STRING_TYPE, STRING_TYPE];
    env.add_overload(REPLACE, "@replace(string,string,string)", texts, replace)?;
    let limited = vec![STRING_TYPE, STRING_TYPE, STRING_TYPE, INT_TYPE];
    env.add_overload(REPLACE, "@replace(string,string,string,int)", limited, replace)?;
    env.add_overload(MATCHES, "@matches(string,string)", vec![STRING_TYPE, STRING_TYPE], matches)?;
    env.add_overload(JOIN, "@join(list)", vec![LIST_TYPE], join)?;
    env.add_overload(JOIN, "@join(list,string)", vec![LIST_TYPE, STRING_TYPE], join)
}

/// Instruments comprehensions and costly calls so that they charge the budget. Returns the number of AST nodes.
pub(super) fn charged(expression: &mut IdedExpr, has_variables: bool) -> u64 {
    let charged = |inner: &mut IdedExpr| charged(inner, has_variables);
    let entry = |inner: &mut IdedEntryExpr| entry(inner, &charged);
    struct_literals::as_map(expression);
    value::select_plainly(expression);
    if has_variables {
        super::variables::flatten(expression);
    }
    let inner: u64 = match &mut expression.expr {
        Expr::Call(call) => {
            let target = call.target.as_deref_mut().map_or(0, charged);
            let arguments: u64 = call.args.iter_mut().map(charged).sum();
            replace_call(call);
            target + arguments
        }
        Expr::Comprehension(loops) => {
            let outside = charged(&mut loops.iter_range) + charged(&mut loops.accu_init) + charged(&mut loops.result);
            let inside = charged(&mut loops.loop_cond) + charged(&mut loops.loop_step);
            let range = std::mem::take(&mut loops.iter_range);
            let id = range.id;
            let weight = IdedExpr { id, expr: Expr::Literal(LiteralValue::Int(CelInt::from(inside as i64))) };
            let call = CallExpr { func_name: RANGE.to_owned(), target: None, args: vec![range, weight] };
            loops.iter_range = IdedExpr { id, expr: Expr::Call(call) };
            outside + inside
        }
        Expr::List(list) => list.elements.iter_mut().map(charged).sum(),
        Expr::Map(map) => map.entries.iter_mut().map(entry).sum(),
        Expr::Struct(object) => object.entries.iter_mut().map(entry).sum(),
        Expr::Select(select) => charged(&mut select.operand),
        Expr::Ident(_) | Expr::Literal(_) | Expr::Unspecified => 0,
    };
    inner + 1
}

fn entry(entry: &mut IdedEntryExpr, charged: &dyn Fn(&mut IdedExpr) -> u64) -> u64 {
    use cel::common::ast::EntryExpr;
    match &mut entry.expr {
        EntryExpr::StructField(field) => charged(&mut field.value),
        EntryExpr::MapEntry(entry) => charged(&mut entry.key) + charged(&mut entry.value),
    }
}

fn replace_call(call: &mut CallExpr) {
    let charged = match (call.func_name.as_str(), call.args.len(), call.target.is_some()) {
        (operators::ADD, 2, false) => {
            // Comprehensions collect with `accumulator + [item]`. The loop is already charged, and only this form is
            // fast.
            let collects = matches!((&call.args[0].expr, &call.args[1].expr), (Expr::Ident(name), Expr::List(_)) if name.starts_with('@'));
            if collects {
                return;
            }
            ADD
        }
        ("replace", 2 | 3, true) => REPLACE,
        ("matches", 1, true) | ("matches", 2, false) => MATCHES,
        ("join", 0 | 1, true) => JOIN,
        _ => return,
    };
    call.func_name = charged.to_owned();
    if let Some(target) = call.target.take() {
        call.args.insert(0, *target);
    }
}

/// Charges for a comprehension and returns its range. Each iteration costs the number of nodes in the loop.
fn range<'b, 'v>(mut arguments: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let size = arguments[0].as_sizer().map_or(1, |sizer| *sizer.size().inner());
    let weight = arguments[1].downcast_ref::<CelInt>().map_or(1, |weight| *weight.inner());
    let product = u64::try_from(size).unwrap_or(0).saturating_mul(u64::try_from(weight).unwrap_or(1));
    charge(product)?;
    Ok(arguments.swap_remove(0))
}

fn add<'b, 'v>(arguments: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let [left, right] = <[CowVal<'b, 'v>; 2]>::try_from(arguments)
        .map_err(|all| ExecutionError::invalid_argument_count(2, all.len()))?;
    charge((weight(left.as_ref()) + weight(right.as_ref())) / BYTES_A_UNIT)?;
    let names = || vec![left.get_type().name().to_owned(), right.get_type().name().to_owned()];
    let adder = left.as_adder().ok_or_else(|| ExecutionError::no_such_overload("_+_", names()))?;
    let sum = adder.add(right.as_ref()).map_err(|error| match error {
        ExecutionError::UnsupportedBinaryOperator(..) | ExecutionError::UnexpectedType { .. } => {
            ExecutionError::no_such_overload("_+_", names())
        }
        other => other,
    })?;
    Ok(CowVal::Owned(sum.into_owned()))
}

fn text<'a>(value: &'a CowVal<'_, '_>) -> &'a str {
    value.downcast_ref::<CelString>().map_or("", |text| text.inner())
}

fn replace<'b, 'v>(arguments: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let (source, old, new) = (text(&arguments[0]), text(&arguments[1]), text(&arguments[2]));
    let limit = arguments.get(3).and_then(|limit| limit.downcast_ref::<CelInt>()).map(|limit| *limit.inner());
    let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
    let places = if old.is_empty() { source.chars().count() + 1 } else { source.matches(old).count() }.min(limit);
    charge((source.len() as u64 + (places as u64).saturating_mul(new.len() as u64)) / BYTES_A_UNIT)?;
    Ok(CowVal::owned(CelString::from(source.replacen(old, new, limit))))
}

fn matches<'b, 'v>(arguments: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    charge_text(text(&arguments[0]))?;
    let regex = crate::go_regex::compile(text(&arguments[1]))
        .map_err(|error| ExecutionError::function_error("matches", error))?;
    Ok(CowVal::owned(CelBool::from(regex.is_match(text(&arguments[0])))))
}

fn join<'b, 'v>(arguments: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let separator = arguments.get(1).map_or("", text);
    let mut parts = Vec::new();
    let mut total = 0u64;
    let list = arguments[0].as_iterable().ok_or_else(|| ExecutionError::function_error("join", "not a list"))?;
    let mut items = list.iter();
    while let Some(item) = items.next() {
        let part = item.downcast_ref::<CelString>();
        let part = part.ok_or_else(|| ExecutionError::no_such_overload("join", vec!["list".to_owned()]))?;
        total += (part.inner().len() + separator.len()) as u64;
        parts.push(part.inner().to_owned());
    }
    charge(total / BYTES_A_UNIT)?;
    Ok(CowVal::owned(CelString::from(parts.join(separator))))
}
