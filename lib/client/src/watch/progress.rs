//! Lets a caller wait until a watch has delivered all changes up to a revision.

use tokio::sync::watch;

/// The position of a watch. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The consumer has processed all changes up to this revision.
    reached: watch::Sender<u64>,
    /// The highest revision that a caller waits for.
    wanted: watch::Sender<u64>,
}

impl Progress {
    /// Waits until all changes up to `revision` are processed. A watch that is behind requests them at once.
    pub async fn reach(&self, revision: u64) {
        self.wanted.send_if_modified(|wanted| {
            let is_more = revision > *wanted;
            *wanted = revision.max(*wanted);
            is_more
        });
        // Cannot fail: `self` holds the sender.
        _ = self.reached.subscribe().wait_for(|reached| *reached >= revision).await;
    }

    /// The revision up to which all changes are processed.
    pub(crate) fn reached(&self) -> u64 {
        *self.reached.borrow()
    }

    /// Records that all changes up to `revision` are processed.
    pub(super) fn advance(&self, revision: u64) {
        self.reached.send_if_modified(|reached| {
            let is_further = revision > *reached;
            *reached = revision.max(*reached);
            is_further
        });
    }

    /// Changes when a caller waits for a higher revision.
    pub(super) fn wanted(&self) -> watch::Receiver<u64> {
        self.wanted.subscribe()
    }
}
