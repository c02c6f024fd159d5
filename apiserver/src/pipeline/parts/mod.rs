//! Serves large responses in parts; see [`kubus_proto::parts`]. A part is built only when the client pulls
//! it, so a slow client costs one part of memory, and a client that has left costs no more work.

mod open;

pub(super) use open::OpenResponses;

use super::call::Call;
use super::{Api, internal, response};
use crate::flow_control::Flow;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use kubus_proto::parts::{self, Head, PART_BYTES, Whole};
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiResponse, Reason, codec};
use kubus_storage::state::State;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use uuid::Uuid;

/// The largest set of objects that is sent as one response, in bytes.
pub(super) const WHOLE_BYTES: usize = 4 << 20;
/// The largest response for a client that cannot pull parts, in bytes. NATS drops a connection with more pending.
const JOINED_LIMIT_BYTES: usize = 256 << 20;
/// How long a response stays open without a pull.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often an open response is checked for expiry.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A request for the part with this index.
type Pull = (u64, oneshot::Sender<Part>);
/// A part, or `None` after the last.
type Part = Result<Option<Bytes>, ApiError>;

/// A large response that has not been built.
pub(super) struct Source {
    /// Builds each part when it is polled. Parts should have about [`PART_BYTES`].
    pub parts: BoxStream<'static, Result<Bytes, ApiError>>,
    /// See [`Head::field`].
    pub field: Option<&'static str>,
    /// See [`Head::content_type`].
    pub content_type: &'static str,
    /// The flow that is charged for each part; `None` if the request is exempt.
    pub flow: Option<Flow>,
    /// The resource and revision that the parts show. The response ends when the change log no longer reaches back to
    /// it, so that it keeps no replaced objects in memory for longer than the log does.
    pub shows: Option<(String, u64)>,
}

/// Objects that a response has in one of its arrays.
pub(super) struct Items<T> {
    pub items: Vec<T>,
    /// The encoded size of an item, in bytes.
    pub size: fn(&T) -> usize,
    /// The name of the array.
    pub field: &'static str,
    /// The revision of the request's resource that the items are from, if they are its state.
    pub revision: Option<u64>,
}

impl Api {
    /// Responds with what `render` makes of the items: at once, or in parts if they are large.
    pub(super) async fn respond_with<T: Send + 'static>(
        &self,
        call: &Call,
        Items { items, size, field, revision }: Items<T>,
        render: impl for<'a> Fn(&'a Api, &'a Call, Vec<T>) -> BoxFuture<'a, Result<ApiResponse, ApiError>>
        + Send
        + Sync
        + 'static,
    ) -> Result<ApiResponse, ApiError> {
        if items.iter().map(size).sum::<usize>() <= WHOLE_BYTES {
            return render(self, call, items).await;
        }
        let (api, original, render) = (self.clone(), call.clone(), Arc::new(render));
        let parts = futures::stream::iter(batches(items, size, PART_BYTES)).then(move |batch| {
            let (api, mut call, render) = (api.clone(), original.clone(), render.clone());
            // A shared cache would collect the conversion webhook's response for every part.
            call.memo = Default::default();
            async move {
                let part = render(&api, &call, batch).await;
                Ok(api.convert_result(&call, part).await?.body)
            }
            .boxed()
        });
        self.respond_in_parts(Source {
            parts: parts.boxed(),
            field: Some(field),
            content_type: "",
            flow: self.flow_control.classify(&call.flow(), &self.store.state()),
            shows: revision.map(|revision| (call.row().resource_key(), revision)),
        })
    }

    /// Opens a large response and returns its [`Head`]. Fails with 429 if too many are open.
    pub(super) fn respond_in_parts(&self, source: Source) -> Result<ApiResponse, ApiError> {
        let (token, pulls) = self.responses.open(source.flow.clone())?;
        let (server, content_type) = (self.responses.server().to_owned(), source.content_type.to_owned());
        let head = Head { server, token, content_type, field: source.field.map(str::to_owned) };
        let api = self.clone();
        tokio::spawn(async move {
            Cursor { source, next: 0, last: Ok(None) }.serve(&api, pulls).await;
            api.responses.release(token);
        });
        Ok(ApiResponse { content_type: parts::CONTENT_TYPE.to_owned(), ..response::value(200, &head)? })
    }

    /// The name of this process in the subject of pulls.
    pub(crate) fn parts_server(&self) -> &str {
        self.responses.server()
    }

    /// Serves a client's pull of a part, or its release of the response.
    pub(crate) async fn handle_pull(&self, method: Method, path: &str) -> ApiResponse {
        let part = match parts::parse_path(path) {
            Some((token, index)) if method == Method::Get => self.pull(token, index).await,
            Some((token, _)) => {
                self.responses.release(token);
                Ok(None)
            }
            None => Err(ApiError::unknown_path()),
        };
        match part {
            Ok(Some(part)) => response::bytes(200, part),
            Ok(None) => response::bytes(parts::END, Bytes::new()),
            Err(error) => response::error(&error),
        }
    }

    /// If `response` is in parts, keeps `guard` until the client has pulled the first.
    pub(crate) fn keep_until_read(&self, response: &ApiResponse, guard: impl Send + 'static) {
        if let Some(head) = head_of(response) {
            self.responses.keep_until_read(head.token, Box::new(guard));
        }
    }

    /// The whole of `response`, for a client that cannot pull parts.
    pub(crate) async fn joined(&self, response: ApiResponse) -> ApiResponse {
        let Some(Head { token, content_type, field, .. }) = head_of(&response) else { return response };
        let join = async {
            let (mut whole, mut index) = (Whole::new(field, JOINED_LIMIT_BYTES), 0);
            while let Some(part) = self.pull(token, index).await? {
                whole.push(&part)?;
                index += 1;
            }
            Ok(ApiResponse { body: whole.finish(), content_type, ..response })
        };
        let joined = join.boxed().await;
        self.responses.release(token);
        joined.unwrap_or_else(|error: ApiError| response::error(&error))
    }

    async fn pull(&self, token: Uuid, index: u64) -> Part {
        let (reply, part) = oneshot::channel();
        let pulls = self.responses.pulled(token).ok_or_else(ended)?;
        pulls.send((index, reply)).await.map_err(|_| ended())?;
        drop(pulls);
        part.await.map_err(|_| ended())?
    }
}

