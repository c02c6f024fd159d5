//! `kubus create secret tls|docker-registry`: Secrets with a fixed set of keys.

use super::map::with_hash;
use crate::error::{CliError, Result, go_error_text};
use crate::fail;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use kubus_manifest::SMALL_FILE_LIMIT_BYTES;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Flags of `create secret tls`.
#[derive(Args, Clone, Debug)]
pub(super) struct TlsArgs {
    /// Name of the Secret
    name: String,
    /// Path of the PEM certificate file
    #[arg(long, value_name = "PATH")]
    cert: Option<PathBuf>,
    /// Path of the PEM private key file
    #[arg(long, value_name = "PATH")]
    key: Option<PathBuf>,
    /// Append a hash of the content to the name
    #[arg(long)]
    append_hash: bool,
}

/// Flags of `create secret docker-registry`.
#[derive(Args, Clone, Debug)]
pub(super) struct RegistryArgs {
    /// Name of the Secret
    name: String,
    /// Address of the registry
    #[arg(long, value_name = "ADDRESS", default_value = "https://index.docker.io/v1/")]
    docker_server: String,
    /// Registry user name
    #[arg(long, value_name = "NAME")]
    docker_username: Option<String>,
    /// Registry password
    #[arg(long, value_name = "PASSWORD")]
    docker_password: Option<String>,
    /// Email address of the registry account
    #[arg(long, value_name = "ADDRESS")]
    docker_email: Option<String>,
    /// Docker config.json to use instead of a user name and password
    #[arg(long, value_name = "[.dockerconfigjson=]PATH")]
    from_file: Option<String>,
    /// Append a hash of the content to the name
    #[arg(long)]
    append_hash: bool,
}

/// `kubus create secret tls`.
pub(super) fn tls(args: &TlsArgs) -> Result<Value> {
    let (Some(cert), Some(key)) = (&args.cert, &args.key) else { fail!("key and cert must be specified") };
    let (cert, key) = (read(cert)?, read(key)?);
    Ok(object(&args.name, "kubernetes.io/tls", json!({"tls.crt": cert, "tls.key": key}), args.append_hash))
}

/// `kubus create secret docker-registry`.
pub(super) fn registry(args: &RegistryArgs) -> Result<Value> {
    let content = match (&args.from_file, &args.docker_username, &args.docker_password) {
        (Some(source), None, None) => read(Path::new(source.strip_prefix(".dockerconfigjson=").unwrap_or(source)))?,
        (None, Some(name), Some(password)) => {
            let auth = STANDARD.encode(format!("{name}:{password}"));
            let email = args.docker_email.as_deref().unwrap_or_default();
            let fields = [("username", name.as_str()), ("password", password), ("email", email), ("auth", &auth)];
            let fields = fields.iter().filter(|(_, value)| !value.is_empty());
            // Use Docker's field order, so that the Secret is byte-identical to kubectl's.
            let fields: Vec<String> = fields.map(|(key, value)| format!("{key:?}:{}", json!(value))).collect();
            STANDARD.encode(format!("{{\"auths\":{{{}:{{{}}}}}}}", json!(args.docker_server), fields.join(",")))
        }
        _ => fail!(
            "either --from-file or the combination of --docker-username, --docker-password and --docker-server is \
             required"
        ),
    };
    let data = json!({".dockerconfigjson": content});
    Ok(object(&args.name, "kubernetes.io/dockerconfigjson", data, args.append_hash))
}

fn read(path: &Path) -> Result<String> {
    let bytes = kubus_manifest::read_bytes(path, SMALL_FILE_LIMIT_BYTES);
    bytes.map(|bytes| STANDARD.encode(bytes)).map_err(|error| {
        CliError::message(format!("Cannot read file {0}, open {0}: {1}", path.display(), go_error_text(&error)))
    })
}

fn object(name: &str, secret_type: &str, data: Value, append_hash: bool) -> Value {
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "type": secret_type, "data": data,
    });
    if append_hash { with_hash(secret) } else { secret }
}
