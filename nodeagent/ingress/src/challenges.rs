//! Follows the HTTP-01 challenges of Kubus' own ACME controller. Routes do not wait for them.

use futures::StreamExt;
use kubus_api::acme::{AcmeChallengeSet, CHALLENGE_SET, Challenge};
use kubus_client::watch::changes;
use kubus_client::{Api, Bus};
use tokio::sync::watch;

pub async fn follow(bus: &Bus, challenges: &watch::Sender<Vec<Challenge>>) {
    let mut sets = changes(Api::<AcmeChallengeSet>::all(bus).fields(&format!("metadata.name={CHALLENGE_SET}")).watch());
    let publish = |new: Vec<Challenge>| _ = challenges.send_if_modified(|old| std::mem::replace(old, new) != *old);
    let mut last_error = String::new();
    while let Some(change) = sets.next().await {
        match change {
            Ok(change) => publish(change.into_only().map(|set| set.status.challenges).unwrap_or_default()),
            Err(error) if error.to_string() == last_error => {}
            Err(error) => {
                tracing::info!(%error, "cannot watch the ACME challenges yet; retrying");
                last_error = error.to_string();
            }
        }
    }
}
