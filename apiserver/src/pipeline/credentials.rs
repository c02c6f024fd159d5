//! Keeps the registry of keys in a ConfigMap and renews nodes' tokens. Each control plane's supervisor applies the revocations.

use super::call::{self, PathCall};
use super::system_config_map::{key_of, record_of};
use super::{Api, internal, response, store_error};
use crate::bootstrap::records;
use kubus_client::bus_token;
use kubus_client::identity::Role;
use kubus_proto::credentials::{Owner, REGISTRY, RENEWER, Registration, Registry, Renewed};
use kubus_proto::kinds::node;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiRequest, ApiResponse, INGRESS_ROLE, Reason, subject};
use kubus_storage::Timeline;
use kubus_storage::state::{Key, State};
use serde_json::Value;
use std::time::Duration;

/// How often the leader checks for removed nodes and members.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long an expired token stays listed, for NATS servers whose clocks are behind.
const CLOCK_SKEW_MS: i64 = 3_600_000;

/// How long a worker can act as an Ingress controller after it has lost its label.
const INGRESS_LIFETIME: Duration = Duration::from_secs(3_600);

/// The registry and its revision. A deleted one has no revision, but still applies.
pub(crate) fn stored(state: &State) -> Result<(Registry, Option<u64>), ApiError> {
    let key = key_of(REGISTRY);
    let Some(object) = records::last_version(state, &key) else {
        return Ok(Default::default());
    };
    Ok((record_of(REGISTRY, "keys", &object.bytes)?, state.get(&key).map(|stored| stored.revision)))
}

fn node_uid(state: &State, name: &str) -> Option<String> {
    state.get(&Key::new(node::ROW.resource_key(), "", name)).map(|node| node.uid.clone())
}

/// The identity of a worker's Ingress controller. Its number is from the Node's uid, and far above those of members.
fn ingress_identity(state: &State, node: &str) -> Result<String, ApiError> {
    let stored = state.get(&Key::new(node::ROW.resource_key(), "", node)).ok_or_else(|| removed(node))?;
    if call::decode::<Value>(&stored.bytes)?["metadata"]["labels"].get(INGRESS_ROLE).is_none() {
        return Err(ApiError::new(Reason::Forbidden, format!("node {node:?} does not have the label {INGRESS_ROLE}")));
    }
    let digits = stored.uid.chars().filter_map(|digit| digit.to_digit(16)).take(15);
    Ok(format!("ingress-{}", digits.fold(1, |number: u64, digit| number << 4 | u64::from(digit))))
}

fn removed(node: &str) -> ApiError {
    ApiError::new(
        Reason::Forbidden,
        format!("node {node:?} was removed from the cluster; add it again with: kubus join TOKEN"),
    )
}

impl Api {
    /// Serves the registry to administrators.
    pub(super) async fn credentials(&self, call: &PathCall) -> Result<ApiResponse, ApiError> {
        match call.method {
            Method::Put => self.register(&call::decode(&call.body)?).await?,
            // Without a quorum, the revocations that are known here still apply.
            Method::Get => _ = self.store.barrier().await,
            _ => return Err(ApiError::not_allowed()),
        }
        response::value(200, &stored(&self.current())?.0)
    }

    pub(super) async fn register(&self, registration: &Registration) -> Result<(), ApiError> {
        self.change_registry(&|registry, _| registry.register(registration)).await
    }

