//! `kubus token`: creates, lists and revokes join tokens.

use crate::config::network::NetworkSpec;
use crate::config::settings::Settings;
use crate::config::spec::ClusterSpec;
use crate::membership::{hosts, members};
use crate::progress::print_line;
use crate::security::{credentials, pki};
use crate::{Home, TokenArgs, TokenCommand, connection};
use anyhow::{Context, bail};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use kubus_client::identity::Role;
use kubus_client::{Bus, Credentials, bus_token};
use kubus_manifest::SMALL_FILE_LIMIT_BYTES;
use kubus_proto::credentials::{Owner, Registration};
use kubus_proto::join::{JOIN_CONTROL_PLANE, JOIN_NODE};
use kubus_proto::{codec, typed};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// The content of a join token.
#[derive(Serialize, Deserialize)]
pub struct JoinToken {
    /// Id and name of the cluster.
    pub cluster: (String, String),
    pub runtime: crate::Runtime,
    pub node_grace_ms: u64,
    pub credentials: Credentials,
    #[serde(default)]
    pub network: NetworkSpec,
    #[serde(default)]
    pub epoch: u64,
    #[serde(default)]
    pub settings: Settings,
}

impl JoinToken {
    /// A token with the settings of `spec` that a joining host inherits.
    pub fn new(spec: ClusterSpec, credentials: Credentials) -> Self {
        Self {
            cluster: (spec.id, spec.name),
            runtime: spec.runtime,
            node_grace_ms: spec.node_grace_ms,
            epoch: spec.epoch,
            settings: spec.settings.inherited(),
            network: NetworkSpec { ingress_address: None, ..spec.network },
            credentials,
        }
    }

    /// The spec of a host that joins with it, without an address, control planes and nodes.
    pub fn inherited_spec(&self) -> ClusterSpec {
        ClusterSpec {
            name: self.cluster.1.clone(),
            runtime: self.runtime,
            node_grace_ms: self.node_grace_ms,
            network: self.network.clone(),
            epoch: self.epoch,
            settings: self.settings.clone(),
            joined: true,
            ..ClusterSpec::new(self.cluster.0.clone())
        }
    }

    /// The addresses of the control planes' NATS servers.
    pub fn servers(&self) -> impl Iterator<Item = SocketAddr> {
        self.credentials.servers.iter().filter_map(|server| server.strip_prefix("tls://")?.parse().ok())
    }

    /// Reads a token, or the whole line that `kubus token create` prints.
    pub fn read(text: &str) -> anyhow::Result<Self> {
        let wrong = "invalid join token; create one on a control plane with: kubus token create";
        let word = text.split_whitespace().next_back().unwrap_or_default();
        let bytes = URL_SAFE_NO_PAD.decode(word).context(wrong)?;
        typed::decode(&bytes).context(wrong)
    }
}

/// Resolves a token argument: the text itself, the content of `@FILE`, or stdin for `-`.
pub fn content(argument: &str) -> anyhow::Result<String> {
    match argument.strip_prefix('@') {
        Some(file) => kubus_manifest::read_text(file, SMALL_FILE_LIMIT_BYTES)
            .with_context(|| format!("cannot read the token in {file}")),
        None if argument == "-" => {
            let bytes = kubus_manifest::read_limited(std::io::stdin(), SMALL_FILE_LIMIT_BYTES);
            bytes.and_then(|bytes| Ok(kubus_manifest::decode(&bytes)?)).context("cannot read the token")
        }
        None => Ok(argument.to_owned()),
    }
}

/// Runs the subcommand.
pub async fn run(args: &TokenArgs, home: &Home) -> anyhow::Result<()> {
    let mut spec = ClusterSpec::existing(home)?;
    if spec.is_on_one_machine() {
        bail!(
            "no other host can join: this cluster listens on loopback only; create a multi-host cluster with: kubus up --address IP"
        );
    }
    if !spec.is_control_plane() {
        bail!("this host is a worker; run this on a control plane");
    }
    let bus = connection::connect(home).await?;
    match &args.command {
        TokenCommand::Create { control_plane, ttl_minutes, hosts } => {
            // A control plane that was just removed can join again only with a token that lacks it.
            hosts::refresh_control_planes_from(&mut spec, &bus).await?;
            create(spec, home, &bus, *control_plane, *ttl_minutes, *hosts).await?
        }
        TokenCommand::List => {
            print_line!("{:<30} EXPIRES", "NAME");
            valid(&bus).await?.iter().for_each(|(name, expires)| print_line!("{name:<30} {expires:.0}"));
        }
        TokenCommand::Delete { name } => {
            let name = JoinToken::read(name).map_or_else(|_| name.clone(), |token| token.credentials.identity);
            let expires = valid(&bus)
                .await?
                .remove(&name)
                .with_context(|| format!("no token {name:?}; see: kubus token list"))?;
            revoke(&bus, name.clone(), expires).await?;
            eprintln!("Token {name} is revoked. Hosts that joined with it stay.");
        }
    }
    Ok(())
}

