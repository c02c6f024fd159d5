//! Reads scheduling profiles from a KubeSchedulerConfiguration:
//! <https://kubernetes.io/docs/reference/scheduling/config/>.

use crate::plugins::TABLE;
use crate::pod::SCHEDULER_NAME;
use crate::profile::Profile;
use kubus_manifest::SMALL_FILE_LIMIT_BYTES;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;

/// The only supported version.
const API_VERSION: &str = "kubescheduler.config.k8s.io/v1";
/// The wildcard for all plugins.
const EVERY: &str = "*";

/// The configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigurationError {
    /// It cannot be read.
    #[error("cannot read {path}: {error}")]
    Unreadable {
        /// The file.
        path: String,
        /// The cause.
        error: std::io::Error,
    },
    /// It cannot be parsed.
    #[error("scheduler configuration: {0}")]
    Malformed(String),
    /// A field has an invalid value.
    #[error("scheduler configuration: {field}: {why}")]
    Wrong {
        /// Its path.
        field: String,
        /// What is wrong, and which values are allowed.
        why: String,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct File {
    api_version: String,
    kind: String,
    #[serde(default)]
    profiles: Vec<ProfileEntry>,
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ProfileEntry {
    scheduler_name: Option<String>,
    #[serde(default)]
    plugins: BTreeMap<String, PluginLists>,
    #[serde(default)]
    plugin_config: Vec<PluginArguments>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PluginLists {
    #[serde(default)]
    enabled: Vec<PluginEntry>,
    #[serde(default)]
    disabled: Vec<PluginEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PluginEntry {
    name: String,
    weight: Option<i64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PluginArguments {
    name: String,
    args: Value,
}

/// Loads the profiles from a file, or returns the default profile without one.
pub fn load(path: Option<&Path>) -> Result<Vec<Profile>, ConfigurationError> {
    let Some(path) = path else { return Ok(vec![Profile::default()]) };
    let text = kubus_manifest::read_text(path, SMALL_FILE_LIMIT_BYTES)
        .map_err(|error| ConfigurationError::Unreadable { path: path.display().to_string(), error })?;
    parse(&text)
}

fn wrong(field: String, why: impl Into<String>) -> ConfigurationError {
    ConfigurationError::Wrong { field, why: why.into() }
}

/// Parses the profiles from YAML.
pub fn parse(text: &str) -> Result<Vec<Profile>, ConfigurationError> {
    let file: File =
        kubus_manifest::from_str(text).map_err(|error| ConfigurationError::Malformed(error.to_string()))?;
    for (field, value, expected) in
        [("apiVersion", &file.api_version, API_VERSION), ("kind", &file.kind, "KubeSchedulerConfiguration")]
    {
        if value != expected {
            return Err(wrong(field.to_owned(), format!("{value:?} is not supported, it must be {expected:?}")));
        }
    }
    if !file.rest.is_empty() {
        let fields: Vec<&str> = file.rest.keys().map(String::as_str).collect();
        tracing::warn!(fields = fields.join(", "), "ignoring unsupported fields of the scheduler configuration");
    }
    let mut profiles: Vec<Profile> = Vec::new();
    for (i, entry) in file.profiles.into_iter().enumerate() {
        let field = format!("profiles[{i}]");
        let profile = read(entry, &field)?;
        if profiles.iter().any(|other| other.name == profile.name) {
            return Err(wrong(format!("{field}.schedulerName"), format!("duplicate profile {:?}", profile.name)));
        }
        profiles.push(profile);
    }
    Ok(if profiles.is_empty() { vec![Profile::default()] } else { profiles })
}

fn read(entry: ProfileEntry, field: &str) -> Result<Profile, ConfigurationError> {
    let mut profile = Profile::named(entry.scheduler_name.as_deref().unwrap_or(SCHEDULER_NAME));
    // A specific extension point overrides `multiPoint`.
    let (all, one): (Vec<_>, Vec<_>) = entry.plugins.iter().partition(|(point, _)| *point == "multiPoint");
    for (point, lists) in all.into_iter().chain(one) {
        let (filters, scores) = match point.as_str() {
            "multiPoint" => (true, true),
            "filter" => (true, false),
            "score" => (false, true),
            _ => return Err(wrong(format!("{field}.plugins.{point}"), "must be multiPoint, filter or score")),
        };
        for (list, takes_part) in [(&lists.disabled, false), (&lists.enabled, true)] {
            for plugin in list {
                for position in positions(&plugin.name, &format!("{field}.plugins.{point}"))? {
                    if filters {
                        profile.set_filter(position, takes_part);
                    }
                    if scores {
                        profile.set_weight(position, if takes_part { plugin.weight } else { Some(0) });
                    }
                }
            }
        }
    }
    for PluginArguments { name, args } in entry.plugin_config {
        let field = format!("{field}.pluginConfig[{name}].args");
        let strategy = args["scoringStrategy"]["type"].as_str();
        profile.packs = match (name.as_str(), strategy) {
            ("NodeResourcesFit", Some("MostAllocated")) => true,
            ("NodeResourcesFit", Some("LeastAllocated")) => false,
            ("NodeResourcesFit", _) => {
                return Err(wrong(format!("{field}.scoringStrategy.type"), "must be LeastAllocated or MostAllocated"));
            }
            _ => return Err(wrong(field, "only NodeResourcesFit can be configured")),
        };
    }
    Ok(profile)
}

fn positions(name: &str, field: &str) -> Result<Vec<usize>, ConfigurationError> {
    if name == EVERY {
        return Ok((0..TABLE.len()).collect());
    }
    match TABLE.iter().position(|plugin| plugin.name == name) {
        Some(position) => Ok(vec![position]),
        None => {
            let names: Vec<&str> = TABLE.iter().map(|plugin| plugin.name).collect();
            Err(wrong(field.to_owned(), format!("unknown plugin {name:?}; supported plugins: {}", names.join(", "))))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n";

    fn position(name: &str) -> usize {
        positions(name, "").expect("plugin")[0]
    }

    #[test]
    fn profiles_differ_in_plugins_and_weights() {
        let text = "
leaderElection: {leaderElect: true}
profiles:
- schedulerName: default-scheduler
- schedulerName: packing
  plugins:
    score:
      disabled: [{name: '*'}]
      enabled: [{name: NodeResourcesFit, weight: 5}, {name: NodeAffinity}]
    filter:
      disabled: [{name: NodePorts}]
  pluginConfig:
  - name: NodeResourcesFit
    args: {scoringStrategy: {type: MostAllocated}}
";
        let profiles = parse(&format!("{HEAD}{text}")).expect("good");
        assert_eq!(profiles[0], Profile::default());
        let packing = &profiles[1];
        assert!(packing.packs && &*packing.name == "packing");
        for (plugin, filters, weight) in [
            ("NodeResourcesFit", true, 5),
            ("NodeAffinity", true, 2),
            ("TaintToleration", true, 0),
            ("NodePorts", false, 0),
        ] {
            let position = position(plugin);
            assert_eq!((packing.filters(position), packing.weight(position)), (filters, weight), "{plugin}");
        }
        assert_eq!(parse(HEAD).expect("good"), [Profile::default()]);
    }

    #[test]
    fn mistakes_are_named() {
        for (text, expected) in [
            (
                "profiles: [{schedulerName: a}, {schedulerName: a}]",
                "profiles[1].schedulerName: duplicate profile \"a\"",
            ),
            ("profiles: [{plugins: {bind: {}}}]", "profiles[0].plugins.bind: must be multiPoint, filter or score"),
            (
                "profiles: [{plugins: {score: {enabled: [{name: Nope}]}}}]",
                "unknown plugin \"Nope\"; supported plugins: ",
            ),
            ("profiles: [{pluginConfig: [{name: X, args: {}}]}]", "only NodeResourcesFit can be configured"),
            ("profiles: [{name: a}]", "unknown field"),
        ] {
            let error = parse(&format!("{HEAD}{text}")).expect_err(text).to_string();
            assert!(error.contains(expected), "{error}");
        }
        assert!(parse("apiVersion: v1\nkind: Pod").expect_err("no").to_string().contains("apiVersion"));
    }
}
