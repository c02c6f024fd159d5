//! Carries one query from an API server to a node, and its response back.
//!
//! It uses the subjects of streams, so that nodes need no new NATS permission. Only an API server can publish the query,
//! and only the node can publish on its reply subject.

use bytes::Bytes;
use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt};
use kubus_proto::{codec, rng, subject, typed};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// How long a node works on one query, including the wait for its turn.
pub const QUERY_TIME_LIMIT: Duration = Duration::from_secs(8);
/// How long an API server waits for a node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(9);
/// Queries that a node has accepted at the same time.
const ACCEPTED_LIMIT: usize = 64;
/// Delay before a failed subscription is retried.
const SUBSCRIBE_RETRY: Duration = Duration::from_secs(1);

/// Something that a node can be queried for.
pub trait NodeQuery: Serialize + DeserializeOwned {
    /// Identifies the query in a message.
    const NAME: &'static str;
    /// The node's response.
    type Response: Serialize + DeserializeOwned;
}

/// Why there is no response from a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum NodeError {
    /// The query is too large; it fails as a whole.
    #[error("{0}")]
    Limit(String),
    /// The node is unreachable or cannot serve it; the result lacks this node.
    #[error("{0}")]
    Failed(String),
}

impl NodeError {
    /// [`NodeError::Failed`] with an error's message.
    pub fn failed(error: impl std::fmt::Display) -> Self {
        Self::Failed(error.to_string())
    }
}

/// A node whose data is missing from a result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingNode {
    /// Its name.
    pub node: String,
    /// Why it is missing.
    pub reason: String,
}

/// A query on the wire.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Envelope {
    /// Its [`NodeQuery::NAME`].
    pub name: String,
    body: Bytes,
}

impl Envelope {
    /// Encodes a query.
    pub fn of<Q: NodeQuery>(query: &Q) -> Result<Self, NodeError> {
        Ok(Self { name: Q::NAME.to_owned(), body: codec::encode(query).map_err(NodeError::failed)?.into() })
    }

    /// Decodes the query, runs `handler` and encodes its response.
    pub async fn handle<Q: NodeQuery, F>(self, handler: impl FnOnce(Q) -> F) -> Result<Bytes, NodeError>
    where
        F: Future<Output = Result<Q::Response, NodeError>>,
    {
        let query = typed::decode(&self.body).map_err(NodeError::failed)?;
        let response = handler(query).await?;
        Ok(codec::encode(&response).map_err(NodeError::failed)?.into())
    }
}

/// Reaches the nodes.
pub trait Nodes: Send + Sync + 'static {
    /// Sends a query to `node` and returns its encoded response.
    fn send<'a>(&'a self, node: &'a str, query: &'a Envelope) -> BoxFuture<'a, Result<Bytes, NodeError>>;
}

/// Queries one node.
pub async fn query_node<Q: NodeQuery>(nodes: &dyn Nodes, node: &str, query: &Q) -> Result<Q::Response, NodeError> {
    let envelope = Envelope::of(query)?;
    typed::decode(&nodes.send(node, &envelope).await?).map_err(NodeError::failed)
}

/// Reaches the nodes through an API server's NATS connection.
pub struct NatsNodes {
    /// The connection.
    pub nats: async_nats::Client,
    /// Its identity.
    pub identity: String,
}

impl Nodes for NatsNodes {
    fn send<'a>(&'a self, node: &'a str, query: &'a Envelope) -> BoxFuture<'a, Result<Bytes, NodeError>> {
        use async_nats::RequestErrorKind::{NoResponders, TimedOut};
        async move {
            let reply = subject::stream_down(node, &self.identity, &format!("{:016x}", rng::random()));
            let payload = codec::encode(query).map_err(NodeError::failed)?;
            let request = async_nats::Request::new().inbox(reply).payload(payload.into());
            let sent = self.nats.send_request(subject::open_stream(node), request.timeout(Some(RESPONSE_TIMEOUT)));
            let message = sent.await.map_err(|error| match error.kind() {
                NoResponders => NodeError::failed("its agent is not connected"),
                TimedOut => NodeError::Failed(format!("no response within {} s", RESPONSE_TIMEOUT.as_secs())),
                _ => NodeError::failed(error),
            })?;
            typed::decode::<Result<Bytes, NodeError>>(&message.payload).map_err(NodeError::failed)?
        }
        .boxed()
    }
}

/// Serves the queries for `node` with `handler`. Never returns.
pub async fn serve_queries(
    nats: async_nats::Client,
    node: String,
    handler: impl Fn(Envelope) -> BoxFuture<'static, Result<Bytes, NodeError>>,
) {
    let accepted = Arc::new(Semaphore::new(ACCEPTED_LIMIT));
    loop {
        match nats.subscribe(subject::open_stream(&node)).await {
            Ok(mut messages) => {
                while let Some(message) = messages.next().await {
                    // A message without a reply subject opens a stream.
                    let Some(reply) = message.reply else { continue };
                    let Ok(permit) = accepted.clone().try_acquire_owned() else {
                        respond(&nats, reply, Err(NodeError::failed("it serves too many queries; try again"))).await;
                        continue;
                    };
                    let (nats, work) = (nats.clone(), typed::decode(&message.payload).map(&handler));
                    kubus_client::internal::task::spawn(kubus_client::internal::panics::contain(async move {
                        let result = match work {
                            Ok(work) => work.await,
                            Err(error) => Err(NodeError::failed(error)),
                        };
                        respond(&nats, reply, result).await;
                        drop(permit);
                    }));
                }
            }
            Err(error) => tracing::warn!(%error, "cannot subscribe to queries"),
        }
        tokio::time::sleep(SUBSCRIBE_RETRY).await;
    }
}

async fn respond(nats: &async_nats::Client, reply: async_nats::Subject, result: Result<Bytes, NodeError>) {
    let Ok(payload) = codec::encode(&result) else { return };
    if let Err(error) = nats.publish(reply, payload.into()).await {
        tracing::warn!(%error, "cannot respond to a query");
    }
}
