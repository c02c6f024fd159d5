//! Limits a join token to the number of hosts for which it was created, so that one that leaks after its use is worthless.

use super::system_config_map::{key_of, record_of};
use super::{Api, call, credentials};
use kubus_client::bus_token::join_token_hosts;
use kubus_proto::credentials::{Owner, Registry};
use kubus_proto::join::JoiningNode;
use kubus_proto::json::{items, text};
use kubus_proto::kinds::node;
use kubus_proto::{ApiError, Reason};
use kubus_storage::state::{Key, State};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The ConfigMap in `kube-system` that holds the [`Uses`].
pub(crate) const TOKEN_USES: &str = "kubus-join-tokens";

/// By token and host, a mark from the host's first request. It shows later whether that join has succeeded.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Uses(BTreeMap<String, BTreeMap<String, u64>>);

impl Uses {
    /// Records that a control plane joins with `token`, unless the token is used up. `members` has the host of each Raft
    /// member.
    fn admit(&mut self, token: &str, host: &str, members: &BTreeMap<u64, String>) -> bool {
        let highest = members.keys().max().copied().unwrap_or(0);
        // Once the host is a member it needs no retry, and any host could claim its address to get the keys.
        self.first_mark(token, host, highest)
            .is_some_and(|first| !members.iter().any(|(id, address)| *id > first && address == host))
    }

    /// The same for a worker, whose Node has the [`node_mark`] `mark`. Once its agent has run, it has a key to show.
    fn admit_worker(&mut self, token: &str, name: &str, mark: u64) -> bool {
        self.first_mark(token, name, mark) == Some(mark)
    }

    /// The mark of the host's first request, which may be this one. `None` if the token has no room for the host.
    fn first_mark(&mut self, token: &str, host: &str, mark: u64) -> Option<u64> {
        let hosts = self.0.entry(token.to_owned()).or_default();
        if hosts.len() < join_token_hosts(token) {
            hosts.entry(host.to_owned()).or_insert(mark);
        }
        hosts.get(host).copied()
    }
}

/// A number that changes when an agent runs under `name`: the second in which its Node's readiness last changed, or without
/// that, how many of its keys have had a Node.
fn node_mark(name: &str, node: &Value, registry: &Registry) -> u64 {
    let ready = items(&node["status"]["conditions"]).find(|condition| condition["type"] == "Ready");
    let changed = ready.and_then(|ready| text(&ready["lastTransitionTime"]).parse::<jiff::Timestamp>().ok());
    let owner = Owner::Node(name.to_owned());
    let used_keys = registry.0.values().filter(|grant| grant.owner == owner && grant.uid.is_some()).count();
    changed.map_or(used_keys as u64, |time| time.as_second().unsigned_abs())
}

/// Whether the joining host has signed its new key with the valid one of that node.
fn holds_key(joining: &JoiningNode, registry: &Registry) -> bool {
    let owner = Owner::Node(joining.name.clone());
    let mut valid = registry.0.iter().filter(|(_, grant)| grant.owner == owner && !grant.revoked);
    valid.any(|(key, _)| {
        let pair = nkeys::KeyPair::from_public_key(key);
        pair.is_ok_and(|pair| pair.verify(joining.signed_text().as_bytes(), &joining.signature).is_ok())
    })
}

fn stored(state: &State) -> Result<(Uses, Option<u64>), ApiError> {
    let Some(object) = state.get(&key_of(TOKEN_USES)) else { return Ok(Default::default()) };
    Ok((record_of(TOKEN_USES, "uses", &object.bytes)?, Some(object.revision)))
}

impl Api {
    /// Counts a use of `token` by the control plane at `address`.
    pub(super) async fn use_token(&self, token: &str, address: &str) -> Result<(), ApiError> {
        let addresses = self.control_planes().await?;
        let ids = self.store.status().members.into_iter();
        let members = ids.map(|id| (id, addresses.get(&id).map(ToString::to_string).unwrap_or_default())).collect();
        self.change_uses(token, &|uses| uses.admit(token, address, &members)).await
    }

