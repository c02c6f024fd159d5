//! CRDs and custom resources.
//! <https://kubernetes.io/docs/concepts/extend-kubernetes/api-extension/custom-resources/>

pub mod definition;
mod kind;
mod objects;
mod rules;
pub mod schema;

pub use kind::{Conversion, Custom, CustomKind, CustomVersion};
