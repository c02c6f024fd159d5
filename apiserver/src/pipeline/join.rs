//! Serves join requests from new hosts, which authenticate with a NATS token that allows nothing else.

use super::call::{self, PathCall};
use super::{Api, internal, response};
use crate::webhook::tls::ClientCertificate;
use kubus_client::bus_token::OperatorKeys;
use kubus_client::certificate::{REVOKED_FILE, Revocations};
use kubus_client::identity::Role;
use kubus_proto::credentials::{LIFETIME_S, Owner, Registration};
use kubus_proto::join::{JOIN_CONTROL_PLANE, JOIN_NODE, JoinRequest, JoinResponse, JoiningNode, SHARED_FILES};
use kubus_proto::kinds::node;
use kubus_proto::selector::is_dns_subdomain;
use kubus_proto::{ApiError, ApiResponse, Reason, subject};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Issues credentials to joining hosts. Has the NATS operator keys and the directory of the files that control planes
/// share.
pub struct JoinHandler {
    pub(super) authority: OperatorKeys,
    /// How long renewed tokens are valid.
    pub(crate) lifetime: Duration,
    directory: PathBuf,
}

/// The join handler's keys cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum JoinHandlerError {
    /// A file cannot be read.
    #[error("cannot read {0}: {1}")]
    Read(PathBuf, std::io::Error),
    /// The NATS operator keys cannot be parsed.
    #[error("{0} is damaged: {1}")]
    Parse(PathBuf, serde_json::Error),
    /// The cluster CA cannot issue a certificate.
    #[error("cannot sign with the cluster CA: {0}")]
    Sign(#[from] rcgen::Error),
}

impl JoinHandler {
    /// Loads the NATS operator keys from `file`. The shared files are in the same directory.
    pub fn load(file: &Path) -> Result<Self, JoinHandlerError> {
        let text = std::fs::read(file).map_err(|error| JoinHandlerError::Read(file.to_owned(), error))?;
        let authority =
            serde_json::from_slice(&text).map_err(|error| JoinHandlerError::Parse(file.to_owned(), error))?;
        Ok(Self {
            authority,
            lifetime: Duration::from_secs(LIFETIME_S),
            directory: file.parent().unwrap_or(Path::new("")).to_owned(),
        })
    }

    /// Issues the front-proxy client certificate for aggregated API servers.
    pub fn front_proxy(&self) -> Result<ClientCertificate, JoinHandlerError> {
        let read = |name: &str| {
            let path = self.directory.join(name);
            std::fs::read_to_string(&path).map_err(|error| JoinHandlerError::Read(path, error))
        };
        Ok(ClientCertificate::front_proxy(&read("ca.crt")?, &read("ca.key")?)?)
    }

    /// Whether the client certificate with this key id is revoked, or the list of those cannot be read.
    pub(super) fn is_revoked(&self, key_id: &str) -> bool {
        Revocations::read(&self.directory.join(REVOKED_FILE)).ok().is_none_or(|revoked| revoked.contains(key_id))
    }

    fn files(&self) -> std::io::Result<BTreeMap<String, String>> {
        let read = |name: &&str| Ok(((*name).to_owned(), std::fs::read_to_string(self.directory.join(name))?));
        SHARED_FILES.iter().map(read).collect()
    }
}

impl Api {
    /// Serves a join request. A node gets its agent's token, and a control plane gets the shared files and a Raft id.
    pub(super) async fn join(&self, call: &PathCall) -> Result<ApiResponse, ApiError> {
        let identity = &call.caller.identity;
        let may_control = identity.starts_with(JOIN_CONTROL_PLANE);
        if !may_control && !identity.starts_with(JOIN_NODE) {
            let text = format!("forbidden: {identity:?} is not a join token; create one with: kubus token create");
            return Err(ApiError::new(Reason::Forbidden, text));
        }
        let Some(join_handler) = &self.join_handler else {
            return Err(ApiError::new(Reason::BadRequest, "this API server was started without --bus-authority"));
        };
        self.refuse_deleted_token(identity)?;
        let request: JoinRequest = call::decode(&call.body)?;
        let mut joined = JoinResponse::default();
        if request.control_plane.is_some() && !may_control {
            let text = "forbidden: this token is for nodes; create another with: kubus token create --control-plane";
            return Err(ApiError::new(Reason::Forbidden, text));
        }
        if let Some(node) = &request.node {
            self.check_name(node)?;
            if !node.public_key.starts_with('U') || nkeys::KeyPair::from_public_key(&node.public_key).is_err() {
                return Err(ApiError::new(Reason::BadRequest, "the node's public key is not a NATS user key"));
            }
        }
        match (request.control_plane, &request.node) {
            (Some(address), _) => self.use_token(identity, &address.to_string()).await?,
            (None, Some(node)) => self.use_worker_token(identity, node).await?,
            (None, None) => {}
        }
        if let Some(node) = &request.node {
            self.register(&Registration {
                owner: Owner::Node(node.name.clone()),
                keys: [node.public_key.clone()].into(),
            })
            .await?;
            let (name, role) = (subject::node_identity(&node.name), Role::Node(node.name.clone()));
            // It does not expire, because older releases cannot renew. Newer ones exchange it at once.
            let token = join_handler.authority.issue_token(&name, &role, &node.public_key, None);
            joined.node_token = token.map_err(|error| internal("a token cannot be signed", &error))?;
        }
        if let Some(address) = request.control_plane {
            joined.files =
                join_handler.files().map_err(|error| internal("the cluster's keys cannot be read", &error))?;
            joined.id = Some(self.add_control_plane(address, call.id).await?);
        }
        joined.control_planes = self.control_planes().await?;
        tracing::info!(identity, id = joined.id, node = request.node.map(|node| node.name), "host joined");
        response::value(200, &joined)
    }

    /// Rejects an invalid name, and that of a node that is Ready.
    fn check_name(&self, joining: &JoiningNode) -> Result<(), ApiError> {
        let name = &joining.name;
        if !is_dns_subdomain(name) {
            return Err(ApiError::new(
                Reason::BadRequest,
                format!("node name {name:?}: must be lower case letters, digits, '-' and '.'"),
            ));
        }
        let state = self.store.state();
        let key = kubus_storage::state::Key::new(node::ROW.resource_key(), "", name.as_str());
        let Some(found) = state.get(&key) else { return Ok(()) };
        if node::is_ready(&call::decode(&found.bytes)?) == Some(true) {
            let text = format!(
                "a node with name {name:?} and status \"Ready\" already exists in the cluster; choose another --node-name, or delete the node first"
            );
            return Err(ApiError::new(Reason::Conflict, text));
        }
        Ok(())
    }
}
