//! Finds and ends the shares of a member's own namespaces.

use kubus_client::{BusError, Patch, Unless};
use kubus_federation::account;
use kubus_federation::api::{HUB_LABEL, MANAGER, WRITTEN};
use kubus_federation::client::Client;
use kubus_federation::kinds::Kind;
use kubus_federation::objects::Key;
use kubus_proto::Reason;
use kubus_proto::json::{items, text};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The namespaces with the hub's label that the hub did not create, however they got it.
pub async fn list(member: &Client, hub_id: &str) -> Result<BTreeSet<String>, BusError> {
    let labelled = member.api(Kind::Namespace, "").labels(&format!("{HUB_LABEL}={hub_id}")).list().await?;
    let own = labelled.iter().filter(|namespace| !is_created_by_hub(namespace));
    Ok(own.map(|namespace| text(&namespace["metadata"]["name"]).to_owned()).collect())
}

/// The label with a namespace's name never changes, so its manager is the creator. The hub's stamp is weaker evidence:
/// early releases set none, and a share that outlived a membership may have got one.
fn is_created_by_hub(namespace: &Value) -> bool {
    let metadata = &namespace["metadata"];
    if items(&metadata["managedFields"]).next().is_none() {
        return metadata["annotations"][WRITTEN].is_string();
    }
    let mut own = items(&metadata["managedFields"]).filter(|entry| entry["manager"] == MANAGER);
    own.any(|entry| entry["fieldsV1"]["f:metadata"]["f:labels"].get("f:kubernetes.io/metadata.name").is_some())
}

/// The label stays if a binding cannot be deleted, so that the next `join` tries again.
pub async fn end(member: &Client, hub_id: &str, namespace: &str) -> Result<(), BusError> {
    delete_bindings(member, hub_id, namespace).await?;
    let patch = json!({"metadata": {"labels": {HUB_LABEL: null}}});
    member.api(Kind::Namespace, "").patch(namespace, Patch::Merge(&patch)).await.unless(Reason::NotFound)?;
    // Until now, the hub could bind its role again.
    delete_bindings(member, hub_id, namespace).await
}

async fn delete_bindings(member: &Client, hub_id: &str, namespace: &str) -> Result<(), BusError> {
    let all = member.api(Kind::RoleBinding, namespace).list().await?;
    let is_for_hub = |binding: &&Value| items(&binding["subjects"]).any(|subject| account::is_subject(subject, hub_id));
    let mut names: Vec<&str> =
        all.iter().filter(is_for_hub).map(|binding| text(&binding["metadata"]["name"])).collect();
    // `leave` acts as the hub, and needs the hub's regular binding to delete the others.
    let regular = account::namespace_key(hub_id).name;
    names.sort_by_key(|name| *name == regular.as_str());
    for name in names {
        member.delete_named(&Key::new(Kind::RoleBinding, namespace, name)).await.unless(Reason::NotFound)?;
    }
    Ok(())
}
