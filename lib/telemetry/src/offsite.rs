//! The queries with which a restore reads the cluster's bucket through a control plane, which has its credentials.

use crate::node::NodeQuery;
use serde::{Deserialize, Serialize};

/// `GET` it with the parameter `request` of an [`OffsiteQuery`]. It returns an [`OffsiteResponse`].
pub const OFFSITE_PATH: &str = "/kubus/v1/offsite";

/// The name under which a control plane serves these queries. No node can have it.
pub fn offsite_listener(member: u64) -> String {
    format!("_offsite-{member}")
}

/// It only reads, and so may be repeated.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OffsiteQuery {
    /// What to read. An API server does not interpret it.
    pub request: String,
}

/// Without a field, the read goes on and the query must be repeated.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OffsiteResponse {
    /// What was read, in base64.
    pub data: Option<String>,
    /// Why the read has failed. A control plane that cannot be reached is an API error instead, and worth a retry.
    pub error: Option<String>,
}

impl NodeQuery for OffsiteQuery {
    const NAME: &'static str = "offsite";
    type Response = OffsiteResponse;
}
