//! The direction of dependencies between the workspace's crates. `docs/internals/architecture.md` explains the layers.

use crate::build::root;
use crate::features::Library;
use anyhow::{Context, ensure};
use serde_json::Value;
use std::path::PathBuf;
use std::process::Command;

/// Every crate with the workspace crates that it may depend on, without their `kubus-` prefix. A crate may name only
/// crates above it.
const ALLOWED: &[(&str, &[&str])] = &[
    ("proto", &[]),
    ("manifest", &[]),
    ("api", &["proto", "manifest"]),
    ("testbed", &[]),
    ("http", &[]),
    ("os", &[]),
    ("volumes", &["proto", "os"]),
    ("client", &["proto", "os"]),
    ("formats", &["proto", "os", "manifest", "client"]),
    ("telemetry", &["proto", "client"]),
    ("gateway-api", &["proto", "client"]),
    ("acme-types", &["proto", "api"]),
    ("acme", &["proto", "api", "client", "gateway-api", "acme-types"]),
    ("problems-types", &["proto", "api"]),
    ("schema", &["proto"]),
    ("validation", &["proto", "schema"]),
    ("openapi", &["proto", "schema", "validation"]),
    ("storage", &["proto", "manifest", "client"]),
    (
        "apiserver",
        &[
            "proto",
            "api",
            "manifest",
            "client",
            "telemetry",
            "schema",
            "validation",
            "openapi",
            "storage",
            "problems-types",
        ],
    ),
    ("scheduler", &["proto", "manifest", "client"]),
    // It runs the scheduler's own filters.
    ("why", &["proto", "api", "acme-types", "client", "telemetry", "scheduler"]),
    ("problems", &["proto", "api", "client", "telemetry", "why", "problems-types"]),
    ("controllers", &["proto", "api", "client", "acme-types", "acme", "problems"]),
    ("images", &["manifest", "client", "http"]),
    ("runtime", &["proto", "os"]),
    ("archive", &["proto", "telemetry"]),
    ("export", &["proto", "manifest", "client", "telemetry", "archive", "http"]),
    (
        "nodeagent",
        &[
            "proto",
            "api",
            "os",
            "volumes",
            "manifest",
            "client",
            "telemetry",
            "http",
            "runtime",
            "images",
            "archive",
            "export",
        ],
    ),
    ("gateway", &["proto", "manifest", "client", "formats", "http", "why", "problems-types"]),
    ("ingress", &["proto", "api", "acme-types", "client", "http", "gateway-api", "telemetry", "archive"]),
    // It starts the components as processes, and links none of them.
    ("host", &["proto", "api", "acme-types", "problems-types", "os", "volumes", "manifest", "client", "formats"]),
    ("backup", &["proto", "api", "os", "manifest", "client", "formats", "host"]),
    ("guard", &["proto", "api", "client", "telemetry", "why"]),
    ("federation", &["proto", "api", "manifest", "client", "formats", "host", "why"]),
    // `kubus proxy` runs the gateway's own code.
    (
        "cli",
        &[
            "proto",
            "api",
            "os",
            "manifest",
            "client",
            "formats",
            "telemetry",
            "http",
            "gateway",
            "why",
            "problems-types",
            "images",
            "host",
            "backup",
            "guard",
            "federation",
            "validation",
        ],
    ),
    ("kubus", &["apiserver", "scheduler", "controllers", "nodeagent", "gateway", "ingress", "cli"]),
    // The cluster tests link no component, so an edit in one does not recompile them.
    ("tests", &["proto", "client", "testbed"]),
    ("xtask", &["testbed"]),
];
/// Test crates, which may depend on anything.
const UNRESTRICTED: [&str; 5] = ["features", "simulation", "contracts", "fuzz", "bench"];
/// Crates that do no I/O, and the libraries that would let them.
const PURE: [&str; 6] = ["proto", "api", "manifest", "schema", "validation", "openapi"];
const IO_LIBRARIES: [&str; 5] = ["tokio", "async-nats", "sled", "hyper", "nix"];

