//! A compiled CRD: everything that serving its custom resources needs, parsed once.

use super::rules::Rules;
use super::schema::{Structural, prune, prune_defaults};
use kubus_proto::KindRow;
use kubus_proto::json::{text, texts};
use kubus_proto::kinds::custom::{CustomColumn, Definition, ScalePaths, TooManyKinds, intern};
use kubus_schema::managed_fields::Types;
use serde_json::{Value, json};
use std::sync::Arc;

/// A custom resource kind with all its versions.
#[derive(Debug)]
pub struct CustomKind {
    /// The revision of the CRD. Objects stored after it were already pruned and defaulted by it.
    pub revision: u64,
    /// The name of the CRD, `<plural>.<group>`.
    pub name: String,
    /// API group.
    pub group: String,
    /// The storage version.
    pub storage: String,
    /// Whether objects may still be stored in another version. Neither changing the storage version nor marking an
    /// object for deletion converts it.
    pub is_mixed: bool,
    /// The conversion strategy.
    pub conversion: Conversion,
    /// Whether the CRD is being deleted.
    pub terminating: bool,
    /// All versions, in the CRD's order.
    pub versions: Vec<CustomVersion>,
}

/// A CRD's conversion strategy.
#[derive(Clone, Debug, PartialEq)]
pub enum Conversion {
    /// Only `apiVersion` changes.
    None,
    /// A webhook converts the objects.
    Webhook {
        /// Its `clientConfig`.
        client: Value,
        /// The ConversionReview versions that it accepts.
        review_versions: Vec<String>,
    },
}

/// One version.
#[derive(Debug)]
pub struct CustomVersion {
    /// Its entry in the kinds table.
    pub row: &'static KindRow,
    /// Whether it is served.
    pub served: bool,
    /// The warning, if the version is deprecated.
    pub deprecation: Option<String>,
    /// The structural schema.
    pub schema: Structural,
    /// The original `openAPIV3Schema`, for the OpenAPI documents.
    pub document: Value,
    /// CEL rules of the schema.
    pub rules: Rules,
    /// The merge types, for managed fields.
    pub types: Arc<Types>,
    /// Whether the status is a subresource.
    pub has_status: bool,
    /// The paths of the scale subresource.
    pub scale: Option<ScalePaths>,
}

/// One version of a custom resource kind. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Custom {
    /// The kind.
    pub kind: Arc<CustomKind>,
    index: usize,
}

impl CustomKind {
    /// Compiles a CRD whose names were accepted.
    pub fn read(definition: &Value, revision: u64) -> Result<Self, TooManyKinds> {
        let spec = &definition["spec"];
        let terminating = !definition["metadata"]["deletionTimestamp"].is_null();
        let versions = spec["versions"].as_array().into_iter().flatten();
        let client = &spec["conversion"]["webhook"];
        Ok(Self {
            revision,
            name: text(&definition["metadata"]["name"]).to_owned(),
            group: text(&spec["group"]).to_owned(),
            storage: versions
                .clone()
                .find(|v| v["storage"] == true)
                .map(|v| text(&v["name"]).to_owned())
                .unwrap_or_default(),
            is_mixed: definition["status"]["storedVersions"].as_array().is_some_and(|stored| stored.len() > 1),
            conversion: match spec["conversion"]["strategy"].as_str() {
                Some("Webhook") => Conversion::Webhook {
                    client: client["clientConfig"].clone(),
                    review_versions: texts(&client["conversionReviewVersions"]),
                },
                _ => Conversion::None,
            },
            terminating,
            versions: versions
                .map(|version| CustomVersion::read(definition, version, terminating))
                .collect::<Result<_, _>>()?,
        })
    }

    /// The served version that needs the least conversion: the storage version, or else the first. `None` if none is
    /// served.
    pub fn common_version(&self) -> Option<&'static str> {
        // While the CRD is being deleted, its remaining objects are accessible in any version.
        let mut served = self.versions.iter().filter(|version| version.served || self.terminating);
        let first = served.clone().next();
        served.find(|version| version.row.version == self.storage).or(first).map(|version| version.row.version)
    }

    /// The version of that name.
    pub fn version(&self, name: &str) -> Option<&CustomVersion> {
        self.versions.iter().find(|version| version.row.version == name)
    }
}

