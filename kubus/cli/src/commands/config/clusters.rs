//! `kubus config set-cluster`.

use super::entry;
use crate::error::Result;
use crate::fail;
use crate::grammar::GlobalArgs;
use crate::kubeconfig::{Kubeconfig, Section};
use clap::Args;
use serde_json::json;
use std::path::PathBuf;

/// Create or update a cluster entry in the kubeconfig; --server sets its URL
#[derive(Args, Clone, Debug)]
pub(super) struct SetClusterArgs {
    /// Name of the cluster entry
    name: String,
    /// Path of the CA certificate file
    #[arg(long, value_name = "PATH")]
    certificate_authority: Option<PathBuf>,
    /// Embed the CA certificate in the kubeconfig instead of storing its path
    #[arg(long)]
    embed_certs: bool,
    /// Skip verification of the server's certificate (insecure)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    insecure_skip_tls_verify: Option<bool>,
    /// URL of the proxy to connect through
    #[arg(long, value_name = "URL")]
    proxy_url: Option<String>,
    /// Server name to verify the certificate against
    #[arg(long, value_name = "NAME")]
    tls_server_name: Option<String>,
}

/// Updates a cluster entry and returns the message to print.
pub(super) fn set(args: &SetClusterArgs, global: &GlobalArgs, config: &mut Kubeconfig) -> Result<String> {
    let (name, authority) = (&args.name, &args.certificate_authority);
    for (is_wrong, text) in [
        (name.is_empty(), "you must specify a non-empty cluster name"),
        (
            args.insecure_skip_tls_verify == Some(true) && authority.is_some(),
            "you cannot specify a certificate authority and insecure mode at the same time",
        ),
        (args.embed_certs && authority.is_none(), "you must specify a --certificate-authority to embed"),
    ] {
        if is_wrong {
            fail!("{text}");
        }
    }
    let mut fields = entry::read(config, Section::Clusters, name);
    if let Some(address) = address(global) {
        fields.insert("server".to_owned(), json!(address));
        // The old server name does not apply to the new address.
        fields.remove("tls-server-name");
    }
    entry::put_text(&mut fields, "tls-server-name", args.tls_server_name.as_deref());
    entry::put_text(&mut fields, "proxy-url", args.proxy_url.as_deref());
    if args.insecure_skip_tls_verify.is_some() || authority.is_some() {
        fields.remove("insecure-skip-tls-verify");
    }
    if args.insecure_skip_tls_verify == Some(true) {
        fields.insert("insecure-skip-tls-verify".to_owned(), json!(true));
        fields.remove("certificate-authority");
        fields.remove("certificate-authority-data");
    }
    if let Some(path) = authority {
        entry::put_file(&mut fields, "certificate-authority", path, args.embed_certs)?;
    }
    entry::write(config, Section::Clusters, name, fields);
    Ok(format!("Cluster {name:?} set."))
}

/// The value of `--server`, unless it came from KUBUS_SERVER: that names NATS servers, which kubeconfig clients cannot
/// use.
fn address(global: &GlobalArgs) -> Option<String> {
    let address = global.server.join(",");
    let is_of_bus = std::env::var("KUBUS_SERVER").is_ok_and(|bus| bus == address);
    (!global.server.is_empty() && !is_of_bus).then_some(address)
}
