//! One subscription to the leader's bookmarks, shared by all watches of a connection.

use crate::bus::transport::Transport;
use futures::StreamExt;
use kubus_proto::event::Bookmark;
use kubus_proto::{subject, typed};
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// The newest bookmark. Dropping the last clone unsubscribes.
#[derive(Clone)]
pub(crate) struct Bookmarks {
    newest: watch::Receiver<Option<Arc<Bookmark>>>,
    _task: Arc<AbortOnDropHandle<()>>,
}

impl Bookmarks {
    /// Subscribes to the bookmarks.
    pub(crate) async fn subscribe(transport: &dyn Transport) -> Result<Self, String> {
        let mut messages = transport.subscribe(subject::BOOKMARKS.into()).await?;
        let (sender, newest) = watch::channel(None);
        let task = tokio::spawn(kubus_os::panics::fatal(async move {
            while let Some(message) = messages.next().await {
                match typed::decode::<Bookmark>(&message.payload) {
                    Ok(bookmark) => drop(sender.send_replace(Some(Arc::new(bookmark)))),
                    Err(error) => tracing::warn!(%error, "failed to decode a bookmark"),
                }
            }
        }));
        Ok(Self { newest, _task: Arc::new(AbortOnDropHandle::new(task)) })
    }

    /// Returns an independent receiver.
    pub(crate) fn receiver(&self) -> watch::Receiver<Option<Arc<Bookmark>>> {
        self.newest.clone()
    }
}
