//! Keeps the state in AcmeLedgers and the challenges in the AcmeChallengeSet, or both in 0.4.0's forms until every host is
//! upgraded. These kinds are cluster-wide, so no tenant can write or delete them.

use crate::api::{
    APPLY_PATCH, CLASSES_PATH, MERGE_PATCH, {self},
};
use crate::plan::State;
use kubus_api::acme::{
    AcmeChallengeSet, AcmeLedger, CHALLENGE_SET, Challenge, Challenges, NamespaceState, Saved, legacy,
};
use kubus_api::gate;
use kubus_client::{Bus, BusError, stored};
use kubus_proto::ingress::OWN_CLASS;
use kubus_proto::json::text;
use serde_json::Value;

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error(transparent)]
    Bus(#[from] BusError),
    #[error("{0}")]
    Damaged(String),
}

pub struct Store {
    bus: Bus,
    pub saved: State,
    /// Whether the ledgers have all of `saved`, and no ConfigMap is left.
    pub is_converted: bool,
    had_ledgers: bool,
}

async fn is_upgraded(bus: &Bus) -> Result<bool, BusError> {
    Ok(api::get(bus, gate::PATH).await?.is_some_and(|definition| gate::is_open(&definition)))
}

async fn config_maps(bus: &Bus) -> Result<Vec<Value>, BusError> {
    api::list(bus, legacy::STATE_PATH, legacy::STATE_QUERY).await
}

impl Store {
    /// Fails unless all of the state can be read. Without it, the controller could exceed the CA's limits.
    pub async fn load(bus: &Bus) -> Result<Self, StoreError> {
        let config_maps = config_maps(bus).await?;
        let is_upgraded = is_upgraded(bus).await?;
        // Ledgers also count after a host has gone back to 0.4.0.
        let listed = api::list(bus, &AcmeLedger::collection_path(""), "").await;
        let ledgers = if is_upgraded { listed? } else { api::unless_missing(listed)?.unwrap_or_default() };
        let Saved { state, mut damage } = Saved::new(&ledgers, &config_maps);
        match damage.pop() {
            Some(message) => Err(StoreError::Damaged(message)),
            None => Ok(Self {
                bus: bus.clone(),
                saved: state,
                is_converted: is_upgraded && config_maps.is_empty(),
                had_ledgers: !ledgers.is_empty(),
            }),
        }
    }

    /// Whether the cluster has begun to use the typed objects.
    pub fn has_objects(&self) -> bool {
        self.is_converted || self.had_ledgers
    }

    /// Converts the ConfigMaps once every host is upgraded. None is deleted before every ledger is written.
    pub async fn convert(&mut self) -> Result<(), BusError> {
        if self.is_converted || !is_upgraded(&self.bus).await? {
            return Ok(());
        }
        for (namespace, state) in &self.saved {
            self.write_ledger(namespace, state).await?;
        }
        for config_map in config_maps(&self.bus).await? {
            api::delete(&self.bus, &config_map_path(text(&config_map["metadata"]["name"]))).await?;
        }
        self.is_converted = true;
        Ok(())
    }

    pub async fn save(&mut self, wanted: &State) -> Result<(), BusError> {
        self.convert().await?;
        let legacy_path = |namespace: &str| config_map_path(&legacy::config_map_name(namespace));
        for (namespace, state) in wanted {
            if self.saved.get(namespace) == Some(state) {
                continue;
            }
            if self.is_converted {
                self.write_ledger(namespace, state).await?;
            } else {
                let config_map = legacy::to_config_map(namespace, state);
                api::patch(&self.bus, &legacy_path(namespace), APPLY_PATCH, &config_map).await?;
            }
            self.saved.insert(namespace.clone(), state.clone());
        }
        for namespace in self.saved.keys() {
            if !wanted.contains_key(namespace) {
                let path = if self.is_converted { AcmeLedger::path_of("", namespace) } else { legacy_path(namespace) };
                api::delete(&self.bus, &path).await?;
            }
        }
        self.saved.retain(|namespace, _| wanted.contains_key(namespace));
        Ok(())
    }

    async fn write_ledger(&self, namespace: &str, state: &NamespaceState) -> Result<(), BusError> {
        let ledger = AcmeLedger { status: state.clone(), ..AcmeLedger::new("", namespace, Default::default()) };
        api::write_status(&self.bus, &ledger).await.map(drop)
    }
}

fn config_map_path(name: &str) -> String {
    format!("{}/{name}", legacy::STATE_PATH)
}

fn class_path() -> String {
    format!("{CLASSES_PATH}/{OWN_CLASS}")
}

/// Replaces the challenges that the Ingress controllers serve.
pub async fn publish_challenges(bus: &Bus, challenges: Vec<Challenge>) -> Result<(), BusError> {
    if !is_upgraded(bus).await? {
        return api::patch(bus, &class_path(), MERGE_PATCH, &legacy::challenges_patch(&challenges)).await.map(drop);
    }
    let mut set = AcmeChallengeSet::new("", CHALLENGE_SET, Default::default());
    set.status = Challenges { challenges };
    api::write_status(bus, &set).await?;
    // A user's webhook may refuse this, which must not fail an order.
    if let Err(error) = remove_legacy_challenges(bus).await {
        tracing::warn!(%error, "cannot remove old ACME challenges from the IngressClass");
    }
    Ok(())
}

async fn remove_legacy_challenges(bus: &Bus) -> Result<(), BusError> {
    let Some(class) = api::get(bus, &class_path()).await? else { return Ok(()) };
    if !legacy::challenges_in(&stored::from_value(&class)?).is_empty() {
        api::patch(bus, &class_path(), MERGE_PATCH, &legacy::challenges_patch(&[])).await?;
    }
    Ok(())
}
