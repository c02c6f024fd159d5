//! Sends the writes that the controller asks for. Controllers on different hosts can disagree, for example about a port, so
//! only an elected one writes the status.

use futures::future::BoxFuture;
use kubus_client::election::{self, ElectionConfig};
use kubus_client::{Api, Bus, BusError, Patch};
use kubus_proto::Reason;
use kubus_proto::gateway_api::STATUS_LEASE;
use serde::de::IgnoredAny;
use serde_json::Value;
use std::time::Duration;
use tokio::sync::watch;

/// How soon outstanding writes are tried again, after a failure or while another controller leads.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// A request to the API. `path` is that of the collection.
#[derive(Clone, Debug, PartialEq)]
pub enum Write {
    Create { path: String, object: Value },
    PatchStatus { path: String, name: String, patch: Value },
}

/// Sends the writes that are `pending`. Boxed, so that the caller's crate does not compile it.
#[inline(never)]
pub fn send_writes(bus: Bus, pending: watch::Receiver<Vec<Write>>) -> BoxFuture<'static, ()> {
    Box::pin(run(bus, pending))
}

async fn run(bus: Bus, mut pending: watch::Receiver<Vec<Write>>) {
    // A cluster without Gateways does not pay for the Lease's renewals.
    let mut election: Option<watch::Receiver<bool>> = None;
    let mut last_error = String::new();
    loop {
        let writes = pending.borrow_and_update().clone();
        for write in &writes {
            let written = match write {
                Write::Create { path, object } => Api::<IgnoredAny>::at(&bus, path).create(object).await,
                Write::PatchStatus { path, name, patch } => {
                    let start = || election::run(&bus, ElectionConfig::new(STATUS_LEASE, bus.identity()));
                    if !*election.get_or_insert_with(start).borrow_and_update() {
                        break;
                    }
                    Api::<IgnoredAny>::at(&bus, path).patch_status(name, Patch::Merge(patch)).await
                }
            };
            match written {
                // The watch will deliver the newer state.
                Err(BusError::Api(error))
                    if matches!(error.reason, Reason::Conflict | Reason::AlreadyExists | Reason::NotFound) => {}
                Err(error) if error.to_string() != last_error => {
                    tracing::warn!(%error, "failed to write the status of a Gateway API object; retrying");
                    last_error = error.to_string();
                }
                _ => {}
            }
        }
        let elected = async { election.as_mut()?.changed().await.ok() };
        tokio::select! {
            changed = pending.changed() => if changed.is_err() { return },
            Some(()) = elected => {}
            () = tokio::time::sleep(RETRY_INTERVAL), if !writes.is_empty() => {}
        }
    }
}
