//! Remembers the dashboard sessions that have signed out, so that every gateway refuses them.

use super::call::PathCall;
use super::options::Query;
use super::system_config_map::{key_of, record_of};
use super::{Api, response, store_error};
use crate::authorize::components::Role;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiResponse, Reason, clock};
use kubus_storage::state::State;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The ConfigMap in `kube-system` that holds the [`Ended`] sessions.
pub(crate) const ENDED_SESSIONS: &str = "kubus-ended-sessions";
const ENTRY: &str = "sessions";
/// The most sessions that are remembered one by one.
const SESSIONS_LIMIT: usize = 1_024;
/// How long after its expiry a session is remembered, because a gateway's clock may be behind.
const CLOCK_SLACK_S: i64 = 3_600;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Ended {
    /// When each would have expired, in Unix time.
    expiries: BTreeMap<String, i64>,
    /// All sessions that expire by this time have ended too. It rises when the list overflows, so none returns.
    all_until_s: i64,
}

impl Ended {
    fn contains(&self, id: &str, expires_s: i64) -> bool {
        expires_s <= self.all_until_s || self.expiries.contains_key(id)
    }

    fn add(&mut self, id: &str, expires_s: i64, now_s: i64) {
        self.expiries.retain(|_, expires_s| expires_s.saturating_add(CLOCK_SLACK_S) >= now_s);
        self.expiries.insert(id.to_owned(), expires_s);
        if self.expiries.len() > SESSIONS_LIMIT {
            let first_s = self.expiries.values().copied().min().unwrap_or_default();
            self.all_until_s = self.all_until_s.max(first_s);
            self.expiries.retain(|_, expires_s| *expires_s > first_s);
        }
    }
}

fn stored(state: &State) -> Result<(Ended, Option<u64>), ApiError> {
    let Some(object) = state.get(&key_of(ENDED_SESSIONS)) else { return Ok(Default::default()) };
    Ok((record_of(ENDED_SESSIONS, ENTRY, &object.bytes)?, Some(object.revision)))
}

impl Api {
    /// Serves [`kubus_api::SESSION_PATH`].
    pub(super) async fn session(&self, call: &PathCall) -> Result<ApiResponse, ApiError> {
        if call.caller.part != Some(Role::Gateway) {
            return Err(ApiError::new(Reason::Forbidden, "only a gateway can check or end a dashboard session"));
        }
        let query = Query::parse(&call.query);
        let id = query.text("id");
        let Some(expires_s) = query.number("expires")?.filter(|_| !id.is_empty()) else {
            return Err(ApiError::new(Reason::BadRequest, "id and expires are required"));
        };
        self.store.barrier().await.map_err(store_error)?;
        match call.method {
            Method::Get => response::value(200, &stored(&self.current())?.0.contains(id, expires_s)),
            Method::Delete => {
                let add = |ended: &mut Ended, _: &State| {
                    ended.add(id, expires_s, clock::now().as_second());
                    Ok(())
                };
                self.change_config_map(ENDED_SESSIONS, ENTRY, stored, add).await?;
                response::value(200, &true)
            }
            _ => Err(ApiError::not_allowed()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ended_session_never_returns_although_the_list_is_limited() {
        let mut ended = Ended::default();
        let expiries = 1_000..1_010 + SESSIONS_LIMIT as i64;
        for expires_s in expiries.clone() {
            ended.add(&expires_s.to_string(), expires_s, 0);
        }
        assert_eq!(ended.expiries.len(), SESSIONS_LIMIT);
        assert!(expiries.into_iter().all(|expires_s| ended.contains(&expires_s.to_string(), expires_s)));
        assert!(!ended.contains("other", 1_010));

        ended.add("next-day", 90_000, 86_400);
        assert_eq!(Vec::from_iter(ended.expiries.keys()), ["next-day"]);
    }
}
