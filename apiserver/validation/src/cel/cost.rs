//! Estimates the worst-case cost of a CRD's expression from the sizes that its schema allows, in Kubernetes' units.
//! <https://kubernetes.io/docs/reference/using-api/cel/#estimated-cost-limits>
//!
//! A size that cannot be derived counts as zero here and as infinite in Kubernetes. The estimate is thus never the
//! higher one, so no CRD that works there is refused. The runtime budget stops what it misses.

use super::value::{escape, plain};
use super::{DEPTH_LIMIT, ENVIRONMENT, SOURCE_LIMIT_BYTES, check, on_large_stack};
use crate::custom::schema::{Additional, Structural, Type};
use cel::common::ast::{CallExpr, ComprehensionExpr, Expr, IdedExpr, LiteralValue, operators};

/// The size of a request, which bounds every value without a declared maximum.
const REQUEST_BYTES: u64 = kubus_proto::request::BODY_LIMIT_BYTES as u64;
/// The most bytes of one character.
const CHARACTER_BYTES: u64 = 4;
/// The cost of building a list.
const LIST_COST: u64 = 10;

/// The cost of one evaluation with `self` and `oldSelf` of this shape; zero if the expression does not parse.
pub(crate) fn estimate(source: &str, shape: &Structural) -> u64 {
    let work = || {
        let program =
            ENVIRONMENT.compile(source).ok().filter(|program| check::depth(program.expression()) <= DEPTH_LIMIT)?;
        let mut scope = Scope(vec![("self", Estimate::of(0, Some(shape))), ("oldSelf", Estimate::of(0, Some(shape)))]);
        Some(scope.estimate(program.expression()).cost)
    };
    if source.len() > SOURCE_LIMIT_BYTES { 0 } else { on_large_stack(work).ok().flatten().unwrap_or(0) }
}

/// How many values of this shape fit in a request.
pub(crate) fn count_in_request(shape: &Structural) -> u64 {
    REQUEST_BYTES / (least_bytes(shape) + 1)
}

/// The length of the shortest JSON of this shape.
fn least_bytes(shape: &Structural) -> u64 {
    match (shape.kind, shape.constraints.format.as_str()) {
        (None | Some(Type::Integer | Type::Number), _) => 1,
        (Some(Type::Boolean), _) => 4,
        (Some(Type::String), "duration") => 3,
        (Some(Type::String), "date") => 12,
        (Some(Type::String), "date-time") => 21,
        (Some(Type::String | Type::Array), _) => 2,
        (Some(Type::Object), _) => {
            let fields = shape.constraints.required.iter().map(|name| (name, shape.properties.get(name)));
            let sent = fields.filter(|(_, field)| field.is_none_or(|field| field.default.is_none()));
            2 + sent.map(|(name, field)| name.len() as u64 + field.map_or(2, least_bytes) + 4).sum::<u64>()
        }
    }
}

/// The most items, entries or bytes of a value of this shape.
fn largest_size(shape: &Structural) -> u64 {
    let (limits, room) = (&shape.constraints, REQUEST_BYTES - 2);
    match (shape.kind, &shape.items, &shape.additional) {
        (_, Some(item), _) => limits.max_items.unwrap_or(room / (least_bytes(item) + 1)),
        (_, _, Some(Additional::Schema(entry))) => limits.max_properties.unwrap_or(room / (least_bytes(entry) + 6)),
        (Some(Type::String), ..) => match (limits.format.as_str(), limits.max_length) {
            ("duration" | "date" | "date-time", _) => 0,
            ("byte", length) => length.unwrap_or(room),
            (_, Some(length)) => length.saturating_mul(CHARACTER_BYTES),
            _ => limits.values.iter().filter_map(|value| Some(value.as_str()?.len() as u64)).max().unwrap_or(room),
        },
        _ => 0,
    }
}

/// The cost of an expression, and what is known of its result.
#[derive(Clone, Copy, Default)]
struct Estimate<'s> {
    cost: u64,
    /// The most items, entries or bytes.
    size: u64,
    is_text: bool,
    shape: Option<&'s Structural>,
}

impl<'s> Estimate<'s> {
    fn of(cost: u64, shape: Option<&'s Structural>) -> Self {
        let is_text = shape.is_some_and(|shape| shape.kind == Some(Type::String));
        Self { cost, size: shape.map_or(0, largest_size), is_text, shape }
    }

    fn sized(cost: u64, size: u64) -> Self {
        Self { cost, size, ..Self::default() }
    }

    fn text(cost: u64, size: u64) -> Self {
        Self { is_text: true, ..Self::sized(cost, size) }
    }

    fn plus(self, cost: u64) -> Self {
        Self { cost: self.cost.saturating_add(cost), ..self }
    }

    fn item(self) -> Option<&'s Structural> {
        self.shape?.items.as_deref()
    }

    /// The shape of a map's values.
    fn entry(self) -> Option<&'s Structural> {
        match &self.shape?.additional {
            Some(Additional::Schema(entry)) => Some(entry),
            _ => None,
        }
    }
}

/// The cost of reading a string.
fn scan(bytes: u64) -> u64 {
    bytes.div_ceil(10)
}

/// The variables, innermost last.
struct Scope<'e, 's>(Vec<(&'e str, Estimate<'s>)>);

