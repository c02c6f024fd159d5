//! Objects that expressions make, `Object{…}` and `JSONPatch{…}`. What becomes of them is JSON, so they are maps.

use cel::common::ast::{
    EntryExpr, Expr, IdedEntryExpr, IdedExpr, LiteralValue, MapEntryExpr, MapExpr, StructFieldExpr,
};
use cel::common::types::CelString;

/// Whether objects of a type can be made: `JSONPatch`, `Object`, or a part of one such as `Object.spec`.
pub(super) fn is_known(type_name: &str) -> bool {
    type_name == "JSONPatch" || type_name == "Object" || type_name.starts_with("Object.")
}

/// Makes a map of an expression that makes an object; leaves any other as it is.
pub(super) fn as_map(expression: &mut IdedExpr) {
    let Expr::Struct(made) = &mut expression.expr else { return };
    let entries = std::mem::take(&mut made.entries).into_iter().map(|IdedEntryExpr { id, expr }| {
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
