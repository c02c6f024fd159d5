//! Operational settings of one host. They are saved with the cluster, so every later command uses them.

use super::HostConfig;
use super::acme::AcmeSettings;
use super::field::Field;
use super::oidc::OidcSettings;
use super::value::{Bytes, Seconds};
use super::variables::Variables;
use anyhow::ensure;
use kubus_api::settings::{HISTORY_BYTES, LIFETIMES_S};
use kubus_client::backup_hold::Hold;
use kubus_proto::credentials::LIFETIME_S;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::path::Path;
use std::time::Duration;

/// A value of `--disable`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum BuiltIn {
    LoadBalancer,
    Ingress,
    LocalStorage,
    Metrics,
    None,
}

pub fn check_lifetime(lifetime: &Seconds) -> anyhow::Result<()> {
    ensure!(LIFETIMES_S.contains(&lifetime.0), "must be between 20s and 87600h");
    Ok(())
}

pub fn check_history_size(size: &Bytes) -> anyhow::Result<()> {
    ensure!(HISTORY_BYTES.contains(&size.0), "must be between 1Mi and 1Gi");
    Ok(())
}

/// The form in which `cluster.json` and join tokens have the fields of [`HostConfig`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    pub backup_interval_s: u64,
    pub backup_retention: u16,
    /// The changes to a shorter interval. Earlier releases ignore them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backup_holds: Vec<Hold>,
    /// The API server has the defaults of history.
    pub history_retention_s: Option<u64>,
    pub history_bytes: Option<u64>,
    pub store_quota_bytes: Option<u64>,
    pub credential_lifetime_s: u64,
    pub auto_restart: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub disabled: Vec<BuiltIn>,
    pub seccomp_default: bool,
    pub remote_upgrade: bool,
    pub oidc: Option<OidcSettings>,
    /// What `oidc` had when it was turned off, without the issuer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_oidc: Option<OidcSettings>,
    #[serde(skip_serializing_if = "AcmeSettings::is_default")]
    pub acme: AcmeSettings,
    pub variables: Variables,
    /// The values of the fields that are the node agent's flags, by their names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    node_agent: BTreeMap<String, Value>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            backup_interval_s: 3_600,
            backup_retention: 24,
            backup_holds: Vec::new(),
            history_retention_s: None,
            history_bytes: None,
            store_quota_bytes: None,
            credential_lifetime_s: LIFETIME_S,
            auto_restart: true,
            disabled: Vec::new(),
            seccomp_default: true,
            remote_upgrade: true,
            oidc: None,
            paused_oidc: None,
            acme: AcmeSettings::default(),
            variables: Variables::default(),
            node_agent: BTreeMap::new(),
        }
    }
}

impl Settings {
    /// Applies the settings that were given.
    pub fn change(&mut self, config: &HostConfig) -> anyhow::Result<()> {
        self.history_retention_s = config.history_retention.map(|age| age.0).or(self.history_retention_s);
        self.history_bytes = config.history_size.map(|size| size.0).or(self.history_bytes);
        self.store_quota_bytes = config.store_quota.map_or(self.store_quota_bytes, |quota| quota.0);
        self.backup_interval_s = config.backup_interval.map_or(self.backup_interval_s, |interval| interval.0);
        self.backup_retention = config.backup_retention.map_or(self.backup_retention, NonZeroU16::get);
        self.credential_lifetime_s = config.credential_lifetime.map_or(self.credential_lifetime_s, |life| life.0);
        self.auto_restart = config.auto_restart.unwrap_or(self.auto_restart);
        if let Some(names) = &config.disable {
            self.disabled = names.iter().copied().filter(|name| *name != BuiltIn::None).collect();
        }
        self.seccomp_default = config.seccomp_default.unwrap_or(self.seccomp_default);
        self.remote_upgrade = config.remote_upgrade.unwrap_or(self.remote_upgrade);
        self.change_oidc(config)?;
        self.acme.change(config)?;
        ensure!(
            !self.acme.is_on() || !self.disabled.contains(&BuiltIn::Ingress),
            "--acme-email: automatic certificates need the Ingress controller, which --disable turns off"
        );
        self.variables.change(config);
        for field in config.given().filter(|field| field.definition.is_of_agent) {
            match field.value(config).filter(|value| value != "") {
                Some(value) => self.node_agent.insert(field.name.clone(), value),
                None => self.node_agent.remove(&field.name),
            };
        }
        Ok(())
    }

    /// Those that a joining host starts with.
    pub fn inherited(&self) -> Self {
        Self { variables: self.variables.of_cluster(), node_agent: BTreeMap::new(), ..self.clone() }
    }

    /// The saved settings of the node agents.
    pub fn node_config(&self) -> HostConfig {
        let mut config = self.variables.node_config();
        for (field, value) in self.agent_fields() {
            // It was printed by the same field.
            _ = field.set_from_file(&mut config, value, Path::new("/"));
        }
        config
    }

    /// The last arguments of a node agent, which override the others.
    pub fn node_arguments(&self) -> Vec<String> {
        let flags = self.agent_fields().map(|(field, value)| format!("--{}={}", field.name, field.word(value)));
        flags.chain(self.variables.node_arguments()).collect()
    }

    /// It leaves out the fields of a later release, whose flags would stop this release's agent.
    fn agent_fields(&self) -> impl Iterator<Item = (&'static Field, &Value)> {
        self.node_agent.iter().filter_map(|(name, value)| Some((Field::find(name)?, value)))
    }

    /// A component's `flag`, if the built-in is turned off.
    pub fn if_disabled(&self, built_in: BuiltIn, flag: &str) -> Option<String> {
        self.disabled.contains(&built_in).then(|| flag.to_owned())
    }

    pub fn lifetime(&self) -> Duration {
        Duration::from_secs(self.credential_lifetime_s)
    }
}
