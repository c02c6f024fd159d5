//! Follows the HTTP-01 challenges of Kubus' own ACME controller. Routes do not wait for them.

use futures::StreamExt;
use kubus_api::acme::{AcmeChallengeSet, CHALLENGE_SET, Challenge};
use kubus_client::Bus;
use kubus_client::watch::{Event, Progress, objects};
use tokio::sync::watch;

pub async fn follow(bus: &Bus, challenges: &watch::Sender<Vec<Challenge>>) {
    let path = format!("{}?fieldSelector=metadata.name%3D{CHALLENGE_SET}", AcmeChallengeSet::collection_path(""));
    let mut events = objects::<AcmeChallengeSet>(bus, &path, Progress::default()).boxed();
    let publish = |new: Vec<Challenge>| _ = challenges.send_if_modified(|old| std::mem::replace(old, new) != *old);
    let mut listed = Vec::new();
    let mut last_error = String::new();
    while let Some(event) = events.next().await {
        match event {
            Ok(Event::Init) => listed.clear(),
            Ok(Event::InitApply(set)) => listed = set.status.challenges,
            Ok(Event::InitDone) => publish(std::mem::take(&mut listed)),
            Ok(Event::Apply(set)) => publish(set.status.challenges),
            Ok(Event::Delete(_)) => publish(Vec::new()),
            Err(error) if error.to_string() == last_error => {}
            Err(error) => {
                tracing::info!(%error, "cannot watch the ACME challenges yet; retrying");
                last_error = error.to_string();
            }
        }
    }
}
