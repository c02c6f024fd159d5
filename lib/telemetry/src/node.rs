//! Carries one query from an API server to a node, and its response back.
//!
//! It uses the subjects of streams, so that nodes need no new NATS permission. Only an API server can publish the query,
//! and only the node can publish on its reply subject.

use bytes::Bytes;
use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt};
use kubus_client::pieces::{self, Step, Store, Window};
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
/// Timeout for all pieces of a response. One slow node must not make the whole API request time out.
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);
/// Marks the reply subjects of an API server that can fetch a response in pieces. No node name looks like it.
const CAN_FETCH: &str = "PIECES";

/// Something that a node can be queried for.
pub trait NodeQuery: Serialize + DeserializeOwned {
    /// Identifies the query in a message.
    const NAME: &'static str;
    /// The node's response.
    type Response: Serialize + DeserializeOwned;
}

/// A node agent that starts gets the address of its node's running agent here, or null.
pub const RUNNING_AGENT_PATH: &str = "/kubus/running-agent";

/// Asks a node's agent for its address.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AddressQuery {}

impl NodeQuery for AddressQuery {
    const NAME: &'static str = "address";
    type Response = String;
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

impl NatsNodes {
    async fn exchange(&self, node: &str, payload: Bytes) -> Result<Bytes, NodeError> {
        use async_nats::RequestErrorKind::{NoResponders, TimedOut};
        let reply = subject::stream_down(node, &self.identity, &format!("{:016x}{CAN_FETCH}", rng::random()));
        let request = async_nats::Request::new().inbox(reply).payload(payload).timeout(Some(RESPONSE_TIMEOUT));
        let response = self.nats.send_request(subject::open_stream(node), request).await;
        response.map(|message| message.payload).map_err(|error| match error.kind() {
            NoResponders => NodeError::failed("its agent is not connected"),
            TimedOut => NodeError::Failed(format!("no response within {} s", RESPONSE_TIMEOUT.as_secs())),
            _ => NodeError::failed(error),
        })
    }

    async fn fetch(&self, node: &str, id: u64, range: std::ops::Range<usize>) -> Result<Bytes, NodeError> {
        let length = range.len();
        let piece = self.exchange(node, Step::Get(id, range).to_payload().map_err(NodeError::failed)?).await?;
        if piece.len() == length { Ok(piece) } else { Err(NodeError::failed("its response has expired; try again")) }
    }
}

impl Nodes for NatsNodes {
    fn send<'a>(&'a self, node: &'a str, query: &'a Envelope) -> BoxFuture<'a, Result<Bytes, NodeError>> {
        async move {
            let response = self.exchange(node, codec::encode(query).map_err(NodeError::failed)?.into()).await?;
            match typed::decode(&response).map_err(NodeError::failed)? {
                Response::Ok(body) => Ok(body),
                Response::Err(error) => Err(error),
                Response::Held { total, .. } if total > self.nats.max_payload() => {
                    Err(NodeError::failed("its response is too large"))
                }
                Response::Held { id, total } => {
                    let mut window = Window::default();
                    let mut remaining = 0..total;
                    let fetching =
                        pieces::paced(&mut window, &mut remaining, |range| self.fetch(node, id, range).boxed());
                    let fetched = tokio::time::timeout(FETCH_TIMEOUT, fetching).await;
                    Ok(fetched
                        .map_err(|_| NodeError::failed("its link is too slow; narrow the query"))??
                        .concat()
                        .into())
                }
            }
        }
        .boxed()
    }
}

/// A response on the wire. The first two variants are those of the `Result` that earlier releases use.
#[derive(Serialize, Deserialize)]
enum Response {
    Ok(Bytes),
    Err(NodeError),
    /// A large body, to be fetched in pieces so that the node's heartbeats do not wait behind it.
    Held {
        id: u64,
        total: usize,
    },
}

/// Serves the queries for `node` with `handler`. Never returns.
pub async fn serve_queries(
    nats: async_nats::Client,
    node: String,
    handler: impl Fn(Envelope) -> BoxFuture<'static, Result<Bytes, NodeError>>,
) {
    let accepted = Arc::new(Semaphore::new(ACCEPTED_LIMIT));
    let held = Store::default();
    loop {
        match nats.subscribe(subject::open_stream(&node)).await {
            Ok(mut messages) => {
                while let Some(message) = messages.next().await {
                    // A message without a reply subject opens a stream.
                    let Some(reply) = message.reply else { continue };
                    if let Some(Step::Get(id, range)) = Step::from_payload(&message.payload) {
                        // Without a response, the API server times out.
                        _ = nats.publish(reply, held.fetch("", id, range).unwrap_or_default()).await;
                        continue;
                    }
                    let Ok(permit) = accepted.clone().try_acquire_owned() else {
                        respond(&nats, &held, reply, Err(NodeError::failed("it serves too many queries; try again")))
                            .await;
                        continue;
                    };
                    let (nats, work) = (nats.clone(), typed::decode(&message.payload).map(&handler));
                    let held = held.clone();
                    tokio::spawn(kubus_os::panics::contain(async move {
                        let result = match work {
                            Ok(work) => work.await,
                            Err(error) => Err(NodeError::failed(error)),
                        };
                        respond(&nats, &held, reply, result).await;
                        drop(permit);
                    }));
                }
            }
            Err(error) => tracing::warn!(%error, "cannot subscribe to queries"),
        }
        tokio::time::sleep(SUBSCRIBE_RETRY).await;
    }
}

async fn respond(
    nats: &async_nats::Client,
    held: &Store,
    reply: async_nats::Subject,
    result: Result<Bytes, NodeError>,
) {
    let response = match result {
        Ok(body) if body.len() > pieces::WHOLE_BYTES && reply.contains(CAN_FETCH) => {
            let total = body.len();
            held.hold("", body.clone()).map_or(Response::Ok(body), |id| Response::Held { id, total })
        }
        Ok(body) => Response::Ok(body),
        Err(error) => Response::Err(error),
    };
    let Ok(payload) = codec::encode(&response) else { return };
    if let Err(error) = nats.publish(reply, payload.into()).await {
        tracing::warn!(%error, "cannot respond to a query");
    }
}
