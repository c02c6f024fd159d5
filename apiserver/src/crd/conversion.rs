//! Converts custom resources between versions, by changing `apiVersion` or by calling the CRD's conversion webhook.
//! <https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definition-versioning/#webhook-conversion>

use crate::webhook::cache::{ResponseCache, Stop};
use crate::webhook::{Endpoint, WebhookRequest};
use kubus_proto::{ApiError, Reason};
use kubus_validation::custom::{Conversion, CustomKind};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::time::Duration;

/// Timeout of a conversion webhook.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of objects in one ConversionReview.
pub const BATCH_LIMIT: usize = 500;
/// The metadata that a conversion may change.
const MUTABLE_METADATA: [&str; 2] = ["labels", "annotations"];

/// Converts objects of any version to `version`, in order. Stops if the webhook must be called first.
pub fn convert(
    kind: &CustomKind,
    objects: Vec<Value>,
    version: &str,
    memo: &ResponseCache,
) -> Result<Vec<Value>, Stop> {
    let wanted = format!("{}/{version}", kind.group);
    let Conversion::Webhook { client, review_versions } = &kind.conversion else {
        let renamed = objects.into_iter().map(|mut object| {
            object["apiVersion"] = json!(wanted);
            object
        });
        return Ok(renamed.collect());
    };
    let other = |object: &Value| object["apiVersion"] != wanted.as_str();
    let foreign: Vec<Value> = objects.iter().filter(|object| other(object)).cloned().collect();
    if foreign.is_empty() {
        return Ok(objects);
    }
    let review_version = review_versions.iter().find(|version| matches!(version.as_str(), "v1" | "v1beta1"));
    let review_version = review_version.map_or("v1", String::as_str);
    let calls: Vec<WebhookRequest> = foreign
        .chunks(BATCH_LIMIT)
        .map(|batch| {
            let request = json!({"uid": id_of(batch, &wanted), "desiredAPIVersion": wanted, "objects": batch});
            let api_version = format!("apiextensions.k8s.io/{review_version}");
            let body = json!({"kind": "ConversionReview", "apiVersion": api_version, "request": request});
            WebhookRequest { endpoint: Endpoint::of(client), body, timeout: TIMEOUT }
        })
        .collect();
    let results = memo.responses(calls.clone())?;
    let mut converted = Vec::with_capacity(foreign.len());
    for (call, result) in calls.iter().zip(results) {
        let batch = result.map_err(|error| error.to_string()).and_then(|result| read(call, &result));
        converted.extend(batch.map_err(|why| failed(kind, &foreign[0], &why))?);
    }
    let mut converted = converted.into_iter();
    let take = |object: Value| if other(&object) { converted.next().unwrap_or(object) } else { object };
    Ok(objects.into_iter().map(take).collect())
}

fn failed(kind: &CustomKind, object: &Value, why: &str) -> ApiError {
    let version = object["apiVersion"].as_str().unwrap_or_default();
    let name = object["kind"].as_str().unwrap_or_default();
    tracing::warn!(crd = kind.name, why, "a conversion webhook failed");
    ApiError::new(Reason::InternalError, format!("conversion webhook for {version}, Kind={name} failed: {why}"))
}

/// Derives the review's uid from its content, so that a repeated call is found in the response cache.
fn id_of(batch: &[Value], wanted: &str) -> String {
    let mut hash = Sha256::new().chain_update(wanted);
    for object in batch {
        let metadata = &object["metadata"];
        for key in ["uid", "resourceVersion", "name"] {
            hash.update(metadata[key].as_str().unwrap_or_default());
            hash.update([0]);
        }
    }
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&hash.finalize()[..16]);
    uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
}

/// Validates the response to `call` and returns the converted objects.
fn read(call: &WebhookRequest, review: &Value) -> Result<Vec<Value>, String> {
    let request = &call.body["request"];
    let response = &review["response"];
    if response["uid"] != request["uid"] {
        let (found, expected) = (&response["uid"], &request["uid"]);
        return Err(format!("expected response.uid={expected}, got {found}"));
    }
    let result = &response["result"];
    if result["status"] != "Success" {
        let message = result["message"].as_str().filter(|text| !text.is_empty()).unwrap_or("no message given");
        return Err(message.to_owned());
    }
    let sent = request["objects"].as_array().map(Vec::as_slice).unwrap_or_default();
    let found = response["convertedObjects"].as_array().cloned().unwrap_or_default();
    if found.len() != sent.len() {
        return Err(format!("webhook returned {} objects, expected {}", found.len(), sent.len()));
    }
    let pairs = sent.iter().zip(found).enumerate();
    pairs.map(|(i, (sent, found))| checked(i, sent, found, &request["desiredAPIVersion"])).collect()
}

