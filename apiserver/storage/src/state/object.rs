//! Encoded objects: a draft with a placeholder for its resourceVersion, and the stored object that `apply` makes of it.
//!
//! The API server encodes an object once. Log, state and events share those bytes.

use super::claims::{self, Claims};
use super::verbatim::Verbatim;
use bytes::Bytes;
use kubus_proto::codec::{self, CodecError};
use kubus_proto::event::Selectable;
use kubus_proto::kinds::KindRow;
use kubus_proto::msgpack::Reader;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// An empty MessagePack string. A string of up to 31 bytes (fixstr) starts with this byte plus its length.
const EMPTY_STRING: u8 = 0xa0;
/// The length bits in the first byte of a fixstr.
const FIXSTR_LENGTH_MASK: u8 = 0x1f;
/// What an object counts for besides its encoding and its labels, in bytes: its key, and its nodes in the maps.
const OBJECT_BYTES: usize = 256;
/// Initial size of the buffer that an object is encoded into.
const TYPICAL_BYTES: usize = 4 << 10;

/// An object cannot be stored.
#[derive(Debug, thiserror::Error)]
pub enum DraftError {
    /// It is not a map with a `metadata` map.
    #[error("object has no metadata")]
    NoMetadata,
    /// It cannot be encoded.
    #[error(transparent)]
    Encode(#[from] CodecError),
    /// It is larger than 4 GiB.
    #[error("object is too large")]
    TooLarge,
}

/// The labels and fields that selectors match. They stay encoded, because maps would take more memory than the object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackedSelectable(Bytes);

impl PackedSelectable {
    fn encode(selectable: &Selectable) -> Result<Self, CodecError> {
        Ok(Self(codec::encode(selectable)?.into()))
    }

    fn decode(&self) -> Selectable {
        // `encode` produced these bytes. If they are damaged anyway, matching no selector is better than a panic.
        codec::decode(&self.0).unwrap_or_default()
    }
}

/// Reads an object's [`Selectable`] in place. Like [`Object::selectable`], it finds nothing in damaged bytes.
#[derive(Clone, Copy, Debug)]
pub struct SelectableRef<'a>(Reader<'a>);

impl<'a> SelectableRef<'a> {
    /// The labels and fields of `object`.
    pub fn of(object: &'a Object) -> Self {
        Self(Reader::new(object.packed()))
    }

    /// The value of a label.
    pub fn label(self, key: &str) -> Option<&'a str> {
        str::from_utf8(self.0.at(&["labels", key])?.text()?).ok()
    }

    /// The value of a selectable field of the kind.
    pub fn field(self, path: &str) -> Option<&'a str> {
        str::from_utf8(self.0.at(&["fields", path])?.text()?).ok()
    }
}

/// An object to be written: MessagePack whose `metadata.resourceVersion` is an empty string.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draft {
    /// The encoded object.
    pub bytes: Bytes,
    /// Offset of the empty resourceVersion (the byte 0xa0), which `apply` replaces with the revision.
    pub hole: u32,
    /// metadata.uid
    pub uid: String,
    /// The labels and fields that selectors match.
    pub selectable: PackedSelectable,
    /// The node that watches this object, or empty.
    pub scope: String,
    /// The object's unique allocations.
    #[serde(default)]
    pub claims: Claims,
}

impl Draft {
    /// Encodes a complete object of `row`'s kind, dropping its resourceVersion.
    pub fn encode(row: &KindRow, object: &Value) -> Result<Draft, DraftError> {
        Self::encode_with(row, object, &Verbatim::default())
    }

