//! Receives requests without NATS: those of the gateway in this process, and the writes that other API servers forward.
//! That gateway also reads its watches' changes here.

use super::Server;
use super::dispatcher::{Delivery, Dispatcher, Subscription};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use kubus_client::{ChangeLog, ChangeVisitor, Destination, Shortcut, ShortcutSlot};
use kubus_proto::subject::Route;
use kubus_proto::{ApiResponse, codec, parts};
use kubus_storage::Direct;
use kubus_storage::raft::Replica;
use kubus_storage::store::Consensus;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Passes requests to the dispatcher while the server accepts them.
#[derive(Clone)]
struct InProcess {
    dispatcher: Dispatcher,
    replica: Arc<Replica>,
    direct: Option<Arc<Direct>>,
    stop: CancellationToken,
}

impl Server {
    /// Also serves the clients of `slot` and the peers of `direct`, until `stop`.
    pub(crate) fn open_shortcuts(
        &self,
        slot: &ShortcutSlot,
        replica: Arc<Replica>,
        direct: Option<Arc<Direct>>,
        stop: CancellationToken,
    ) {
        let local = InProcess { dispatcher: self.dispatcher.clone(), replica, direct: direct.clone(), stop };
        _ = slot.set(Box::new(local.clone()));
        if let Some(direct) = direct {
            direct.handle_forwarded(Box::new(move |identity, request| {
                let response = local.submit(identity, Destination::Leader, request, Delivery::Pieces)?;
                Some(response.map(|response| codec::encode(&response).unwrap_or_default().into()).boxed())
            }));
        }
    }
}

impl InProcess {
    /// `None` if this API server is not the destination.
    fn submit(
        &self,
        identity: &str,
        to: Destination<'_>,
        request: Bytes,
        delivery: Delivery,
    ) -> Option<impl Future<Output = ApiResponse> + Send + use<>> {
        let subscription = match to {
            _ if self.stop.is_cancelled() => return None,
            Destination::Any => Subscription::Requests(Route::Read),
            Destination::Leader if self.replica.is_leader() => Subscription::Requests(Route::Write),
            Destination::Parts(subject) if subject == parts::subject(identity, self.dispatcher.parts_server()) => {
                Subscription::Pulls
            }
            Destination::Leader | Destination::Parts(_) => return None,
        };
        Some(
            self.dispatcher
                .submit_for(identity.to_owned(), request, subscription, delivery)
                .map(|outcome| outcome.response),
        )
    }
}

impl Shortcut for InProcess {
    fn is_leader(&self) -> bool {
        self.replica.is_leader() && !self.stop.is_cancelled()
    }

    fn change_log(&self) -> Option<Arc<dyn ChangeLog>> {
        Some(Arc::new(self.clone()))
    }

    fn send(
        &self,
        identity: &str,
        to: Destination<'_>,
        request: Bytes,
    ) -> Option<BoxFuture<'static, Option<ApiResponse>>> {
        if let Some(response) = self.submit(identity, to, request.clone(), Delivery::Parts) {
            // In its own task, a request is finished and audited even if its client leaves.
            return Some(tokio::spawn(response).map(Result::ok).boxed());
        }
        let direct = self.direct.as_ref().filter(|_| matches!(to, Destination::Leader))?;
        let response = direct.forward(&self.replica, identity, request)?;
        Some(response.map(|response| ApiResponse::decode(&response?).ok()).boxed())
    }
}

impl ChangeLog for InProcess {
    fn revision(&self) -> u64 {
        self.replica.state().revision()
    }

    fn changed_since(&self, revision: u64) -> BoxFuture<'_, ()> {
        // A stopped replica would return at once, every time.
        if self.stop.is_cancelled() {
            return std::future::pending().boxed();
        }
        // Otherwise a stream of writes would never let the caller yield to the watches.
        tokio::task::coop::cooperative(self.replica.changed_since(revision)).boxed()
    }

    fn visit(&self, after: u64, visitor: &mut ChangeVisitor<'_>) -> u64 {
        let state = self.replica.state();
        for entry in (after + 1..=state.revision()).filter_map(|revision| state.entry(revision)) {
            visitor(&entry.resource, &|| entry.to_change());
        }
        state.revision()
    }
}
