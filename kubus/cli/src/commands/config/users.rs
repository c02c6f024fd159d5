//! `kubus config set-credentials`.

use super::entry;
use crate::error::Result;
use crate::fail;
use crate::grammar::GlobalArgs;
use crate::kubeconfig::{Kubeconfig, Section};
use clap::Args;
use serde_json::{Value, json};
use std::path::PathBuf;

/// Create or update a user entry in the kubeconfig; --token sets its bearer token
#[derive(Args, Clone, Debug)]
pub(super) struct SetCredentialsArgs {
    /// Name of the user entry
    name: String,
    /// Path of the client certificate file
    #[arg(long, value_name = "PATH")]
    client_certificate: Option<PathBuf>,
    /// Path of the client key file
    #[arg(long, value_name = "PATH")]
    client_key: Option<PathBuf>,
    /// Embed the certificate and key in the kubeconfig instead of storing their paths
    #[arg(long)]
    embed_certs: bool,
    /// User name for basic authentication
    #[arg(long, value_name = "NAME")]
    username: Option<String>,
    /// Password for basic authentication
    #[arg(long, value_name = "PASSWORD")]
    password: Option<String>,
    #[command(flatten)]
    exec: PluginArgs,
}

/// The flags of a credential plugin.
#[derive(Args, Clone, Debug, Default, PartialEq)]
struct PluginArgs {
    /// Command of the credential plugin; a new command drops the old arguments
    #[arg(long, value_name = "COMMAND")]
    exec_command: Option<String>,
    /// API version of the plugin, e.g. client.authentication.k8s.io/v1
    #[arg(long, value_name = "VERSION")]
    exec_api_version: Option<String>,
    /// Argument of the plugin; may be repeated
    #[arg(long, value_name = "ARGUMENT", value_delimiter = ',', allow_hyphen_values = true)]
    exec_arg: Vec<String>,
    /// Environment variable of the plugin, or KEY- to remove one; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    exec_env: Vec<String>,
    /// Whether the plugin may use the terminal
    #[arg(long, value_name = "MODE", value_parser = ["Never", "IfAvailable", "Always"])]
    exec_interactive_mode: Option<String>,
    /// Pass the cluster entry to the plugin
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    exec_provide_cluster_info: Option<bool>,
}

impl PluginArgs {
    /// Applies the flags to a user's `exec` field.
    fn apply(&self, old: Option<Value>) -> Result<Value> {
        let empty = || json!({"command": "", "args": null, "env": null, "provideClusterInfo": false});
        let mut exec = old.filter(Value::is_object).unwrap_or_else(empty);
        if let Some(command) = &self.exec_command {
            // A path must be valid from any working directory.
            let path = command.contains('/').then(|| std::path::absolute(command)).transpose()?;
            exec["command"] = json!(path.map_or_else(|| command.clone(), |path| path.display().to_string()));
            exec["args"] = Value::Null;
        }
        for (key, value) in [
            ("apiVersion", json!(self.exec_api_version)),
            ("args", json!(Some(&self.exec_arg).filter(|arguments| !arguments.is_empty()))),
            ("interactiveMode", json!(self.exec_interactive_mode)),
            ("provideClusterInfo", json!(self.exec_provide_cluster_info)),
        ] {
            if !value.is_null() {
                exec[key] = value;
            }
        }
        for pair in &self.exec_env {
            let (name, value) = match (pair.split_once('='), pair.strip_suffix('-')) {
                (Some((name, value)), _) => (name, Some(value)),
                (None, Some(name)) => (name, None),
                (None, None) => fail!("invalid --exec-env {pair:?}: it must be KEY=VALUE or KEY-"),
            };
            let mut variables = exec["env"].as_array().cloned().unwrap_or_default();
            variables.retain(|variable| variable["name"] != name);
            variables.extend(value.map(|value| json!({"name": name, "value": value})));
            exec["env"] = json!(Some(variables).filter(|variables| !variables.is_empty()));
        }
        Ok(exec)
    }
}

/// Updates a user entry and returns the message to print.
pub(super) fn set(args: &SetCredentialsArgs, global: &GlobalArgs, config: &mut Kubeconfig) -> Result<String> {
    let name = &args.name;
    let is_given = |text: &Option<String>| text.as_ref().is_some_and(|text| !text.is_empty());
    let has_token = is_given(&global.token);
    let has_password = is_given(&args.username) || is_given(&args.password);
    let files = [("client-certificate", &args.client_certificate), ("client-key", &args.client_key)];
    for (is_wrong, text) in [
        (name.is_empty(), "you must specify a non-empty user name"),
        (
            has_token && has_password,
            "you cannot specify more than one authentication method at the same time: --token, --username/--password",
        ),
        (
            args.embed_certs && files.iter().all(|(_, path)| path.is_none()),
            "you must specify a --client-certificate or --client-key to embed",
        ),
    ] {
        if is_wrong {
            fail!("{text}");
        }
    }
    let mut fields = entry::read(config, Section::Users, name);
    for (key, path) in files {
        if let Some(path) = path {
            entry::put_file(&mut fields, key, path, args.embed_certs)?;
        }
    }
    // A new authentication method replaces the previous one.
    if has_token {
        fields.remove("username");
        fields.remove("password");
    } else if has_password {
        fields.remove("token");
    }
    for (key, text) in [("token", &global.token), ("username", &args.username), ("password", &args.password)] {
        entry::put_text(&mut fields, key, text.as_deref());
    }
    if args.exec != PluginArgs::default() {
        let exec = args.exec.apply(fields.remove("exec"))?;
        fields.insert("exec".to_owned(), exec);
    }
    entry::write(config, Section::Users, name, fields);
    Ok(format!("User {name:?} set."))
}