    pub(super) fn encode_with(row: &KindRow, object: &Value, verbatim: &Verbatim<'_>) -> Result<Draft, DraftError> {
        let top = object.as_object().ok_or(DraftError::NoMetadata)?;
        let metadata = object["metadata"].as_object().ok_or(DraftError::NoMetadata)?;
        let mut out = Vec::with_capacity(TYPICAL_BYTES);
        let mut hole = 0;
        write_map_length(&mut out, top.len())?;
        for (section, value) in top {
            write(&mut out, section)?;
            let (is_metadata, copied) = (section == "metadata", || verbatim.within(section));
            let Some(fields) = value.as_object().filter(|_| is_metadata || copied().next().is_some()) else {
                write(&mut out, value)?;
                continue;
            };
            let is_replaced =
                |key: &str| (is_metadata && key == "resourceVersion") || copied().any(|(own, _)| own == key);
            let decoded = fields.iter().filter(|(key, _)| !is_replaced(key));
            let mut fields: Vec<_> = decoded.map(|(key, value)| (key.as_str(), Field::Decoded(value))).collect();
            fields.extend(copied().map(|(key, bytes)| (key, Field::Encoded(bytes))));
            fields.sort_by_key(|(key, _)| *key);
            write_map_length(&mut out, fields.len() + usize::from(is_metadata))?;
            if is_metadata {
                write(&mut out, "resourceVersion")?;
                hole = out.len();
                out.push(EMPTY_STRING);
            }
            for (key, field) in fields {
                write(&mut out, key)?;
                match field {
                    Field::Decoded(value) => write(&mut out, value)?,
                    Field::Encoded(bytes) => out.extend_from_slice(bytes),
                }
            }
        }
        Ok(Draft {
            // Excess capacity would stay with the object for as long as it lives in the Raft log's cache.
            bytes: Bytes::copy_from_slice(&out),
            hole: u32::try_from(hole).map_err(|_| DraftError::TooLarge)?,
            uid: metadata.get("uid").and_then(Value::as_str).unwrap_or_default().to_owned(),
            selectable: PackedSelectable::encode(&row.selectable(object))?,
            scope: (row.scope)(object),
            claims: claims::of(row, object),
        })
    }

    /// What the object counts for against the store quota, in bytes.
    pub(crate) fn size(&self) -> u64 {
        (OBJECT_BYTES + self.bytes.len() + self.selectable.0.len()) as u64
    }

    /// The object this draft becomes at `revision`.
    pub(crate) fn complete(self, revision: u64) -> Object {
        Object {
            bytes: splice(&self.bytes, self.hole as usize, revision),
            hole: self.hole,
            revision,
            uid: self.uid,
            packed: self.selectable,
            scope: self.scope,
            claims: self.claims,
        }
    }
}

enum Field<'a> {
    Decoded(&'a Value),
    Encoded(&'a [u8]),
}

fn write<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) -> Result<(), DraftError> {
    rmp_serde::encode::write_named(out, value).map_err(|e| DraftError::Encode(CodecError::Encode(e)))
}

fn write_map_length(out: &mut Vec<u8>, length: usize) -> Result<(), DraftError> {
    let length = u32::try_from(length).map_err(|_| DraftError::TooLarge)?;
    rmp::encode::write_map_len(out, length)
        .map_err(|e| DraftError::Encode(CodecError::Encode(rmp_serde::encode::Error::InvalidValueWrite(e))))?;
    Ok(())
}

/// Replaces the fixstr at `hole` with `revision` in decimal, which has at most 20 digits and so is a fixstr too.
/// Returns the bytes unchanged if there is no fixstr at `hole`.
fn splice(bytes: &Bytes, hole: usize, revision: u64) -> Bytes {
    let Some(head) = bytes.get(hole).filter(|b| **b & !FIXSTR_LENGTH_MASK == EMPTY_STRING) else {
        return bytes.clone();
    };
    let after = hole + 1 + usize::from(head & FIXSTR_LENGTH_MASK);
    let digits = revision.to_string();
    let rest = bytes.get(after..).unwrap_or_default();
    let mut out = Vec::with_capacity(hole + 1 + digits.len() + rest.len());
    out.extend_from_slice(&bytes[..hole]);
    out.push(EMPTY_STRING | (digits.len() as u8 & FIXSTR_LENGTH_MASK));
    out.extend_from_slice(digits.as_bytes());
    out.extend_from_slice(rest);
    out.into()
}

/// A stored object, complete with its resourceVersion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Object {
    /// MessagePack of the object.
    pub bytes: Bytes,
    /// Its resourceVersion: the store revision of its last change.
    pub revision: u64,
    /// metadata.uid
    pub uid: String,
    /// The node that watches this object, or empty.
    pub scope: String,
    hole: u32,
    packed: PackedSelectable,
    #[serde(default)]
    pub(super) claims: Claims,
}

impl Object {
    /// Decodes the object.
    pub fn decode(&self) -> Result<Value, CodecError> {
        codec::decode(&self.bytes)
    }

    /// Decodes only the field at `path`. It is null if the object lacks it.
    pub fn decode_field(&self, path: &[&str]) -> Value {
        let bytes = Reader::new(&self.bytes).at(path).and_then(|mut field| field.value());
        bytes.and_then(|bytes| codec::decode(bytes).ok()).unwrap_or_default()
    }

