//! Relays the chunks of loaded images to and from nodes. A request is authorized, limited and audited as one for
//! `clusterimages/data`. No chunk goes through Raft.

use super::call::PathCall;
use super::telemetry::resource_path;
use super::{Api, response};
use crate::audit::Trail;
use crate::crd::registry;
use kubus_api::image::ClusterImageSpec;
use kubus_api::{GROUP, Kind, VERSION};
use kubus_proto::kinds::node;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiResponse, Reason, Verb, typed};
use kubus_storage::state::Key;
use kubus_telemetry::{IMAGES_PATH, ImageQuery, ImageRequest, query_node};

const SUBRESOURCE: &str = "data";

pub(super) fn serves(path: &str) -> bool {
    path.strip_prefix(IMAGES_PATH).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Api {
    pub(super) async fn serve_images(&self, call: &PathCall, trail: &mut Trail) -> Result<ApiResponse, ApiError> {
        let kind = registry::find(&self.store.state(), GROUP, VERSION, ClusterImageSpec::PLURAL);
        let resource = resource_path(kind.ok_or_else(ApiError::unknown_path)?.row(), "", "", SUBRESOURCE);
        let verb = if call.method == Method::Get { Verb::Get } else { Verb::Create };
        let _seat = self.admit_as(call, verb, &resource, trail).await?;
        let ImageRequest { node, query } = request(call.method, &call.path, &call.body)?;
        if self.store.state().get(&Key::new(node::ROW.resource_key(), "", &node)).is_none() {
            return Err(ApiError::not_found("", node::ROW.plural, &node));
        }
        // Not 503, which clients take for a fault of this API server and repeat until their deadline.
        let unreachable = |error| ApiError::new(Reason::Conflict, format!("cannot reach the node: {error}"));
        response::value(200, &query_node(self.nodes()?, &node, &query).await.map_err(unreachable)?)
    }
}

fn request(method: Method, path: &str, body: &[u8]) -> Result<ImageRequest, ApiError> {
    let below: Vec<&str> = path.strip_prefix(IMAGES_PATH).unwrap_or_default().split('/').skip(1).collect();
    match (method, below.as_slice()) {
        (Method::Get, &[node, digest]) => {
            Ok(ImageRequest { node: node.to_owned(), query: ImageQuery::Get { digest: digest.to_owned() } })
        }
        (Method::Post, []) => match typed::decode::<ImageRequest>(body) {
            // The permission to upload is none to read.
            Ok(ImageRequest { query: ImageQuery::Get { .. }, .. }) => Err(ApiError::not_allowed()),
            Ok(request) => Ok(request),
            Err(error) => Err(ApiError::new(Reason::BadRequest, format!("the request cannot be read: {error}"))),
        },
        _ => Err(ApiError::not_allowed()),
    }
}
