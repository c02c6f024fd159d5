//! Operations on objects of any kind that need only a schema: decoding checks, patches, managed fields and server-side
//! apply. The schemas are derived from the Kubernetes types. This crate knows no particular kind and does no I/O.

mod base64;
pub mod causes;
mod check;
mod introspect;
pub mod managed_fields;
mod merge_rules;
mod normalize;
pub mod patch;

pub use check::{UnknownField, Unreadable, check};
pub use introspect::learn;
pub use merge_rules::{ListRule, MergeRule, is_atomic, is_present, key_default, merge_rule, own_rule};
pub use normalize::normalize;

use std::collections::BTreeMap;

pub use managed_fields::restore::{recreated, reverted};

/// The type of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shape {
    /// A struct, by the name of its type.
    Struct(&'static str),
    /// A list.
    List(Box<Shape>),
    /// A map with string keys.
    Map(Box<Shape>),
    /// A string.
    Text,
    /// An integer of this many bits.
    Integer(u8),
    /// Any number.
    Number,
    /// A boolean.
    Bool,
    /// A 32-bit integer or a string.
    IntOrString,
    /// A resource quantity.
    Quantity,
    /// An RFC 3339 timestamp with second precision.
    Time,
    /// An RFC 3339 timestamp with microsecond precision.
    MicroTime,
    /// Base64.
    Bytes,
    /// Arbitrary JSON.
    Any,
}

/// A kind's type and every type that can be reached from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schema {
    /// Name of the kind's own type.
    pub root: &'static str,
    /// Fields of each struct type, by the type's name.
    pub types: BTreeMap<&'static str, BTreeMap<&'static str, Shape>>,
}

impl Schema {
    /// Returns the type of a struct's field, or `None` for an unknown field.
    pub fn field(&self, type_name: &str, field: &str) -> Option<&Shape> {
        self.types.get(type_name)?.get(field)
    }
}