    /// The labels and fields that selectors match. Each call decodes them, in about a microsecond.
    pub fn selectable(&self) -> Selectable {
        self.packed.decode()
    }

    /// The encoded form of [`Object::selectable`].
    pub(super) fn packed(&self) -> &[u8] {
        &self.packed.0
    }

    /// The [`Draft::size`] of its draft, which lacks the digits of the revision.
    pub(super) fn size(&self) -> u64 {
        let digits = self.revision.checked_ilog10().unwrap_or_default() + 1;
        (OBJECT_BYTES + self.bytes.len() + self.packed.0.len()) as u64 - u64::from(digits)
    }

    /// The CRC-32 of [`Object::bytes`].
    pub(super) fn checksum(&self) -> u32 {
        crc32fast::hash(&self.bytes)
    }

    /// The object with another resourceVersion, as published for a deletion at `revision`.
    pub fn bytes_at(&self, revision: u64) -> Bytes {
        splice(&self.bytes, self.hole as usize, revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn borrowed_labels_and_fields_are_those_of_the_object() {
        let namespace = json!({"metadata": {"name": "a", "labels": {"team": "b"}}, "status": {"phase": "Terminating"}});
        let object = Draft::encode(&kubus_proto::kinds::namespace::ROW, &namespace).expect("encodes").complete(1);
        let borrowed = SelectableRef::of(&object);
        assert_eq!(["team", "status.phase"].map(|key| borrowed.label(key)), [Some("b"), None]);
        assert_eq!(["team", "status.phase"].map(|path| borrowed.field(path)), [None, Some("Terminating")]);
    }

    fn any_value() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(|v| json!(v)),
            any::<i64>().prop_map(|v| json!(v)),
            any::<u64>().prop_map(|v| json!(v)),
            (-1e12f64..1e12).prop_map(|v| json!(v)),
            ".{0,40}".prop_map(|v| json!(v)),
        ];
        leaf.prop_recursive(4, 48, 6, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..6).prop_map(|v| json!(v)),
                prop::collection::btree_map("[a-zA-Z/.]{0,12}", inner, 0..20).prop_map(|v| json!(v)),
            ]
        })
    }

    fn any_object() -> impl Strategy<Value = Value> {
        let map = || prop::collection::btree_map("[a-zA-Z]{1,10}", any_value(), 0..20);
        (map(), map(), any::<bool>()).prop_map(|(mut top, mut metadata, versioned)| {
            metadata.insert("uid".into(), json!("4f6f1d4e-0000-4000-8000-000000000001"));
            if versioned {
                metadata.insert("resourceVersion".into(), json!("77"));
            }
            top.insert("metadata".into(), json!(metadata));
            json!(top)
        })
    }

    proptest! {
        #[test]
        fn the_hole_takes_any_revision(object in any_object(), first: u64, second: u64) {
            let draft = Draft::encode(&kubus_proto::kinds::config_map::ROW, &object).expect("encodes");
            let mut expected = object.clone();
            expected["metadata"]["resourceVersion"] = json!("");
            prop_assert_eq!(&codec::decode::<Value>(&draft.bytes).expect("decodes"), &expected);
            let stored = draft.complete(first);
            expected["metadata"]["resourceVersion"] = json!(first.to_string());
            prop_assert_eq!(&stored.decode().expect("decodes"), &expected);
            expected["metadata"]["resourceVersion"] = json!(second.to_string());
            prop_assert_eq!(&codec::decode::<Value>(&stored.bytes_at(second)).expect("decodes"), &expected);
        }
    }

    #[test]
    fn an_object_without_metadata_is_refused() {
        for object in [json!(null), json!([]), json!({}), json!({"metadata": "x"})] {
            let result = Draft::encode(&kubus_proto::kinds::config_map::ROW, &object);
            assert!(matches!(result, Err(DraftError::NoMetadata)), "{object}");
        }
    }

    #[test]
    fn selectable_and_scope_come_from_the_row() {
        let pod = json!({"metadata": {"name": "a", "namespace": "b", "uid": "u", "labels": {"app": "web"}},
            "spec": {"nodeName": "n1"}});
        let object = Draft::encode(&kubus_proto::kinds::pod::ROW, &pod).expect("encodes").complete(3);
        assert_eq!((object.uid.as_str(), object.scope.as_str(), object.revision), ("u", "n1", 3));
        let selectable = object.selectable();
        assert_eq!(selectable.labels["app"], "web");
        assert_eq!(selectable.fields["spec.nodeName"], "n1");
    }
}
