//! Receivers and silences. They are in a Secret, because the URL of a webhook is a credential.

use crate::problems::problem::{Problem, Severity};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use kubus_proto::json::text;
use kubus_proto::selector::is_dns_label;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The namespace of the Secret, which tenants cannot write to.
pub const NAMESPACE: &str = "kube-system";
/// The name of the Secret.
pub const SETTINGS_NAME: &str = "kubus-notifications";
const KEY: &str = "settings";
const RECEIVERS_LIMIT: usize = 32;
const SILENCES_LIMIT: usize = 200;
/// Leaves room for the problems in the shortest message.
const LINK_LIMIT_BYTES: usize = 300;
const SHORTEST_REMINDER_S: u64 = 60;

/// The settings cannot be used. No message repeats a URL or a token.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("the notification settings are damaged; run: kubus delete secret -n {NAMESPACE} {SETTINGS_NAME}")]
    Damaged,
    #[error("{0:?} is not a valid name; use up to 63 lowercase letters, digits and hyphens")]
    Name(String),
    #[error("the URL of receiver {0} is not valid; it must start with http:// or https:// and name a host")]
    Url(String),
    #[error("the URL of receiver {0} names no topic; use one such as https://ntfy.sh/TOPIC")]
    Topic(String),
    #[error("the token of receiver {0} is not valid; it must be one word of printable ASCII characters")]
    Token(String),
    #[error("a heartbeat carries no problems, so it takes no namespaces, severity, cluster name, link or reminder")]
    RoutedHeartbeat,
    #[error(
        "the dashboard URL of receiver {0} is not valid; use one such as https://HOST:6443/dashboard/, \
         without a login, query or fragment"
    )]
    DashboardUrl(String),
    #[error("the time between reminders must be at least 1m; 0 turns them off")]
    ShortReminder,
    #[error("Alertmanager sends its own reminders; set repeat_interval in its route, and --remind 0 here")]
    RemindedAlertmanager,
    #[error("a cluster can have {RECEIVERS_LIMIT} receivers and {SILENCES_LIMIT} silences; remove one first")]
    TooMany,
}

/// The protocol of a receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Format {
    /// Alertmanager's API v2.
    Alertmanager,
    /// Slack's incoming webhooks.
    Slack,
    /// The problems as JSON.
    #[default]
    Webhook,
    /// A topic of an ntfy server.
    Ntfy,
    /// A regular `GET` for a watchdog.
    Heartbeat,
}

/// A destination, and the problems that it gets. It has no `Debug`, to keep it out of logs.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Receiver {
    /// Its protocol.
    pub format: Format,
    /// May include a user and a password.
    pub url: String,
    /// A bearer token, or empty.
    pub token: String,
    /// CA certificates in PEM format; empty for the system's.
    pub ca: String,
    /// Empty for the whole cluster.
    pub namespaces: Vec<String>,
    /// The lowest that it gets.
    pub severity: Severity,
    /// What messages call the cluster; empty for its ID.
    pub cluster_name: String,
    /// Where its readers open the dashboard; empty for no links.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dashboard_url: Option<String>,
    /// How often it gets a problem again that stays open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remind_seconds: Option<u64>,
    /// The ID of the cluster that first saw this URL. A copy of that cluster has another ID, and sends nothing.
    pub owner: Option<String>,
    /// Changes with each request for a test message.
    pub test: Option<String>,
}

impl Receiver {
    /// The scheme, host and port, which are safe to show; `None` if the URL is not valid.
    pub fn origin(&self) -> Option<String> {
        let uri: http::Uri = self.url.parse().ok()?;
        let scheme = uri.scheme_str().filter(|scheme| matches!(*scheme, "http" | "https"))?;
        let host = uri.host().filter(|host| !host.is_empty())?;
        let address = uri.authority()?.as_str().rsplit('@').next()?;
        (address == host || uri.port().is_some()).then(|| format!("{scheme}://{address}"))
    }

    /// The URL of a page of the dashboard. An empty namespace selects all.
    pub fn link(&self, page: &str, namespace: &str) -> Option<String> {
        let base = self.dashboard_url.as_ref().filter(|url| !url.is_empty())?.trim_end_matches('/');
        let query = if namespace.is_empty() { "" } else { "?ns=" };
        Some(format!("{}/dashboard/#/{page}{query}{namespace}", without_dashboard_path(base)))
    }