async fn revoke(bus: &Bus, name: String, expires: Timestamp) -> anyhow::Result<()> {
    credentials::register(bus, &Registration { owner: Owner::Token { name, expires }, keys: [].into() }).await
}

/// Revokes every token that is listed as usable.
pub async fn revoke_all(home: &Home) -> anyhow::Result<()> {
    let bus = members::connect_to_quorum(home).await?;
    for (name, expires) in valid(&bus).await? {
        revoke(&bus, name, expires).await?;
    }
    Ok(())
}

/// The expiry of each usable token.
async fn valid(bus: &Bus) -> anyhow::Result<BTreeMap<String, Timestamp>> {
    let tokens = credentials::registry(bus).await?.0.into_values().filter_map(|grant| match grant.owner {
        Owner::Token { name, expires } if !grant.revoked && expires > Timestamp::now() => Some((name, expires)),
        _ => None,
    });
    Ok(tokens.collect())
}

async fn create(
    spec: ClusterSpec,
    home: &Home,
    bus: &Bus,
    control_plane: bool,
    ttl_minutes: u64,
    host_count: u16,
) -> anyhow::Result<()> {
    // `up` may not have created the list of control planes yet, and hosts cannot join without it.
    hosts::register(&spec, home, bus).await.context("cannot register the control plane addresses")?;
    let kind = if control_plane { JOIN_CONTROL_PLANE } else { JOIN_NODE };
    let name = format!("{kind}-{}", &uuid::Uuid::new_v4().simple().to_string()[..8]);
    let identity = bus_token::join_token_identity(&name, host_count);
    let pair = nkeys::KeyPair::new_user();
    let life = Duration::from_secs(ttl_minutes.saturating_mul(60));
    let expires = Timestamp::now().checked_add(life).context("--ttl-minutes is too large")?;
    let registration =
        Registration { owner: Owner::Token { name: identity.clone(), expires }, keys: [pair.public_key()].into() };
    credentials::register(bus, &registration)
        .await
        .context("cannot register the token; if an upgrade is under way, finish it first")?;
    let credentials = Credentials {
        token: pki::operator(home)?.issue_token(&identity, &Role::Joining, &pair.public_key(), Some(life))?,
        identity,
        servers: spec.servers(0),
        certificate_authority: std::fs::read_to_string(home.pki("ca.crt"))?,
        seed: pair.seed()?,
    };
    let token = JoinToken::new(spec, credentials);
    print_line!("kubus join {}", URL_SAFE_NO_PAD.encode(codec::encode(&token)?));
    let what =
        if control_plane { "a control plane, which receives all of the cluster's keys" } else { "a worker node" };
    match host_count {
        1 => eprintln!("Run this on the other host within {ttl_minutes} min. It will join as {what}."),
        _ => eprintln!("Run this on up to {host_count} hosts within {ttl_minutes} min. Each will join as {what}."),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_read_from_files_too() {
        let credentials = Credentials {
            identity: JOIN_NODE.to_owned(),
            servers: Vec::new(),
            certificate_authority: String::new(),
            seed: String::new(),
            token: String::new(),
        };
        let token = JoinToken {
            cluster: ("c1".to_owned(), "kubus".to_owned()),
            runtime: crate::Runtime::Sim,
            node_grace_ms: 1,
            epoch: 0,
            settings: Settings::default(),
            network: NetworkSpec::default(),
            credentials,
        };
        let token = URL_SAFE_NO_PAD.encode(codec::encode(&token).expect("a token"));
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("token");
        // As `kubus token create >FILE` leaves it.
        std::fs::write(&file, format!("kubus join {token}\n")).expect("a file");
        for argument in [token, format!("@{}", file.display())] {
            let read = content(&argument).and_then(|text| JoinToken::read(&text)).expect("a token");
            assert_eq!(read.cluster.0, "c1", "{argument}");
        }
        assert!(content("@/nowhere").expect_err("no file").to_string().contains("/nowhere"));
        assert!(JoinToken::read("").is_err());
    }
}
