//! Operational settings of one host. They are saved with the cluster, so every later command uses them.

use crate::config::oidc::{OidcArgs, OidcSettings};
use crate::config::variables::{VariableArgs, Variables};
use kubus_formats::internal::with_days;
use kubus_proto::credentials::LIFETIME_S;
use kubus_proto::quantity::Quantity;
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;
use std::num::NonZeroU16;
use std::time::Duration;

/// Credential lifetimes in seconds: long enough to renew in, and no longer than the CA's.
const LIFETIMES_S: std::ops::RangeInclusive<u64> = 20..=10 * LIFETIME_S;

/// Sizes of history in bytes. A snapshot for a member of release 0.2.0 contains all of it, and must stay below 2 GiB.
const HISTORY_BYTES: std::ops::RangeInclusive<u64> = 1 << 20..=1 << 30;
/// The smallest store quota, in bytes.
const SMALLEST_QUOTA_BYTES: u64 = 1 << 20;

/// The flag that stands for the fields of `kubus join` in the configuration file of `kubus up`.
pub const JOINED_FLAG: &str = "joined";

/// Flags for backups, history, the store quota, credentials, restarts, nodes and OIDC.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct SettingsArgs {
    /// Time between scheduled backups, such as 30m; 0 turns them off [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    backup_interval: Option<u64>,
    /// Number of scheduled backups to keep [default: 24]
    #[arg(long, value_name = "N")]
    backup_retention: Option<NonZeroU16>,
    /// How long to keep the history of objects, such as 30d; 0 turns it off and deletes it [default: 7d]
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    history_retention: Option<u64>,
    /// Maximum size of that history before compression, from 1Mi to 1Gi [default: 256Mi]
    #[arg(long, value_name = "SIZE", value_parser = history_size)]
    history_size: Option<u64>,
    /// Maximum size of all objects, at least 1Mi; auto derives it from the memory and the disk [default: auto]
    #[arg(long, value_name = "SIZE", value_parser = store_quota)]
    pub(crate) store_quota: Option<u64>,
    /// Lifetime of certificates and NATS tokens; they are renewed halfway through [default: 8760h]
    #[arg(long, value_name = "DURATION", value_parser = lifetime)]
    credential_lifetime: Option<u64>,
    /// Whether to restart components that exit [default: true]
    #[arg(long, value_name = "BOOL", conflicts_with = "supervise")]
    auto_restart: Option<bool>,
    /// This machine's ID at its cloud provider, for its first node, such as aws:///us-east-1a/i-0abc
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) provider_id: Option<String>,
    /// Built-ins to turn off, so that other software can replace them [default: none]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    disable: Vec<BuiltIn>,
    /// Whether containers without a seccomp profile get Docker's; false runs them unconfined [default: true]
    #[arg(long, value_name = "BOOL")]
    seccomp_default: Option<bool>,
    /// Virtual IPv4 address of the API, which one ready control plane holds; it must be unused and in the control planes'
    /// subnet. Empty turns it off
    #[arg(long, value_name = "IP", value_parser = optional_address)]
    pub(crate) api_address: Option<Ipv4Addr>,
    /// Directory of manifests that are applied at start and when they change; empty turns that off
    #[arg(long, value_name = "DIR")]
    pub(crate) manifests_dir: Option<String>,
    /// Whether `kubus upgrade` may install a release on this host [default: true]
    #[arg(long, value_name = "BOOL")]
    remote_upgrade: Option<bool>,
    /// Keep this cluster's context in ~/.kube/config too; `kubus down --purge` removes it [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) merge_kubeconfig: Option<bool>,
    #[command(flatten)]
    pub(crate) offsite: crate::backup::offsite::OffsiteArgs,
    #[command(flatten)]
    pub(crate) wireguard: crate::config::network::WireguardFlag,
    #[command(flatten)]
    oidc: OidcArgs,
    #[command(flatten)]
    pub(crate) variables: VariableArgs,
    /// Print this host's settings as a file for --config, with the other flags applied, and change nothing
    #[arg(long)]
    pub(crate) print_config: bool,
    #[arg(long = JOINED_FLAG, hide = true)]
    pub(crate) must_have_joined: bool,
}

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

