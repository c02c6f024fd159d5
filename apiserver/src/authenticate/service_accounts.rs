//! Service account tokens: their claims and their validation. A token is valid only while its account exists, and the
//! pod, Secret or node that it is bound to.
//! <https://kubernetes.io/docs/reference/access-authn-authz/service-accounts-admin/#bound-service-account-tokens>

use super::AUTHENTICATED;
use super::tokens::TokenError;
use jiff::Timestamp;
use kubus_proto::KindRow;
use kubus_proto::json::text;
use kubus_proto::kinds::{node, pod, secret, service_account};
use kubus_proto::msgpack::Reader;
use kubus_proto::user::UserInfo;
use kubus_storage::state::{Key, State, Stored};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The issuer of tokens, and their default audience.
pub const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";
/// The issuer of legacy tokens, which are stored in Secrets.
const LEGACY_ISSUER: &str = "kubernetes/serviceaccount";
/// Prefix of the claims of legacy tokens.
const LEGACY_PREFIX: &str = "kubernetes.io/serviceaccount/";
/// Type of Secrets that hold a token.
pub const SECRET_TYPE: &str = "kubernetes.io/service-account-token";
/// The group of all service accounts. With `:<namespace>` appended, of those in that namespace.
const GROUP: &str = "system:serviceaccounts";
/// Allowed clock skew.
const LEEWAY_SECONDS: i64 = 60;
/// How long a token stays valid after the `deletionTimestamp` of an object that it depends on.
const DELETION_LEEWAY_SECONDS: i64 = 60;

/// The kinds that a token can be bound to: the name in `boundObjectRef`, the name in claims, and the row.
pub const BOUND: [(&str, &str, &KindRow); 3] =
    [("Pod", "pod", &pod::ROW), ("Secret", "secret", &secret::ROW), ("Node", "node", &node::ROW)];

/// A reference to an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reference {
    /// Name.
    pub name: String,
    /// uid.
    pub uid: String,
}

impl Reference {
    fn claim(&self) -> Value {
        json!({"name": self.name, "uid": self.uid})
    }
}

/// A token to issue.
#[derive(Clone, Debug)]
pub struct TokenSpec {
    /// Namespace of the account.
    pub namespace: String,
    /// The account.
    pub account: Reference,
    /// The bound objects, by their claim names in [`BOUND`].
    pub bound: Vec<(&'static str, Reference)>,
    /// The audiences.
    pub audiences: Vec<String>,
    /// Identifies the token.
    pub id: uuid::Uuid,
    /// The time of issue.
    pub now: Timestamp,
    /// The lifetime in seconds.
    pub seconds: i64,
    /// The age in seconds after which its use deserves a warning.
    pub warn_after_seconds: Option<i64>,
}

impl TokenSpec {
    /// The token's claims.
    pub fn claims(&self) -> Value {
        let now = self.now.as_second();
        let mut private = json!({"namespace": self.namespace, "serviceaccount": self.account.claim()});
        for (kind, reference) in &self.bound {
            private[*kind] = reference.claim();
        }
        if let Some(seconds) = self.warn_after_seconds {
            private["warnafter"] = json!(now + seconds);
        }
        json!({
            "aud": self.audiences, "exp": now + self.seconds, "iat": now, "iss": ISSUER, "jti": self.id.to_string(),
            "kubernetes.io": private, "nbf": now, "sub": subject(&self.namespace, &self.account.name),
        })
    }
}

/// The user name of a service account.
pub fn subject(namespace: &str, name: &str) -> String {
    format!("system:serviceaccount:{namespace}:{name}")
}

/// Groups of every service account of a namespace.
pub fn groups(namespace: &str) -> Vec<String> {
    vec![GROUP.to_owned(), format!("{GROUP}:{namespace}")]
}

/// The OpenID Connect discovery document, with which external services can verify tokens.
/// <https://kubernetes.io/docs/tasks/configure-pod-container/configure-service-account/#serviceaccount-token-issuer-discovery>
pub fn issuer_configuration() -> Value {
    json!({
        "issuer": ISSUER, "jwks_uri": format!("{ISSUER}/openid/v1/jwks"), "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"], "id_token_signing_alg_values_supported": ["ES256"],
    })
}

