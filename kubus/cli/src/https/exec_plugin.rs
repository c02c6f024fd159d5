//! Runs an exec credential plugin.
//! <https://kubernetes.io/docs/reference/access-authn-authz/authentication/#client-go-credential-plugins>

use crate::connection::{Cluster, Exec};
use crate::error::{CliError, Result, go_error_text};
use crate::fail;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};
use std::io::IsTerminal;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncReadExt;

const V1: &str = "client.authentication.k8s.io/v1";
const V1BETA1: &str = "client.authentication.k8s.io/v1beta1";
/// Maximum size of a plugin's output.
const OUTPUT_LIMIT_BYTES: u64 = 1 << 20;
/// Timeout of a plugin without the terminal. It leaves time for a login in the browser.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The credential that a plugin returned.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Issued {
    pub token: String,
    pub client_certificate_data: String,
    pub client_key_data: String,
    pub expiration_timestamp: Option<Timestamp>,
}

/// Runs the plugin. With the terminal it has no timeout, because it may wait for the user to log in.
pub(super) async fn run(exec: &Exec, cluster: &Cluster) -> Result<Issued> {
    let issued = async {
        let is_interactive = is_interactive(exec, std::io::stdin().is_terminal())?;
        let timeout = if is_interactive { Duration::MAX } else { TIMEOUT };
        let Ok(output) = tokio::time::timeout(timeout, output(exec, cluster, is_interactive)).await else {
            fail!("exec: executable {} timed out after {} s", exec.command, TIMEOUT.as_secs());
        };
        read_output(exec, &output?)
    };
    issued.await.map_err(|error| match error {
        CliError::Message(text) => {
            CliError::Connection(format!("Unable to connect to the server: getting credentials: {text}"))
        }
        other => other,
    })
}

/// Whether the plugin gets the terminal. Piped input belongs to the command and is never passed on.
fn is_interactive(exec: &Exec, is_terminal: bool) -> Result<bool> {
    match (exec.api_version.as_str(), exec.interactive_mode.as_str()) {
        (V1 | V1BETA1, "Never") => Ok(false),
        (V1 | V1BETA1, "IfAvailable") | (V1BETA1, "") => Ok(is_terminal),
        (V1 | V1BETA1, "Always") if is_terminal => Ok(true),
        (V1 | V1BETA1, "Always") => {
            fail!("exec plugin cannot support interactive mode: standard input is not a terminal")
        }
        (V1 | V1BETA1, _) => fail!("exec plugin: interactiveMode must be Never, IfAvailable or Always"),
        (other, _) => fail!("exec plugin: invalid apiVersion {other:?}; use {V1}"),
    }
}

async fn output(exec: &Exec, cluster: &Cluster, is_interactive: bool) -> Result<Vec<u8>> {
    let mut info =
        json!({"kind": "ExecCredential", "apiVersion": exec.api_version, "spec": {"interactive": is_interactive}});
    if exec.provide_cluster_info {
        info["spec"]["cluster"] = cluster.to_entry();
        info["spec"]["cluster"]["config"] = cluster.exec_extension.clone();
    }
    let name = &exec.command;
    let spawned = tokio::process::Command::new(name)
        .args(exec.args.iter().flatten())
        .envs(exec.env.iter().flatten().map(|variable| (&variable.name, &variable.value)))
        .env("KUBERNETES_EXEC_INFO", info.to_string())
        .stdin(if is_interactive { Stdio::inherit() } else { Stdio::null() })
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn();
    let mut child = match spawned {
        Ok(child) => child,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            fail!("{}", format!("exec: executable {name} not found\n\n{}", exec.install_hint).trim_end())
        }
        Err(error) => fail!("exec: cannot run {name}: {}", go_error_text(&error)),
    };
    let mut output = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        stdout.take(OUTPUT_LIMIT_BYTES + 1).read_to_end(&mut output).await?;
    }
    if output.len() as u64 > OUTPUT_LIMIT_BYTES {
        fail!("exec: executable {name} printed more than {OUTPUT_LIMIT_BYTES} bytes");
    }
    match child.wait().await?.code() {
        Some(0) => Ok(output),
        Some(code) => fail!("exec: executable {name} failed with exit code {code}"),
        None => fail!("exec: executable {name} was killed by a signal"),
    }
}

/// Reads an ExecCredential. Errors never quote it, because it holds secrets.
fn read_output(exec: &Exec, output: &[u8]) -> Result<Issued> {
    let as_yaml = || kubus_formats::yaml::parse_documents(std::str::from_utf8(output).ok()?).ok()?.pop();
    let credential: Value = serde_json::from_slice(output).ok().or_else(as_yaml).unwrap_or_default();
    if credential["kind"] != "ExecCredential" {
        fail!("decoding stdout: {} did not print an ExecCredential", exec.command);
    }
    if credential["apiVersion"] != exec.api_version.as_str() {
        let (wanted, found) = (&exec.api_version, credential["apiVersion"].as_str().unwrap_or_default());
        fail!("exec plugin is configured to use API version {wanted}, plugin returned version {found}");
    }
    let Ok(issued) = Issued::deserialize(&credential["status"]) else {
        fail!("exec plugin didn't return a valid status field")
    };
    if issued.client_certificate_data.is_empty() != issued.client_key_data.is_empty() {
        fail!("exec plugin returned only certificate or key, not both");
    }
    if issued.token.is_empty() && issued.client_certificate_data.is_empty() {
        fail!("exec plugin didn't return a token or cert/key pair");
    }
    Ok(issued)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_credential_of_the_configured_version_is_used() {
        let exec = Exec { api_version: V1.to_owned(), ..Exec::default() };
        let read = |version: &str, status: Value| {
            let output = json!({"kind": "ExecCredential", "apiVersion": version, "status": status}).to_string();
            read_output(&exec, output.as_bytes()).map_err(|error| error.to_string())
        };
        let issued = read(V1, json!({"token": "secret", "expirationTimestamp": "2030-01-01T00:00:00Z"})).expect("ok");
        assert_eq!((issued.token.as_str(), issued.expiration_timestamp.is_some()), ("secret", true));
        for (version, status, expected) in [
            (V1BETA1, json!({"token": "secret"}), "plugin returned version"),
            (V1, Value::Null, "a valid status field"),
            (V1, json!("secret"), "a valid status field"),
            (V1, json!({}), "a token or cert/key pair"),
            (V1, json!({"clientKeyData": "secret"}), "not both"),
        ] {
            let error = read(version, status).expect_err(expected);
            assert!(error.contains(expected) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn a_plugin_gets_only_a_terminal_as_input() {
        for (version, mode, is_terminal, expected) in [
            (V1, "IfAvailable", true, Some(true)),
            (V1, "IfAvailable", false, Some(false)),
            (V1, "Never", true, Some(false)),
            (V1, "Always", false, None),
            (V1, "", true, None),
            (V1BETA1, "", true, Some(true)),
            ("v1alpha1", "Never", true, None),
        ] {
            let exec = Exec { api_version: version.to_owned(), interactive_mode: mode.to_owned(), ..Exec::default() };
            assert_eq!(is_interactive(&exec, is_terminal).ok(), expected, "{version} {mode} {is_terminal}");
        }
    }
}
