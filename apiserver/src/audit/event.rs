//! The record of a request, and its serialization as an audit event.
//! <https://kubernetes.io/docs/reference/config-api/apiserver-audit.v1/#audit-k8s-io-v1-Event>

use super::annotations::Annotations;
use super::policy::{AuditConfig, Level, Stage};
use crate::authenticate::Caller;
use bytes::Bytes;
use jiff::Timestamp;
use kubus_proto::codec;
use kubus_proto::user::UserInfo;
use kubus_schema::managed_fields;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Map, Value};
use std::sync::Arc;

/// Estimated size of a record without its bodies.
const RECORD_BYTES: usize = 1_024;

/// The data of one event, as far as it is known.
#[derive(Clone, Debug)]
pub(super) struct Record {
    pub config: AuditConfig,
    pub stage: Stage,
    pub audit_id: String,
    /// Path and query.
    pub uri: String,
    pub verb: &'static str,
    /// `None` until the request is authenticated.
    pub caller: Option<Arc<Caller>>,
    pub user_agent: String,
    /// `None` for a non-resource request.
    pub reference: Option<Reference>,
    /// MessagePack, like `response`.
    pub request: Bytes,
    /// The HTTP status; 0 until there is a response.
    pub code: u16,
    pub response: Bytes,
    pub received: Timestamp,
    pub at: Timestamp,
    pub annotations: Annotations,
}

/// An `ObjectReference`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Reference {
    pub resource: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api_group: String,
    pub api_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resource_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subresource: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct User<'a> {
    username: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    uid: &'a str,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    groups: &'a [String],
    #[serde(skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    extra: &'a std::collections::BTreeMap<String, Vec<String>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Event<'a> {
    kind: &'static str,
    api_version: &'static str,
    level: Level,
    #[serde(rename = "auditID")]
    audit_id: &'a str,
    stage: Stage,
    #[serde(rename = "requestURI")]
    request_uri: &'a str,
    verb: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<User<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    impersonated_user: Option<User<'a>>,
    #[serde(rename = "sourceIPs", skip_serializing_if = "Option::is_none")]
    source_ips: Option<[&'a str; 1]>,
    #[serde(skip_serializing_if = "str::is_empty")]
    user_agent: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    object_ref: Option<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_status: Option<Status>,
    #[serde(skip_serializing_if = "Value::is_null")]
    request_object: Value,
    #[serde(skip_serializing_if = "Value::is_null")]
    response_object: Value,
    #[serde(serialize_with = "micro_time")]
    request_received_timestamp: Timestamp,
    #[serde(serialize_with = "micro_time")]
    stage_timestamp: Timestamp,
    #[serde(skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    annotations: &'a Annotations,
}

/// The logged fields of a `Status`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Status {
    #[serde(skip_deserializing)]
    code: u16,
    #[serde(skip_serializing_if = "Value::is_null")]
    details: Value,
    #[serde(skip_serializing_if = "Value::is_null")]
    message: Value,
    #[serde(skip_deserializing)]
    metadata: Map<String, Value>,
    #[serde(skip_serializing_if = "Value::is_null")]
    reason: Value,
    #[serde(skip_serializing_if = "Value::is_null")]
    status: Value,
}

/// The kind and metadata of a body, decoded without the rest.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Head {
    kind: Option<String>,
    metadata: Option<Metadata>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    namespace: Option<String>,
    name: Option<String>,
    uid: Option<String>,
    resource_version: Option<String>,
}

fn user(info: &UserInfo) -> User<'_> {
    User { username: &info.name, uid: &info.uid, groups: &info.groups, extra: &info.extra }
}

/// Formats a Kubernetes `MicroTime`.
fn micro_time<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{time:.6}"))
}

impl Record {
    /// Approximate memory use.
    pub fn bytes(&self) -> usize {
        RECORD_BYTES + self.request.len() + self.response.len()
    }

    /// The event as one line of JSON, with its newline.
    pub fn into_line(mut self) -> Vec<u8> {
        let reference = self.reference.take();
        let (sender, acts_as) = match self.caller.as_deref() {
            Some(Caller { actor: Some(actor), user: other, .. }) => (Some(user(actor)), Some(user(other))),
            Some(caller) => (Some(user(&caller.user)), None),
            None => (None, None),
        };
        let source = self.caller.as_ref().map_or("", |caller| caller.source_address.as_str());
        let event = Event {
            kind: "Event",
            api_version: "audit.k8s.io/v1",
            level: self.config.level,
            audit_id: &self.audit_id,
            stage: self.stage,
            request_uri: &self.uri,
            verb: self.verb,
            user: sender,
            impersonated_user: acts_as,
            source_ips: (!source.is_empty()).then_some([source]),
            user_agent: &self.user_agent,
            object_ref: reference.map(|reference| reference.completed(&self.request)),
            response_status: self.status(),
            request_object: self.object(Level::Request, &self.request),
            response_object: self.object(Level::RequestResponse, &self.response),
            request_received_timestamp: self.received,
            stage_timestamp: self.at,
            annotations: &self.annotations,
        };
        let mut line = Vec::with_capacity(RECORD_BYTES);
        // Cannot fail: all fields are strings, numbers or JSON values.
        _ = serde_json::to_writer(&mut line, &event);
        line.push(b'\n');
        line
    }

