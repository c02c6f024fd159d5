//! Protobuf responses and watch events, for built-in kinds and for the metadata of any kind.

use super::encode::{bytes, message, nested};
use kubus_proto::go_types::Table;
use kubus_proto::msgpack::Reader;
use kubus_proto::path::ResourcePath;
use kubus_proto::protobuf::MAGIC;

pub(crate) const CONTENT_TYPE: &str = "application/vnd.kubernetes.protobuf";
pub(crate) const WATCH_CONTENT_TYPE: &str = "application/vnd.kubernetes.protobuf;stream=watch";

/// Whether protobuf is the first format in an `Accept` header that the resource at `path` can be served in.
pub(crate) fn is_preferred(accept: &str, path: &str) -> bool {
    for alternative in accept.split(',') {
        let mut parts = alternative.split(';').map(str::trim);
        match (parts.next(), parts.find_map(|part| part.strip_prefix("as="))) {
            (Some(CONTENT_TYPE), None) if has_message(path) => return true,
            (Some(CONTENT_TYPE), Some("PartialObjectMetadata" | "PartialObjectMetadataList")) => return true,
            (Some("application/json" | "application/yaml" | "application/*" | "*/*"), _) => return false,
            _ => {}
        }
    }
    false
}

/// Whether `path` names a built-in kind in a version that the field table has.
pub(crate) fn has_message(path: &str) -> bool {
    ResourcePath::parse(path).is_some_and(|ResourcePath { row, version, .. }| {
        let api_version = if row.group.is_empty() { version } else { format!("{}/{version}", row.group) };
        Table::whole().of_kind(&api_version, row.kind).is_some()
    })
}

/// Converts a MessagePack object to a body. Returns `None` if its kind has no message, or it does not fit that.
pub(crate) fn body(object: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(object.len());
    envelope(object, &mut out)?;
    Some(out)
}

/// Converts a watch event to a frame: its length in four bytes, then a `WatchEvent`.
pub(crate) fn frame(event: &str, object: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(object.len());
    out.extend([0; 4]);
    bytes(1, event.as_bytes(), &mut out);
    nested(2, &mut out, |out| nested(1, out, |out| envelope(object, out)))?;
    let length = u32::try_from(out.len() - 4).ok()?;
    out[..4].copy_from_slice(&length.to_be_bytes());
    Some(out)
}

fn envelope(object: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let mut input = Reader::new(object);
    let text = |key: &str| std::str::from_utf8(input.at(&[key])?.text()?).ok();
    let (api_version, kind) = (text("apiVersion")?, text("kind")?);
    // The table knows a group by its first label, which a custom or aggregated group can share.
    if api_version.split_once('/').is_some_and(|(group, _)| group.contains('.') && !group.ends_with(".k8s.io")) {
        return None;
    }
    let name = Table::whole().of_kind(api_version, kind)?;
    out.extend(MAGIC);
    nested(1, out, |out| {
        bytes(1, api_version.as_bytes(), out);
        bytes(2, kind.as_bytes(), out);
        Some(())
    })?;
    nested(2, out, |out| message(name, &mut input, out))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::codec;
    use serde_json::json;

    #[test]
    fn protobuf_is_chosen_only_for_what_has_a_message() {
        let metadata = format!("{CONTENT_TYPE};as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json");
        let both = format!("{CONTENT_TYPE}, */*");
        for (accept, path, expected) in [
            (CONTENT_TYPE, "/api/v1/pods", true),
            (&both, "/apis/autoscaling/v1/horizontalpodautoscalers", true),
            (&both, "/apis/apps.example.com/v1/deployments", false),
            (&both, "/apis/extensions/v1beta1/deployments", false),
            (&both, "/apis/metrics.k8s.io/v1beta1/pods", false),
            (&both, "/apis", false),
            (&metadata, "/apis/apps.example.com/v1/deployments", true),
            (&format!("application/json,{CONTENT_TYPE}"), "/api/v1/pods", false),
            (&format!("{CONTENT_TYPE};as=Table,application/json;as=Table"), "/api/v1/pods", false),
        ] {
            assert_eq!(is_preferred(accept, path), expected, "{accept} {path}");
        }
    }

    #[test]
    fn every_form_of_a_schema_survives_a_round_trip() {
        let schema = json!({
            "description": "x".repeat(20_000), "minimum": -1, "maximum": 1.5, "maxLength": 0,
            "enum": [null, {"a": [1]}], "additionalProperties": false, "additionalItems": {"type": "string"},
            "items": [{"type": "a"}], "not": {"items": {"type": "b"}}, "dependencies": {"a": ["b"], "c": {"type": "d"}},
        });
        let version = json!({"name": "v1", "schema": {"openAPIV3Schema": schema}});
        let object = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"creationTimestamp": "1970-01-01T00:00:00Z"}, "spec": {"versions": [version]}});
        let encoded = body(&codec::encode(&object).expect("MessagePack")).expect("protobuf");
        assert_eq!(crate::protobuf::decode(&encoded), Ok(object));
    }

    #[test]
    fn an_object_without_a_fitting_message_is_not_encoded() {
        for object in [
            json!({"apiVersion": "apps.example.com/v1", "kind": "Deployment"}),
            json!({"apiVersion": "v1", "kind": "Pod", "spec": {"nodeName": 1}}),
        ] {
            assert_eq!(body(&codec::encode(&object).expect("MessagePack")), None, "{object}");
        }
    }
}