    /// Issues new tokens for the calling node's key: its own, or one for its Ingress controller.
    pub(super) async fn renew(&self, call: &PathCall, is_for_ingress: bool) -> Result<ApiResponse, ApiError> {
        let (identity, token): (_, String) = (&call.caller.identity, call::decode(&call.body)?);
        let issuer = self.join_handler.as_ref().filter(|issuer| issuer.authority.has_signed(&token));
        let node = subject::node_of(identity).or(identity.strip_prefix(RENEWER));
        let key = bus_token::public_key(&token).filter(|_| bus_token::identity(&token).as_ref() == Some(identity));
        let (Some(issuer), Some(node), Some(key)) = (issuer, node, key) else {
            return Err(ApiError::new(Reason::Forbidden, "only a node can renew, and only its own token"));
        };
        self.store.barrier().await.map_err(store_error)?;
        let (state, owner) = (self.current(), Owner::Node(node.to_owned()));
        let (Registry(grants), _) = stored(&state)?;
        match grants.get(&key) {
            Some(grant) if !grant.revoked => {}
            // The node joined before there was a registry, or after the backup that was restored.
            None if grants.values().all(|grant| grant.owner != owner) => {
                self.register(&Registration { owner, keys: [key.clone()].into() }).await?;
            }
            _ => return Err(removed(node)),
        }
        let sign = |name: String, role, life| {
            issuer
                .authority
                .issue_token(&name, &role, &key, life)
                .map_err(|error| internal("a token cannot be signed", &error))
        };
        if is_for_ingress {
            let life = issuer.lifetime.min(INGRESS_LIFETIME);
            return response::value(200, &sign(ingress_identity(&state, node)?, Role::Ingress, Some(life))?);
        }
        let token = sign(subject::node_identity(node), Role::Node(node.to_owned()), Some(issuer.lifetime))?;
        response::value(200, &Renewed { token, renewal_token: sign(format!("{RENEWER}{node}"), Role::Joining, None)? })
    }

    /// Stops the agent of a deleted worker from registering it again in the seconds before NATS disconnects the agent.
    pub(super) fn refuse_removed_node(&self, identity: &str, request: &ApiRequest) -> Result<(), ApiError> {
        let registers = request.method == Method::Post && request.path == "/api/v1/nodes";
        let Some(node) = subject::node_of(identity).filter(|_| registers) else { return Ok(()) };
        let (state, owner) = (self.current(), Owner::Node(node.to_owned()));
        let (Registry(grants), _) = stored(&state)?;
        let mut own = grants.values().filter(|grant| grant.owner == owner).peekable();
        let is_removed = own.peek().is_some()
            && own.all(|grant| grant.revoked || (grant.uid.is_some() && grant.uid != node_uid(&state, node)));
        if is_removed { Err(removed(node)) } else { Ok(()) }
    }

    /// Rejects a deleted join token in the seconds before NATS disconnects its client.
    pub(super) fn refuse_deleted_token(&self, identity: &str) -> Result<(), ApiError> {
        let (Registry(grants), _) = stored(&self.current())?;
        if grants
            .values()
            .any(|grant| grant.revoked && matches!(&grant.owner, Owner::Token { name, .. } if name == identity))
        {
            return Err(ApiError::new(
                Reason::Forbidden,
                "this token was deleted; create another with: kubus token create",
            ));
        }
        Ok(())
    }

    /// Revokes the keys of removed nodes and members while this API server leads.
    pub(crate) async fn revoke_removed(self) {
        let mut settled = 0;
        loop {
            self.changed_since(std::mem::take(&mut settled), INTERVAL).await;
            let revision = self.revision();
            if !self.store.is_leader() || stored(&self.current()).is_ok_and(|(_, revision)| revision.is_none()) {
                settled = revision;
                continue;
            }
            let reconcile = |registry: &mut Registry, state: &State| {
                // A member that joins or is repaired is listed without being a voter.
                let members = [self.store.status().members, super::members::listed(state)].concat();
                // By the store's time, so that a clock that jumps ahead does not forget valid tokens.
                let cutoff_ms = Timeline::of(state).date(state.now_ms() - CLOCK_SKEW_MS);
                let cutoff = jiff::Timestamp::from_millisecond(cutoff_ms).unwrap_or_default();
                registry.reconcile(&members, |name| node_uid(state, name), cutoff);
            };
            if let Err(error) = self.change_registry(&reconcile).await {
                tracing::warn!(%error, "cannot revoke credentials; retrying");
            }
        }
    }

    async fn change_registry(&self, change: &(dyn Fn(&mut Registry, &State) + Sync)) -> Result<(), ApiError> {
        self.change_config_map(REGISTRY, "keys", stored, |registry: &mut Registry, state: &State| {
            change(registry, state);
            Ok(())
        })
        .await
    }
}
