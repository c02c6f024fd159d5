//! Derives a connection's NATS options, order of servers and policy from its credentials.

use super::manager::policy::{Policy, Return, sort_by_hash};
use super::selector::HANDSHAKE_TIMEOUT;
use crate::Credentials;
use async_nats::ConnectOptions;
use kubus_proto::subject;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The NATS client drops a server after three such intervals without a complete message, even while bytes arrive. The
/// connection manager detects a dead server much sooner.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// Messages buffered per subscription before new ones are dropped; tens of megabytes for pods.
const SUBSCRIPTION_CAPACITY: usize = 16 * 1024;
/// Outgoing messages that can be buffered.
const SEND_CAPACITY: usize = 4 * 1024;

/// Which servers the manager may move a connection to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The listed ones.
    Command,
    /// Also those that join later. It returns to the first.
    Daemon,
    /// The listed ones, and only if its own does not respond.
    Pinned,
}

#[derive(Clone)]
pub(super) struct Settings {
    pub credentials: Credentials,
    /// Every handshake reloads the key and token from it.
    pub file: Option<PathBuf>,
    /// A node agent's heartbeat interval, if it is set. Otherwise zero.
    pub heartbeat: Duration,
    pub kind: Kind,
}

impl Settings {
    pub(super) fn command(credentials: &Credentials) -> Self {
        Self { credentials: credentials.clone(), file: None, heartbeat: Duration::ZERO, kind: Kind::Command }
    }

    pub(super) fn daemon(credentials: &Credentials, file: &Path, heartbeat: Duration) -> Self {
        Self { credentials: credentials.clone(), file: Some(file.to_owned()), heartbeat, kind: Kind::Daemon }
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.credentials.servers.iter().any(|server| server.starts_with("tls://"))
    }

    fn is_worker(&self) -> bool {
        subject::node_of(&self.credentials.identity).is_some()
            && !self.credentials.servers.iter().any(|server| is_on_this_host(server))
    }

    /// `None` if the only server is on this machine, which leaves nothing to manage.
    pub(super) fn policy(&self) -> Option<Policy> {
        let Credentials { identity, servers, .. } = &self.credentials;
        let new = |returns| Policy::new(identity, returns, self.heartbeat);
        let policy = match self.kind {
            Kind::Command => new(Return::Never),
            Kind::Pinned => new(Return::Never).pinned(),
            Kind::Daemon if self.is_worker() => new(Return::Eventually),
            Kind::Daemon => new(Return::Soon),
        };
        if self.credentials.names_all_servers() {
            (servers.len() > 1).then(|| policy.on_one_machine())
        } else {
            Some(policy)
        }
    }

    pub(super) fn options(&self) -> Result<ConnectOptions, String> {
        let credentials = &self.credentials;
        let mut options = authentication(credentials, self.file.as_deref())?
            .name(&credentials.identity)
            .custom_inbox_prefix(subject::inbox(&credentials.identity))
            .ping_interval(PING_INTERVAL.max(self.heartbeat))
            .connection_timeout(HANDSHAKE_TIMEOUT)
            .subscription_capacity(SUBSCRIPTION_CAPACITY)
            .client_capacity(SEND_CAPACITY)
            .require_tls(self.is_encrypted());
        // Only multi-host clusters gain and lose servers.
        if credentials.names_all_servers() || self.kind == Kind::Pinned {
            options = options.ignore_discovered_servers();
        }
        if self.is_encrypted() {
            options = options.add_root_certificates(super::trust::file(&credentials.certificate_authority)?);
            // Members have no common name, and the CA is the cluster's own.
            options = options.verify_discovered_servers_by_ip();
        }
        Ok(options)
    }
}

/// Moves this host's server to the front.
pub(super) fn local_first(servers: &[String]) -> Vec<String> {
    let mut servers = servers.to_vec();
    if let Some(local) = servers.iter().position(|server| is_on_this_host(server)) {
        servers[..=local].rotate_right(1);
    }
    servers
}

/// Orders the current members' servers for a node's credentials: this host's first, and the others differently for each
/// node. The order is saved, because a starting agent cannot tell members from the former ones that it also lists.
pub fn spread(identity: &str, servers: &[String]) -> Vec<String> {
    let mut servers = servers.to_vec();
    sort_by_hash(identity, &mut servers);
    local_first(&servers)
}

fn authentication(credentials: &Credentials, file: Option<&Path>) -> Result<ConnectOptions, String> {
    let seed = credentials.seed.trim();
    if credentials.token.is_empty() {
        return Ok(if seed.is_empty() { ConnectOptions::new() } else { ConnectOptions::with_nkey(seed.to_owned()) });
    }
    nkeys::KeyPair::from_seed(seed).map_err(|error| format!("invalid nkey seed in the credentials: {error}"))?;
    let (first, file) = (credentials.clone(), file.map(Path::to_owned));
    Ok(ConnectOptions::with_auth_callback(move |nonce| {
        let current = file.as_deref().and_then(|file| Credentials::load(file).ok()).unwrap_or_else(|| first.clone());
        let signature = nkeys::KeyPair::from_seed(current.seed.trim()).and_then(|key| key.sign(&nonce));
        std::future::ready(signature.map_err(async_nats::AuthError::new).map(|signature| {
            let mut auth = async_nats::Auth::new();
            (auth.jwt, auth.signature) = (Some(current.token), Some(signature));
            auth
        }))
    }))
}

/// Whether the route to `server` has its address as the source. Connecting a UDP socket sends nothing.
fn is_on_this_host(server: &str) -> bool {
    let Some(address) = server.split_once("://").and_then(|(_, address)| address.parse::<SocketAddr>().ok()) else {
        return false;
    };
    let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source =
        UdpSocket::bind((any, 0)).and_then(|socket| socket.connect(address).and_then(|()| socket.local_addr()));
    source.is_ok_and(|source| source.ip() == address.ip())
}
