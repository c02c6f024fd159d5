//! NATS JWTs. The operator signs the cluster's account, and the account signs a user token with the permissions of each
//! identity. NATS servers know only the operator and the accounts, so a new identity needs no reconfiguration. The
//! cluster's account imports disconnect events from the system account.
//! <https://docs.nats.io/running-a-nats-service/configuration/securing_nats/jwt>

use crate::identity::{self, Role};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kubus_proto::subject;
use nkeys::{KeyPair, KeyPairType};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The JWT header.
const HEADER: &str = r#"{"typ":"JWT","alg":"ed25519-nkey"}"#;
/// Version of the claims.
const VERSION: u8 = 2;
/// The value that disables a limit.
const UNLIMITED: i64 = -1;
/// Revokes tokens issued before this Unix time: the year 2100.
const REVOKED_BEFORE_S: u64 = 4_102_444_800;

/// The NATS operator and account keys, which sign all tokens. Every control plane host has them.
#[derive(Clone, Serialize, Deserialize)]
pub struct OperatorKeys {
    /// Seed of the operator's nkey; secret.
    operator: String,
    /// Seed of the account's nkey; secret.
    account: String,
    /// When the keys were created, as Unix time.
    made_at_s: u64,
}

/// The NATS server configuration derived from [`OperatorKeys`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trust {
    /// The operator's token.
    pub operator: String,
    /// Public nkey of the account.
    pub account: String,
    /// The account's token.
    pub account_token: String,
    /// Public nkey of the system account.
    pub servers: String,
    /// The system account's token.
    pub servers_token: String,
    /// The password for routes between NATS servers. Certificates do not suffice, because users' are signed by the same
    /// CA.
    pub password: String,
}

impl OperatorKeys {
    /// Generates new keys.
    pub fn new() -> Result<Self, nkeys::error::Error> {
        let made_at_s = unix_time(SystemTime::now()).as_secs();
        Ok(Self { operator: KeyPair::new_operator().seed()?, account: KeyPair::new_account().seed()?, made_at_s })
    }

    /// Derives the NATS server configuration deterministically. Servers reject the public nkeys in `revoked`.
    pub fn trust(&self, cluster: &str, revoked: &[String]) -> Result<Trust, nkeys::error::Error> {
        let (operator, account) = (KeyPair::from_seed(&self.operator)?, KeyPair::from_seed(&self.account)?);
        let revocations: serde_json::Map<String, Value> =
            revoked.iter().map(|key| (key.clone(), json!(REVOKED_BEFORE_S))).collect();
        let limits = json!({"subs": UNLIMITED, "data": UNLIMITED, "payload": UNLIMITED, "imports": UNLIMITED,
            "exports": UNLIMITED, "wildcards": true, "conn": UNLIMITED, "leaf": UNLIMITED});
        let servers = KeyPair::new_from_raw(KeyPairType::Account, Sha256::digest(&self.account).into())?;
        let nats = |more: Value| {
            let mut nats = json!({"type": "account", "limits": limits, "default_permissions": {"pub": {}, "sub": {}}});
            more.as_object().into_iter().flatten().for_each(|(key, value)| nats[key] = value.clone());
            nats
        };
        // An account may import only its own events.
        let exports = json!([{"name": "ends", "subject": "$SYS.ACCOUNT.*.DISCONNECT", "type": "stream",
            "account_token_position": 3}]);
        let imports = json!([{"name": "ends", "subject": format!("$SYS.ACCOUNT.{}.DISCONNECT", account.public_key()),
            "type": "stream", "account": servers.public_key(), "local_subject": subject::DISCONNECTS}]);
        let claims = |subject: &KeyPair, nats| Claims {
            name: cluster,
            subject: subject.public_key(),
            made_at_s: self.made_at_s,
            life: None,
            nats,
        };
        let system = json!({"type": "operator", "system_account": servers.public_key()});
        let password = URL_SAFE_NO_PAD.encode(Sha256::digest(format!("password of bus servers: {}", self.account)));
        Ok(Trust {
            operator: sign(&operator, claims(&operator, system))?,
            account: account.public_key(),
            account_token: sign(
                &operator,
                claims(&account, nats(json!({"revocations": revocations, "imports": imports}))),
            )?,
            servers: servers.public_key(),
            servers_token: sign(&operator, claims(&servers, nats(json!({"exports": exports}))))?,
            password,
        })
    }

    /// Whether the account key signed `token`.
    pub fn has_signed(&self, token: &str) -> bool {
        let Some((text, Ok(signature))) =
            token.rsplit_once('.').map(|(text, rest)| (text, URL_SAFE_NO_PAD.decode(rest)))
        else {
            return false;
        };
        KeyPair::from_seed(&self.account).and_then(|account| account.verify(text.as_bytes(), &signature)).is_ok()
    }

    /// Issues a user token for `public_key` that expires after `life`, or never.
    pub fn issue_token(
        &self,
        name: &str,
        role: &Role,
        public_key: &str,
        life: Option<Duration>,
    ) -> Result<String, nkeys::error::Error> {
        let identity::Permissions { publish, subscribe, deny_subscribe } = identity::permissions(name, role);
        let nats = json!({"type": "user", "subs": UNLIMITED, "data": UNLIMITED, "payload": UNLIMITED,
            "pub": {"allow": publish}, "sub": {"allow": subscribe, "deny": deny_subscribe}});
        let made_at_s = unix_time(SystemTime::now()).as_secs();
        sign(
            &KeyPair::from_seed(&self.account)?,
            Claims { name, subject: public_key.to_owned(), made_at_s, life, nats },
        )
    }
}

