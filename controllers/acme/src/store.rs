//! Keeps the state in AcmeLedgers and the challenges in the AcmeChallengeSet. These kinds are cluster-wide, so no tenant
//! can write or delete them.

use crate::MANAGER;
use crate::plan::State;
use kubus_api::acme::{AcmeChallengeSet, AcmeLedger, CHALLENGE_SET, Challenge, Challenges, Saved};
use kubus_client::api::DeleteOptions;
use kubus_client::{Api, Bus, BusError, Unless};
use kubus_proto::Reason;
use serde_json::Value;

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error(transparent)]
    Bus(#[from] BusError),
    #[error("{0}")]
    Damaged(String),
}

pub struct Store {
    ledgers: Api<AcmeLedger>,
    pub saved: State,
}

impl Store {
    /// Fails unless all of the state can be read. Without it, the controller could exceed the CA's limits.
    pub async fn load(bus: &Bus) -> Result<Self, StoreError> {
        let ledgers = Api::<AcmeLedger>::all(bus).parameter("fieldManager", MANAGER);
        // A typed list would leave out a damaged field.
        let stored = ledgers.cast::<Value>().list().await?;
        let Saved { state, mut damage } = Saved::new(&stored);
        match damage.pop() {
            Some(message) => Err(StoreError::Damaged(message)),
            None => Ok(Self { ledgers, saved: state }),
        }
    }

    pub async fn save(&mut self, wanted: &State) -> Result<(), BusError> {
        for (namespace, state) in wanted {
            if self.saved.get(namespace) == Some(state) {
                continue;
            }
            let ledger = AcmeLedger { status: state.clone(), ..AcmeLedger::new("", namespace, Default::default()) };
            self.ledgers.put_status(&ledger).await?;
            self.saved.insert(namespace.clone(), state.clone());
        }
        for namespace in self.saved.keys() {
            if !wanted.contains_key(namespace) {
                self.ledgers.delete(namespace, &DeleteOptions::default()).await.unless(Reason::NotFound)?;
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
    Api::<AcmeChallengeSet>::all(bus).parameter("fieldManager", MANAGER).put_status(&set).await.map(drop)
}