/// The claims of a legacy token.
pub fn legacy_claims(namespace: &str, secret: &str, account: &Reference) -> Value {
    json!({
        "iss": LEGACY_ISSUER, "sub": subject(namespace, &account.name),
        format!("{LEGACY_PREFIX}namespace"): namespace,
        format!("{LEGACY_PREFIX}secret.name"): secret,
        format!("{LEGACY_PREFIX}service-account.name"): account.name,
        format!("{LEGACY_PREFIX}service-account.uid"): account.uid,
    })
}

/// What a token says. It never changes, so it can be cached, but each request must pass [`Claims::check`].
pub(super) struct Claims {
    pub user: UserInfo,
    pub audiences: Vec<String>,
    /// Seconds since the Unix epoch, with the leeway.
    valid: RangeInclusive<i64>,
    /// The Secret that must contain a legacy token.
    secret: Option<Key>,
    dependencies: Vec<Dependency>,
}

/// An object without which a token is invalid.
struct Dependency {
    /// Its kind, as errors name it.
    kind: &'static str,
    key: Key,
    uid: String,
}

impl Dependency {
    fn new(kind: &'static str, row: &KindRow, namespace: &str, reference: &Value) -> Self {
        let key = Key::new(row.resource_key(), if row.namespaced { namespace } else { "" }, text(&reference["name"]));
        Self { kind, key, uid: text(&reference["uid"]).to_owned() }
    }

    /// False if the object is gone, was replaced, or is past its deletion leeway.
    fn is_live(&self, state: &State, now: Timestamp) -> bool {
        let object = state.stored(&self.key).map(Stored::load);
        let Some(object) = object.filter(|object| object.uid == self.uid) else { return false };
        let leaving = Reader::new(&object.bytes).at(&["metadata", "deletionTimestamp"]);
        let leaving = leaving.and_then(|mut time| std::str::from_utf8(time.text()?).ok()?.parse::<Timestamp>().ok());
        leaving.is_none_or(|time| now.as_second() <= time.as_second() + DELETION_LEEWAY_SECONDS)
    }
}

impl Claims {
    /// Reads the claims of a token whose signature is verified.
    pub fn parse(claims: &Value) -> Result<Self, TokenError> {
        let parsed = match claims["iss"].as_str() {
            Some(ISSUER) => parse_bound(claims)?,
            Some(LEGACY_ISSUER) => parse_legacy(claims),
            _ => return Err(TokenError::Issuer),
        };
        if text(&claims["sub"]) == parsed.user.name { Ok(parsed) } else { Err(TokenError::Issuer) }
    }

    /// Fails unless `token`, which has these claims, is valid in `state` at `now`.
    pub fn check(&self, token: &str, state: &State, now: Timestamp) -> Result<(), TokenError> {
        if now.as_second() > *self.valid.end() {
            return Err(TokenError::Expired);
        }
        if now.as_second() < *self.valid.start() {
            return Err(TokenError::NotYet);
        }
        if let Some(key) = &self.secret {
            let secret = state.get(key).and_then(|object| object.decode().ok()).unwrap_or_default();
            let held = super::tokens::secret_text(&secret, "token");
            if text(&secret["type"]) != SECRET_TYPE || held.as_deref() != Some(token) {
                return Err(TokenError::Gone("secret"));
            }
        }
        let gone = self.dependencies.iter().find(|dependency| !dependency.is_live(state, now));
        gone.map_or(Ok(()), |dependency| Err(TokenError::Gone(dependency.kind)))
    }
}