impl<'e, 's> Scope<'e, 's> {
    fn estimate(&mut self, expression: &'e IdedExpr) -> Estimate<'s> {
        match &expression.expr {
            Expr::Literal(LiteralValue::String(text)) => Estimate::text(0, text.inner().chars().count() as u64),
            Expr::Literal(_) => Estimate::sized(0, 1),
            Expr::Ident(name) => {
                let found = self.0.iter().rev().find(|(known, _)| known == name);
                found.map(|(_, variable)| Estimate { cost: 1, ..*variable }).unwrap_or_default()
            }
            Expr::Select(select) => {
                let holder = self.estimate(&select.operand);
                let Some(shape) = holder.shape.filter(|_| !select.test) else { return Estimate::sized(holder.cost, 0) };
                let field = shape.properties.iter().find(|(name, _)| escape(name) == plain(&select.field));
                Estimate::of(1, field.map(|(_, field)| field)).plus(holder.cost)
            }
            Expr::List(list) => {
                let empty = Estimate::sized(LIST_COST, list.elements.len() as u64);
                list.elements.iter().fold(empty, |list, element| list.plus(self.estimate(element).cost))
            }
            Expr::Call(call) => self.call(call),
            Expr::Comprehension(comprehension) => self.comprehension(comprehension),
            Expr::Map(_) | Expr::Struct(_) | Expr::Unspecified => Estimate::default(),
        }
    }

    fn comprehension(&mut self, of: &'e ComprehensionExpr) -> Estimate<'s> {
        let (range, start) = (self.estimate(&of.iter_range), self.estimate(&of.accu_init));
        let outer = self.0.len();
        self.0.push((&of.accu_var, start));
        // Kubernetes counts the keys of a map as empty strings.
        let element = if range.entry().is_some() { Estimate::text(0, 0) } else { Estimate::of(0, range.item()) };
        self.0.push((&of.iter_var, element));
        let step = self.estimate(&of.loop_cond).cost.saturating_add(self.estimate(&of.loop_step).cost);
        self.0.pop();
        let mut result = self.estimate(&of.result);
        self.0.truncate(outer);
        if matches!(of.accu_init.expr, Expr::List(_)) && range.size > 0 {
            result.size = range.size;
        }
        result.plus(range.cost).plus(start.cost).plus(range.size.saturating_mul(step))
    }

    fn call(&mut self, call: &'e CallExpr) -> Estimate<'s> {
        let operands: Vec<Estimate<'s>> =
            call.target.as_deref().into_iter().chain(&call.args).map(|e| self.estimate(e)).collect();
        let own = match (call.func_name.as_str(), operands.as_slice()) {
            (operators::CONDITIONAL, [condition, a, b]) => {
                return Estimate::sized(a.cost.max(b.cost), a.size.max(b.size)).plus(condition.cost);
            }
            (operators::LOGICAL_AND | operators::LOGICAL_OR, _) => Estimate::sized(0, 1),
            (operators::EQUALS | operators::NOT_EQUALS, [a, b]) => Estimate::sized(scan(a.size.min(b.size)), 1),
            (operators::LESS | operators::LESS_EQUALS | operators::GREATER | operators::GREATER_EQUALS, [a, b])
                if a.is_text || b.is_text =>
            {
                Estimate::sized(scan(a.size.min(b.size)), 1)
            }
            (operators::IN, [_, all]) if all.shape.is_none() || all.item().is_some() => Estimate::sized(all.size, 1),
            (operators::INDEX, [holder, _]) => Estimate::of(1, holder.item().or(holder.entry())),
            (operators::ADD, [a, b]) => match a.size.saturating_add(b.size) {
                size if a.is_text && b.is_text => Estimate::text(scan(size), size),
                size => Estimate::sized(1, size),
            },
            ("size", _) => Estimate::sized(1, 1),
            ("startsWith" | "endsWith", [_, part]) => Estimate::sized(scan(part.size), 1),
            ("contains", [text, part]) => Estimate::sized(scan(text.size).saturating_mul(scan(part.size)), 1),
            ("matches" | "find" | "findAll", [text, pattern, ..]) => {
                Estimate::sized(scan(text.size.saturating_add(1)).saturating_mul(pattern.size.div_ceil(4)), 0)
            }
            ("lowerAscii" | "upperAscii" | "substring" | "trim", [text, ..]) => {
                Estimate::text(scan(text.size), text.size)
            }
            ("replace", [text, ..]) => Estimate::text(text.size.div_ceil(5), 0),
            ("split", [text, _]) => Estimate::sized(text.size.div_ceil(5), text.size),
            ("isSorted" | "sum" | "min" | "max" | "indexOf" | "lastIndexOf", [all, ..]) => match all.item() {
                Some(item) if item.kind == Some(Type::String) => {
                    Estimate::sized(all.size.saturating_mul(1 + scan(largest_size(item))), 0)
                }
                Some(_) => Estimate::sized(all.size, 0),
                None => Estimate::sized(scan(all.size), 0),
            },
            (
                "url" | "ip" | "cidr" | "isIP" | "isCIDR" | "quantity" | "isQuantity" | "semver" | "isSemver",
                [text, ..],
            ) => Estimate::sized(scan(text.size), 0),
            // These cost nothing for an empty string.
            ("split" | "join" | "validate" | "isCanonical" | "escapeKey" | "bytes" | "quote", _) => Estimate::default(),
            _ => Estimate::sized(1, 0),
        };
        operands.iter().fold(own, |sum, operand| sum.plus(operand.cost))
    }
}
