//! What the leader does while automatic certificates are off: it deletes the AutoCertificates, which would show a state
//! that nothing updates. The Secrets and the ledgers stay.

use crate::api;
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
                Ok(()) => break,
                Err(error) => tracing::info!(%error, "cannot clean up after automatic certificates; retrying"),
            }
            tokio::time::sleep(RETRY.delay(attempts)).await;
            attempts = attempts.saturating_add(1);
        }
        std::future::pending().await
    })
}

async fn clean_up(bus: &Bus) -> Result<(), BusError> {
    for object in api::list(bus, &AutoCertificate::collection_path("")).await? {
        let certificate: AutoCertificate = stored::from_value(&object)?;
        api::delete(bus, &certificate.path()).await?;
    }
    Ok(())
}
