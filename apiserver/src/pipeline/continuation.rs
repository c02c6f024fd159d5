//! The `continue` token of a list: which revision it shows and where the next page begins.
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#retrieving-large-results-sets-in-chunks>

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kubus_proto::{ApiError, Reason};
use kubus_storage::state::State;
use serde::{Deserialize, Serialize};

const VERSION: &str = "meta.k8s.io/v1";
/// How long pages of an outdated revision are served. Kubernetes compacts after five to ten minutes.
const LIFETIME_MS: i64 = 7 * 60_000;

/// A position in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Continuation {
    #[serde(rename = "v")]
    version: String,
    /// The revision of the list; `None` continues on the latest.
    #[serde(rename = "rv")]
    pub revision: Option<u64>,
    /// The namespace of the last object of the previous page.
    #[serde(rename = "ns")]
    pub namespace: String,
    /// Its name.
    #[serde(rename = "start")]
    pub name: String,
}

impl Continuation {
    /// The position after the object `namespace`/`name`.
    pub fn new(revision: Option<u64>, namespace: &str, name: &str) -> Self {
        Self { version: VERSION.to_owned(), revision, namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// Whether its revision was superseded too long ago. This goes by the log's time, on which all replicas agree.
    pub fn is_expired(&self, state: &State) -> bool {
        let next = self.revision.and_then(|revision| state.entry(revision.checked_add(1)?));
        next.is_some_and(|next| state.now_ms() - next.at_ms > LIFETIME_MS)
    }

    /// Encodes it as a `continue` token.
    pub fn to_token(&self) -> String {
        // Cannot fail: all fields are strings or numbers.
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).unwrap_or_default())
    }

    /// Parses a token; 400 if it is malformed.
    pub fn parse(token: &str) -> Result<Self, ApiError> {
        let wrong = |why: String| ApiError::new(Reason::BadRequest, format!("continue key is not valid: {why}"));
        let json = URL_SAFE_NO_PAD.decode(token).map_err(|e| wrong(e.to_string()))?;
        let read: Self = serde_json::from_slice(&json).map_err(|e| wrong(e.to_string()))?;
        if read.version == VERSION {
            Ok(read)
        } else {
            Err(wrong(format!("server does not recognize this encoded version {:?}", read.version)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_expires_while_the_change_log_still_has_its_revision() {
        use kubus_storage::state::{Key, RequestId, Snapshot, Undo};
        let (request, key) = (RequestId { request: uuid::Uuid::nil(), part: 0 }, Key::new("/nodes", "", "a"));
        let undo = Undo { revision: 8, previous: 0, previous_in_scope: 0, request, at_ms: 0, key, before: None };
        for (revision, now_ms, expected) in
            [(7, LIFETIME_MS, false), (7, LIFETIME_MS + 1, true), (8, LIFETIME_MS + 1, false)]
        {
            let image = Snapshot { revision: 8, now_ms, undo: vec![undo.clone()], ..Snapshot::default() };
            let state = State::restore(image, Default::default()).expect("a state");
            assert_eq!(Continuation::new(Some(revision), "", "a").is_expired(&state), expected);
        }
    }

    #[test]
    fn tokens_come_back_and_nonsense_is_refused() {
        for place in [Continuation::new(Some(7), "default", "web-1"), Continuation::new(None, "", "n1")] {
            assert_eq!(Continuation::parse(&place.to_token()).expect("token"), place);
        }
        for token in ["!", "bm9uc2Vuc2U", "eyJ2IjoieCIsInJ2IjoxLCJucyI6IiIsInN0YXJ0IjoiYSJ9"] {
            assert_eq!(Continuation::parse(token).expect_err(token).reason, Reason::BadRequest);
        }
    }
}