    /// `responseStatus`: the code, and the fields of a `Status` in the response.
    fn status(&self) -> Option<Status> {
        if self.code == 0 {
            return None;
        }
        let may_be_status = self.code >= 400 || self.verb.starts_with("delete");
        let is_status =
            || codec::decode::<Head>(&self.response).is_ok_and(|head| head.kind.as_deref() == Some("Status"));
        let sent = if may_be_status && is_status() { codec::decode(&self.response).ok() } else { None };
        Some(Status { code: self.code, ..sent.unwrap_or_default() })
    }

    /// Decodes a body if the audit level is at least `level`.
    fn object(&self, level: Level, body: &[u8]) -> Value {
        if self.config.level < level || body.is_empty() {
            return Value::Null;
        }
        let mut object: Value = codec::decode(body).unwrap_or_default();
        if self.config.omit_managed_fields {
            managed_fields::take(&mut object);
            let items = object.get_mut("items").and_then(Value::as_array_mut);
            items.into_iter().flatten().for_each(|item| drop(managed_fields::take(item)));
        }
        object
    }
}

impl Reference {
    /// Fills the fields that the path lacks from the request body.
    fn completed(mut self, body: &[u8]) -> Self {
        let Some(metadata) = codec::decode::<Head>(body).ok().and_then(|head| head.metadata) else { return self };
        for (own, sent) in [
            (&mut self.namespace, metadata.namespace),
            (&mut self.name, metadata.name),
            (&mut self.uid, metadata.uid),
            (&mut self.resource_version, metadata.resource_version),
        ] {
            if own.is_empty() {
                *own = sent.unwrap_or_default();
            }
        }
        self
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use serde_json::json;

    pub fn record() -> Record {
        let caller = Caller {
            user: UserInfo { name: "jane".into(), groups: vec!["dev".into()], ..UserInfo::default() },
            actor: Some(UserInfo { name: "root".into(), ..UserInfo::default() }),
            source_address: "10.0.0.7".into(),
            ..Caller::of_identity("gateway-1")
        };
        let body = json!({"metadata": {"name": "web", "uid": "u", "managedFields": [{}]}, "spec": {"replicas": 1}});
        Record {
            config: AuditConfig { level: Level::Request, omitted: Vec::new(), omit_managed_fields: true },
            stage: Stage::ResponseComplete,
            audit_id: "id".into(),
            uri: "/apis/apps/v1/namespaces/default/deployments?dryRun=All".into(),
            verb: "create",
            caller: Some(Arc::new(caller)),
            user_agent: "kubectl".into(),
            reference: Some(Reference {
                resource: "deployments",
                namespace: "default".into(),
                api_group: "apps".into(),
                api_version: "v1".into(),
                ..Reference::default()
            }),
            request: codec::encode(&body).expect("encodes").into(),
            code: 201,
            response: codec::encode(&body).expect("encodes").into(),
            received: Timestamp::from_microsecond(1_700_000_000_000_001).expect("time"),
            at: Timestamp::from_microsecond(1_700_000_000_500_000).expect("time"),
            annotations: Annotations::from([("a/b".into(), "c".into())]),
        }
    }

    #[test]
    fn a_line_is_an_event_of_kubernetes() {
        let line = record().into_line();
        assert_eq!(line.iter().filter(|byte| **byte == b'\n').count(), 1);
        let event: Value = serde_json::from_slice(&line).expect("JSON");
        let expected = json!({
            "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "Request", "auditID": "id",
            "stage": "ResponseComplete", "requestURI": "/apis/apps/v1/namespaces/default/deployments?dryRun=All",
            "verb": "create", "user": {"username": "root"}, "impersonatedUser": {"username": "jane", "groups": ["dev"]},
            "sourceIPs": ["10.0.0.7"], "userAgent": "kubectl",
            "objectRef": {"resource": "deployments", "namespace": "default", "name": "web", "uid": "u",
                "apiGroup": "apps", "apiVersion": "v1"},
            "responseStatus": {"metadata": {}, "code": 201},
            "requestObject": {"metadata": {"name": "web", "uid": "u"}, "spec": {"replicas": 1}},
            "requestReceivedTimestamp": "2023-11-14T22:13:20.000001Z", "stageTimestamp": "2023-11-14T22:13:20.500000Z",
            "annotations": {"a/b": "c"},
        });
        assert_eq!(event, expected);
    }

    #[test]
    fn a_refusal_says_why() {
        let refusal = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": "no", "reason": "Forbidden", "details": {"kind": "pods"}, "code": 403});
        let response = codec::encode(&refusal).expect("encodes").into();
        let config = AuditConfig { level: Level::Metadata, ..record().config };
        let event: Value =
            serde_json::from_slice(&Record { code: 403, response, config, ..record() }.into_line()).expect("JSON");
        let expected = json!({"metadata": {}, "status": "Failure", "message": "no", "reason": "Forbidden",
            "details": {"kind": "pods"}, "code": 403});
        assert_eq!(event["responseStatus"], expected);
        assert_eq!((&event["requestObject"], &event["responseObject"]), (&Value::Null, &Value::Null));
    }
}
