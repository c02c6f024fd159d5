//! The hub's service account in a member, and its token.

use crate::api::{MemberSpec, NAMESPACE};
use crate::client::Client;
use crate::kinds::Kind;
use crate::objects::{Key, annotation};
use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use kubus_proto::internal::json::text;
use serde_json::{Value, json};

const ACCOUNT: &str = "hub";
/// The annotation of a token's Secret with the time of its renewal. Without it, the token is renewed at once.
const RENEW_AFTER: &str = "federation.kubus.io/renew-after";

/// The member's namespace for the account. Deleting it revokes everything that the hub was granted.
pub fn account_namespace(hub_id: &str) -> Key {
    Key::new(Kind::Namespace, "", &format!("kubus-hub-{hub_id}"))
}

pub fn secret_key(member: &str) -> Key {
    Key::new(Kind::Secret, NAMESPACE, member)
}

/// How the hub reaches a member.
#[derive(Clone, PartialEq)]
pub struct Access {
    pub spec: MemberSpec,
    token: String,
    pub renew_after: Timestamp,
}

impl Access {
    pub fn new(spec: MemberSpec, secret: &Value) -> Self {
        let token = STANDARD.decode(text(&secret["data"]["token"])).unwrap_or_default();
        let renew_after = annotation(secret, RENEW_AFTER).and_then(|time| time.parse().ok()).unwrap_or_default();
        Self { spec, token: String::from_utf8_lossy(&token).into_owned(), renew_after }
    }

    pub fn connect(&self) -> anyhow::Result<Client> {
        let spec = &self.spec;
        anyhow::ensure!(!self.token.is_empty(), "the hub has no token for it; run kubus federation join again");
        let mut config = kube::Config::new(spec.server.parse().context("its server is not a URL")?);
        let authorities = spec.certificate_authorities.iter().map(|one| STANDARD.decode(one));
        config.root_cert = Some(authorities.collect::<Result<Vec<_>, _>>()?).filter(|all| !all.is_empty());
        config.tls_server_name = Some(spec.tls_server_name.clone()).filter(|name| !name.is_empty());
        (config.accept_invalid_certs, config.default_retry) = (spec.insecure_skip_tls_verify, false);
        config.auth_info.token = Some(self.token.clone().into());
        Ok(Client(config.try_into()?))
    }
}

/// Requests a token from the member, and returns the hub's Secret for it.
pub async fn issue(member: &Client, name: &str, spec: &MemberSpec, hub_id: &str) -> anyhow::Result<Value> {
    let account = Key::new(Kind::ServiceAccount, &account_namespace(hub_id).name, ACCOUNT);
    let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
        "spec": {"expirationSeconds": spec.token_lifetime_seconds}});
    let response = member.send(http::Method::POST, &format!("{}/token", account.path()), &request).await?;
    // The member may have shortened the lifetime.
    let (now, expiry) = (Timestamp::now(), text(&response["status"]["expirationTimestamp"]).parse()?);
    Ok(json!({"apiVersion": "v1", "kind": "Secret",
        "metadata": {"namespace": NAMESPACE, "name": name, "annotations": {RENEW_AFTER: now + now.duration_until(expiry) / 2}},
        "data": {"token": STANDARD.encode(text(&response["status"]["token"]))}}))
}

/// The account and its permissions, for the `namespace` that the member has created.
pub fn account(namespace: &Value) -> Vec<Value> {
    const RBAC: &str = "rbac.authorization.k8s.io";
    let (name, uid) = (&namespace["metadata"]["name"], &namespace["metadata"]["uid"]);
    let rule = |kind: Kind, verbs: &[&str]| json!({"apiGroups": [kind.resource().0], "resources": [kind.resource().2], "verbs": verbs});
    let written = Kind::PLACEABLE.into_iter().chain([Kind::ServiceImport, Kind::EndpointSlice]);
    let rules = written.map(|kind| rule(kind, &["list", "watch", "create", "update", "patch", "delete"])).chain([
        rule(Kind::Namespace, &["get", "list", "watch", "create"]),
        rule(Kind::Node, &["list", "watch"]),
        rule(Kind::Pod, &["list"]),
        json!({"apiGroups": [Kind::ServiceExport.resource().0], "verbs": ["patch"],
            "resources": ["serviceexports/status", "serviceimports/status"]}),
        json!({"apiGroups": [""], "resources": ["namespaces"], "resourceNames": [name], "verbs": ["delete"]}),
    ]);
    let renewal = json!({"apiGroups": [""], "resources": ["serviceaccounts/token"], "resourceNames": [ACCOUNT], "verbs": ["create"]});
    let owned =
        json!({"name": name, "ownerReferences": [{"apiVersion": "v1", "kind": "Namespace", "name": name, "uid": uid}]});
    let (inside, version) = (json!({"namespace": name, "name": ACCOUNT}), format!("{RBAC}/v1"));
    let mut all = vec![json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": inside})];
    for (kind, metadata, rules) in [("ClusterRole", owned, rules.collect()), ("Role", inside, vec![renewal])] {
        all.push(json!({"apiVersion": version, "kind": kind, "metadata": metadata, "rules": rules}));
        all.push(json!({"apiVersion": version, "kind": format!("{kind}Binding"), "metadata": metadata,
            "roleRef": {"apiGroup": RBAC, "kind": kind, "name": metadata["name"]},
            "subjects": [{"kind": "ServiceAccount", "namespace": name, "name": ACCOUNT}]}));
    }
    all
}
