//! Parses webhook configurations, once for each revision.

use crate::admission::dynamic::conditions::{Conditions, VARIABLES};
use crate::admission::dynamic::matching::Matcher;
use crate::webhook::Endpoint;
use kubus_proto::KindRow;
use kubus_proto::kinds::{mutating_webhook_configuration, validating_webhook_configuration};
use kubus_storage::state::{Object, State};
use serde_json::Value;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock, PoisonError, RwLock};
use std::time::Duration;

/// Maximum number of cached configurations. The cache is cleared when it is full.
const CACHE_LIMIT: usize = 1_024;
/// The default of `timeoutSeconds`.
const TIMEOUT_SECONDS: u64 = 10;
/// The supported AdmissionReview versions, the preferred one first.
const REVIEW_VERSIONS: [&str; 2] = ["v1", "v1beta1"];

/// The admission phase of a webhook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Mutating,
    Validating,
}

impl Phase {
    fn row(self) -> &'static KindRow {
        match self {
            Phase::Mutating => &mutating_webhook_configuration::ROW,
            Phase::Validating => &validating_webhook_configuration::ROW,
        }
    }
}

/// One webhook.
#[derive(Debug)]
pub(super) struct Hook {
    /// Name of its configuration.
    pub(super) configuration: String,
    /// Its own name.
    pub(super) name: String,
    /// `clientConfig`.
    pub(super) endpoint: Endpoint,
    /// Its rules and selectors.
    pub(super) matcher: Matcher,
    /// `matchConditions`.
    pub(super) conditions: Conditions,
    /// `failurePolicy: Ignore`.
    pub(super) fails_open: bool,
    /// Whether `sideEffects` allows calling it for a dry run.
    pub(super) supports_dry_run: bool,
    /// `reinvocationPolicy: IfNeeded`.
    pub(super) reinvoke: bool,
    /// `timeoutSeconds`.
    pub(super) timeout: Duration,
    /// The AdmissionReview version that it receives.
    pub(super) review_version: String,
}

impl Hook {
    fn read(configuration: &str, hook: &Value) -> Self {
        let text = |key: &str| hook[key].as_str().unwrap_or_default();
        let versions = hook["admissionReviewVersions"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let review_version = versions.into_iter().find(|version| REVIEW_VERSIONS.contains(version)).unwrap_or("v1");
        Self {
            configuration: configuration.to_owned(),
            name: text("name").to_owned(),
            endpoint: Endpoint::of(&hook["clientConfig"]),
            matcher: Matcher::read(hook),
            conditions: Conditions::read(&hook["matchConditions"], &VARIABLES),
            fails_open: text("failurePolicy") == "Ignore",
            supports_dry_run: matches!(text("sideEffects"), "None" | "NoneOnDryRun"),
            reinvoke: text("reinvocationPolicy") == "IfNeeded",
            timeout: Duration::from_secs(hook["timeoutSeconds"].as_u64().unwrap_or(TIMEOUT_SECONDS)),
            review_version: review_version.to_owned(),
        }
    }
}

/// Parsed webhooks by the uid and revision of their configuration.
type Cache = HashMap<(String, u64), Arc<[Arc<Hook>]>>;

static CACHE: LazyLock<RwLock<Cache>> = LazyLock::new(RwLock::default);

fn read(name: &str, object: &Object) -> Arc<[Arc<Hook>]> {
    let identity = (object.uid.clone(), object.revision);
    if let Some(known) = CACHE.read().unwrap_or_else(PoisonError::into_inner).get(&identity) {
        return known.clone();
    }
    let configuration = object.decode().unwrap_or_default();
    let list = configuration["webhooks"].as_array().into_iter().flatten();
    let hooks: Arc<[Arc<Hook>]> = list.map(|hook| Arc::new(Hook::read(name, hook))).collect();
    let mut cache = CACHE.write().unwrap_or_else(PoisonError::into_inner);
    if cache.len() >= CACHE_LIMIT {
        cache.clear();
    }
    cache.retain(|(uid, revision), _| *uid != identity.0 || *revision > identity.1);
    cache.insert(identity, hooks.clone());
    hooks
}

/// The webhooks of a phase in call order, which is by configuration name.
pub(super) fn hooks(phase: Phase, state: &State) -> Vec<Arc<Hook>> {
    let configurations = state.list(&phase.row().resource_key(), None, None);
    configurations.flat_map(|(name, object)| read(&name.name, object).to_vec()).collect()
}
