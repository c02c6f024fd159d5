//! The hub's service account in a member, and its token.

use crate::api::{MANAGER, MemberSpec, NAMESPACE};
use crate::client::{Client, TIMEOUT};
use crate::kinds::Kind;
use crate::objects::{Key, Object, decode};
use crate::views::{TokenRequest, TokenSecret};
use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue, header};
use jiff::Timestamp;
use kubus_client::https::Https;
use kubus_http::client::{ClientBuilder, Idle};
use kubus_http::tls::{ServerVerifier, client_config};
use serde_json::{Value, json};
use std::time::Duration;

/// Shorter than a request's timeout, so that the error can name a silent proxy.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(9);
const ACCOUNT: &str = "hub";
const RBAC: &str = "rbac.authorization.k8s.io";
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
    pub fn new(spec: MemberSpec, secret: Option<&Object>) -> Self {
        let token = secret.and_then(|secret| STANDARD.decode(secret.view::<TokenSecret>().data.token).ok());
        let token = token.unwrap_or_default();
        let renew_after = secret.and_then(|secret| secret.annotation(RENEW_AFTER)?.parse().ok()).unwrap_or_default();
        // Without what only plans read, so that changing it does not interrupt the connection.
        let spec = MemberSpec {
            grace_period_seconds: 0,
            shared_namespaces: None,
            grants: Vec::new(),
            drained: false,
            overwrite: None,
            ..spec
        };
        Self { spec, token: String::from_utf8_lossy(&token).into_owned(), renew_after }
    }

    /// The client takes its proxy from the environment.
    pub fn connect(&self) -> anyhow::Result<Client> {
        let spec = &self.spec;
        anyhow::ensure!(!self.token.is_empty(), "the hub has no token for it; run kubus federation join again");
        let mut builder = ClientBuilder::external().connect_timeout(CONNECT_TIMEOUT);
        if spec.insecure_skip_tls_verify {
            builder = builder.tls(client_config(ServerVerifier::insecure(), None));
        } else if !spec.certificate_authorities.is_empty() {
            let to_pem = |der: &String| format!("-----BEGIN CERTIFICATE-----\n{der}\n-----END CERTIFICATE-----\n");
            let pem: String = spec.certificate_authorities.iter().map(to_pem).collect();
            builder = builder.trusting(pem.as_bytes()).context("its CA is invalid")?;
        }
        if !spec.tls_server_name.is_empty() {
            builder = builder.server_name(&spec.tls_server_name)?;
        }
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, HeaderValue::from_str(&format!("Bearer {}", self.token))?);
        headers.insert(header::USER_AGENT, HeaderValue::from_static(MANAGER));
        Ok(Client::for_member(Https::new(&spec.server, builder.pooled(Idle::default()), headers, TIMEOUT)))
    }
}

/// Requests a token from the member, and returns the hub's Secret for it.
pub async fn issue(member: &Client, name: &str, spec: &MemberSpec, hub_id: &str) -> anyhow::Result<Value> {
    let tokens = member.api(Kind::ServiceAccount, &account_namespace(hub_id).name).subresource::<Value>("token");
    let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
        "spec": {"expirationSeconds": spec.token_lifetime_seconds}});
    let response = tokens.create_for(ACCOUNT, &request).await?;
    // The member may have shortened the lifetime.
    let issued = decode::<TokenRequest>(&response).status;
    let expiry = issued.expiration_timestamp.parse()?;
    let now = Timestamp::now();
    Ok(json!({"apiVersion": "v1", "kind": "Secret",
        "metadata": {"namespace": NAMESPACE, "name": name, "annotations": {RENEW_AFTER: now + now.duration_until(expiry) / 2}},
        "data": {"token": STANDARD.encode(issued.token)}}))
}

/// The account and its permissions, for the `namespace` that the member has created.
pub fn account(namespace: &Object) -> Vec<Value> {
    const WRITE: [&str; 7] = ["get", "list", "watch", "create", "update", "patch", "delete"];
    let name = &namespace.meta.name;
    let rule =
        |kind: Kind, verbs: &[&str]| json!({"apiGroups": [kind.group()], "resources": [kind.plural()], "verbs": verbs});
    // Without `escalate` and `bind`, a Role that the hub writes can grant only what the hub has.
    let written = Kind::written();
    let rules = written.map(|kind| rule(kind, if kind.holds_data() { &WRITE[..6] } else { &WRITE })).chain([
        rule(Kind::Namespace, &["get", "list", "watch", "create", "patch"]),
        // To report those that a copy refers to and the member lacks.
        json!({"apiGroups": ["", "networking.k8s.io", "node.k8s.io", "scheduling.k8s.io", "storage.k8s.io"], "verbs": ["get"],
            "resources": ["persistentvolumes", "ingressclasses", "runtimeclasses", "priorityclasses", "storageclasses"]}),
        rule(Kind::Node, &["get", "list", "watch"]),
        // A pod of a failed template can hold up the rollback of a StatefulSet.
        rule(Kind::Pod, &["get", "list", "watch", "delete"]),
        // To tell the pods of a Deployment's current template from its others.
        rule(Kind::ReplicaSet, &["list"]),
        json!({"apiGroups": ["metrics.k8s.io"], "resources": ["pods"], "verbs": ["list"]}),
        json!({"apiGroups": [Kind::ServiceExport.group()], "verbs": ["patch"],
            "resources": ["serviceexports/status", "serviceimports/status"]}),
        json!({"apiGroups": [""], "resources": ["namespaces"], "resourceNames": [name], "verbs": ["delete"]}),
    ]);
    let renewal = json!({"apiGroups": [""], "resources": ["serviceaccounts/token"], "resourceNames": [ACCOUNT], "verbs": ["create"]});
    let inside = json!({"namespace": name, "name": ACCOUNT});
    let owned = owned_by(namespace, name);
    let version = Kind::Role.api_version();
    vec![
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": inside}),
        json!({"apiVersion": version, "kind": "ClusterRole", "metadata": owned, "rules": rules.collect::<Value>()}),
        binding(namespace, owned, Kind::ClusterRole, name),
        json!({"apiVersion": version, "kind": "Role", "metadata": inside, "rules": [renewal]}),
        binding(namespace, inside, Kind::Role, ACCOUNT),
    ]
}

/// The binding that grants one of the member's own ClusterRoles to the account.
pub fn grant(namespace: &Object, role: &str) -> Value {
    binding(namespace, owned_by(namespace, &grant_key(namespace, role).name), Kind::ClusterRole, role)
}

pub fn grant_key(namespace: &Object, role: &str) -> Key {
    Key::new(Kind::ClusterRoleBinding, "", &format!("{}:{role}", namespace.meta.name))
}

fn owned_by(namespace: &Object, name: &str) -> Value {
    let owner =
        json!({"apiVersion": "v1", "kind": "Namespace", "name": namespace.meta.name, "uid": namespace.meta.uid});
    json!({"name": name, "ownerReferences": [owner]})
}

fn binding(namespace: &Object, metadata: Value, kind: Kind, role: &str) -> Value {
    json!({"apiVersion": kind.api_version(), "kind": format!("{}Binding", kind.name()), "metadata": metadata,
        "roleRef": {"apiGroup": RBAC, "kind": kind.name(), "name": role},
        "subjects": [{"kind": "ServiceAccount", "namespace": namespace.meta.name, "name": ACCOUNT}]})
}
