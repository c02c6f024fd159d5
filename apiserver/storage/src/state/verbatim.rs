//! Updates of an object that leave most of it alone. Those fields are copied as bytes, without a tree in between.

use super::{Draft, DraftError, Object};
use kubus_proto::codec;
use kubus_proto::kinds::KindRow;
use kubus_proto::msgpack::Reader;
use serde_json::{Map, Value};

/// Encoded fields of a stored object, each with the top-level field that contains it and its own name.
#[derive(Default)]
pub struct Verbatim<'a>(Vec<(&'a str, &'a str, &'a [u8])>);

impl<'a> Verbatim<'a> {
    /// Decodes `object` without the fields at `paths`, and returns those beside it. No selector, scope or claim may
    /// depend on them. `None` if the object is malformed.
    pub fn split(object: &'a Object, paths: &[[&str; 2]]) -> Option<(Value, Self)> {
        let (mut reader, mut top, mut verbatim) = (Reader::new(&object.bytes), Map::new(), Vec::new());
        for _ in 0..reader.map()? {
            let section = str::from_utf8(reader.text()?).ok()?;
            if paths.iter().all(|[split, _]| *split != section) {
                top.insert(section.to_owned(), codec::decode(reader.value()?).ok()?);
                continue;
            }
            let mut fields = Map::new();
            for _ in 0..reader.map()? {
                let (key, bytes) = (str::from_utf8(reader.text()?).ok()?, reader.value()?);
                if paths.contains(&[section, key]) {
                    verbatim.push((section, key, bytes));
                } else {
                    fields.insert(key.to_owned(), codec::decode(bytes).ok()?);
                }
            }
            top.insert(section.to_owned(), fields.into());
        }
        Some((top.into(), Self(verbatim)))
    }

    /// Like [`Draft::encode`], with these fields in place of any that `object` has.
    pub fn join(&self, row: &KindRow, object: &Value) -> Result<Draft, DraftError> {
        Draft::encode_with(row, object, self)
    }

    pub(super) fn within(&self, section: &str) -> impl Iterator<Item = (&'a str, &'a [u8])> {
        self.0.iter().filter(move |(own, ..)| *own == section).map(|(_, key, bytes)| (*key, *bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::kinds::pod::ROW;
    use serde_json::json;

    #[test]
    fn joined_draft_equals_that_of_the_whole_object() {
        let mut whole = json!({
            "metadata": {"labels": {"a": "b"}, "managedFields": [{"manager": "m"}], "name": "p", "uid": "u"},
            "spec": {"containers": [{"name": "c"}], "restartPolicy": "Never", "volumes": []},
            "status": {"containers": 1},
        });
        let stored = Draft::encode(&ROW, &whole).expect("a draft").complete(12);
        let paths = [["metadata", "managedFields"], ["spec", "containers"], ["spec", "volumes"], ["spec", "absent"]];
        let (mut rest, verbatim) = Verbatim::split(&stored, &paths).expect("an object");
        assert_eq!((&rest["spec"], &rest["status"]), (&json!({"restartPolicy": "Never"}), &whole["status"]));
        rest["spec"]["containers"] = Value::Null;
        for object in [&mut whole, &mut rest] {
            object["spec"]["nodeName"] = json!("n");
        }
        assert_eq!(verbatim.join(&ROW, &rest).ok(), Draft::encode(&ROW, &whole).ok());
    }
}