    /// Whether a URL has no login, query or markup, so that any message can have it as it is.
    pub fn is_dashboard_url(url: &str) -> bool {
        url.len() <= LINK_LIMIT_BYTES
            && url.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":/.-_~%[]".contains(&byte))
            && Self { url: url.to_owned(), ..Self::default() }.origin().is_some()
    }

    fn check(&self, name: &str) -> Result<(), SettingsError> {
        let cluster_name = Some(&self.cluster_name).filter(|name| !name.is_empty());
        let mut names = self.namespaces.iter().chain(cluster_name).map(String::as_str).chain([name]);
        let dashboard_url = self.dashboard_url.as_ref().filter(|url| !url.is_empty());
        let is_routed = !self.namespaces.is_empty()
            || self.severity != Severity::default()
            || cluster_name.is_some()
            || self.remind_seconds.is_some()
            || dashboard_url.is_some();
        if let Some(invalid) = names.find(|name| !is_dns_label(name)) {
            Err(SettingsError::Name(invalid.to_owned()))
        } else if self.origin().is_none() {
            Err(SettingsError::Url(name.to_owned()))
        } else if self.format == Format::Ntfy && self.url.parse::<http::Uri>().is_ok_and(|uri| uri.path() == "/") {
            Err(SettingsError::Topic(name.to_owned()))
        } else if !self.token.bytes().all(|byte| byte.is_ascii_graphic()) {
            Err(SettingsError::Token(name.to_owned()))
        } else if self.format == Format::Heartbeat && is_routed {
            Err(SettingsError::RoutedHeartbeat)
        } else if dashboard_url.is_some_and(|url| !Self::is_dashboard_url(url)) {
            Err(SettingsError::DashboardUrl(name.to_owned()))
        } else if self.remind_seconds.is_some_and(|seconds| seconds < SHORTEST_REMINDER_S) {
            Err(SettingsError::ShortReminder)
        } else if self.format == Format::Alertmanager && self.remind_seconds.is_some() {
            Err(SettingsError::RemindedAlertmanager)
        } else {
            Ok(())
        }
    }
}

/// The gateway's URL. `dashboard` can also be the name of its host.
fn without_dashboard_path(url: &str) -> &str {
    url.strip_suffix("/dashboard").filter(|gateway| !gateway.ends_with('/')).unwrap_or(url)
}

/// Holds back the notifications of the problems that match all of its non-empty fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Silence {
    /// That of the problem's object.
    pub namespace: String,
    /// Such as `deployment/web`.
    pub object: String,
    /// Such as `OOMKilled`.
    pub reason: String,
    /// When it ends.
    pub until: Timestamp,
    /// For other administrators.
    pub comment: String,
}

impl Silence {
    /// Whether it covers `problem` while it lasts.
    pub fn applies_to(&self, problem: &Problem) -> bool {
        (self.namespace.is_empty() || self.namespace == problem.object.namespace)
            && (self.reason.is_empty() || self.reason.eq_ignore_ascii_case(&problem.finding.reason))
            && (self.object.is_empty() || self.object == problem.object.to_string())
    }
}

/// The content of the Secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// By name.
    pub receivers: BTreeMap<String, Receiver>,
    /// By ID.
    pub silences: BTreeMap<String, Silence>,
}

impl Settings {
    /// Reads the Secret, which is null if it does not exist.
    pub fn from_secret(secret: &Value) -> Result<Self, SettingsError> {
        if secret.is_null() {
            return Ok(Self::default());
        }
        let bytes = STANDARD.decode(text(&secret["data"][KEY])).unwrap_or_default();
        let settings = serde_json::from_slice::<Self>(&bytes).ok();
        settings.filter(|settings| settings.check().is_ok()).ok_or(SettingsError::Damaged)
    }

    /// The Secret that replaces `previous`, unless another client has done so first.
    pub fn to_secret(&self, previous: &Value) -> Value {
        let new = json!({"name": SETTINGS_NAME, "namespace": NAMESPACE});
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": previous.get("metadata").unwrap_or(&new),
            "data": {KEY: STANDARD.encode(json!(self).to_string())}})
    }

    /// Fails for settings that must not be saved.
    pub fn check(&self) -> Result<(), SettingsError> {
        if self.receivers.len() > RECEIVERS_LIMIT || self.silences.len() > SILENCES_LIMIT {
            return Err(SettingsError::TooMany);
        }
        self.receivers.iter().try_for_each(|(name, receiver)| receiver.check(name))
    }
}

/// What the controller manager reports about a receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReceiverStatus {
    /// Whether it belongs to the cluster that this one is a copy of.
    pub is_inherited: bool,
    /// Why the waiting notifications have not been delivered.
    pub error: Option<String>,
    /// The last [`Receiver::test`] that was attempted.
    pub test: Option<String>,
    /// Why that failed, until the receiver accepts a message.
    pub test_error: Option<String>,
}
