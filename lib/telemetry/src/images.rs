//! The queries with which `kubus image load` and other nodes reach a node's store of loaded images.

use crate::node::NodeQuery;
use serde::{Deserialize, Serialize};

/// `POST` an [`ImageRequest`], or `GET` a chunk from `/NODE/DIGEST` below it. Both return an [`ImageResponse`].
pub const IMAGES_PATH: &str = "/kubus/v1/images";

/// What an API server is to relay.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ImageRequest {
    /// The name of the node.
    pub node: String,
    /// What the node gets.
    pub query: ImageQuery,
}

/// Each may be repeated.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum ImageQuery {
    /// Which of these chunks the node lacks.
    Missing {
        /// SHA-256 in hexadecimal.
        digests: Vec<String>,
    },
    /// Stores a compressed chunk, given in base64.
    Put {
        /// That of the uncompressed chunk.
        digest: String,
        /// The chunk.
        data: String,
    },
    /// Reads one.
    Get {
        /// That of the uncompressed chunk.
        digest: String,
    },
    /// Makes the node act on a ClusterImage now, and waits briefly for the result.
    Load {
        /// Its canonical name.
        image: String,
        /// The load that the command waits for.
        loaded_at: String,
    },
}

/// Only the field for the query is set.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ImageResponse {
    /// The digests of the chunks that the node lacks.
    pub missing: Vec<String>,
    /// A compressed chunk in base64.
    pub data: String,
    /// The load goes on, so the query must be repeated.
    pub is_loading: bool,
    /// Why the node has failed. A node that cannot be reached is an API error instead, and worth a retry.
    pub error: Option<String>,
}

impl NodeQuery for ImageQuery {
    const NAME: &'static str = "images";
    type Response = ImageResponse;
}
