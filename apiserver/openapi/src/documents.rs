//! Collects kinds into one document.

use crate::definitions::{Definitions, KindName};
use crate::operations::{self, PathItem};
use crate::{v2, v3};
use kubus_proto::KindRow;
use serde_json::Value;
use std::collections::BTreeSet;

/// The definitions and paths of the kinds that were added.
#[derive(Default)]
pub struct Builder {
    definitions: Definitions,
    paths: Vec<PathItem>,
    /// The definition names of the custom resources.
    custom: BTreeSet<String>,
}

impl Builder {
    /// Adds a kind that is served below `base`, such as `/apis/apps/v1`. Only a custom resource has a `schema`.
    pub fn add(&mut self, base: &str, name: KindName<'_>, row: &KindRow, schema: Option<&Value>) {
        self.definitions.add(name, row, schema);
        self.paths.extend(operations::of_kind(base, name, row, schema.is_none()));
        self.custom.extend(schema.map(|_| name.definition()));
    }

    /// The OpenAPI 2 document. `served` has every group and version of the server.
    pub fn into_v2(mut self, served: &[(&str, &str)]) -> Value {
        self.definitions.add_common(served);
        v2::document(self.definitions.finish(), &self.paths, |name| self.custom.contains(name))
    }

    /// The same in OpenAPI 3.
    pub fn into_v3(mut self, served: &[(&str, &str)]) -> Value {
        self.definitions.add_common(served);
        v3::document(self.definitions.finish(), &self.paths)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{extensions, v2_protobuf};
    use kubus_proto::kinds::versions::SERVED_VERSIONS;
    use std::collections::BTreeMap;

    fn built_in_v2() -> Value {
        let mut builder = Builder::default();
        let stored = kubus_proto::KIND_TABLE.iter().map(|row| (row.group, row.version, *row));
        let converted = SERVED_VERSIONS.iter().map(|served| (served.group, served.version, served.row));
        for (group, version, row) in stored.chain(converted) {
            builder.add(&format!("/{group}/{version}"), KindName { group, version, kind: row.kind }, row, None);
        }
        builder.into_v2(&[])
    }

    #[test]
    fn the_protobuf_form_has_every_path_and_definition() {
        let document = built_in_v2();
        let names = |field: &str| document[field].as_object().expect(field).keys().cloned().collect::<Vec<_>>();
        assert_eq!(v2_protobuf::names(&v2_protobuf::encode(&document)), (names("paths"), names("definitions")));
    }

    /// Every extension is for a field that exists.
    #[test]
    fn extensions_belong_to_fields() {
        let document = built_in_v2();
        let mut types: BTreeMap<String, &Value> = BTreeMap::new();
        for (name, schema) in document["definitions"].as_object().expect("definitions") {
            let short: Vec<&str> = name.rsplitn(4, '.').take(3).collect();
            types.insert(short.into_iter().rev().collect::<Vec<_>>().join("."), schema);
        }
        for (type_name, field) in extensions::fields() {
            // A type of a kind that is not served is not there.
            let Some(schema) = types.get(type_name) else { continue };
            assert!(schema["properties"].get(field).is_some(), "{type_name} has no field {field}");
        }
    }
}