    /// Counts a use of `token` by a worker, unless that has its node's key. After a restore or a new CA, all workers
    /// therefore join again with one token.
    pub(super) async fn use_worker_token(&self, token: &str, joining: &JoiningNode) -> Result<(), ApiError> {
        self.store.barrier().await.map_err(super::store_error)?;
        let state = self.current();
        let (registry, _) = credentials::stored(&state)?;
        if holds_key(joining, &registry) {
            return Ok(());
        }
        let object: Value = match state.get(&Key::new(node::ROW.resource_key(), "", joining.name.as_str())) {
            Some(stored) => call::decode(&stored.bytes)?,
            None => Value::Null,
        };
        let mark = node_mark(&joining.name, &object, &registry);
        self.change_uses(token, &|uses| uses.admit_worker(token, &joining.name, mark)).await
    }

    async fn change_uses(&self, token: &str, admit: &(dyn Fn(&mut Uses) -> bool + Sync)) -> Result<(), ApiError> {
        let change = |uses: &mut Uses, state: &State| -> Result<(), ApiError> {
            let (registry, _) = credentials::stored(state)?;
            // The registry forgets a token after it has expired.
            let is_listed = |known: &String| {
                registry.0.values().any(|grant| matches!(&grant.owner, Owner::Token { name, .. } if name == known))
            };
            uses.0.retain(|known, _| known == token || is_listed(known));
            if admit(uses) {
                return Ok(());
            }
            let text =
                "this token is used up; create another with `kubus token create`, and add --hosts for several hosts";
            Err(ApiError::new(Reason::Forbidden, text))
        };
        self.change_config_map(TOKEN_USES, "uses", stored, change).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_client::bus_token::join_token_identity;
    use kubus_proto::credentials::Registration;
    use serde_json::json;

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

    #[test]
    fn worker_token_ends_when_its_agent_has_run() {
        let token = "join-node-1";
        let mut uses = Uses::default();
        let mut registry = Registry::default();
        for key in ["interrupted", "repeated"] {
            assert!(uses.admit_worker(token, "n", node_mark("n", &Value::Null, &registry)), "{key}");
            registry.register(&Registration { owner: Owner::Node("n".to_owned()), keys: [key.to_owned()].into() });
        }
        registry.reconcile(&[], |_| Some("uid".to_owned()), jiff::Timestamp::MIN);
        let ready = json!({"type": "Ready", "status": "Unknown", "lastTransitionTime": "2027-01-01T00:00:00Z"});
        let not_ready = json!({"status": {"conditions": [ready]}});
        assert!(!uses.admit_worker(token, "n", node_mark("n", &not_ready, &registry)));
        assert!(!uses.admit_worker(token, "n", node_mark("n", &Value::Null, &registry)), "its Node was deleted");
        assert!(!uses.admit_worker(token, "other", node_mark("other", &not_ready, &registry)));
    }

    #[test]
    fn only_the_valid_key_of_a_node_lets_it_join_again_uncounted() {
        let [replaced, valid, foreign] = [(); 3].map(|()| nkeys::KeyPair::new_user());
        let mut registry = Registry::default();
        for (name, pair) in [("n", &replaced), ("n", &valid), ("other", &foreign)] {
            registry.register(&Registration { owner: Owner::Node(name.to_owned()), keys: [pair.public_key()].into() });
        }
        let mut joining = JoiningNode { name: "n".to_owned(), public_key: "U".to_owned(), signature: Vec::new() };
        assert!(!holds_key(&joining, &registry));
        for (pair, expected) in [(&replaced, false), (&valid, true), (&foreign, false)] {
            joining.signature = pair.sign(joining.signed_text().as_bytes()).expect("a signature");
            assert_eq!(holds_key(&joining, &registry), expected);
        }
    }
}
