//! Reads and writes the Secrets of certificates and accounts.

use super::Context;
use crate::MANAGER;
use k8s_openapi::api::core::v1::Secret;
use kubus_client::{Api, BusError, HasMetadata};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Write,
    DryRun,
}

impl Context {
    pub async fn get_secret(&self, namespace: &str, name: &str) -> Result<Option<Secret>, BusError> {
        Api::<Secret>::namespaced(&self.bus, namespace).get_opt(name).await
    }

    /// Creates a Secret, or replaces the version that was read. Both fail if another client has written it meanwhile.
    pub async fn put_secret(&self, secret: &Secret, mode: Mode) -> Result<(), BusError> {
        let mut secrets = Api::<Secret>::namespaced(&self.bus, secret.namespace()).parameter("fieldManager", MANAGER);
        if mode == Mode::DryRun {
            secrets = secrets.parameter("dryRun", "All");
        }
        match secret.metadata.resource_version {
            Some(_) => secrets.replace(secret.name(), secret).await.map(drop),
            None => secrets.create(secret).await.map(drop),
        }
    }
}
