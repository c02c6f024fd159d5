//! Rewrites each use of a policy variable into one identifier, `variables.<name>`. An evaluation that reaches an unset one
//! then fails with its name, which lets the caller compute variables on demand.

use cel::common::ast::{CallExpr, Expr, IdedExpr, LiteralValue, operators};

/// The name under which a policy's expressions see its variables.
pub const HOLDER: &str = "variables";

/// Rewrites `variables.x`, `variables.?x` and `has(variables.x)`, if `expression` itself is one of them.
pub(super) fn flatten(expression: &mut IdedExpr) {
    let id = expression.id;
    let is_holder = |operand: &IdedExpr| matches!(&operand.expr, Expr::Ident(name) if name == HOLDER);
    let identifier = |name: &str| IdedExpr { id, expr: Expr::Ident(format!("{HOLDER}.{name}")) };
    let call = |name: &str, target, args| IdedExpr {
        id,
        expr: Expr::Call(CallExpr { func_name: name.to_owned(), target, args }),
    };
    let optional = |name: &str| call("optional.of", None, vec![identifier(name)]);
    *expression = match &expression.expr {
        Expr::Select(select) if is_holder(&select.operand) && select.test => {
            call("hasValue", Some(Box::new(optional(&select.field))), Vec::new())
        }
        Expr::Select(select) if is_holder(&select.operand) => identifier(&select.field),
        Expr::Call(select) if select.func_name == operators::OPT_SELECT => match &select.args[..] {
            [operand, IdedExpr { expr: Expr::Literal(LiteralValue::String(name)), .. }] if is_holder(operand) => {
                optional(name.inner())
            }
            _ => return,
        },
        _ => return,
    };
}