/// Validates a converted object and restores its metadata, except for labels and annotations.
fn checked(i: usize, sent: &Value, mut found: Value, wanted: &Value) -> Result<Value, String> {
    if found["apiVersion"] != *wanted {
        return Err(format!(
            "returned object {i} has wrong apiVersion: expected {wanted}, got {}",
            found["apiVersion"]
        ));
    }
    if found["kind"] != sent["kind"] {
        return Err(format!("returned object {i} has wrong kind: expected {}, got {}", sent["kind"], found["kind"]));
    }
    for key in ["uid", "name", "namespace"] {
        let (before, after) = (&sent["metadata"][key], &found["metadata"][key]);
        if before != after {
            return Err(format!("invalid metadata of object {i}: {key} must not be changed: {before} to {after}"));
        }
    }
    let mut metadata = sent["metadata"].clone();
    for key in MUTABLE_METADATA {
        let Some(map) = metadata.as_object_mut() else { break };
        match found["metadata"].get(key) {
            Some(value) => map.insert(key.to_owned(), value.clone()),
            None => map.remove(key),
        };
    }
    found["metadata"] = metadata;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(conversion: Conversion) -> CustomKind {
        CustomKind {
            revision: 1,
            name: "as.example.com".into(),
            group: "example.com".into(),
            storage: "v1".into(),
            is_mixed: false,
            conversion,
            terminating: false,
            versions: Vec::new(),
        }
    }

    fn object(version: &str, name: &str) -> Value {
        json!({"apiVersion": format!("example.com/{version}"), "kind": "A", "metadata": {"name": name, "uid": name}})
    }

    #[test]
    fn without_a_webhook_only_the_name_changes() {
        let converted = convert(&kind(Conversion::None), vec![object("v1", "a")], "v2", &ResponseCache::default());
        assert_eq!(converted.expect("converted"), [object("v2", "a")]);
    }

    #[test]
    fn a_webhook_is_asked_for_what_is_of_another_version() {
        let client = json!({"url": "https://convert.example.com"});
        let kind = kind(Conversion::Webhook { client, review_versions: vec!["v1".into()] });
        let memo = ResponseCache::default();
        let all = vec![object("v2", "a"), object("v1", "b")];
        let Err(Stop::Ask(inquiry)) = convert(&kind, all.clone(), "v2", &memo) else { panic!("asks") };
        let call = inquiry.questions[0].clone();
        assert_eq!(call.body["request"]["objects"], json!([object("v1", "b")]));
        let mut found = object("v2", "b");
        found["metadata"]["labels"] = json!({"new": "label"});
        let uid = call.body["request"]["uid"].clone();
        let result = |objects: Value| json!({"response": {"uid": uid, "result": {"status": "Success"}, "convertedObjects": objects}});
        for (objects, expected) in [
            (json!([found]), Ok(())),
            (json!([]), Err("webhook returned 0 objects, expected 1")),
            (json!([object("v1", "b")]), Err("returned object 0 has wrong apiVersion")),
            (json!([object("v2", "c")]), Err("invalid metadata of object 0: uid must not be changed")),
        ] {
            let memo = ResponseCache::default();
            memo.insert(call.clone(), Ok(result(objects)));
            match (convert(&kind, all.clone(), "v2", &memo), expected) {
                (Ok(converted), Ok(())) => assert_eq!(converted, [object("v2", "a"), found.clone()]),
                (Err(Stop::Refused(error)), Err(expected)) => {
                    let start = "conversion webhook for example.com/v1, Kind=A failed: ";
                    assert!(error.message.starts_with(&format!("{start}{expected}")), "{}", error.message);
                }
                (other, expected) => panic!("{other:?}, not {expected:?}"),
            }
        }
    }
}
