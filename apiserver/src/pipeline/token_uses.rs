//! Limits a join token to the number of hosts for which it was created, so that one that leaks after its use is worthless.

use super::members::{ATTEMPTS, read};
use super::{Api, call, credentials, internal};
use kubus_client::bus_token::join_token_hosts;
use kubus_proto::credentials::Owner;
use kubus_proto::kinds::config_map;
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiRequest, Reason, codec};
use kubus_storage::state::{Key, State};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The ConfigMap in `kube-system` that holds the [`Uses`].
pub(crate) const TOKEN_USES: &str = "kubus-join-tokens";

/// By token and host, the highest member ID at the host's first request.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Uses(BTreeMap<String, BTreeMap<String, u64>>);

impl Uses {
    /// Records that `host` joins with `token`, unless the token is used up. `members` has the host of each Raft member.
    fn admit(&mut self, token: &str, host: &str, members: &BTreeMap<u64, String>) -> bool {
        let hosts = self.0.entry(token.to_owned()).or_default();
        if let Some(highest) = hosts.get(host) {
            // A retry. Once the host is a member it needs none, and any host could claim its address to get the keys.
            return !members.iter().any(|(id, address)| id > highest && address == host);
        }
        let has_room = hosts.len() < join_token_hosts(token);
        if has_room {
            hosts.insert(host.to_owned(), members.keys().max().copied().unwrap_or(0));
        }
        has_room
    }
}

fn stored(state: &State) -> Result<(Uses, Option<u64>), ApiError> {
    let Some(object) = state.get(&Key::new(config_map::ROW.resource_key(), "kube-system", TOKEN_USES)) else {
        return Ok(Default::default());
    };
    let map: Value = call::decode(&object.bytes)?;
    let uses = serde_json::from_str(map["data"]["uses"].as_str().unwrap_or("{}"));
    Ok((uses.map_err(|error| internal("the ConfigMap kubus-join-tokens is damaged", &error))?, Some(object.revision)))
}

impl Api {
    /// Counts a use of `token` by `host`, which is a control plane's address or a worker's name.
    pub(super) async fn use_token(&self, token: &str, host: &str) -> Result<(), ApiError> {
        let addresses = self.control_planes().await?;
        let ids = self.store.status().members.into_iter();
        let members = ids.map(|id| (id, addresses.get(&id).map(ToString::to_string).unwrap_or_default())).collect();
        for _ in 0..ATTEMPTS {
            let state = self.current();
            let (before, revision) = stored(&state)?;
            let (registry, _) = credentials::stored(&state)?;
            let mut uses = before.clone();
            // The registry forgets a token after it has expired.
            let is_listed = |known: &String| {
                registry.0.values().any(|grant| matches!(&grant.owner, Owner::Token { name, .. } if name == known))
            };
            uses.0.retain(|known, _| known == token || is_listed(known));
            if !uses.admit(token, host, &members) {
                let text = "this token is used up; create another with `kubus token create`, and add --hosts for several hosts";
                return Err(ApiError::new(Reason::Forbidden, text));
            }
            if uses == before {
                return Ok(());
            }
            let metadata =
                json!({"name": TOKEN_USES, "resourceVersion": revision.map(|revision| revision.to_string())});
            let body = codec::encode(&json!({"metadata": metadata, "data": {"uses": json!(uses).to_string()}}));
            let body = body.map_err(|error| internal("the uses of the join tokens cannot be encoded", &error))?.into();
            let (method, name) = if revision.is_some() { (Method::Put, TOKEN_USES) } else { (Method::Post, "") };
            let path = ResourcePath::of(&config_map::ROW, "kube-system", name, "");
            let response = self.self_request(ApiRequest { body, ..ApiRequest::new(method, path) }).await;
            if response.code != 409 {
                return read(&response).map(drop);
            }
        }
        Err(ApiError::new(Reason::ServiceUnavailable, "many hosts are joining at once; try again"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_client::bus_token::join_token_identity;

    #[test]
    fn token_admits_its_number_of_hosts_and_their_retries() {
        let mut uses = Uses::default();
        for (hosts, expected) in [(1, [true, true, false, false, true]), (2, [true, true, true, false, true])] {
            let token = join_token_identity("join-node-12345678", hosts);
            assert_eq!(["a", "a", "b", "c", "a"].map(|host| uses.admit(&token, host, &BTreeMap::new())), expected);
        }
    }

    #[test]
    fn control_plane_token_ends_when_its_host_is_a_member() {
        let mut uses = Uses::default();
        // The host replaces member 2, which had its address.
        let mut members = BTreeMap::from([(1, "192.0.2.1".to_owned()), (2, "192.0.2.2".to_owned())]);
        for _ in 0..2 {
            assert!(uses.admit("join-control-plane-1", "192.0.2.2", &members));
        }
        members.insert(3, "192.0.2.2".to_owned());
        assert!(!uses.admit("join-control-plane-1", "192.0.2.2", &members));
    }
}
