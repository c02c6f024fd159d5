//! The rules of each kind: defaulting, validation, version conversion, CRD schemas, CEL, and the decisions of the built-in
//! admission plugins. Everything here is a pure function of its arguments: this crate reads no state and does no I/O.

pub mod admission;
pub mod authorization;
pub mod ca_bundle;
pub mod cel;
pub mod convert;
pub mod custom;
mod go_regex;
mod resource;
pub mod strategy;

pub use strategy::type_checking::type_checking;
pub mod pod_security {
    pub use crate::admission::pod_security::labels::LEVEL_LABELS;
}
pub mod quota {
    pub use crate::admission::quota::item::Item;
    pub use crate::admission::quota::limits::Quota;
}

pub use resource::ResourceStrategy;
