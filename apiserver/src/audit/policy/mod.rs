//! The audit policy, which selects how much of a request is logged. The first matching rule decides; without one
//! nothing is logged. <https://kubernetes.io/docs/reference/config-api/apiserver-audit.v1/>

use crate::authorize::{Attributes, in_group};
use kubus_manifest::SMALL_FILE_LIMIT_BYTES;
use kubus_proto::user::UserInfo;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

const API_VERSION: &str = "audit.k8s.io/v1";
const KIND: &str = "Policy";

/// How much of a request is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Level {
    /// Nothing.
    None,
    /// The user, verb, resource, time and status.
    Metadata,
    /// Also the request body.
    Request,
    /// Also the response body.
    RequestResponse,
}

/// The point in a request at which an event is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// Before the request is handled.
    RequestReceived,
    /// When a long-running request has started: a watch, a followed log or an exec.
    ResponseStarted,
    /// When the response is complete.
    ResponseComplete,
    /// When the handler panicked.
    Panic,
}

/// A policy file.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Policy {
    api_version: String,
    kind: String,
    #[serde(default, rename = "metadata")]
    _metadata: serde::de::IgnoredAny,
    rules: Vec<Rule>,
    #[serde(default)]
    omit_stages: Vec<Stage>,
    #[serde(default)]
    omit_managed_fields: bool,
}

/// One rule. An empty list matches everything.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Rule {
    level: Level,
    #[serde(default)]
    users: Vec<String>,
    #[serde(default)]
    user_groups: Vec<String>,
    #[serde(default)]
    verbs: Vec<String>,
    #[serde(default)]
    resources: Vec<GroupResources>,
    #[serde(default)]
    namespaces: Vec<String>,
    #[serde(default, rename = "nonResourceURLs")]
    non_resource_urls: Vec<String>,
    #[serde(default)]
    omit_stages: Vec<Stage>,
    #[serde(default)]
    omit_managed_fields: Option<bool>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct GroupResources {
    #[serde(default)]
    group: String,
    #[serde(default)]
    resources: Vec<String>,
    #[serde(default)]
    resource_names: Vec<String>,
}

/// A policy cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    /// The file cannot be read.
    #[error("cannot read the audit policy {file}: {source}")]
    Read {
        /// The policy file.
        file: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The file is not a valid policy.
    #[error("{file} is not a valid audit policy: {reason}")]
    Syntax {
        /// The policy file.
        file: PathBuf,
        /// What is invalid.
        reason: String,
    },
}

/// The target of a request.
#[derive(Clone, Copy, Debug)]
pub enum Target<'a> {
    /// A resource.
    Resource(&'a Attributes<'a>),
    /// A non-resource URL.
    Path(&'a str),
}

/// How a policy audits one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditConfig {
    /// How much is logged.
    pub level: Level,
    /// The stages that are not logged.
    pub omitted: Vec<Stage>,
    /// Whether managed fields are left out of objects.
    pub omit_managed_fields: bool,
}

impl Policy {
    /// Reads a policy file.
    pub fn load(file: &Path) -> Result<Self, PolicyError> {
        let read = |source| PolicyError::Read { file: file.to_owned(), source };
        Self::parse(&kubus_manifest::read_text(file, SMALL_FILE_LIMIT_BYTES).map_err(read)?)
            .map_err(|reason| PolicyError::Syntax { file: file.to_owned(), reason })
    }

    /// Parses and validates a policy.
    pub fn parse(text: &str) -> Result<Self, String> {
        let policy: Self = kubus_manifest::from_str(text).map_err(|error| error.to_string())?;
        if (policy.api_version.as_str(), policy.kind.as_str()) != (API_VERSION, KIND) {
            return Err(format!("apiVersion must be {API_VERSION} and kind {KIND}"));
        }
        for (i, rule) in policy.rules.iter().enumerate() {
            let of_resources = !rule.resources.is_empty() || !rule.namespaces.is_empty();
            if of_resources && !rule.non_resource_urls.is_empty() {
                return Err(format!(
                    "rules[{i}].nonResourceURLs: rules cannot apply to both regular resources and non-resource URLs"
                ));
            }
            let star = |url: &&String| url.trim_end_matches('*').contains('*') || !url.starts_with(['/', '*']);
            if let Some(url) = rule.non_resource_urls.iter().find(star) {
                return Err(format!(
                    "rules[{i}].nonResourceURLs: {url:?} must begin with a \"/\", and \"*\" is only allowed at its end"
                ));
            }
        }
        Ok(policy)
    }

    /// Evaluates the policy for a request. `user` is the user before impersonation; `None` if authentication failed.
    pub fn evaluate(&self, user: Option<&UserInfo>, verb: &str, target: Target<'_>) -> AuditConfig {
        let Some(rule) = self.rules.iter().find(|rule| rule.matches(user, verb, target)) else {
            return AuditConfig { level: Level::None, omitted: Vec::new(), omit_managed_fields: false };
        };
        AuditConfig {
            level: rule.level,
            omitted: self.omit_stages.iter().chain(&rule.omit_stages).copied().collect(),
            omit_managed_fields: rule.omit_managed_fields.unwrap_or(self.omit_managed_fields),
        }
    }
}

fn names(wanted: &[String], text: &str) -> bool {
    wanted.is_empty() || wanted.iter().any(|wanted| wanted == text)
}

impl Rule {
    fn matches(&self, user: Option<&UserInfo>, verb: &str, target: Target<'_>) -> bool {
        let is_user = |user: &UserInfo| {
            let in_one = self.user_groups.iter().any(|group| in_group(user, group));
            names(&self.users, &user.name) && (self.user_groups.is_empty() || in_one)
        };
        let matches_all_users = self.users.is_empty() && self.user_groups.is_empty();
        if !names(&self.verbs, verb) || !user.map_or(matches_all_users, is_user) {
            return false;
        }
        let of_resources = !self.resources.is_empty() || !self.namespaces.is_empty();
        match target {
            Target::Resource(wanted) if of_resources => {
                let named = self.resources.is_empty() || self.resources.iter().any(|group| group.matches(wanted));
                named && names(&self.namespaces, wanted.namespace)
            }
            Target::Resource(_) => self.non_resource_urls.is_empty(),
            Target::Path(_) if of_resources => false,
            Target::Path(path) => {
                let fits = |url: &String| match url.strip_suffix('*') {
                    Some(prefix) => path.starts_with(prefix),
                    None => path == url,
                };
                self.non_resource_urls.is_empty() || self.non_resource_urls.iter().any(fits)
            }
        }
    }
}

impl GroupResources {
    fn matches(&self, wanted: &Attributes<'_>) -> bool {
        if self.group != wanted.group {
            return false;
        }
        let fits = |pattern: &String| match pattern.split_once('/') {
            None => pattern == "*" || (pattern == wanted.resource && wanted.subresource.is_empty()),
            Some(("*", subresource)) => !subresource.is_empty() && subresource == wanted.subresource,
            Some((resource, "*")) => resource == wanted.resource,
            Some((resource, subresource)) => resource == wanted.resource && subresource == wanted.subresource,
        };
        self.resources.is_empty() || (self.resources.iter().any(fits) && names(&self.resource_names, wanted.name))
    }
}

#[cfg(test)]
mod tests;