/// A member of the workspace.
pub struct Package {
    /// Its name without the `kubus-` prefix.
    pub name: String,
    /// Its name for cargo.
    pub full_name: String,
    /// The libraries that it or its tests use.
    pub libraries: Vec<Library>,
    /// The directory of its manifest.
    pub directory: PathBuf,
    /// The workspace crates and libraries that it depends on, except for its tests.
    pub dependencies: Vec<String>,
    /// The workspace crates that only its tests depend on.
    pub test_dependencies: Vec<String>,
}

/// Asks cargo for the members of the workspace.
pub fn packages() -> anyhow::Result<Vec<Package>> {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    let output = cargo.args(["metadata", "--no-deps", "--format-version=1"]).current_dir(root()).output();
    let output = output.context("cannot run cargo metadata")?;
    ensure!(output.status.success(), "cargo metadata failed: {}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout)?;
    Ok(metadata["packages"].as_array().into_iter().flatten().map(Package::parse).collect())
}

impl Package {
    /// Reads a package of `cargo metadata`.
    pub fn parse(package: &Value) -> Self {
        let name = |of: &Value| of["name"].as_str().unwrap_or_default().to_owned();
        let all = || package["dependencies"].as_array().into_iter().flatten();
        let manifest = PathBuf::from(package["manifest_path"].as_str().unwrap_or_default());
        Self {
            name: name(package).trim_start_matches("kubus-").to_owned(),
            full_name: name(package),
            libraries: all().filter_map(Library::parse).collect(),
            directory: manifest.parent().map(PathBuf::from).unwrap_or_default(),
            dependencies: all().filter(|dependency| dependency["kind"] != "dev").map(name).collect(),
            test_dependencies: all().filter(|dependency| dependency["kind"] == "dev").map(name).collect(),
        }
    }

    /// The dependencies that point the wrong way.
    pub fn violations(&self) -> Vec<String> {
        let name = self.name.as_str();
        let Some((_, allowed)) = ALLOWED.iter().find(|(own, _)| *own == name) else {
            let unknown = format!("crate {name} has no layer; add it to xtask/src/layers.rs");
            return if UNRESTRICTED.contains(&name) { Vec::new() } else { vec![unknown] };
        };
        let is_forbidden = |dependency: &&String| match dependency.strip_prefix("kubus-") {
            Some(member) => !allowed.contains(&member),
            None => PURE.contains(&name) && IO_LIBRARIES.contains(&dependency.as_str()),
        };
        let in_tests = self.test_dependencies.iter().filter(|own| own.starts_with("kubus-") && *own != "kubus-testbed");
        let forbidden = self.dependencies.iter().chain(in_tests).filter(is_forbidden);
        forbidden
            .map(|dependency| format!("crate {name} must not depend on {dependency}; see xtask/src/layers.rs"))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_layers_have_no_cycle() {
        for (position, (name, allowed)) in ALLOWED.iter().enumerate() {
            let is_above = |dependency: &&str| ALLOWED[..position].iter().any(|(above, _)| above == dependency);
            assert!(allowed.iter().all(is_above), "{name}");
        }
    }

    #[test]
    fn a_dependency_in_the_wrong_direction_is_found() {
        for (package, dependency, kind, is_allowed) in [
            ("kubus-validation", "kubus-schema", None, true),
            ("kubus-validation", "kubus-storage", None, false),
            ("kubus-validation", "tokio", None, false),
            ("kubus-storage", "tokio", None, true),
            ("kubus-ingress", "kubus-gateway", None, false),
            ("kubus-apiserver", "kubus-scheduler", Some("dev"), false),
            ("kubus-apiserver", "kubus-testbed", Some("dev"), true),
            ("kubus-apiserver", "kubus-testbed", None, false),
            ("kubus-simulation", "kubus-scheduler", None, true),
            ("kubus-new", "kubus-proto", None, false),
        ] {
            let parsed =
                Package::parse(&json!({"name": package, "dependencies": [{"name": dependency, "kind": kind}]}));
            assert_eq!(parsed.violations().is_empty(), is_allowed, "{package} on {dependency}");
        }
    }
}
