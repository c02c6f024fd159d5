//! Epochs. A restore starts a new Raft history that may reuse member ids, so every RPC names its epoch (`append@7`) and members
//! refuse other epochs. Epoch 0 has no suffix, as in releases without epochs.

use super::{CallError, Transport};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::time::Duration;

/// Splits the last token of a subject into RPC and epoch.
pub(super) fn split(token: &str) -> (&str, u64) {
    token.split_once('@').and_then(|(rpc, epoch)| Some((rpc, epoch.parse().ok()?))).unwrap_or((token, 0))
}

/// A transport that adds the epoch to each RPC.
pub(super) struct InEpoch {
    pub nats: async_nats::Client,
    pub epoch: u64,
}

impl Transport for InEpoch {
    fn ask(
        &self,
        target: u64,
        rpc: &str,
        frame: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, CallError>> {
        match self.epoch {
            0 => self.nats.ask(target, rpc, frame, timeout),
            epoch => self.nats.ask(target, &format!("{rpc}@{epoch}"), frame, timeout),
        }
    }

    fn publish(&self, subject: String, message: Bytes) -> BoxFuture<'_, Result<(), String>> {
        Transport::publish(&self.nats, subject, message)
    }

    fn max_payload(&self) -> usize {
        self.nats.max_payload()
    }
}
