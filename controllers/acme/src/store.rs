//! Keeps the state in AcmeLedgers and the challenges in the AcmeChallengeSet. These kinds are cluster-wide, so no tenant
//! can write or delete them.

use crate::api;
use crate::plan::State;
use kubus_api::acme::{AcmeChallengeSet, AcmeLedger, CHALLENGE_SET, Challenge, Challenges, Saved};
use kubus_client::{Bus, BusError};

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
}

impl Store {
    /// Fails unless all of the state can be read. Without it, the controller could exceed the CA's limits.
    pub async fn load(bus: &Bus) -> Result<Self, StoreError> {
        let Saved { state, mut damage } = Saved::new(&api::list(bus, &AcmeLedger::collection_path("")).await?);
        match damage.pop() {
            Some(message) => Err(StoreError::Damaged(message)),
            None => Ok(Self { bus: bus.clone(), saved: state }),
        }
    }

    pub async fn save(&mut self, wanted: &State) -> Result<(), BusError> {
        for (namespace, state) in wanted {
            if self.saved.get(namespace) == Some(state) {
                continue;
            }
            let ledger = AcmeLedger { status: state.clone(), ..AcmeLedger::new("", namespace, Default::default()) };
            api::write_status(&self.bus, &ledger).await?;
            self.saved.insert(namespace.clone(), state.clone());
        }
        for namespace in self.saved.keys() {
            if !wanted.contains_key(namespace) {
                api::delete(&self.bus, &AcmeLedger::path_of("", namespace)).await?;
            }
        }
        self.saved.retain(|namespace, _| wanted.contains_key(namespace));
        Ok(())
    }
}

/// Replaces the challenges that the Ingress controllers serve.
pub async fn publish_challenges(bus: &Bus, challenges: Vec<Challenge>) -> Result<(), BusError> {
    let mut set = AcmeChallengeSet::new("", CHALLENGE_SET, Default::default());
    set.status = Challenges { challenges };
    api::write_status(bus, &set).await.map(drop)
}
