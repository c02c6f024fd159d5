//! LimitRange: bounds and defaults for the resources of pods and claims in a namespace.

use super::{KindRow, PLAIN, cells};
use crate::table::{CREATED, NAME};

/// Row of LimitRange.
pub static ROW: KindRow = KindRow {
    kind: "LimitRange",
    plural: "limitranges",
    singular: "limitrange",
    short_names: &["limits"],
    columns: &[NAME, CREATED],
    cells: |o, _| vec![cells::name(o), cells::created(o)],
    ..PLAIN
};
