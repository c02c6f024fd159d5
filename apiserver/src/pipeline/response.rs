//! Builds responses. Stored objects are copied into them without being decoded.

use bytes::Bytes;
use kubus_proto::msgpack::Reader;
use kubus_proto::status::shortened;
use kubus_proto::stream::STREAM_ACCEPT;
use kubus_proto::{ApiError, ApiResponse, KindRow, codec};
use serde::Serialize;
use serde_json::{Value, json};

/// The most warnings about one object. A gateway passes on 64, and the pipeline adds some of its own.
const WARNINGS_LIMIT: usize = 50;
/// The longest warning, which is also the gateway's limit.
const WARNING_LIMIT_BYTES: usize = 4_096;

/// The response format that a client requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accept {
    /// The objects themselves.
    Objects,
    /// Only their metadata.
    Metadata,
    /// A Table for display.
    Table(Include),
    /// A ticket for a stream.
    Stream,
}

/// `includeObject`: what each Table row has besides its cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Include {
    /// Nothing.
    None,
    /// The metadata.
    Metadata,
    /// The whole object.
    Object,
}

impl Accept {
    /// Parses an `Accept` header and the `includeObject` parameter. The first supported format wins.
    pub fn parse(accept: &str, include: &str) -> Self {
        for alternative in accept.split(',') {
            if alternative.trim() == STREAM_ACCEPT {
                return Accept::Stream;
            }
            match alternative.split(';').find_map(|part| part.trim().strip_prefix("as=")) {
                Some("Table") => {
                    return Accept::Table(match include {
                        "None" => Include::None,
                        "Object" => Include::Object,
                        _ => Include::Metadata,
                    });
                }
                Some("PartialObjectMetadata" | "PartialObjectMetadataList") => return Accept::Metadata,
                Some(_) | None => {}
            }
        }
        Accept::Objects
    }
}

/// A response with an already encoded body.
pub fn bytes(code: u16, body: Bytes) -> ApiResponse {
    ApiResponse { code, body, ..ApiResponse::default() }
}

/// A response with `value` as its body.
pub fn value<T: Serialize + ?Sized>(code: u16, value: &T) -> Result<ApiResponse, ApiError> {
    let body = codec::encode(value).map_err(|e| super::internal("the response cannot be encoded", &e))?;
    Ok(bytes(code, body.into()))
}

/// Bounds the warnings of a response. The last ones stay too, since admission warns after decoding.
pub fn with_bounded_warnings(mut response: ApiResponse) -> ApiResponse {
    let mut warnings = std::mem::take(&mut response.warnings);
    if warnings.len() > WARNINGS_LIMIT {
        let middle = WARNINGS_LIMIT / 2..warnings.len() - WARNINGS_LIMIT / 2;
        warnings.drain(middle);
        warnings.push("further warnings are not listed".to_owned());
    }
    response.warnings = warnings.into_iter().map(|text| shortened(text, WARNING_LIMIT_BYTES)).collect();
    response
}

/// The `Status` response for an error.
pub fn error(error: &ApiError) -> ApiResponse {
    failure(error.code(), &error.to_status())
}

/// An error response with a custom `Status`.
pub fn failure(code: u16, status: &Value) -> ApiResponse {
    // Encoding a JSON value cannot fail, and an empty body would still carry the code.
    bytes(code, codec::encode(status).unwrap_or_default().into())
}

/// A successful `Status` that names the object.
pub fn success(code: u16, row: &KindRow, name: &str, uid: &str) -> Result<ApiResponse, ApiError> {
    let mut details = json!({"name": name, "kind": row.plural});
    for (key, text) in [("group", row.group), ("uid", uid)] {
        if !text.is_empty() {
            details[key] = json!(text);
        }
    }
    let status = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "details": details});
    value(code, &status)
}

/// A list response around already encoded objects.
pub fn list(row: &KindRow, metadata: &Value, items: &[Bytes]) -> Result<ApiResponse, ApiError> {
    list_with(ItemTypes::Kept, row, metadata, items)
}

/// Whether the items of a list have `apiVersion` and `kind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ItemTypes {
    /// They do.
    Kept,
    /// They do not.
    Omitted,
}

