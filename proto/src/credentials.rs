//! The registry of a multi-host cluster's public keys: whom each belongs to, and which are revoked.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The ConfigMap in `kube-system` that holds the registry of keys.
pub const REGISTRY: &str = "kubus-credentials";

/// `GET` returns the [`Registry`], and `PUT` takes a [`Registration`].
pub const CREDENTIALS_PATH: &str = "/kubus/credentials";
/// A node posts a token of its own here and gets [`Renewed`].
pub const RENEW_PATH: &str = "/kubus/renew";
/// Prefix of the identity that may only renew a node's token.
pub const RENEWER: &str = "renew:";
/// The default lifetime of tokens and certificates, in seconds.
pub const LIFETIME_S: u64 = 365 * 24 * 3_600;

/// Whose removal revokes a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Owner {
    /// The host of a Raft member.
    Member(u64),
    /// A worker node.
    Node(String),
    /// A join token.
    Token {
        /// Its identity.
        name: String,
        /// When it expires.
        expires: jiff::Timestamp,
    },
}

/// What is known about one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// Its owner.
    pub owner: Owner,
    /// The uid of the owner's Node object, once that exists.
    pub uid: Option<String>,
    /// Never reset.
    pub revoked: bool,
}

/// All current keys of one owner.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Registration {
    /// The owner.
    pub owner: Owner,
    /// Public nkeys and key ids of certificates.
    pub keys: BTreeSet<String>,
}

/// New tokens for a node's key.
#[derive(Clone, Serialize, Deserialize)]
pub struct Renewed {
    /// For the agent.
    pub token: String,
    /// For [`RENEWER`]. It does not expire, so a node that was switched off can still renew.
    pub renewal_token: String,
}

/// Grants by public key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registry(pub BTreeMap<String, Grant>);

impl Registry {
    /// Adds the owner's keys and revokes its others.
    pub fn register(&mut self, Registration { owner, keys }: &Registration) {
        for (key, grant) in &mut self.0 {
            grant.revoked |= grant.owner == *owner && !keys.contains(key);
        }
        for key in keys {
            let grant =
                self.0.entry(key.clone()).or_insert_with(|| Grant { owner: owner.clone(), uid: None, revoked: false });
            // A control plane takes over its node's key, with the revoked ones that would keep that node from registering.
            let former = grant.owner.clone();
            if matches!((owner, &former), (Owner::Member(_), Owner::Node(_))) {
                self.0.values_mut().filter(|grant| grant.owner == former).for_each(|grant| grant.owner = owner.clone());
            }
        }
    }

    /// Revokes the keys of removed members and deleted nodes, and forgets tokens that expired before `cutoff`.
    pub fn reconcile(&mut self, members: &[u64], node_uid: impl Fn(&str) -> Option<String>, cutoff: jiff::Timestamp) {
        self.0.retain(|_, grant| !matches!(grant.owner, Owner::Token { expires, .. } if expires < cutoff));
        for grant in self.0.values_mut().filter(|grant| !grant.revoked) {
            match &grant.owner {
                Owner::Member(id) => grant.revoked = !members.contains(id),
                Owner::Node(name) if grant.uid.is_none() => grant.uid = node_uid(name),
                Owner::Node(name) => grant.revoked = grant.uid != node_uid(name),
                Owner::Token { .. } => {}
            }
        }
    }

    /// The revoked keys.
    pub fn revoked(&self) -> impl Iterator<Item = &String> {
        self.0.iter().filter(|(_, grant)| grant.revoked).map(|(key, _)| key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_revoked_with_their_owner_and_stay_revoked() {
        let (mut registry, node) = (Registry::default(), Owner::Node("n".to_owned()));
        for (owner, key) in [(Owner::Member(1), "replaced"), (Owner::Member(1), "member"), (node, "node")] {
            registry.register(&Registration { owner, keys: [key.to_owned()].into() });
        }
        for (members, uid, revoked) in [
            ([1], None, &["replaced"][..]),
            ([1], Some("a"), &["replaced"]),
            ([1], Some("b"), &["node", "replaced"]),
            ([2], Some("a"), &["member", "node", "replaced"]),
        ] {
            registry.reconcile(&members, |_| uid.map(str::to_owned), jiff::Timestamp::MIN);
            assert_eq!(registry.revoked().collect::<Vec<_>>(), revoked);
        }
    }
}
