//! What the leader does while automatic certificates are off: it converts 0.4.0's state, and deletes the AutoCertificates,
//! which would show a state that nothing updates. The Secrets and the ledgers stay.

use crate::api;
use crate::store::{Store, StoreError};
use futures::future::BoxFuture;
use kubus_api::acme::AutoCertificate;
use kubus_client::{Bus, BusError, stored};
use kubus_os::retry::Backoff;
use std::time::Duration;
use tokio::sync::watch;

const RETRY: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));

/// Never returns. `bus` must carry the leader's fencing token.
#[inline(never)]
pub fn run_turned_off(bus: Bus, mut leads: watch::Receiver<bool>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut attempts = 0u32;
        while leads.wait_for(|leads| *leads).await.is_ok() {
            match clean_up(&bus).await {
                Ok(true) => break,
                Ok(false) => {}
                Err(error) => tracing::info!(%error, "cannot clean up after automatic certificates; retrying"),
            }
            tokio::time::sleep(RETRY.delay(attempts)).await;
            attempts = attempts.saturating_add(1);
        }
        std::future::pending().await
    })
}

/// Returns whether nothing is left to do.
async fn clean_up(bus: &Bus) -> Result<bool, StoreError> {
    let mut store = Store::load(bus).await?;
    store.convert().await?;
    if !store.is_converted {
        return Ok(store.saved.is_empty());
    }
    for object in api::list(bus, &AutoCertificate::collection_path(""), "").await? {
        let certificate: AutoCertificate = stored::from_value(&object).map_err(BusError::from)?;
        api::delete(bus, &certificate.path()).await?;
    }
    Ok(true)
}
