//! The struct literals `Object{…}` and `JSONPatch{…}`. Their results become JSON, so they are evaluated as maps.

use cel::common::ast::{
    EntryExpr, Expr, IdedEntryExpr, IdedExpr, LiteralValue, MapEntryExpr, MapExpr, StructFieldExpr,
};
use cel::common::types::CelString;

/// Whether the type can be constructed: `JSONPatch`, `Object`, or a nested type such as `Object.spec`.
pub(super) fn is_known(type_name: &str) -> bool {
    type_name == "JSONPatch" || type_name == "Object" || type_name.starts_with("Object.")
}

/// Rewrites a struct literal into a map literal. Leaves other expressions unchanged.
pub(super) fn as_map(expression: &mut IdedExpr) {
    let Expr::Struct(object) = &mut expression.expr else { return };
    let entries = std::mem::take(&mut object.entries).into_iter().map(|IdedEntryExpr { id, expr }| {
        let expr = match expr {
            EntryExpr::StructField(StructFieldExpr { field, value, optional }) => {
                let key = IdedExpr { id, expr: Expr::Literal(LiteralValue::String(CelString::from(field))) };
                EntryExpr::MapEntry(MapEntryExpr { key, value, optional })
            }
            entry => entry,
        };
        IdedEntryExpr { id, expr }
    });
    let entries = entries.collect();
    expression.expr = Expr::Map(MapExpr { entries });
}
