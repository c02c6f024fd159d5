//! The rules of each kind: defaulting, validation, version conversion, CRD schemas, CEL, and the decisions of the built-in
//! admission plugins. Everything here is a pure function of its arguments: this crate reads no state and does no I/O.

pub mod admission;
pub mod authorization;
pub mod ca_bundle;
pub mod cel;
mod compat;
pub mod convert;
pub mod custom;
mod go_regex;
mod resource;
pub mod strategy;

/// For Kubus' own crates; not part of the API.
#[doc(hidden)]
pub mod internal {
    pub use crate::strategy::type_checking::type_checking;
    pub mod pod_security {
        pub use crate::admission::pod_security::labels::LEVEL_LABELS;
    }
    pub mod quota {
        pub use crate::admission::quota::{item::Item, limits::Quota};
    }
}

#[doc(hidden)]
pub use compat::root::*;
pub use resource::ResourceStrategy;
