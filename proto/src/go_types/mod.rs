//! The Go types of the built-in kinds: their protobuf fields, how they merge, and which empty values their JSON keeps.

mod canonical;
mod merge_markers;
mod table;

pub use canonical::{canonicalize, drop_empty, same_pod_template};
pub use merge_markers::MergeMarkers;
pub use table::{Field, Form, JSON_SCHEMA, Presence, Table};