/// Splits `items` into batches that end with the item that reaches `limit`.
pub(super) fn batches<T>(items: Vec<T>, size: fn(&T) -> usize, limit: usize) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.into_iter();
    std::iter::from_fn(move || {
        let (mut batch, mut total) = (Vec::new(), 0);
        while total < limit
            && let Some(item) = items.next()
        {
            total += size(&item);
            batch.push(item);
        }
        (!batch.is_empty()).then_some(batch)
    })
}

fn head_of(response: &ApiResponse) -> Option<Head> {
    (response.content_type == parts::CONTENT_TYPE).then(|| codec::decode(&response.body).ok())?
}

fn ended() -> ApiError {
    ApiError::new(Reason::Expired, "the response was read too slowly and has expired; send the request again")
}

/// The position in one response.
struct Cursor {
    source: Source,
    /// The index of the first part that has not been built.
    next: u64,
    /// The part before that, for a retry.
    last: Part,
}

impl Cursor {
    /// Serves pulls until the response is released or expires.
    async fn serve(mut self, api: &Api, mut pulls: mpsc::Receiver<Pull>) {
        let mut pulled_at = Instant::now();
        loop {
            let pull = tokio::time::timeout(CHECK_INTERVAL, pulls.recv()).await;
            if pulled_at.elapsed() > IDLE_TIMEOUT || self.is_outdated(&api.store.state()) {
                return;
            }
            let Ok(pull) = pull else { continue };
            let Some((index, reply)) = pull else { return };
            // The pull may have timed out.
            _ = reply.send(self.part(api, index).await);
            pulled_at = Instant::now();
        }
    }

    fn is_outdated(&self, state: &State) -> bool {
        self.source.shows.as_ref().is_some_and(|(resource, revision)| {
            // The first test is cheap, and almost always enough.
            state.entry(revision + 1).is_none() && state.changes(resource, None, *revision, 0).is_err()
        })
    }

    async fn part(&mut self, api: &Api, index: u64) -> Part {
        let has_more = self.next == 0 || matches!(self.last, Ok(Some(_)));
        if index == self.next && has_more {
            // A refusal leaves the position as it is, so the client can retry.
            let _seat = api.flow_control.admit(self.source.flow.as_ref(), PART_BYTES).await?;
            self.last = self.source.parts.next().await.transpose();
            self.next += 1;
        }
        if index.checked_add(1) != Some(self.next) {
            return Err(internal("a response was read out of order", &index));
        }
        self.last.clone()
    }
}
