//! Checks that `tests/features` enables every library feature that the workspace enables.
//!
//! Cargo chooses features from the selected packages. Selecting that crate beside another therefore gives the features
//! of the whole workspace, and no library is compiled a second time.

use crate::layers::Package;
use serde_json::Value;

/// The crate's name for cargo.
pub const CRATE: &str = "kubus-features";

/// A dependency from outside the workspace.
pub struct Library {
    name: String,
    requirement: String,
    /// Includes `default` if that is enabled.
    features: Vec<String>,
}

impl Library {
    /// Reads a dependency of `cargo metadata`. A workspace crate is no library.
    pub fn parse(dependency: &Value) -> Option<Self> {
        let named = dependency["features"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let default = (dependency["uses_default_features"] == true).then_some("default");
        dependency["path"].is_null().then_some(Self {
            name: dependency["name"].as_str()?.to_owned(),
            requirement: dependency["req"].as_str()?.to_owned(),
            features: named.chain(default).map(str::to_owned).collect(),
        })
    }

    fn covers(&self, other: &Self) -> bool {
        (&self.name, &self.requirement) == (&other.name, &other.requirement)
            && other.features.iter().all(|feature| self.features.contains(feature))
    }
}

/// The libraries of other crates that [`CRATE`] lacks, or has with fewer features.
pub fn uncovered(packages: &[Package]) -> Vec<String> {
    let enabled = || packages.iter().filter(|package| package.full_name == CRATE).flat_map(|own| &own.libraries);
    let mut findings = Vec::new();
    for package in packages {
        let missing = package.libraries.iter().filter(|used| !enabled().any(|library| library.covers(used)));
        findings.extend(missing.map(|Library { name, features, .. }| {
            format!("crate {} uses {name} with {features:?}; add that to tests/features/Cargo.toml", package.name)
        }));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_missing_library_or_feature_is_found() {
        let package =
            |name: &str, dependency: Value| Package::parse(&json!({"name": name, "dependencies": [dependency]}));
        for (used, is_covered) in [
            (json!({"name": "nix", "req": "^1", "features": ["fs"]}), true),
            (json!({"name": "kubus-proto", "req": "*", "path": "proto"}), true),
            (json!({"name": "nix", "req": "^1", "features": ["mount"]}), false),
            (json!({"name": "nix", "req": "^1", "uses_default_features": true}), false),
            (json!({"name": "nix", "req": "^2"}), false),
            (json!({"name": "tar", "req": "^1"}), false),
        ] {
            let features = package(CRATE, json!({"name": "nix", "req": "^1", "features": ["fs", "net"]}));
            assert_eq!(uncovered(&[features, package("kubus-cli", used.clone())]).is_empty(), is_covered, "{used}");
        }
    }
}
