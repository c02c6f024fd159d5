//! The server's side of large requests and responses that go in pieces.

use super::dispatcher::refuse;
use bytes::Bytes;
use kubus_client::pieces::{self, Held, Step, Store};
use kubus_proto::{ApiResponse, Reason, codec};

/// Maximum size of a request in pieces, in bytes. It is that of a NATS message.
const REQUEST_LIMIT_BYTES: usize = 4 << 20;

/// What a message from a client amounts to.
pub(super) enum Received {
    /// An encoded request, with the id of its upload if it came in pieces.
    Request(Bytes, Option<u64>),
    /// The response to a step, which needs no more work.
    Done(ApiResponse),
}

/// The transfers by the identity of their client. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Transfers(Store);

impl Transfers {
    pub fn receive(&self, identity: &str, payload: Bytes) -> Received {
        let done = |body| Received::Done(ApiResponse { code: 200, body, ..ApiResponse::default() });
        let received = match Step::from_payload(&payload) {
            None => Some(Received::Request(payload, None)),
            Some(Step::Put(piece)) if piece.total > REQUEST_LIMIT_BYTES => None,
            Some(Step::Put(piece)) => self.0.put(identity, &piece).map(|()| done(Bytes::new())),
            Some(Step::Run(id)) => self.0.complete(identity, id).map(|request| Received::Request(request, Some(id))),
            Some(Step::Get(id, range)) => self.0.fetch(identity, id, range).map(done),
        };
        received.unwrap_or_else(|| {
            let message = format!("{}: its transfer is unknown or too large; send it again", pieces::UNREADABLE);
            Received::Done(refuse(Reason::BadRequest, message))
        })
    }

    /// Removes an upload, unless its client will retry after `response`.
    pub fn finish(&self, identity: &str, upload: u64, response: &ApiResponse) {
        if !matches!(response.code, 429 | 503 | 504) {
            self.0.remove(identity, upload);
        }
    }

    /// Replaces a large body with a [`Held`], if there is room to keep it. `server` names this process.
    pub fn hold(&self, identity: &str, server: &str, response: &mut ApiResponse) {
        let total = response.body.len();
        if total > pieces::WHOLE_BYTES
            && response.code < 400
            && let Some(id) = self.0.hold(identity, response.body.clone())
            && let Ok(held) = codec::encode(&Held {
                server: server.to_owned(),
                id,
                total,
                content_type: response.content_type.clone(),
            })
        {
            response.body = held.into();
            response.content_type = pieces::CONTENT_TYPE.to_owned();
        }
    }
}
