//! Finds the objects of `kubus why NAME`, which names no type.

use crate::context::{Context, Query};
use crate::error::Result;
use crate::fail;
use crate::resource_args::ResourceArgs;
use crate::selection::Selected;
use futures::StreamExt;
use kubus_proto::json::items;
use kubus_proto::{Reason, kinds};
use serde_json::{Value, json};

/// The built-in types that are searched, in the order of the output. Custom resources follow.
const TYPES: &str = "deployments statefulsets daemonsets cronjobs jobs replicasets replicationcontrollers pods services \
    ingresses persistentvolumeclaims horizontalpodautoscalers poddisruptionbudgets networkpolicies resourcequotas \
    nodes namespaces persistentvolumes mutatingwebhookconfigurations validatingwebhookconfigurations configmaps";
const REQUESTS_IN_FLIGHT: usize = 8;
/// The errors that mean that a type has no such object for this user.
const ABSENT: [Reason; 4] = [Reason::NotFound, Reason::Forbidden, Reason::MethodNotAllowed, Reason::BadRequest];

/// The objects named `word` that the user may read; `None` if `word` is a type.
pub async fn unless_type(word: &str, all_namespaces: bool, context: &Context) -> Result<Option<Vec<Selected>>> {
    let Err(not_a_type) = ResourceArgs::parse(&[word.to_owned()], context).await else { return Ok(None) };
    if word.is_empty() || word.contains([',', '=', '\\']) {
        return Err(not_a_type);
    }
    let mut types: Vec<String> = TYPES.split_whitespace().map(str::to_owned).collect();
    for kind in context.kinds.all(context).await {
        let is_custom = kinds::by_kind(&kind.api_version, &kind.kind).is_none();
        let group = kind.api_version.split_once('/').filter(|_| is_custom);
        types.extend(group.map(|(group, _)| format!("{}.{group}", kind.kind.to_lowercase())));
    }
    let search = |kind: String| async move { of_type(&kind, word, all_namespaces, context).await };
    let results: Vec<_> = futures::stream::iter(types).map(search).buffered(REQUESTS_IN_FLIGHT).collect().await;
    let (mut found, mut failure) = (Vec::new(), None);
    for result in results {
        match result {
            Ok(objects) => found.extend(objects),
            Err(error) if ABSENT.into_iter().any(|reason| error.is(reason)) => {}
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    if found.is_empty() {
        failure.map_or(Ok(()), Err)?;
        let place =
            if all_namespaces { "any namespace".to_owned() } else { format!("namespace {}", context.namespace()) };
        fail!("found no object named {word:?} in {place}, and {not_a_type}");
    }
    Ok(Some(found))
}

async fn of_type(kind: &str, name: &str, all_namespaces: bool, context: &Context) -> Result<Vec<Selected>> {
    let Some(row) = context.kinds.by_name(kind, context).await? else { return Ok(Vec::new()) };
    let objects: Vec<Value> = if all_namespaces && row.namespaced {
        let query = Query::new().with("fieldSelector", format!("metadata.name={name}"));
        items(&context.list(row, "", query).await?["items"]).cloned().collect()
    } else {
        vec![context.get(row, &context.namespace_of(row), name).await?]
    };
    let selected = |mut object: Value| {
        (object["apiVersion"], object["kind"]) = (json!(row.api_version()), json!(row.kind));
        Selected { row, object }
    };
    Ok(objects.into_iter().map(selected).collect())
}
