//! `kubus create kubeconfig USER`: issues a client certificate through a CertificateSigningRequest, and binds a role.
//!
//! The binding names a group that only this certificate has, instead of the user. So the role expires with the
//! certificate, no other kubeconfig of the user gains it, and deleting the binding revokes it.

use super::confinement::confine;
use crate::connection::{Client, Cluster};
use crate::context::{Context, Query, Target};
use crate::error::{CliError, Result};
use crate::fail;
use crate::watching::wait_until;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use kubus_api::KUBECONFIG_GROUP_PREFIX;
use kubus_formats::yaml::to_yaml;
use kubus_os::files::write_private;
use kubus_proto::kinds::{certificate_signing_request, cluster_role, cluster_role_binding, role, role_binding};
use kubus_proto::time_span::TimeSpan;
use kubus_proto::{KUBECONFIG_LABEL, KindRow};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use serde_json::{Value, json};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

/// The lifetimes that the signer issues, in seconds.
const LIFETIMES_S: RangeInclusive<u64> = 600..=365 * 24 * 3_600;
/// How long the signer may take.
const SIGNING_TIMEOUT: Duration = Duration::from_secs(60);
/// Annotation of a binding with the time from which it grants nothing.
const EXPIRES: &str = "kubus.io/expires";

/// Flags of `create kubeconfig`.
#[derive(Args, Clone, Debug)]
pub(super) struct KubeconfigArgs {
    /// Name of the user, as audit logs and error messages show it
    #[arg(value_name = "USER")]
    name: String,
    /// ClusterRole to grant, e.g. view, edit or admin
    #[arg(long, value_name = "NAME", required_unless_present = "role", conflicts_with = "role")]
    clusterrole: Option<String>,
    /// Role to grant, from the namespace
    #[arg(long, value_name = "NAME")]
    role: Option<String>,
    /// Grant the ClusterRole in the whole cluster instead of one namespace
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Do not enforce the Pod Security level baseline in the namespace. The user can then take over the hosts
    #[arg(long, conflicts_with = "all_namespaces")]
    allow_host_access: bool,
    /// Lifetime, from 10m to 8760h
    #[arg(long, value_name = "DURATION", value_parser = lifetime, default_value = "24h")]
    duration: Duration,
    /// URL at which the user reaches the API server [default: the one in your kubeconfig]
    #[arg(long, value_name = "URL")]
    api_server: Option<String>,
    /// Write a new file that only you can read, instead of printing the kubeconfig
    #[arg(long, value_name = "FILE")]
    output_file: Option<PathBuf>,
}

fn lifetime(text: &str) -> Result<Duration, String> {
    let is_valid = |duration: &Duration| LIFETIMES_S.contains(&duration.as_secs());
    let span = TimeSpan::or_seconds(text).map_err(|error| error.to_string())?;
    span.unsigned().ok().filter(is_valid).ok_or_else(|| "must be between 10m and 8760h".to_owned())
}

/// Issues the kubeconfig.
pub(super) async fn run(args: &KubeconfigArgs, context: &Context) -> Result<()> {
    let user = &args.name;
    if user.is_empty() || user.starts_with("system:") || user.contains(|c: char| c.is_control() || "/%".contains(c)) {
        fail!("invalid user name {user:?}: it must not be empty, begin with \"system:\", or contain / or %");
    }
    if let Some(file) = args.output_file.as_ref().filter(|file| file.symlink_metadata().is_ok()) {
        fail!("{} already exists; remove it or choose another --output-file", file.display());
    }
    let (role_row, role_name) = match (&args.clusterrole, &args.role) {
        (Some(name), _) => (&cluster_role::ROW, name),
        (None, Some(name)) if !args.all_namespaces => (&role::ROW, name),
        _ => fail!("a Role applies to one namespace; use --clusterrole with --all-namespaces"),
    };
    let cluster = cluster(args, context)?;
    let role = context.get(role_row, &context.namespace_of(role_row), role_name).await?;
    if !args.all_namespaces && !args.allow_host_access {
        confine(context.namespace(), &role, context).await?;
    }

    let id = uuid::Uuid::new_v4().simple().to_string()[..16].to_owned();
    let (name, group) = (format!("kubeconfig-{user}-{id}"), format!("{KUBECONFIG_GROUP_PREFIX}{id}"));
    let (certificate, key) = issue_certificate(&format!("kubeconfig-{id}"), args, &group, context).await?;
    let expires = format!("{:.0}", context.now() + args.duration);
    let row: &KindRow = if args.all_namespaces { &cluster_role_binding::ROW } else { &role_binding::ROW };
    let binding = json!({
        "apiVersion": row.api_version(), "kind": row.kind,
        "metadata": {"name": name, "labels": {KUBECONFIG_LABEL: id}, "annotations": {EXPIRES: expires}},
        "roleRef": {"apiGroup": row.group, "kind": role_row.kind, "name": role_name},
        "subjects": [{"apiGroup": row.group, "kind": "Group", "name": group}],
    });
    let namespace = context.namespace_of(row);
    context.create(row, &namespace, &binding, Query::new()).await?;

    let key = STANDARD.encode(kubus_http::tls::to_sec1(key.as_bytes()));
    let credentials = json!({"client-certificate-data": certificate, "client-key-data": key});
    let text = to_yaml(&kubeconfig(&cluster, user, context.namespace(), credentials));
    match &args.output_file {
        None => context.console.print(&text),
        Some(file) => {
            if let Err(error) = write_private(file, text.as_bytes()) {
                context.delete(&Target::of(row, &namespace, &name), &json!({}), Query::new()).await?;
                fail!("cannot write {}: {error}", file.display());
            }
        }
    }
    let scope = if row.namespaced { format!(" -n {namespace}") } else { String::new() };
    context.console.error_line(&format!(
        "Issued a kubeconfig for {user} that expires at {expires}. To revoke it: kubus delete {} {name}{scope}",
        row.singular
    ));
    if cluster.address().is_some_and(|(host, _)| host == "localhost" || host == "::1" || host.starts_with("127.")) {
        context.console.error_line(&format!("It names {}, so it works only on this machine.", cluster.server));
    }
    Ok(())
}