fn seconds(text: &str) -> Result<u64, String> {
    let duration = with_days(text)?;
    let is_whole = duration.subsec_nanos() == 0 && !text.starts_with('-');
    is_whole
        .then_some(duration.as_secs())
        .ok_or_else(|| "must be a whole number of seconds, and not negative".to_owned())
}

/// Returns the unspecified address for none.
fn optional_address(text: &str) -> Result<Ipv4Addr, &'static str> {
    if text.is_empty() { Ok(Ipv4Addr::UNSPECIFIED) } else { text.parse().map_err(|_| "expected an IPv4 address") }
}

fn lifetime(text: &str) -> Result<u64, String> {
    Some(seconds(text)?)
        .filter(|life| LIFETIMES_S.contains(life))
        .ok_or_else(|| "must be between 20s and 87600h".to_owned())
}

fn bytes(text: &str) -> Option<u64> {
    u64::try_from(Quantity::parse(text).ok()?.value()).ok()
}

/// Returns 0 for `auto`.
fn store_quota(text: &str) -> Result<u64, String> {
    let quota = if text == "auto" { Some(0) } else { bytes(text).filter(|bytes| *bytes >= SMALLEST_QUOTA_BYTES) };
    quota.ok_or_else(|| "must be auto or at least 1Mi".to_owned())
}

fn history_size(text: &str) -> Result<u64, String> {
    bytes(text).filter(|bytes| HISTORY_BYTES.contains(bytes)).ok_or_else(|| "must be between 1Mi and 1Gi".to_owned())
}

/// See [`SettingsArgs`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    pub backup_interval_s: u64,
    pub backup_retention: u16,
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
    pub variables: Variables,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            backup_interval_s: 3_600,
            backup_retention: 24,
            history_retention_s: None,
            history_bytes: None,
            store_quota_bytes: None,
            credential_lifetime_s: LIFETIME_S,
            auto_restart: true,
            disabled: Vec::new(),
            seccomp_default: true,
            remote_upgrade: true,
            oidc: None,
            variables: Variables::default(),
        }
    }
}

impl Settings {
    /// Applies the flags that were given.
    pub fn change(&mut self, args: &SettingsArgs, is_control_plane: bool) -> anyhow::Result<()> {
        anyhow::ensure!(
            is_control_plane
                || (args.backup_interval.or(args.credential_lifetime).is_none() && args.backup_retention.is_none()),
            "this host is a worker; set backups and the credential lifetime on the control planes"
        );
        anyhow::ensure!(
            is_control_plane || args.history_retention.or(args.history_size).or(args.store_quota).is_none(),
            "this host is a worker; set the limits of history and the store quota on the control planes"
        );
        self.history_retention_s = args.history_retention.or(self.history_retention_s);
        self.history_bytes = args.history_size.or(self.history_bytes);
        self.store_quota_bytes = args.store_quota.or(self.store_quota_bytes).filter(|bytes| *bytes > 0);
        self.backup_interval_s = args.backup_interval.unwrap_or(self.backup_interval_s);
        self.backup_retention = args.backup_retention.map_or(self.backup_retention, NonZeroU16::get);
        self.credential_lifetime_s = args.credential_lifetime.unwrap_or(self.credential_lifetime_s);
        self.auto_restart = args.auto_restart.unwrap_or(self.auto_restart);
        if !args.disable.is_empty() {
            anyhow::ensure!(is_control_plane, "--disable: this host is a worker; set it on the control planes");
            self.disabled = args.disable.iter().copied().filter(|name| *name != BuiltIn::None).collect();
        }
        self.seccomp_default = args.seccomp_default.unwrap_or(self.seccomp_default);
        self.remote_upgrade = args.remote_upgrade.unwrap_or(self.remote_upgrade);
        self.oidc = args.oidc.apply(self.oidc.clone(), is_control_plane)?;
        Ok(self.variables.change(&args.variables)?)
    }

    /// A component's `flag`, if the built-in is turned off.
    pub fn if_disabled(&self, built_in: BuiltIn, flag: &str) -> Option<String> {
        self.disabled.contains(&built_in).then(|| flag.to_owned())
    }

    pub fn lifetime(&self) -> Duration {
        Duration::from_secs(self.credential_lifetime_s)
    }
}
