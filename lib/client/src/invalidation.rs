//! Notifications without payload that a ConfigMap or Secret changed. The subscriber then reads the object from the API.
//!
//! Nodes may not watch these resources but must update the pods that use them. The subject contains the object's uid,
//! which cannot be guessed and which a node knows only for objects that it was allowed to read.

use crate::{Bus, BusError};
use futures::StreamExt;
use kubus_proto::subject;

/// Yields an item for each change of the object with `uid`. Notifications may be lost.
pub async fn subscribe(
    bus: &Bus,
    uid: &str,
) -> Result<impl futures::Stream<Item = ()> + Send + Unpin + use<>, BusError> {
    Ok(bus.subscribe(subject::touch(uid)).await?.map(drop))
}
