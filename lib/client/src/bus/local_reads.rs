//! Sends the reads of a control plane's components to the API server on its own NATS server. The queue group would send most of them across a
//! route and back.

use super::dial::Connection;
use super::recent::Recent;
use async_nats::Subject;
use kubus_proto::subject;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// How long reads go to any API server after the local one was absent or failed.
const PAUSE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct LocalReads {
    /// The subject, and the link's count of losses when it was chosen. A reconnect may lead to another server.
    subject: Mutex<Option<(u64, Subject)>>,
    failed: Recent,
}

impl LocalReads {
    pub(super) fn pause(&self) {
        self.failed.record();
    }

    pub(super) fn is_paused(&self) -> bool {
        self.failed.is_within(PAUSE)
    }
}

impl Connection {
    /// The subject for the first attempt at a read, if this connection should try its local API server.
    pub(super) fn local_read_subject(&self) -> Option<Subject> {
        // Other clients share their first NATS server, so their reads would all reach one API server.
        let is_on_control_plane =
            ["gateway", "controllers", "scheduler"].iter().any(|role| self.identity.starts_with(role));
        let nats = self.nats.as_ref().filter(|_| is_on_control_plane)?;
        if self.local_reads.is_paused() {
            return None;
        }
        let losses = self.link.borrow().losses;
        let mut known = self.local_reads.subject.lock().unwrap_or_else(PoisonError::into_inner);
        known.take_if(|(chosen_at, _)| *chosen_at != losses);
        let choose = || (losses, subject::api_local(&self.identity, &nats.server_info().server_name).into());
        Some(known.get_or_insert_with(choose).1.clone())
    }
}
