//! Fetches the objects related to a described one: its events, dependents and references.

use super::ingress::Backends;
use super::writer::{list, selector_text, text};
use crate::context::{Context, Query};
use crate::error::Result;
use crate::selection::{CHUNK_SIZE, list_all};
use kubus_proto::kinds::{
    controller_revision, endpoint_slice, event, limit_range, pod, replica_set, resource_quota, service,
};
use kubus_proto::static_pod::MIRROR;
use kubus_proto::{KindRow, Reason};
use serde_json::Value;
use std::collections::BTreeSet;

pub(crate) async fn events_of(object: &Value, context: &Context) -> Result<Vec<Value>> {
    let metadata = &object["metadata"];
    let mut fields = vec![
        format!("involvedObject.name={}", text(&metadata["name"])),
        format!("involvedObject.kind={}", text(&object["kind"])),
    ];
    // A node's events use its name as the UID, so kubectl does not filter by UID there. A static pod's events use the
    // UID that the node gave it.
    let uid = [&metadata["annotations"][MIRROR], &metadata["uid"]].into_iter().find(|uid| uid.is_string());
    if let Some(uid) = uid.filter(|_| object["kind"] != "Node") {
        fields.push(format!("involvedObject.uid={}", text(uid)));
    }
    let namespace = text(&metadata["namespace"]);
    if !namespace.is_empty() {
        fields.push(format!("involvedObject.namespace={namespace}"));
    }
    let query = Query::new().with("fieldSelector", fields.join(","));
    Ok(list_all(context, &event::ROW, &namespace, query, CHUNK_SIZE).await?.items)
}

fn is_controlled_by(object: &Value, owner: &Value) -> bool {
    let references = object["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    references.into_iter().any(|r| r["controller"] == true && r["uid"] == owner["metadata"]["uid"])
}

async fn owned(row: &KindRow, owner: &Value, context: &Context) -> Result<Vec<Value>> {
    let namespace = owner["metadata"]["namespace"].as_str().unwrap_or_default();
    let selector = selector_text(owner).unwrap_or_default();
    let query = Query::new().with("labelSelector", selector);
    let mut items = list_all(context, row, namespace, query, CHUNK_SIZE).await?.items;
    items.retain(|item| is_controlled_by(item, owner));
    Ok(items)
}

/// The replica sets of a deployment.
pub(crate) async fn replica_sets_of(deployment: &Value, context: &Context) -> Result<Vec<Value>> {
    owned(&replica_set::ROW, deployment, context).await
}

/// The revisions of a daemon set or a stateful set.
pub(crate) async fn revisions_of(set: &Value, context: &Context) -> Result<Vec<Value>> {
    owned(&controller_revision::ROW, set, context).await
}

/// The pods of a replica set or replication controller.
pub(super) async fn pods_of(owner: &Value, context: &Context) -> Result<Vec<Value>> {
    owned(&pod::ROW, owner, context).await
}

/// All objects of a kind in the namespace of `object`.
async fn beside(row: &KindRow, object: &Value, query: Query, context: &Context) -> Result<Vec<Value>> {
    let namespace = text(&object["metadata"]["namespace"]);
    Ok(list_all(context, row, &namespace, query, CHUNK_SIZE).await?.items)
}

/// The EndpointSlices of the Service `name`.
async fn slices(object: &Value, name: &str, context: &Context) -> Result<Vec<Value>> {
    let query = Query::new().with("labelSelector", format!("kubernetes.io/service-name={name}"));
    beside(&endpoint_slice::ROW, object, query, context).await
}

/// The EndpointSlices of a Service.
pub(crate) async fn slices_of(service: &Value, context: &Context) -> Result<Vec<Value>> {
    slices(service, &text(&service["metadata"]["name"]), context).await
}

/// The pods that mount a claim.
pub(super) async fn users_of(claim: &Value, context: &Context) -> Result<Vec<Value>> {
    let mut pods = beside(&pod::ROW, claim, Query::new(), context).await?;
    let name = &claim["metadata"]["name"];
    pods.retain(|pod| list(&pod["spec"]["volumes"]).iter().any(|v| v["persistentVolumeClaim"]["claimName"] == *name));
    Ok(pods)
}

/// Quotas and limit ranges of a namespace.
pub(super) async fn budgets_of(namespace: &Value, context: &Context) -> Result<(Vec<Value>, Vec<Value>)> {
    let name = text(&namespace["metadata"]["name"]);
    let quotas = list_all(context, &resource_quota::ROW, &name, Query::new(), CHUNK_SIZE).await?.items;
    Ok((quotas, list_all(context, &limit_range::ROW, &name, Query::new(), CHUNK_SIZE).await?.items))
}

/// The Services that an Ingress references, each with its EndpointSlices; `None` for a missing one.
pub(super) async fn backends_of(ingress: &Value, context: &Context) -> Result<Backends> {
    let spec = &ingress["spec"];
    let paths = list(&spec["rules"]).iter().flat_map(|rule| list(&rule["http"]["paths"])).map(|path| &path["backend"]);
    let names = paths.chain([&spec["defaultBackend"]]).filter_map(|backend| backend["service"]["name"].as_str());
    let names: BTreeSet<&str> = names.collect();
    let mut found = Backends::new();
    for name in names {
        let service = match context.get(&service::ROW, &text(&ingress["metadata"]["namespace"]), name).await {
            Ok(service) => Some((service, slices(ingress, name, context).await?)),
            Err(error) if error.is(Reason::NotFound) => None,
            Err(error) => return Err(error),
        };
        found.insert(name.to_owned(), service);
    }
    Ok(found)
}
