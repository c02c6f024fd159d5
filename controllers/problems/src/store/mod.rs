//! The checker's requests to the store.

mod events;
mod saved;

pub use events::{EVENTS_LIMIT, EventSink, Transition};
pub use saved::Saved;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Secret;
use kubus_api::host::{ClusterHostSpec, FailedCheck};
use kubus_api::problems::{NAMESPACE, SETTINGS_NAME, Settings, SettingsError};
use kubus_api::{Kind, Object};
use kubus_client::api::DeleteOptions;
use kubus_client::{Api, Bus, BusError, Unless};
use kubus_proto::Reason;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// A kind that the checker reads or writes.
pub trait Record: Kind<Status: Send + Sync> + Send + Sync + 'static {}

impl<K: Kind<Status: Send + Sync> + Send + Sync + 'static> Record for K {}

/// The API servers, or in tests a model whose writes fail.
pub trait Store: Sync {
    /// A damaged object is left out, so that it does not hide the others.
    fn list<K: Record>(&self) -> BoxFuture<'_, Result<Vec<Object<K>>, BusError>>;
    /// See [`Api::put_status`].
    fn put<K: Record>(&self, object: Object<K>) -> BoxFuture<'_, Result<String, BusError>>;
    /// Also succeeds if the object does not exist.
    fn delete<K: Record>(&self, name: String) -> BoxFuture<'_, Result<(), BusError>>;
}

impl Store for Bus {
    fn list<K: Record>(&self) -> BoxFuture<'_, Result<Vec<Object<K>>, BusError>> {
        let api = Api::<Object<K>>::all(self).cast::<Value>();
        Box::pin(async move {
            let items = api.list().await?;
            Ok(items.iter().filter_map(|item| Object::<K>::deserialize(item).ok()).collect())
        })
    }

    fn put<K: Record>(&self, object: Object<K>) -> BoxFuture<'_, Result<String, BusError>> {
        let api = Api::<Object<K>>::all(self);
        Box::pin(async move { api.put_status(&object).await })
    }

    fn delete<K: Record>(&self, name: String) -> BoxFuture<'_, Result<(), BusError>> {
        let api = Api::<Object<K>>::all(self);
        Box::pin(async move { api.delete(&name, &DeleteOptions::default()).await.unless(Reason::NotFound).map(drop) })
    }
}

/// The findings of the control planes' supervisors, each once.
pub async fn failed_checks(bus: &Bus) -> Result<Vec<FailedCheck>, BusError> {
    let hosts = Store::list::<ClusterHostSpec>(bus).await?;
    // A worker can write anything into its own status.
    let control_planes = hosts.into_iter().filter(|host| host.member().is_some());
    let published = control_planes.flat_map(|host| [host.status.failed_checks, host.status.failed_cluster_checks]);
    let checks = published.flatten();
    Ok(BTreeMap::from_iter(checks.map(|check| (check.name.clone(), check))).into_values().collect())
}

/// Reads the settings, and makes this cluster the owner of the new receivers. Also returns their names.
pub async fn claim_settings(
    bus: &Bus,
    cluster_id: &str,
) -> Result<Result<(Settings, Vec<String>), SettingsError>, BusError> {
    let secrets = Api::<Secret>::namespaced(bus, NAMESPACE).cast::<Value>();
    let secret = secrets.get_opt(SETTINGS_NAME).await?.unwrap_or_default();
    let mut settings = match Settings::from_secret(&secret) {
        Ok(settings) => settings,
        Err(error) => return Ok(Err(error)),
    };
    let mut claimed = Vec::new();
    for (name, receiver) in settings.receivers.iter_mut().filter(|(_, receiver)| receiver.owner.is_none()) {
        receiver.owner = Some(cluster_id.to_owned());
        claimed.push(name.clone());
    }
    if !claimed.is_empty() {
        secrets.replace(SETTINGS_NAME, &settings.to_secret(&secret)).await?;
    }
    Ok(Ok((settings, claimed)))
}