/// The cluster as the new user reaches it.
fn cluster(args: &KubeconfigArgs, context: &Context) -> Result<Cluster> {
    let connection = context.server.connection()?;
    let mut cluster = match connection.map(|connection| (&connection.cluster, &connection.client)) {
        Some((Some(cluster), _)) => cluster.clone(),
        Some((None, Client::Nats { caller, .. })) => {
            Cluster { ca: caller.credentials.certificate_authority.clone().into(), ..Cluster::default() }
        }
        _ => Cluster::default(),
    };
    if let Some(url) = &args.api_server {
        (cluster.server, cluster.tls_server_name) = (url.clone(), String::new());
    }
    if cluster.address().is_none() || cluster.is_plain() {
        fail!("the kubeconfig needs the https:// URL of the API server; pass it with --api-server");
    }
    if cluster.is_insecure {
        fail!("the kubeconfig would not verify the API server; pass its CA with --certificate-authority");
    }
    // The proxy is the issuer's own, and its URL may contain a password.
    Ok(Cluster { proxy_url: String::new(), ..cluster })
}

/// Has the cluster sign a new key. Returns the certificate in base64, and the key in PEM.
async fn issue_certificate(
    name: &str,
    args: &KubeconfigArgs,
    group: &str,
    context: &Context,
) -> Result<(String, String)> {
    let failed = |error: rcgen::Error| CliError::message(format!("cannot create a certificate request: {error}"));
    let (key, mut parameters) =
        (KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?, CertificateParams::default());
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, args.name.as_str());
    parameters.distinguished_name.push(DnType::OrganizationName, group);
    let request = parameters.serialize_request(&key).and_then(|request| request.pem()).map_err(failed)?;
    let row = &certificate_signing_request::ROW;
    let request = json!({
        "apiVersion": row.api_version(), "kind": row.kind, "metadata": {"name": name},
        "spec": {
            "request": STANDARD.encode(request), "signerName": "kubernetes.io/kube-apiserver-client",
            "usages": ["digital signature", "client auth"], "expirationSeconds": args.duration.as_secs(),
        },
    });
    let mut request = context.create(row, "", &request, Query::new()).await?;
    let target = Target::of(row, "", name);
    request["status"] = json!({"conditions": [{"type": "Approved", "status": "True", "reason": "KubeconfigIssued"}]});
    let signed = async {
        context.replace(&target.subresource("approval"), &request).await?;
        let late = "the certificate was not signed in time; check the controller manager with: kubus status";
        wait_until(context, row, "", name, Some(SIGNING_TIMEOUT), late, is_signed).await
    };
    let signed = signed.await;
    // The request is of no further use. If it cannot be deleted, it is harmless without its key.
    let _ = context.delete(&target, &json!({}), Query::new()).await;
    let certificate = signed?.unwrap_or_default()["status"]["certificate"].as_str().unwrap_or_default().to_owned();
    Ok((certificate, key.serialize_pem()))
}

fn is_signed(request: Option<&Value>) -> Result<bool> {
    let Some(request) = request else { fail!("the certificate signing request was deleted") };
    let mut conditions = request["status"]["conditions"].as_array().into_iter().flatten();
    if let Some(refusal) = conditions.find(|condition| condition["type"] != "Approved") {
        fail!("the certificate was not issued: {}", refusal["message"].as_str().unwrap_or_default());
    }
    Ok(request["status"]["certificate"].is_string())
}

fn kubeconfig(cluster: &Cluster, user: &str, namespace: &str, credentials: Value) -> Value {
    // Names include the address, so that the files of several clusters can be merged in KUBECONFIG.
    let name = cluster.server.trim_start_matches("https://");
    let context = format!("{user}@{name}");
    json!({
        "apiVersion": "v1", "kind": "Config", "current-context": context,
        "clusters": [{"name": name, "cluster": cluster.to_entry()}],
        "users": [{"name": context, "user": credentials}],
        "contexts": [{"name": context, "context": {"cluster": name, "user": context, "namespace": namespace}}],
    })
}
