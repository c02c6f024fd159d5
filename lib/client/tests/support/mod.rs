//! A real NATS server on a free loopback port, and a small apiserver in memory behind it.
#![allow(dead_code, clippy::unwrap_used)]

pub mod apiserver;
pub mod in_memory;

use kubus_client::{Bus, Credentials};
use kubus_testbed::NatsServer;
use std::time::{Duration, Instant};

/// How long anything here may take before a test gives up.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// A NATS server that hands out bus connections.
pub struct Nats(NatsServer);

impl std::ops::Deref for Nats {
    type Target = NatsServer;

    fn deref(&self) -> &NatsServer {
        &self.0
    }
}

impl std::ops::DerefMut for Nats {
    fn deref_mut(&mut self) -> &mut NatsServer {
        &mut self.0
    }
}

impl Nats {
    /// Starts one without encryption and keys.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts one with more arguments.
    pub fn start_with(arguments: &[String]) -> Self {
        Self(NatsServer::start(arguments))
    }

    pub fn credentials(&self, identity: &str) -> Credentials {
        Credentials {
            identity: identity.to_owned(),
            servers: vec![self.url()],
            certificate_authority: String::new(),
            seed: String::new(),
            token: String::new(),
        }
    }

    pub async fn connect(&self, identity: &str) -> Bus {
        Bus::connect(&self.credentials(identity)).await.unwrap()
    }
}

/// Waits until `condition` holds.
pub async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < TIMEOUT, "never: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Gives up on what hangs.
pub async fn soon<F: Future>(what: &str, future: F) -> F::Output {
    match tokio::time::timeout(TIMEOUT, future).await {
        Ok(output) => output,
        Err(_) => panic!("hangs: {what}"),
    }
}

/// Returns when the server has taken everything that was said on this connection before, subscriptions above all:
/// it responds that the subject has no subscriber.
pub async fn settled(nats: &async_nats::Client) {
    nats.request("nobody.listens.here", "".into()).await.unwrap_err();
}
