//! The initial state of a watch that starts without a resourceVersion.

use super::plan::Plan;
use super::{EventType, Raw, selection};
use crate::bus::parts::{Parts, request_ok_in_parts};
use crate::{Bus, BusError};
use bytes::Bytes;
use kubus_proto::event::Changes;

/// Returns the selected objects as ADDED events sorted by name, their revision, and the remaining parts of a large
/// state. It is a watch request, so it needs no `list` permission.
pub(super) async fn everything(bus: &Bus, plan: &Plan) -> Result<(Vec<Raw>, u64, Option<Parts>), BusError> {
    let (first, rest) = request_ok_in_parts(bus, plan.request(plan.changes_query(None))).await?;
    let (events, revision) = events(plan, &first)?;
    Ok((events, revision, rest))
}

/// The events in one part of the state, and its revision.
pub(super) fn events(plan: &Plan, part: &Bytes) -> Result<(Vec<Raw>, u64), BusError> {
    let Changes { changes, revision, .. } = Changes::decode(part)?;
    let mut events = Vec::with_capacity(changes.len());
    for change in changes {
        if selection::select(plan, &change, &std::sync::OnceLock::new())?.is_some() {
            let (revision, object) = (change.revision, change.object);
            events.push(Raw { event: EventType::Added, revision, object, shared: None });
        }
    }
    Ok((events, revision))
}

/// The store's current revision.
pub(super) async fn now(bus: &Bus, plan: &Plan) -> Result<u64, BusError> {
    let (first, _) = request_ok_in_parts(bus, plan.request(plan.changes_query(None))).await?;
    Ok(Changes::decode(&first)?.revision)
}
