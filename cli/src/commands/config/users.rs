//! `kubus config set-credentials`.

use super::entry;
use crate::error::Result;
use crate::fail;
use crate::grammar::GlobalArgs;
use crate::kubeconfig::{Kubeconfig, Section};
use clap::Args;
use std::path::PathBuf;

/// Create or update a user entry in the kubeconfig; --token sets its bearer token. Only kubectl uses the other
/// credentials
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
    entry::write(config, Section::Users, name, fields);
    Ok(format!("User {name:?} set."))
}
