//! Sends one planned write, and records its response in the cluster's mirror.

use crate::api::{HUB_LABEL, MANAGER, POLICY};
use crate::cache::Cache;
use crate::client::{Client, Error, Propagation};
use crate::kinds::Kind;
use crate::objects::{Key, Object};
use crate::plan::{FOREIGN, Operation, Write};
use crate::queue::Reason;
use http::Method;
use serde_json::{Value, json};

const GRANT_HINT: &str = "to allow it, pass a ClusterRole of that member to: kubus federation join --grant";

pub async fn send(cache: &Cache, write: &Write) -> Result<(), (Reason, String)> {
    let Some(client) = cache.lock().client.clone() else { return Err((Reason::Stale, String::new())) };
    request(&client, cache, &write.key, &write.operation).await.map_err(|error| classify(&error, &write.operation))
}

pub fn classify(error: &Error, operation: &Operation) -> (Reason, String) {
    let message = error.to_string();
    let lacks_grant = error.code() == Some(403) && message.contains("kubus-hub-");
    let message = if lacks_grant { format!("{}; {GRANT_HINT}", message.replace('\n', " ")) } else { message };
    match (error.code(), operation) {
        (Some(409), Operation::Create(_)) => (Reason::Foreign, FOREIGN.to_owned()),
        (_, Operation::Create(_)) => (Reason::Other, message),
        (Some(404 | 409), _) => (Reason::Stale, message),
        // These two keep the reason that led to them, so that the next plan repeats them.
        (_, Operation::Adopt { .. }) => (Reason::Foreign, message),
        (_, Operation::Recreate { .. }) => (Reason::Immutable, message),
        (_, Operation::Replace(_)) if error.is_immutable() => (Reason::Immutable, message),
        _ => (Reason::Other, message),
    }
}

async fn request(client: &Client, cache: &Cache, key: &Key, operation: &Operation) -> Result<(), Error> {
    // A member of an older version must not drop fields silently.
    let options = format!("fieldManager={MANAGER}&fieldValidation=Strict");
    let collection = format!("{}?{options}", key.kind.path(&key.namespace));
    let item = format!("{}?{options}", key.path());
    let delete = async |uid: &str, propagation| {
        client.delete(key, uid, propagation).await?;
        cache.update(|state| state.mirror.apply_accepted_deletion(key, uid));
        Ok(())
    };
    let response = match operation {
        Operation::Create(object) => client.send(Method::POST, &collection, object).await?,
        Operation::Replace(object) => client.send(Method::PUT, &item, object).await?,
        Operation::Patch(patch) => client.send(Method::PATCH, &item, patch).await?,
        Operation::PatchStatus(patch) => client.send(Method::PATCH, &format!("{}/status", key.path()), patch).await?,
        Operation::Adopt { hub_id, policy } => {
            client.send(Method::PATCH, &item, &adoption(&client.read(key).await?, hub_id, policy)?).await?
        }
        Operation::Delete { uid, propagation } => return delete(uid, *propagation).await,
        Operation::Recreate { uid, propagation, successor } => {
            // An API server reports the name's clash only after validation and admission have passed.
            return match client.send(Method::POST, &format!("{collection}&dryRun=All"), successor).await {
                Err(error) if error.code() != Some(409) => Err(error),
                _ => delete(uid, *propagation).await,
            };
        }
        Operation::DeleteWithPods { uid, workload } => {
            let mut pods = Vec::new();
            let add = |pod: Object| pods.extend((pod.owner() == Some(workload)).then(|| (pod.key(), pod.meta.uid)));
            client.list(Kind::Pod, &key.namespace, "", add).await?;
            for (pod, uid) in pods {
                client.delete(&pod, &uid, Propagation::Background).await?;
            }
            return delete(uid, Propagation::Background).await;
        }
    };
    let is_whole = matches!(operation, Operation::Create(_) | Operation::Replace(_));
    cache.update(|state| state.mirror.apply_response(key.kind, response, is_whole));
    Ok(())
}

/// The patch that makes a member's own object a copy.
pub fn adoption(object: &Object, hub_id: &str, policy: &str) -> Result<Value, Error> {
    if object.owner().is_some() || object.label(HUB_LABEL).is_some_and(|id| id != hub_id) {
        let message = "it belongs to a controller or to another hub, so it cannot be adopted; rename one of them";
        return Err(Error::Refused { code: 400, message: message.to_owned() });
    }
    let version = &object.meta.resource_version;
    Ok(
        json!({"metadata": {"resourceVersion": version, "labels": {HUB_LABEL: hub_id}, "annotations": {POLICY: policy}}}),
    )
}
