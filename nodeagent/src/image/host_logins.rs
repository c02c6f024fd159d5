//! The registry credentials of the host: those of `docker login`, and of Docker's credential helpers.

use super::login::{Login, Logins};
use super::reference::Reference;
use kubus_runtime::subprocess;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::Duration;

const HELPER_TIMEOUT: Duration = Duration::from_secs(20);
/// The key under which Docker stores the credentials of its default registry.
const DEFAULT_REGISTRY_KEY: &str = "https://index.docker.io/v1/";
/// The user name with which a helper returns an identity token.
const TOKEN_USER: &str = "<token>";

/// The credentials for an image, from `config.json` in `node_dir` and in Docker's configuration directory.
pub async fn of(node_dir: &Path, image: &Reference) -> Vec<Login> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let docker = variable("DOCKER_CONFIG").or_else(|| Some(std::env::home_dir()?.join(".docker")));
    let mut found = Vec::new();
    for directory in [node_dir.to_owned()].into_iter().chain(docker) {
        let Ok(bytes) = tokio::fs::read(directory.join("config.json")).await else { continue };
        let mut logins = Logins::default();
        logins.add_config(&bytes);
        // With a helper, the file lists the registry with an empty entry.
        found.extend(logins.of(image).into_iter().filter(|login| **login != Login::default()).cloned());
        found.extend(from_helper(&serde_json::from_slice(&bytes).unwrap_or_default(), &image.registry).await);
    }
    found
}

async fn from_helper(config: &Value, registry: &str) -> Option<Login> {
    let key = if registry == "docker.io" { DEFAULT_REGISTRY_KEY } else { registry };
    let helper = config["credHelpers"][key].as_str().or(config["credsStore"].as_str())?;
    let mut command = tokio::process::Command::new(format!("docker-credential-{helper}"));
    let output = subprocess::run_with_input(command.arg("get"), key.as_bytes(), HELPER_TIMEOUT).await;
    let output =
        output.inspect_err(|error| tracing::info!(registry, %error, "the credential helper returned no credentials"));
    let response: Value = serde_json::from_slice(&output.ok()?).ok()?;
    let (username, secret) = (response["Username"].as_str()?.to_owned(), response["Secret"].as_str()?.to_owned());
    Some(match username.as_str() {
        TOKEN_USER => Login { identity_token: Some(secret), ..Login::default() },
        _ => Login { username, password: secret, identity_token: None },
    })
}
