//! The Go types of the built-in kinds: their protobuf fields, and which empty values their JSON keeps.

mod canonical;
mod table;

pub use canonical::{canonicalize, drop_empty, same_pod_template};
pub use table::{Field, Form, JSON_SCHEMA, Presence, Table};
