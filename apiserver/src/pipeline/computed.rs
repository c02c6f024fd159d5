//! get and list of resources that are computed on request instead of stored.

use super::call::Call;
use super::options::{Freshness, ListOptions};
use super::response::{self, Accept};
use super::{Api, component_status, metrics, table};
use bytes::Bytes;
use kubus_proto::kinds::{component_status as components, node_metrics, pod_metrics};
use kubus_proto::{ApiError, ApiResponse, KindRow, Verb, clock};
use serde_json::json;
use std::time::Instant;

/// Whether a kind is computed on request.
pub(super) fn is_computed(row: &KindRow) -> bool {
    [&components::ROW, &node_metrics::ROW, &pod_metrics::ROW].iter().any(|known| std::ptr::eq(*known, row))
}

impl Api {
    /// Serves a get or list of a computed resource.
    pub(super) async fn computed(&self, call: &Call) -> Result<ApiResponse, ApiError> {
        let state = self.state(Freshness::Newest).await?;
        call.authorize(&state)?;
        let (row, now) = (call.row(), clock::now());
        if !self.serves(row) {
            return Err(ApiError::unknown_path());
        }
        let mut all = if std::ptr::eq(row, &node_metrics::ROW) {
            metrics::nodes(&state, &self.usage.all(Instant::now()))
        } else if std::ptr::eq(row, &pod_metrics::ROW) {
            metrics::pods(&state, &call.path.namespace, &self.usage.all(Instant::now()))
        } else {
            component_status::statuses(&state, &self.store.status(), now)
        };
        let one = call.verb == Verb::Get;
        if one {
            all.retain(|object| object["metadata"]["name"] == *call.path.name);
        } else {
            let options = ListOptions::parse(row, &call.query)?;
            all.retain(|object| {
                let seen = row.selectable(object);
                options.labels.matches(&seen.labels) && options.fields.matches(&seen.fields)
            });
        }
        let items = all.iter().map(crate::objects::encode_for_response).collect::<Result<Vec<Bytes>, ApiError>>()?;
        let metadata = json!({"resourceVersion": state.revision().to_string()});
        match (call.accept, items.first().filter(|_| one)) {
            (_, None) if one => Err(missing(call)),
            (Accept::Table(include), _) => table::table(row, &items, &metadata, include, now),
            (Accept::Metadata, Some(item)) => table::partial_one(item),
            (Accept::Metadata, None) => table::partial_list(&items, &metadata),
            (_, Some(item)) => Ok(response::bytes(200, item.clone())),
            (_, None) => response::list_with(call.item_types(), row, &metadata, &items),
        }
    }
}

/// A 404. For metrics it names the metrics kind, as metrics-server does, so that the pod itself does not appear to be
/// missing.
fn missing(call: &Call) -> ApiError {
    let (row, name) = (call.row(), &call.path.name);
    if std::ptr::eq(row, &components::ROW) {
        return call.not_found();
    }
    let name = if row.namespaced { format!("{}/{name}", call.path.namespace) } else { name.clone() };
    ApiError::not_found(row.group, &row.kind.to_lowercase(), &name)
}
