//! Writes the AutoCertificates and their events. It runs beside the executor, so that no order waits for it.

use crate::executor::EventSink;
use crate::observe::{Cache, DEBOUNCE, follow_kind};
use crate::plan::Statuses;
use crate::requests::Source;
use crate::{Key, api};
use kubus_api::acme::{AutoCertificate, AutoCertificateSpec, AutoCertificateStatus, Reason, Report, UP_TO_DATE};
use kubus_api::{API_VERSION, Kind, condition};
use kubus_client::{Bus, BusError};
use kubus_os::retry::Backoff;
use std::time::Duration;
use tokio::sync::watch;

const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// `wanted` is `None` until every host is upgraded: after a rollback, nothing would update the objects.
pub async fn follow(bus: &Bus, mut wanted: watch::Receiver<Option<Statuses>>, events: &EventSink) {
    _ = wanted.wait_for(Option::is_some).await;
    let cache = Cache::<AutoCertificateStatus>::default();
    let mut cached = cache.subscribe();
    let reconcile = async {
        let mut failures = 0u32;
        loop {
            tokio::select! {
                biased;
                _ = cached.changed() => {}
                _ = wanted.changed() => {}
                () = tokio::time::sleep(RETRY.delay(failures)), if failures > 0 => {}
            }
            tokio::time::sleep(DEBOUNCE).await;
            let Some(existing) = cached.borrow_and_update().clone() else { continue };
            let changes = wanted.borrow_and_update().as_ref().map(|wanted| wanted.changes(&existing));
            let mut has_failed = false;
            for (key, status) in changes.unwrap_or_default() {
                if let Err(error) = write(bus, &key, existing.get(&key), status, events).await {
                    tracing::warn!(%error, namespace = key.0, name = key.1, "cannot write an AutoCertificate");
                    has_failed = true;
                }
            }
            failures = if has_failed { failures.saturating_add(1) } else { 0 };
        }
    };
    let path = AutoCertificate::collection_path("");
    tokio::join!(follow_kind(bus, &path, |object: AutoCertificate| object.status, &cache), reconcile);
}

async fn write(
    bus: &Bus,
    (namespace, name): &Key,
    before: Option<&AutoCertificateStatus>,
    status: Option<AutoCertificateStatus>,
    events: &EventSink,
) -> Result<(), BusError> {
    let mut object = AutoCertificate::new(namespace, name, AutoCertificateSpec {});
    let Some(status) = status else { return api::delete(bus, &object.path()).await };
    object.status = status;
    let uid = api::write_status(bus, &object).await?;
    if let Some(news) = report(&object.status).filter(|news| Some(news) != before.and_then(report).as_ref()) {
        let kind = AutoCertificateSpec::KIND;
        events(Source { api_version: API_VERSION, kind, namespace: namespace.clone(), name: name.clone(), uid }, news);
    }
    Ok(())
}

fn report(status: &AutoCertificateStatus) -> Option<Report> {
    let condition = condition::find(&status.conditions, UP_TO_DATE)?;
    let reason: Reason = serde_json::from_value(condition.reason.as_str().into()).ok()?;
    Some(Report::new(reason, &condition.message))
}
