//! Shrinks the messages of a receiver that refuses them, until it accepts one. Pure.
//!
//! A refused message is halved. A single problem is then sent without its details. If that fails too, the problem is set
//! aside: it is retried only when no other waits.

use crate::message::Message;
use crate::notice::Occasion;
use kubus_api::problems::{Format, Problem};

/// The most problems in one request, which then stays below the 1 MiB that proxies allow.
pub const BATCH_LIMIT: usize = 50;

/// What a failure says about the message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Refusal {
    /// Any message would have failed.
    #[default]
    Unrelated,
    /// Such as a 500 or a reset connection. Not worth the loss of a problem's details.
    Unclear,
    /// Its size or content is to blame.
    Content,
}

pub struct Batch {
    /// The most problems in the next request.
    pub size: usize,
    /// The ID of the problem to send without its details.
    pub shortened: Option<String>,
    /// IDs of waiting problems, the one that was refused last at the end.
    set_aside: Vec<String>,
}

impl Default for Batch {
    fn default() -> Self {
        Self { size: BATCH_LIMIT, shortened: None, set_aside: Vec::new() }
    }
}

impl Batch {
    /// Puts the problems that were set aside behind the others.
    pub fn arrange(&mut self, owed: &mut Vec<(&Problem, Occasion)>) {
        self.set_aside.retain(|id| owed.iter().any(|(problem, _)| problem.id == *id));
        if self.set_aside.len() < owed.len() {
            owed.retain(|(problem, _)| !self.set_aside.contains(&problem.id));
        } else {
            owed.sort_by_cached_key(|(problem, _)| self.set_aside.iter().position(|id| *id == problem.id));
        }
    }

    pub fn accepted(&mut self, message: &Message) {
        // The refusals may have been an outage. Alertmanager gets all its requests at once, so it is not held up.
        if self.shortened.take().is_none() && message.receiver.format != Format::Alertmanager {
            self.size = BATCH_LIMIT.min(self.size + 1);
        }
    }

    pub fn refused(&mut self, message: &Message, refusal: Refusal) {
        if refusal == Refusal::Unrelated {
            return;
        }
        if message.receiver.format == Format::Alertmanager {
            if refusal == Refusal::Content {
                self.size = self.size.div_ceil(2);
            }
            return;
        }
        let [notice] = &message.notices[..] else {
            self.size = (message.notices.len() / 2).max(1);
            return;
        };
        let id = &notice.problem.id;
        let was_shortened = self.shortened.take().as_ref() == Some(id);
        if refusal == Refusal::Content && !was_shortened && !self.set_aside.contains(id) {
            self.shortened = Some(id.clone());
        } else {
            self.set_aside.retain(|other| other != id);
            self.set_aside.push(id.clone());
            self.size = BATCH_LIMIT;
        }
    }
}
