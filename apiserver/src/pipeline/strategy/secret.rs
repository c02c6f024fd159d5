//! Service account token Secrets are filled when they are written, with a token that is valid while they exist.
//! <https://kubernetes.io/docs/concepts/configuration/secret/#serviceaccount-token-secrets>

use super::{DEFAULT, StorageStrategy};
use crate::authenticate::service_accounts::{Reference, SECRET_TYPE, legacy_claims};
use crate::authorize::{self, Attributes};
use crate::error::internal;
use crate::objects::{encode_for_response, name_of, namespace_of};
use crate::pipeline::Api;
use crate::pipeline::call::{Call, decode};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kubus_proto::kinds::service_account;
use kubus_proto::{ApiError, Verb};
use kubus_storage::state::{Key, State};
use serde_json::{Value, json};

const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

pub const STRATEGY: StorageStrategy = StorageStrategy { complete: Some(fill_token), redact: redact_token, ..DEFAULT };

/// Adds the missing fields of a token Secret, if its account exists.
fn fill_token(api: &Api, state: &State, secret: &Value) -> Result<Option<Value>, ApiError> {
    if secret["type"] != SECRET_TYPE {
        return Ok(None);
    }
    let annotation = |key: &str| secret["metadata"]["annotations"][key].as_str().unwrap_or_default();
    let (namespace, name, uid) = (namespace_of(secret), annotation(ACCOUNT_NAME), annotation(ACCOUNT_UID));
    let key = Key::new(service_account::ROW.resource_key(), namespace, name);
    let Some(account) = state.get(&key).filter(|account| uid.is_empty() || uid == account.uid) else { return Ok(None) };

    let mut filled = secret.clone();
    filled["metadata"]["annotations"][ACCOUNT_UID] = json!(account.uid);
    let lacks = |key: &str| secret["data"][key].as_str().unwrap_or_default().is_empty();
    if lacks("token") {
        let account = Reference { name: name.to_owned(), uid: account.uid.clone() };
        let token = api.tokens.issue_legacy(&legacy_claims(namespace, name_of(secret), &account));
        let token = token.map_err(|error| internal("a token cannot be signed", &error))?;
        filled["data"]["token"] = json!(STANDARD.encode(token));
    }
    for (key, value) in [("namespace", namespace), ("ca.crt", api.tokens.ca_certificate())] {
        if lacks(key) && !value.is_empty() {
            filled["data"][key] = json!(STANDARD.encode(value));
        }
    }
    Ok((filled != *secret).then_some(filled))
}

/// Otherwise a user who may write Secrets but not read them could get a token for every account of the namespace.
fn redact_token(api: &Api, call: &Call, written: Bytes) -> Result<Bytes, ApiError> {
    let mut secret: Value = decode(&written)?;
    let read = Attributes { verb: Verb::Get.as_str(), name: name_of(&secret), ..call.attributes() };
    let (caller, state) = (&call.caller, api.current());
    let may_read =
        || call.access.with_context(&state, |context| authorize::decide(caller.part, &caller.user, &read, context));
    if secret["type"] != SECRET_TYPE || may_read().allowed {
        return Ok(written);
    }
    if let Some(data) = secret.get_mut("data").and_then(Value::as_object_mut) {
        data.remove("token");
    }
    encode_for_response(&secret)
}
