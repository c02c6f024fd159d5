//! Installs the federation's CRDs, admission policies and roles.

use crate::api::NAMESPACE;
use crate::body::digest;
use crate::client::Client;
use crate::kinds::Kind;
use crate::objects::Key;
use anyhow::Context;
use kubus_proto::json::text;
use serde_json::{Value, json};
use std::time::Duration;

pub const SERVICES: &str = include_str!("../manifests/services.yaml");
/// The annotation of the hub's namespace with the digest of what was installed.
const INSTALLED: &str = "federation.kubus.io/installed";
/// The time between checks that an installed object still exists.
const RESTORE_INTERVAL: Duration = Duration::from_secs(15);

/// The admission policies come first. Without them, a user could write any author into a policy.
fn hub_manifest() -> String {
    // One expression for each kind, because the cost limit of one allows only two authorization checks.
    let permissions = Kind::placeable().filter(|kind| kind.is_namespaced()).map(|kind| {
        let name = kind.name();
        let resource = format!("authorizer.group('{}').resource('{}')", kind.group(), kind.plural());
        let check = format!("{resource}.namespace(request.namespace).check('create').allowed()");
        json!({"expression": format!("!('{name}' in variables.kinds) || {check}"), "reason": "Forbidden",
            "message": format!("placing a {name} needs the permission to create one in this namespace")})
    });
    let kinds: Vec<&str> = Kind::placeable().map(Kind::name).chain(Kind::OTHER_BUILT_IN).collect();
    let permissions: String = permissions.map(|validation| format!("  - {validation}\n")).collect();
    [include_str!("../manifests/admission.yaml"), include_str!("../manifests/hub.yaml"), SERVICES]
        .join("---\n")
        .replace("$KINDS", &json!(kinds).to_string())
        .replace("  - $PERMISSIONS\n", &permissions)
}

pub async fn install_hub(client: &Client) -> anyhow::Result<()> {
    let manifest = hub_manifest();
    install(client, &manifest).await?;
    let metadata = json!({"name": NAMESPACE, "annotations": {INSTALLED: digest(&manifest)}});
    client.apply(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})).await?;
    Ok(())
}

/// Replaces what another release has installed.
pub async fn upgrade_hub(client: &Client) -> anyhow::Result<()> {
    let namespace = client.read(&Key::new(Kind::Namespace, "", NAMESPACE)).await;
    let is_current = namespace.is_ok_and(|namespace| namespace.annotation(INSTALLED) == Some(&digest(&hub_manifest())));
    if is_current { Ok(()) } else { install_hub(client).await }
}

/// Returns a task that installs each deleted object of the hub again.
pub fn restore_deleted(client: Client) -> anyhow::Result<impl Future<Output = ()>> {
    let objects = kubus_manifest::parse_file(hub_manifest().as_bytes())?.documents;
    Ok(async move {
        futures::future::join_all(objects.iter().map(|object| keep_installed(&client, object))).await;
    })
}

async fn keep_installed(client: &Client, object: &Value) {
    let name = text(&object["metadata"]["name"]);
    let cached = client.api_of(object).parameter("resourceVersion", "0");
    loop {
        tokio::time::sleep(RESTORE_INTERVAL).await;
        let is_missing = matches!(cached.get_opt(name).await, Ok(None));
        if is_missing && let Err(error) = client.apply(object).await {
            tracing::warn!(name, %error, "cannot install a deleted object again; retrying");
        }
    }
}

pub async fn install(client: &Client, manifest: &str) -> anyhow::Result<()> {
    for object in kubus_manifest::parse_file(manifest.as_bytes())?.documents {
        let name = text(&object["metadata"]["name"]);
        // Another implementation of the Multi-Cluster Services API may have installed its own.
        let existing = Key::new(Kind::CustomResourceDefinition, "", name);
        if !name.ends_with(".x-k8s.io") || client.read(&existing).await.is_err() {
            client.apply(&object).await.with_context(|| format!("cannot apply {name}"))?;
        }
    }
    Ok(())
}
