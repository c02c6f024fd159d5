//! Sends a large write and fetches a large response in [pieces](crate::pieces).

use super::api_error;
use super::dial::Connection;
use super::replies::Reply;
use super::shortcut::Destination;
use crate::pieces::{self, Held, Piece, Step, Window};
use async_nats::Subject;
use bytes::Bytes;
use futures::FutureExt;
use kubus_proto::{ApiResponse, codec, parts, rng};
use std::ops::Range;
use std::sync::PoisonError;
use std::time::Duration;

/// How the steps of one attempt reach their API server.
#[derive(Clone, Copy)]
pub(super) struct Path<'a> {
    pub connection: &'a Connection,
    /// Whether they take the shortcut to the leader, if there is one.
    pub is_forwarded: bool,
    /// The timeout of each step.
    pub timeout: Duration,
}

/// Why a step failed.
pub(super) enum StepError {
    TimedOut,
    /// There was no responder, or the connection was lost.
    Undelivered,
    Refused,
}

impl Path<'_> {
    async fn ask(self, subject: Subject, step: Step) -> Result<Bytes, StepError> {
        let response = tokio::time::timeout(self.timeout, self.exchange(subject, step)).await;
        if !matches!(response, Ok(Some(_))) {
            self.connection.manager.signals.suspicion.notify_one();
        }
        let response = response.map_err(|_| StepError::TimedOut)?.ok_or(StepError::Undelivered)?;
        if response.code < 400 { Ok(response.body) } else { Err(StepError::Refused) }
    }

    async fn exchange(self, subject: Subject, step: Step) -> Option<ApiResponse> {
        let connection = self.connection;
        let payload = step.to_payload().ok()?;
        if self.is_forwarded
            && let Some(shortcut) = connection.shortcut.get().and_then(|slot| slot.get())
            && let Some(response) = shortcut.send(&connection.identity, Destination::Leader, payload.clone())
        {
            return response.await;
        }
        if connection.transport.is_down() {
            return None;
        }
        let slot = connection.replies.register();
        let (reply, response) = slot.attempt(0);
        connection.transport.publish(subject, Some(reply.into()), payload).await.ok()?;
        let Reply::Payload(response) = response.await.ok()? else { return None };
        ApiResponse::decode(&response).ok()
    }

    /// Replaces the [`Held`] in `response` with the body that it names.
    pub async fn download(self, response: ApiResponse) -> Result<ApiResponse, StepError> {
        let Held { server, id, total, content_type } = codec::decode(&response.body).map_err(|_| StepError::Refused)?;
        let subject = Subject::from(parts::subject(&self.connection.identity, &server));
        // The parts of a long list or a backup continue with the window of the part before.
        let last_download = &self.connection.replies.last_download;
        let last = last_download.lock().unwrap_or_else(PoisonError::into_inner).take();
        let mut window = last.filter(|(from, _)| *from == server).map(|(_, window)| window).unwrap_or_default();
        let get = |range| self.ask(subject.clone(), Step::Get(id, range)).boxed();
        let body = pieces::paced(&mut window, &mut (0..total), get).await?.concat().into();
        *last_download.lock().unwrap_or_else(PoisonError::into_inner) = Some((server, window));
        Ok(ApiResponse { body, content_type, ..response })
    }
}

/// A large write. It outlives the attempts, so that each sends only what has not been acknowledged.
pub(super) struct Upload {
    id: u64,
    request: Bytes,
    remaining: Range<usize>,
}

impl Upload {
    pub fn new(request: Bytes) -> Self {
        Self { id: rng::random(), remaining: 0..request.len(), request }
    }

    /// Sends the remaining pieces to the leader, and returns the message that executes the request.
    pub async fn send(&mut self, path: Path<'_>) -> Result<Bytes, StepError> {
        let Self { id, request, remaining } = self;
        let subject = &path.connection.write_subject;
        let put = |range| path.ask(subject.clone(), Step::Put(Piece::new(*id, request, range))).boxed();
        match pieces::paced(&mut Window::default(), remaining, put).await {
            Ok(_) => Step::Run(*id).to_payload().map_err(|_| StepError::Refused),
            // The leader has no room for the pieces.
            Err(StepError::Refused) => Ok(request.clone()),
            Err(error) => Err(error),
        }
    }

    /// Starts again if `response` means that the leader lacks the pieces, as a new one does.
    pub fn restart_after(&mut self, response: &ApiResponse) -> bool {
        let is_missing = self.remaining.is_empty()
            && response.code == 400
            && api_error(response).message.starts_with(pieces::UNREADABLE);
        if is_missing {
            self.remaining.start = 0;
        }
        is_missing
    }
}
