//! Alternate representations of objects: `Table` and `PartialObjectMetadata`. The API server converts ordinary
//! responses. The gateway converts watch events, because each is published once for all watchers.

use jiff::Timestamp;
use kubus_proto::KindRow;
use serde_json::{Value, json};

/// The representation that a client requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Representation {
    /// The full object.
    Whole,
    /// `PartialObjectMetadata` in this version of `meta.k8s.io`.
    Metadata(&'static str),
    /// A one-row `Table` in this version of `meta.k8s.io`.
    Table(&'static str, IncludeObject),
}

/// The `includeObject` parameter: what a table row carries besides its cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IncludeObject {
    /// Nothing.
    None,
    /// The metadata.
    Metadata,
    /// The whole object.
    Object,
}

impl Representation {
    /// Picks the first supported representation in an `Accept` header.
    pub fn of(accept: &str, include_object: &str) -> Self {
        for alternative in accept.split(',') {
            let parameter = |name: &str| {
                let mut all = alternative.split(';').skip(1).filter_map(|part| part.trim().split_once('='));
                all.find(|(key, _)| *key == name).map(|(_, value)| value)
            };
            let version = if parameter("v") == Some("v1beta1") { "v1beta1" } else { "v1" };
            match parameter("as") {
                None => return Representation::Whole,
                Some("Table") => {
                    return Representation::Table(
                        version,
                        match include_object {
                            "None" => IncludeObject::None,
                            "Object" => IncludeObject::Object,
                            _ => IncludeObject::Metadata,
                        },
                    );
                }
                Some("PartialObjectMetadata" | "PartialObjectMetadataList") => {
                    return Representation::Metadata(version);
                }
                Some(_) => {}
            }
        }
        Representation::Whole
    }

    /// Converts the object of a watch event. `columns` selects whether a `Table` includes column definitions.
    pub fn of_event(self, row: &KindRow, object: Value, columns: bool) -> Value {
        match self {
            Representation::Whole => object,
            Representation::Metadata(version) => partial(object, version),
            Representation::Table(version, include) => {
                let cells = row.cells_of(&object, Timestamp::now());
                let metadata = json!({"resourceVersion": object["metadata"]["resourceVersion"]});
                let shown = match include {
                    IncludeObject::None => Value::Null,
                    IncludeObject::Metadata => partial(object, version),
                    IncludeObject::Object => object,
                };
                let mut table = kubus_proto::table::table(row.columns, vec![(cells, shown)], "", Value::Null);
                table["metadata"] = metadata;
                table["apiVersion"] = json!(format!("meta.k8s.io/{version}"));
                if !columns {
                    table["columnDefinitions"] = Value::Null;
                }
                table
            }
        }
    }
}

fn partial(mut object: Value, version: &str) -> Value {
    let api_version = format!("meta.k8s.io/{version}");
    json!({"kind": "PartialObjectMetadata", "apiVersion": api_version, "metadata": object["metadata"].take()})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_known_shape_wins() {
        let kubectl =
            "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1,application/json";
        for (accept, include, expected) in [
            ("", "", Representation::Whole),
            ("application/json", "", Representation::Whole),
            (kubectl, "", Representation::Table("v1", IncludeObject::Metadata)),
            (kubectl, "Object", Representation::Table("v1", IncludeObject::Object)),
            (
                "application/json;as=Table;v=v1beta1;g=meta.k8s.io",
                "None",
                Representation::Table("v1beta1", IncludeObject::None),
            ),
            ("application/json; as=PartialObjectMetadata; v=v1", "", Representation::Metadata("v1")),
            (
                "application/json;as=Surprise,application/json;as=Table",
                "",
                Representation::Table("v1", IncludeObject::Metadata),
            ),
            ("application/json,application/json;as=Table", "", Representation::Whole),
        ] {
            assert_eq!(Representation::of(accept, include), expected, "{accept}");
        }
    }

    #[test]
    fn events_become_tables_and_metadata() {
        let row = kubus_proto::kinds::by_name("configmaps").expect("row");
        let object = json!({"metadata": {"name": "a", "resourceVersion": "7"}, "data": {"x": "1"}});
        let table = Representation::Table("v1", IncludeObject::Metadata).of_event(row, object.clone(), true);
        assert_eq!((&table["kind"], &table["apiVersion"]), (&json!("Table"), &json!("meta.k8s.io/v1")));
        assert_eq!(table["metadata"], json!({"resourceVersion": "7"}));
        assert_eq!(table["columnDefinitions"].as_array().map(Vec::len), Some(row.columns.len()));
        assert_eq!(table["rows"][0]["cells"][0], "a");
        assert_eq!(table["rows"][0]["object"]["kind"], "PartialObjectMetadata");
        let later = Representation::Table("v1", IncludeObject::Object).of_event(row, object.clone(), false);
        assert_eq!((&later["columnDefinitions"], &later["rows"][0]["object"]), (&Value::Null, &object));
        let partial = Representation::Metadata("v1").of_event(row, object, false);
        assert_eq!(
            partial,
            json!({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1",
                "metadata": {"name": "a", "resourceVersion": "7"}})
        );
    }
}