fn parse_bound(claims: &Value) -> Result<Claims, TokenError> {
    let end = claims["exp"].as_i64().ok_or(TokenError::Expired)?.saturating_add(LEEWAY_SECONDS);
    let start = claims["nbf"].as_i64().ok_or(TokenError::NotYet)?.saturating_sub(LEEWAY_SECONDS);
    let private = &claims["kubernetes.io"];
    let (namespace, account) = (text(&private["namespace"]), &private["serviceaccount"]);
    let mut dependencies = vec![Dependency::new("service account", &service_account::ROW, namespace, account)];
    let mut extra = BTreeMap::new();
    let mut known = |key: &str, value: String| extra.insert(format!("authentication.kubernetes.io/{key}"), vec![value]);
    known("credential-id", format!("JTI={}", text(&claims["jti"])));
    for (_, kind, row) in BOUND {
        let reference = &private[kind];
        if reference.is_null() {
            continue;
        }
        // In a pod-bound token the node is only informational.
        if kind != "node" || private["pod"].is_null() {
            dependencies.push(Dependency::new(kind, row, namespace, reference));
        }
        if kind != "secret" {
            known(&format!("{kind}-name"), text(&reference["name"]).to_owned());
            known(&format!("{kind}-uid"), text(&reference["uid"]).to_owned());
        }
    }
    let audiences = match &claims["aud"] {
        Value::String(one) => vec![one.clone()],
        many => many.as_array().into_iter().flatten().filter_map(|a| a.as_str().map(str::to_owned)).collect(),
    };
    Ok(Claims { user: user(namespace, account, extra), audiences, valid: start..=end, secret: None, dependencies })
}

fn user(namespace: &str, account: &Value, extra: BTreeMap<String, Vec<String>>) -> UserInfo {
    let groups = groups(namespace).into_iter().chain([AUTHENTICATED.to_owned()]).collect();
    UserInfo { name: subject(namespace, text(&account["name"])), uid: text(&account["uid"]).to_owned(), groups, extra }
}

