//! The Raft messages whose encoding in the releases differs from that of openraft's current types.

use super::types::{LogId, TypeConfig, Vote};
use super::wire::{self, Message, WireError};
use bytes::Bytes;
use openraft::raft::{AppendError, AppendResult, VoteRequest};
use serde::{Deserialize, Serialize};

/// The response to AppendEntries.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum AppendResponse {
    Success,
    Conflict,
    HigherVote(Vote),
}

impl AppendResponse {
    pub fn of(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { log_id: _, hint: _ }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// The result of a request for the entries after `previous` up to `last`. `None` for a conflict at the start of the
    /// log, which no member reports.
    pub fn into_result(self, previous: Option<LogId>, last: Option<LogId>) -> Option<AppendResult<TypeConfig>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::Conflict => Err(AppendError::Conflict { log_id: previous?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// A vote request. In a leadership transfer, the vote of the leader that authorized it follows as a trailer.
#[derive(Serialize, Deserialize)]
struct VoteMessage {
    vote: Vote,
    last_log_id: Option<LogId>,
    is_transfer: bool,
}

pub(super) fn encode_vote_request(request: &VoteRequest<TypeConfig>) -> Result<Bytes, WireError> {
    let VoteRequest { vote, last_log_id, leadership_transfer_from } = *request;
    let message = VoteMessage { vote, last_log_id, is_transfer: leadership_transfer_from.is_some() };
    wire::frame_with_trailer(&message, leadership_transfer_from.as_ref())
}

/// Release 0.2.0 does not say who authorized a transfer. It counts as authorized by the leader that this member
/// follows (`own`) if the candidate's term is the next one.
pub(super) fn decode_vote_request(message: Message, own: Vote) -> Result<VoteRequest<TypeConfig>, WireError> {
    let (VoteMessage { vote, last_log_id, is_transfer }, authorized_by) = message.decode_with_trailer()?;
    let follows_own = is_transfer && own.leader_id.term.checked_add(1) == Some(vote.leader_id.term);
    Ok(VoteRequest { vote, last_log_id, leadership_transfer_from: authorized_by.or(follows_own.then_some(own)) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn received(frame: Result<Bytes, WireError>) -> Message {
        Message(wire::Frame::parse(frame.expect("encodes")).expect("a frame").data)
    }

    #[test]
    fn a_release_reads_a_transfer_and_a_current_member_learns_who_authorized_it() {
        let leadership_transfer_from = Some(Vote::new_committed(4, 1));
        let request = VoteRequest { leadership_transfer_from, ..VoteRequest::new(Vote::new(5, 2), None) };
        let released: Value = received(encode_vote_request(&request)).decode().expect("decodes");
        assert_eq!(released, json!([[[5, 2], false], null, true]));
        let own = Vote::new_committed(4, 3);
        assert_eq!(decode_vote_request(received(encode_vote_request(&request)), own).expect("decodes"), request);
    }

    #[test]
    fn a_transfer_from_a_release_overrides_only_the_lease_of_the_previous_term() {
        let own = Vote::new_committed(4, 1);
        for (term, is_transfer, expected) in [(5, true, Some(own)), (4, true, None), (5, false, None)] {
            let message = received(wire::frame(&json!([[[term, 2], false], null, is_transfer])));
            assert_eq!(decode_vote_request(message, own).expect("decodes").leadership_transfer_from, expected);
        }
    }

    #[test]
    fn append_responses_keep_their_released_encoding() {
        for (response, released) in [
            (AppendResponse::Success, json!("Success")),
            (AppendResponse::Conflict, json!("Conflict")),
            (AppendResponse::HigherVote(Vote::new(5, 2)), json!({"HigherVote": [[5, 2], false]})),
        ] {
            assert_eq!(received(wire::frame(&response)).decode::<Value>().expect("decodes"), released);
        }
    }
}
