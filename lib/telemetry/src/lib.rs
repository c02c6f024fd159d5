//! Queries of what the nodes keep on their own disks: logs and resource usage. A client sends one request to an API
//! server, which authorizes it, queries the nodes over NATS and merges their responses.

mod evidence;
mod images;
mod journal;
mod logs;
mod node;
mod parameters;
mod routes;
mod scope;
mod severity;
mod usage;

/// For Kubus' other crates; not API.
#[doc(hidden)]
pub mod internal {
    pub use crate::evidence::*;
    pub use crate::images::*;
    pub use crate::journal::*;
    pub use crate::logs::*;
    pub use crate::node::*;
    pub use crate::parameters::*;
    pub use crate::routes::*;
    pub use crate::scope::*;
    pub use crate::severity::*;
    pub use crate::usage::*;
}