fn parse_legacy(claims: &Value) -> Claims {
    let claim = |key: &str| text(&claims[format!("{LEGACY_PREFIX}{key}")]);
    let namespace = claim("namespace");
    let account = json!({"name": claim("service-account.name"), "uid": claim("service-account.uid")});
    Claims {
        user: user(namespace, &account, BTreeMap::new()),
        audiences: vec![ISSUER.to_owned()],
        valid: i64::MIN..=i64::MAX,
        secret: Some(Key::new(secret::ROW.resource_key(), namespace, claim("secret.name"))),
        dependencies: vec![Dependency::new("service account", &service_account::ROW, namespace, &account)],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_storage::state::{Action, Command, Draft, Op, RequestId, Require, Transaction};

    fn check(
        claims: &Value,
        token: &str,
        state: &State,
        now: Timestamp,
    ) -> Result<(UserInfo, Vec<String>), TokenError> {
        let claims = Claims::parse(claims)?;
        claims.check(token, state, now)?;
        Ok((claims.user, claims.audiences))
    }

    /// A state with one account and one pod, which has been on its way out since second 0 if `leaving`.
    fn state(leaving: bool) -> State {
        let mut state = State::default();
        let mut put = |row: &'static KindRow, object: Value| {
            let draft = Draft::encode(row, &object).expect("encodes");
            let name = object["metadata"]["name"].as_str().expect("name");
            let key = Key::new(row.resource_key(), "a", name);
            let op = Op { key, require: Require::default(), action: Action::Put(draft) };
            let id = RequestId { request: uuid::Uuid::new_v4(), part: 0 };
            state.apply(Command { now_ms: 1, transactions: vec![Transaction { id, ops: vec![op] }] });
        };
        put(&service_account::ROW, json!({"metadata": {"name": "robot", "namespace": "a", "uid": "u1"}}));
        let mut pod = json!({"metadata": {"name": "web", "namespace": "a", "uid": "u2"}});
        if leaving {
            pod["metadata"]["deletionTimestamp"] = json!("1970-01-01T00:00:00Z");
        }
        put(&pod::ROW, pod);
        state
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).expect("a time")
    }

    fn reference(name: &str, uid: &str) -> Reference {
        Reference { name: name.to_owned(), uid: uid.to_owned() }
    }

    #[test]
    fn a_token_holds_in_its_time_and_while_its_objects_live() {
        let issue = |account: Reference, pod: Option<Reference>| TokenSpec {
            namespace: "a".to_owned(),
            account,
            bound: pod.into_iter().map(|pod| ("pod", pod)).collect(),
            audiences: vec![ISSUER.to_owned()],
            id: uuid::Uuid::nil(),
            now: at(1_000),
            seconds: 600,
            warn_after_seconds: None,
        };
        let robot = || reference("robot", "u1");
        for (issue, leaving, second, expected) in [
            (issue(robot(), None), false, 1_000, Ok(())),
            (issue(robot(), None), false, 1_660, Ok(())),
            (issue(robot(), None), false, 1_661, Err(TokenError::Expired)),
            (issue(robot(), None), false, 939, Err(TokenError::NotYet)),
            (issue(reference("robot", "u0"), None), false, 1_000, Err(TokenError::Gone("service account"))),
            (issue(reference("other", "u1"), None), false, 1_000, Err(TokenError::Gone("service account"))),
            (issue(robot(), Some(reference("web", "u2"))), false, 1_000, Ok(())),
            (issue(robot(), Some(reference("web", "u0"))), false, 1_000, Err(TokenError::Gone("pod"))),
            (issue(robot(), Some(reference("web", "u2"))), true, 1_000, Err(TokenError::Gone("pod"))),
        ] {
            let result = check(&issue.claims(), "", &state(leaving), at(second));
            assert_eq!(result.map(|_| ()), expected, "{issue:?} at {second}");
        }
        let early = TokenSpec { now: at(0), ..issue(robot(), Some(reference("web", "u2"))) };
        assert!(check(&early.claims(), "", &state(true), at(60)).is_ok(), "a pod on its way out ends its work");
    }

    #[test]
    fn the_user_carries_what_the_token_is_bound_to() {
        let issue = TokenSpec {
            namespace: "a".to_owned(),
            account: reference("robot", "u1"),
            bound: vec![("pod", reference("web", "u2")), ("node", reference("n1", "u3"))],
            audiences: vec!["x".to_owned(), "y".to_owned()],
            id: uuid::Uuid::nil(),
            now: at(1_000),
            seconds: 600,
            warn_after_seconds: Some(60),
        };
        let claims = issue.claims();
        assert_eq!(claims["kubernetes.io"]["warnafter"], 1_060);
        let (user, audiences) = check(&claims, "", &state(false), at(1_000)).expect("good");
        assert_eq!((user.name.as_str(), user.uid.as_str()), ("system:serviceaccount:a:robot", "u1"));
        assert_eq!(user.groups, ["system:serviceaccounts", "system:serviceaccounts:a", AUTHENTICATED]);
        assert_eq!(audiences, ["x", "y"]);
        for (key, value) in [("pod-name", "web"), ("pod-uid", "u2"), ("node-name", "n1"), ("node-uid", "u3")] {
            assert_eq!(user.extra[&format!("authentication.kubernetes.io/{key}")], [value]);
        }
    }

    #[test]
    fn cached_token_expires_and_ends_with_its_objects() {
        let tokens = super::super::tokens::Tokens::ephemeral();
        let spec = TokenSpec {
            namespace: "a".to_owned(),
            account: reference("robot", "u1"),
            bound: vec![("pod", reference("web", "u2"))],
            audiences: vec![ISSUER.to_owned()],
            id: uuid::Uuid::nil(),
            now: at(1_000),
            seconds: 600,
            warn_after_seconds: None,
        };
        let token = tokens.issue(&spec).expect("signs");
        let error =
            |audiences: &[String], state: State, second| tokens.check(&token, audiences, &state, at(second)).err();
        assert_eq!(error(&[], state(false), 1_000), None);
        assert_eq!(error(&[], state(false), 2_000), Some(TokenError::Expired));
        assert_eq!(error(&[], state(true), 1_000), Some(TokenError::Gone("pod")));
        assert_eq!(error(&[], State::default(), 1_000), Some(TokenError::Gone("service account")));
        assert_eq!(error(&["other".to_owned()], state(false), 1_000), Some(TokenError::Audience));
    }

    #[test]
    fn a_token_says_who_issued_it() {
        for claims in [
            json!({}),
            json!({"iss": "https://elsewhere"}),
            json!({"iss": ISSUER, "exp": 2_000, "nbf": 0, "sub": "root"}),
        ] {
            assert_eq!(check(&claims, "", &state(false), at(1_000)), Err(TokenError::Issuer), "{claims}");
        }
    }
}