/// The identity that a token is for, unverified.
pub fn identity(token: &str) -> Option<String> {
    claims(token)?["name"].as_str().map(str::to_owned)
}

/// The public key that a token is for, unverified.
pub fn public_key(token: &str) -> Option<String> {
    claims(token)?["sub"].as_str().map(str::to_owned)
}

/// Whether a token, unverified, allows every subject that this release gives to `role`.
pub fn has_permissions(token: &str, name: &str, role: &Role) -> bool {
    let (claims, wanted) = (claims(token).unwrap_or_default(), identity::permissions(name, role));
    [("pub", wanted.publish), ("sub", wanted.subscribe)].into_iter().all(|(action, subjects)| {
        let allowed = claims["nats"][action]["allow"].as_array();
        allowed.is_some_and(|allowed| subjects.iter().all(|subject| allowed.contains(&json!(subject))))
    })
}

/// When a token expires, unverified.
pub fn expiry(token: &str) -> Option<jiff::Timestamp> {
    jiff::Timestamp::from_second(claims(token)?["exp"].as_i64()?).ok()
}

fn claims(token: &str) -> Option<Value> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()
}

fn unix_time(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

struct Claims<'a> {
    name: &'a str,
    subject: String,
    made_at_s: u64,
    life: Option<Duration>,
    nats: Value,
}

fn sign(issuer: &KeyPair, claims: Claims<'_>) -> Result<String, nkeys::error::Error> {
    let Claims { name, subject, made_at_s, life, mut nats } = claims;
    nats["version"] = json!(VERSION);
    let mut claims = json!({"jti": subject, "iat": made_at_s, "iss": issuer.public_key(), "name": name, "sub": subject,
        "nats": nats});
    if let Some(life) = life {
        claims["exp"] = json!(made_at_s + life.as_secs());
    }
    let text = format!("{}.{}", URL_SAFE_NO_PAD.encode(HEADER), URL_SAFE_NO_PAD.encode(claims.to_string()));
    let signature = issuer.sign(text.as_bytes())?;
    Ok(format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature)))
}

/// Precedes the number of hosts in a join token's identity, which is signed. The random part before it is hexadecimal.
const HOSTS_SEPARATOR: &str = "-x";

/// The identity of the join token `name` for this number of hosts.
pub fn join_token_identity(name: &str, hosts: u16) -> String {
    if hosts == 1 { name.to_owned() } else { format!("{name}{HOSTS_SEPARATOR}{hosts}") }
}

/// How many hosts may join with the token that has this identity.
pub fn join_token_hosts(identity: &str) -> usize {
    identity.rsplit_once(HOSTS_SEPARATOR).and_then(|(_, hosts)| hosts.parse().ok()).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims(token: &str) -> Value {
        let part = token.split('.').nth(1).expect("claims");
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).expect("base64")).expect("JSON")
    }

    #[test]
    fn a_chain_leads_from_the_operator_to_each_identity() {
        let keys = OperatorKeys::new().expect("keys");
        let trust = keys.trust("c1", &["UGONE".to_owned()]).expect("tokens");
        let user = KeyPair::new_user();
        let token = keys.issue_token("scheduler-1", &Role::Scheduler, &user.public_key(), None).expect("token");
        let (operator, account, own) = (claims(&trust.operator), claims(&trust.account_token), claims(&token));
        assert_eq!((&operator["iss"], &account["iss"]), (&operator["sub"], &operator["sub"]));
        assert_eq!((&own["iss"], account["sub"].as_str()), (&account["sub"], Some(trust.account.as_str())));
        assert!(account["nats"]["revocations"]["UGONE"].is_u64() && own["exp"].is_null());
        assert_eq!(own["nats"]["pub"]["allow"][0], "kubus.api.scheduler-1.*");
        assert!(has_permissions(&token, "scheduler-1", &Role::Scheduler));
        assert!(!has_permissions(&token, "scheduler-1", &Role::Controllers));
        assert_eq!(operator["nats"]["system_account"], json!(trust.servers));
        assert_eq!(account["nats"]["imports"][0]["account"], claims(&trust.servers_token)["sub"]);
        assert_eq!(keys.trust("c1", &["UGONE".to_owned()]).expect("tokens"), trust, "a bus server sees no change");
        let other = OperatorKeys::new().expect("keys").trust("c1", &[]).expect("tokens");
        assert!(
            trust.password.len() == 43 && trust.password != other.password,
            "each cluster has a password of its own"
        );
        let (text, signature) = token.rsplit_once('.').expect("a signature");
        let key = KeyPair::from_public_key(&trust.account).expect("a key");
        key.verify(text.as_bytes(), &URL_SAFE_NO_PAD.decode(signature).expect("base64")).expect("it is the account's");
    }

    #[test]
    fn a_joining_host_may_only_ask() {
        let keys = OperatorKeys::new().expect("keys");
        let token = keys.issue_token("join-node-1", &Role::Joining, "U", Some(Duration::from_secs(60))).expect("token");
        let claims = claims(&token);
        assert_eq!(claims["nats"]["pub"]["allow"], json!(["kubus.api.join-node-1.write"]));
        assert_eq!(claims["exp"].as_u64(), claims["iat"].as_u64().map(|at| at + 60));
    }
}