/// Like [`list`], with or without the items' types.
pub fn list_with(types: ItemTypes, row: &KindRow, metadata: &Value, items: &[Bytes]) -> Result<ApiResponse, ApiError> {
    let api_version = row.api_version();
    let head = json!({"apiVersion": api_version, "kind": row.list_kind(), "metadata": metadata});
    let encoded = codec::encode(&head).map_err(|e| super::internal("a list cannot be encoded", &e))?;
    let count = u32::try_from(items.len()).map_err(|e| super::internal("a list is too long", &e))?;
    let mut body = Vec::with_capacity(encoded.len() + 16 + items.iter().map(Bytes::len).sum::<usize>());
    // `encoded` is a map of three fields with a one-byte header. Replace the header and append `items` as the fourth.
    let fields = 4;
    rmp::encode::write_map_len(&mut body, fields)
        .and_then(|_| {
            body.extend_from_slice(&encoded[1..]);
            rmp::encode::write_str(&mut body, "items")
        })
        .and_then(|()| rmp::encode::write_array_len(&mut body, count))
        .map_err(|e| super::internal("a list cannot be encoded", &e))?;
    for item in items {
        if types == ItemTypes::Kept || append_untyped(item, &mut body).is_none() {
            body.extend_from_slice(item);
        }
    }
    Ok(bytes(200, body.into()))
}

/// Appends an object without `apiVersion` and `kind`, reading it only as far as those. Appends nothing if it lacks one.
fn append_untyped(object: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let mut reader = Reader::new(object);
    let length = reader.map()?;
    let mut fields_before_type = || {
        let start = reader.rest();
        loop {
            let read = start.len() - reader.rest().len();
            let is_type = matches!(reader.text()?, b"apiVersion" | b"kind");
            reader.value()?;
            if is_type {
                return Some(&start[..read]);
            }
        }
    };
    let kept = [fields_before_type()?, fields_before_type()?, reader.rest()];
    rmp::encode::write_map_len(out, length.checked_sub(2)?).ok()?;
    kept.iter().for_each(|fields| out.extend_from_slice(fields));
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::kinds;

    #[test]
    fn the_first_known_form_wins() {
        let kubectl =
            "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1,application/json";
        for (accept, include, expected) in [
            ("", "", Accept::Objects),
            ("application/json", "", Accept::Objects),
            (kubectl, "", Accept::Table(Include::Metadata)),
            (kubectl, "Object", Accept::Table(Include::Object)),
            (kubectl, "None", Accept::Table(Include::None)),
            ("application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1", "", Accept::Metadata),
            ("application/json;as=Surprise, application/json; as=PartialObjectMetadata", "", Accept::Metadata),
            (STREAM_ACCEPT, "", Accept::Stream),
        ] {
            assert_eq!(Accept::parse(accept, include), expected, "{accept}");
        }
    }

    #[test]
    fn a_list_decodes_to_its_parts() {
        let objects: Vec<Value> = (0..20).map(|i| json!({"metadata": {"name": format!("a{i}")}, "n": i})).collect();
        let items: Vec<Bytes> = objects.iter().map(|o| codec::encode(o).expect("encode").into()).collect();
        let response = list(&kinds::deployment::ROW, &json!({"resourceVersion": "5"}), &items).expect("list");
        let decoded: Value = codec::decode(&response.body).expect("decode");
        assert_eq!(
            decoded,
            json!({"apiVersion": "apps/v1", "kind": "DeploymentList", "metadata": {"resourceVersion": "5"},
                "items": objects})
        );
    }

    #[test]
    fn list_items_lose_only_their_own_type() {
        let typed = json!({"a": 1, "apiVersion": "v1", "data": {"kind": "x"}, "kind": "Secret", "type": "y"});
        let items = [&typed, &json!({"kind": "Secret"})].map(|item| codec::encode(item).expect("encodes").into());
        let response = list_with(ItemTypes::Omitted, &kinds::secret::ROW, &json!({}), &items).expect("a list");
        let list: Value = codec::decode(&response.body).expect("decodes");
        assert_eq!(list["items"], json!([{"a": 1, "data": {"kind": "x"}, "type": "y"}, {"kind": "Secret"}]));
    }

    #[test]
    fn warnings_are_bounded_in_number_and_length() {
        let warnings = (0..1_000).map(|number| format!("{}{number}", "x".repeat(5_000))).collect();
        let warnings = with_bounded_warnings(ApiResponse { warnings, ..ApiResponse::default() }).warnings;
        assert!(warnings.iter().all(|warning| warning.len() <= WARNING_LIMIT_BYTES));
        assert!(warnings[WARNINGS_LIMIT - 1].ends_with("x999"));
        assert_eq!(warnings[WARNINGS_LIMIT..], ["further warnings are not listed"]);
    }
}
