//! Sends one planned write, and records its response in the cluster's mirror.

use crate::api::{HUB, HUB_LABEL, MANAGER, POLICY};
use crate::cache::Cache;
use crate::client::{Client, Propagation, is_immutable};
use crate::kinds::Kind;
use crate::objects::{Key, Object};
use crate::plan::{FOREIGN, Operation, Write};
use crate::queue::Reason;
use kubus_client::{BusError, Patch, Unless};
use kubus_proto::{ApiError, Reason as Refusal};
use serde_json::{Value, json};

const GRANT_HINT: &str = "to allow it, pass a ClusterRole of that member to: kubus federation join --grant";

pub async fn send(cache: &Cache, write: &Write) -> Result<(), (Reason, String)> {
    let Some(client) = cache.lock().client.clone() else { return Err((Reason::Stale, String::new())) };
    request(&client, cache, &write.key, &write.operation).await.map_err(|error| classify(&error, write))
}

pub fn classify(error: &BusError, write: &Write) -> (Reason, String) {
    let mut message = error.to_string();
    // A role or a binding can need rights beyond those to write it.
    let kind = write.key.kind;
    let may_lack_grant = !kind.is_granted_by_default() || matches!(kind, Kind::Role | Kind::RoleBinding);
    if error.reason() == Some(Refusal::Forbidden) && may_lack_grant && write.cluster != HUB {
        message = format!("{}; {GRANT_HINT}", message.replace('\n', " "));
    }
    let reason = match (error, &write.operation) {
        (BusError::Api(error), Operation::Create(_)) if error.reason == Refusal::AlreadyExists => {
            return (Reason::Foreign, FOREIGN.to_owned());
        }
        (BusError::Api(error), Operation::Create(_)) if refuses_address(error) => Reason::Address,
        (_, Operation::Create(_)) => Reason::Other,
        (BusError::Api(error), _) if matches!(error.reason, Refusal::NotFound | Refusal::Conflict) => Reason::Stale,
        // These two keep the reason that led to them, so that the next plan repeats them.
        (_, Operation::Adopt { .. }) => Reason::NotAdopted,
        (_, Operation::Recreate { .. }) => Reason::Immutable,
        (BusError::Api(error), Operation::Replace(_)) if is_immutable(error) => Reason::Immutable,
        _ => Reason::Other,
    };
    (reason, message)
}

fn refuses_address(error: &ApiError) -> bool {
    error.causes.iter().any(|cause| cause.field.starts_with("spec.clusterIP"))
}

async fn delete(
    client: &Client,
    cache: &Cache,
    key: &Key,
    uid: &str,
    propagation: Propagation,
) -> Result<(), BusError> {
    client.delete(key, uid, propagation).await?;
    cache.update(|state| state.mirror.apply_accepted_deletion(key, uid));
    Ok(())
}

async fn request(client: &Client, cache: &Cache, key: &Key, operation: &Operation) -> Result<(), BusError> {
    let collection = client.api(key.kind, &key.namespace);
    // A member of an older version must not drop fields silently.
    let api = collection.clone().parameter("fieldManager", MANAGER).parameter("fieldValidation", "Strict");
    let response = match operation {
        Operation::Create(object) => api.create(object).await?,
        Operation::Replace(object) => api.replace(&key.name, object).await?,
        Operation::Patch(patch) => api.patch(&key.name, Patch::Merge(patch)).await?,
        Operation::PatchStatus(patch) => collection.patch_status(&key.name, Patch::Merge(patch)).await?,
        Operation::Adopt { hub_id, policy } => {
            let patch = adoption(&client.read(key).await?, hub_id, policy)?;
            api.patch(&key.name, Patch::Merge(&patch)).await?
        }
        Operation::Delete { uid, propagation } => return delete(client, cache, key, uid, *propagation).await,
        Operation::Recreate { uid, propagation, successor } => {
            // An API server reports the name's clash only after validation and admission have passed.
            api.parameter("dryRun", "All").create(successor).await.unless(Refusal::AlreadyExists)?;
            return delete(client, cache, key, uid, *propagation).await;
        }
        Operation::DeleteWithPods { uid, workload } => {
            let mut pods = Vec::new();
            let add = |json: Value| {
                let pod = Object::new(Kind::Pod, json);
                if pod.owner() == Some(workload.as_str()) {
                    pods.push((pod.key(), pod.meta.uid));
                }
            };
            client.api(Kind::Pod, &key.namespace).for_each(add).await?;
            for (pod, uid) in pods {
                client.delete(&pod, &uid, Propagation::Background).await?;
            }
            return delete(client, cache, key, uid, Propagation::Background).await;
        }
    };
    let is_whole = matches!(operation, Operation::Create(_) | Operation::Replace(_));
    cache.update(|state| state.mirror.apply_response(key.kind, response, is_whole));
    Ok(())
}

/// The patch that makes a member's own object a copy.
pub fn adoption(object: &Object, hub_id: &str, policy: &str) -> Result<Value, BusError> {
    if object.owner().is_some() || object.label(HUB_LABEL).is_some_and(|id| id != hub_id) {
        let message = "it belongs to a controller or to another hub, so it cannot be adopted; rename one of them";
        return Err(ApiError::new(Refusal::BadRequest, message).into());
    }
    let version = &object.meta.resource_version;
    Ok(
        json!({"metadata": {"resourceVersion": version, "labels": {HUB_LABEL: hub_id}, "annotations": {POLICY: policy}}}),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::status::Cause;

    fn write(kind: Kind, operation: Operation) -> Write {
        Write { cluster: "east".to_owned(), key: Key::new(kind, "shop", "web"), operation }
    }

    #[test]
    fn invalid_write_is_classified_by_its_fields() {
        for (operation, field, message, expected) in [
            (Operation::Create(Value::Null), "spec.clusterIPs", "Invalid value", Reason::Address),
            (Operation::Create(Value::Null), "spec.ports", "spec.clusterIP", Reason::Other),
            (Operation::Replace(Value::Null), "spec.type", "field is immutable", Reason::Immutable),
            (Operation::Replace(Value::Null), "", "a policy says that this field is immutable", Reason::Other),
        ] {
            let cause = Cause { reason: String::new(), message: message.to_owned(), field: field.to_owned() };
            let error = BusError::Api(ApiError::invalid("", "Service", "web", vec![cause]));
            assert_eq!(classify(&error, &write(Kind::Service, operation)).0, expected, "{field}: {message}");
        }
    }

    #[test]
    fn grant_is_suggested_only_where_one_can_help() {
        let error = BusError::Api(ApiError::new(Refusal::Forbidden, "no"));
        for (kind, expected) in [(Kind::ClusterRole, true), (Kind::Role, true), (Kind::Service, false)] {
            let (_, message) = classify(&error, &write(kind, Operation::Create(Value::Null)));
            assert_eq!(message.ends_with(GRANT_HINT), expected, "{kind:?}");
        }
    }
}