impl CustomVersion {
    fn read(definition: &Value, version: &Value, terminating: bool) -> Result<Self, TooManyKinds> {
        let spec = &definition["spec"];
        let accepted = &definition["status"]["acceptedNames"];
        let names = if accepted["plural"].as_str().is_some_and(|plural| !plural.is_empty()) {
            accepted
        } else {
            &spec["names"]
        };
        let document = version["schema"]["openAPIV3Schema"].clone();
        let mut schema = Structural::parse(&document);
        prune_defaults(&mut schema);
        let scale = &version["subresources"]["scale"];
        let scale = scale.is_object().then(|| ScalePaths {
            spec: text(&scale["specReplicasPath"]).to_owned(),
            status: text(&scale["statusReplicasPath"]).to_owned(),
            selector: text(&scale["labelSelectorPath"]).to_owned(),
        });
        let has_status = version["subresources"]["status"].is_object();
        let row = intern(&Definition {
            group: text(&spec["group"]).to_owned(),
            version: text(&version["name"]).to_owned(),
            kind: text(&names["kind"]).to_owned(),
            list_kind: text(&names["listKind"]).to_owned(),
            plural: text(&names["plural"]).to_owned(),
            singular: text(&names["singular"]).to_owned(),
            short_names: texts(&names["shortNames"]),
            categories: texts(&names["categories"]),
            namespaced: spec["scope"] == "Namespaced",
            has_status,
            scale: scale.clone(),
            columns: columns(version),
            selectable_fields: version["selectableFields"]
                .as_array()
                .into_iter()
                .flatten()
                .map(|field| text(&field["jsonPath"]).to_owned())
                .collect(),
            terminating,
            converted: spec["conversion"]["strategy"] == "Webhook",
        })?;
        let deprecated = version["deprecated"] == true;
        let default = || format!("{} {} is deprecated", row.api_version(), row.kind);
        let warning = version["deprecationWarning"].as_str().map(str::to_owned);
        Ok(Self {
            row,
            served: version["served"] == true,
            deprecation: deprecated.then(|| warning.unwrap_or_else(default)),
            rules: Rules::of(&schema),
            types: Arc::new(Types::of_json_schema(&document)),
            schema,
            document,
            has_status,
            scale,
        })
    }

    /// Prunes unknown fields and returns their paths.
    pub fn prune(&self, object: &mut Value) -> Vec<String> {
        prune(&self.schema, object)
    }
}

/// A version's printer columns after the name. Defaults to Age.
fn columns(version: &Value) -> Vec<CustomColumn> {
    let own = &version["additionalPrinterColumns"];
    let age = json!([{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}]);
    let list = if own.as_array().is_some_and(|own| !own.is_empty()) { own } else { &age };
    let column = |column: &Value| CustomColumn {
        name: text(&column["name"]).to_owned(),
        kind: text(&column["type"]).to_owned(),
        format: text(&column["format"]).to_owned(),
        priority: column["priority"].as_i64().and_then(|priority| i32::try_from(priority).ok()).unwrap_or(0),
        path: text(&column["jsonPath"]).to_owned(),
    };
    list.as_array().into_iter().flatten().map(column).collect()
}

impl Custom {
    /// Selects a version of `kind` by name.
    pub fn new(kind: Arc<CustomKind>, version: &str) -> Option<Self> {
        let index = kind.versions.iter().position(|known| known.row.version == version)?;
        Some(Self { kind, index })
    }

    /// The version.
    pub fn version(&self) -> &CustomVersion {
        &self.kind.versions[self.index]
    }

    /// The row of the version.
    pub fn row(&self) -> &'static KindRow {
        self.version().row
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crd_compiles_to_a_kind() {
        let definition = json!({
            "metadata": {"name": "renderfarms.studio.example.com"},
            "spec": {"group": "studio.example.com", "scope": "Namespaced",
                "names": {"plural": "renderfarms", "singular": "renderfarm", "kind": "RenderFarm", "listKind": "RenderFarmList",
                    "shortNames": ["rf"]},
                "versions": [
                    {"name": "v1beta1", "served": true, "storage": false, "deprecated": true,
                        "schema": {"openAPIV3Schema": {"type": "object"}}},
                    {"name": "v1", "served": true, "storage": true, "subresources": {"status": {},
                        "scale": {"specReplicasPath": ".spec.n", "statusReplicasPath": ".status.n"}},
                        "additionalPrinterColumns": [{"name": "Resolution", "type": "string", "jsonPath": ".spec.size"}],
                        "schema": {"openAPIV3Schema": {"type": "object"}}},
                ]},
        });
        let kind = Arc::new(CustomKind::read(&definition, 7).expect("kind"));
        assert_eq!((kind.storage.as_str(), kind.revision, kind.terminating), ("v1", 7, false));
        assert_eq!(kind.conversion, Conversion::None);
        let old = Custom::new(kind.clone(), "v1beta1").expect("version");
        assert_eq!(old.version().deprecation.as_deref(), Some("studio.example.com/v1beta1 RenderFarm is deprecated"));
        assert_eq!(old.row().columns.iter().map(|c| c.name).collect::<Vec<_>>(), ["Name", "Age"]);
        let new = Custom::new(kind.clone(), "v1").expect("version");
        assert_eq!(new.row().columns.iter().map(|c| c.name).collect::<Vec<_>>(), ["Name", "Resolution"]);
        assert_eq!(new.row().subresources.iter().map(|s| s.name).collect::<Vec<_>>(), ["status", "scale"]);
        assert_eq!(kind.common_version(), Some("v1"));
        assert!(Custom::new(kind, "v2").is_none());
        let mut hidden = definition;
        hidden["spec"]["versions"][1]["served"] = json!(false);
        assert_eq!(CustomKind::read(&hidden, 8).expect("kind").common_version(), Some("v1beta1"));
    }
}
