//! Sends a request straight to a member, or through a third when the liveness table shows that only the link between the
//! two is down. A relayed message is a delayed message to Raft, so safety does not depend on the route.

use super::liveness::Liveness;
use super::wire::{self, rpc};
use super::{CallError, Transport};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Maximum number of requests that this member relays at once.
const RELAY_LIMIT: usize = 4_096;

/// The request of [`rpc::RELAY`].
#[derive(Serialize, Deserialize)]
pub(super) struct Relay {
    target: u64,
    rpc: String,
    frame: Bytes,
    timeout_ms: u32,
}

/// The response of [`rpc::RELAY`].
#[derive(Serialize, Deserialize)]
pub(super) enum Relayed {
    Response(Bytes),
    Absent,
    Timeout,
}

pub(super) struct Router {
    transport: Arc<dyn Transport>,
    liveness: Arc<Liveness>,
    relaying: Semaphore,
}

impl Router {
    pub fn new(transport: Arc<dyn Transport>, liveness: Arc<Liveness>) -> Arc<Self> {
        Arc::new(Self { transport, liveness, relaying: Semaphore::new(RELAY_LIMIT) })
    }

    pub fn is_relayed(&self, target: u64) -> bool {
        self.liveness.table().relay(target).is_some()
    }

    /// Like [`Transport::ask`].
    pub fn ask<'a>(
        &'a self,
        target: u64,
        rpc: &'a str,
        frame: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Bytes, CallError>> {
        let Some(via) = self.liveness.table().relay(target) else {
            return self.transport.ask(target, rpc, frame, timeout);
        };
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        self.ask_through(via, Relay { target, rpc: rpc.to_owned(), frame, timeout_ms }, timeout).boxed()
    }

    async fn ask_through(&self, via: u64, request: Relay, timeout: Duration) -> Result<Bytes, CallError> {
        let target = request.target;
        // A relay that is absent or refuses must not make the target look so.
        let failed = |cause: String| CallError::Bus(target, format!("apiserver {via} did not relay it: {cause}"));
        let request = wire::frame(&request).map_err(|error| failed(error.to_string()))?;
        let response = self.transport.ask(via, rpc::RELAY, request, timeout).await.map_err(|error| match error {
            CallError::Timeout(_) => CallError::Timeout(target),
            error => failed(error.to_string()),
        })?;
        match wire::decode(&response).unwrap_or_else(|error| Err(error.to_string())).map_err(failed)? {
            Relayed::Response(response) => Ok(response),
            Relayed::Absent => Err(CallError::Absent(target)),
            Relayed::Timeout => Err(CallError::Timeout(target)),
        }
    }

    /// Passes another member's request on. It goes straight, so no request can circle.
    pub async fn relay(&self, request: Relay) -> Result<Relayed, String> {
        let _permit = self.relaying.try_acquire().map_err(|_| "it relays too many requests")?;
        let timeout = Duration::from_millis(request.timeout_ms.into());
        match self.transport.ask(request.target, &request.rpc, request.frame, timeout).await {
            Ok(response) => Ok(Relayed::Response(response)),
            Err(CallError::Absent(_)) => Ok(Relayed::Absent),
            Err(CallError::Timeout(_)) => Ok(Relayed::Timeout),
            Err(error) => Err(error.to_string()),
        }
    }
}
