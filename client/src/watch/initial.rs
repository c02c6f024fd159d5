//! The initial state of a watch that starts without a resourceVersion.

use super::plan::Plan;
use super::{EventType, Raw, selection};
use crate::{Bus, BusError};
use kubus_proto::event::Changes;

/// Returns all selected objects as ADDED events sorted by name, and their revision. It is a watch request, so it needs
/// no `list` permission.
pub(super) async fn everything(bus: &Bus, plan: &Plan) -> Result<(Vec<Raw>, u64), BusError> {
    let Changes { changes, revision, .. } = request_state(bus, plan).await?;
    let mut events = Vec::with_capacity(changes.len());
    for change in changes {
        if selection::select(plan, &change)?.is_some() {
            let (revision, object) = (change.revision, change.object);
            events.push(Raw { event: EventType::Added, revision, object, shared: None });
        }
    }
    Ok((events, revision))
}

/// The store's current revision.
pub(super) async fn now(bus: &Bus, plan: &Plan) -> Result<u64, BusError> {
    Ok(request_state(bus, plan).await?.revision)
}

async fn request_state(bus: &Bus, plan: &Plan) -> Result<Changes, BusError> {
    Ok(Changes::decode(&bus.request_ok(plan.request(plan.changes_query(None))).await?)?)
}
