//! Builds the OpenAPI documents from the kind table, the Kubernetes types and the schemas of CRDs. Pure.
//!
//! The API server caches them, so this crate is built for size and not for speed.

mod custom;
mod definitions;
mod documents;
mod enums;
mod extensions;
mod operations;
mod types;
mod v2;
mod v2_protobuf;
mod v3;

pub use definitions::{KIND_EXTENSION, KindName};
pub use documents::Builder;
pub use v2_protobuf::{CONTENT_TYPE as V2_PROTOBUF, encode as encode_v2_protobuf};
