//! The schema of `kustomization.yaml`.

use super::KustomizeError;
use crate::resource_args::closest_match;
use crate::yaml::parse_documents;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Texts by their names.
pub(super) type Texts = BTreeMap<String, String>;

/// A kustomization.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct Kustomization {
    #[serde(rename = "apiVersion")]
    _api_version: String,
    pub(super) kind: String,
    #[serde(rename = "metadata")]
    _metadata: Value,
    pub(super) resources: Vec<String>,
    /// Deprecated form of directories in `resources`.
    pub(super) bases: Vec<String>,
    pub(super) components: Vec<String>,
    pub(super) namespace: String,
    pub(super) name_prefix: String,
    pub(super) name_suffix: String,
    pub(super) labels: Vec<Labels>,
    pub(super) common_labels: Texts,
    pub(super) common_annotations: Texts,
    pub(super) images: Vec<Image>,
    pub(super) replicas: Vec<Replicas>,
    pub(super) patches: Vec<Patch>,
    pub(super) patches_strategic_merge: Vec<String>,
    #[serde(rename = "patchesJson6902")]
    pub(super) patches_json6902: Vec<Patch>,
    pub(super) config_map_generator: Vec<Generator>,
    pub(super) secret_generator: Vec<Generator>,
    pub(super) generator_options: GeneratorOptions,
}

/// Labels, and where they go besides an object's own.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct Labels {
    pub(super) pairs: Texts,
    pub(super) include_selectors: bool,
    pub(super) include_templates: bool,
    pub(super) fields: Vec<FieldPath>,
}

/// A field of some kinds.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct FieldPath {
    pub(super) group: String,
    pub(super) version: String,
    pub(super) kind: String,
    pub(super) path: String,
    pub(super) create: bool,
}

/// An image override.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct Image {
    pub(super) name: String,
    pub(super) new_name: String,
    pub(super) new_tag: String,
    pub(super) tag_suffix: String,
    pub(super) digest: String,
}

/// A replica count override.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct Replicas {
    pub(super) name: String,
    pub(super) count: i64,
}

/// A strategic merge patch or a JSON patch.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct Patch {
    /// File it stands in.
    pub(super) path: String,
    /// Or the patch itself.
    pub(super) patch: String,
    pub(super) target: Option<Target>,
    pub(super) options: PatchOptions,
}

/// What a patch may change besides fields.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct PatchOptions {
    pub(super) allow_name_change: bool,
    pub(super) allow_kind_change: bool,
}

/// The target of a patch; each field is an anchored regular expression.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct Target {
    pub(super) group: String,
    pub(super) version: String,
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) label_selector: String,
    pub(super) annotation_selector: String,
}

/// A ConfigMap or Secret generator.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct Generator {
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) behavior: Behavior,
    pub(super) files: Vec<String>,
    pub(super) literals: Vec<String>,
    pub(super) envs: Vec<String>,
    /// Deprecated single-value form of `envs`.
    pub(super) env: Option<String>,
    /// Of a secret.
    #[serde(rename = "type")]
    pub(super) secret_type: Option<String>,
    pub(super) options: GeneratorOptions,
}

/// What a generator does if its object already exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Behavior {
    /// There must be none.
    #[default]
    #[serde(alias = "")]
    Create,
    /// Its data goes.
    Replace,
    /// Merges the new keys into the existing data.
    Merge,
}

/// What generated objects have in common.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct GeneratorOptions {
    pub(super) labels: Texts,
    pub(super) annotations: Texts,
    pub(super) disable_name_suffix_hash: bool,
    pub(super) immutable: bool,
}

/// Unsupported kustomize fields. They are errors, because ignoring them would silently change the output.
const NOT_SUPPORTED: [&str; 14] = [
    "buildMetadata",
    "configurations",
    "crds",
    "generators",
    "helmChartInflationGenerator",
    "helmCharts",
    "helmGlobals",
    "inventory",
    "openapi",
    "replacements",
    "sortOptions",
    "transformers",
    "validators",
    "vars",
];

/// Reads the text of the file that is `shown` to users.
pub(super) fn read(text: &str, shown: &str) -> Result<Kustomization, KustomizeError> {
    let invalid = |reason: String| KustomizeError::Invalid(format!("{reason} (in {shown})"));
    let mut documents = parse_documents(text).map_err(|error| invalid(error.to_string()))?;
    let mut document = match documents.len() {
        0 => return Err(KustomizeError::Empty(shown.to_owned())),
        1 => documents.remove(0),
        several => return Err(invalid(format!("{several} documents where one was expected"))),
    };
    if let Some(field) = NOT_SUPPORTED.iter().find(|field| !document[**field].is_null()) {
        return Err(invalid(format!(
            "kubus does not support the field {field:?}; use: kustomize build DIR | kubus apply \
             -f -"
        )));
    }
    without_nulls(&mut document);
    let file: Kustomization =
        serde_json::from_value(document).map_err(|error| invalid(explained(&error.to_string())))?;
    match file.kind.as_str() {
        "" | "Kustomization" | "Component" => Ok(file),
        other => Err(invalid(format!("kind {other:?} should be Kustomization or Component"))),
    }
}

/// A field without a value is as good as none.
fn without_nulls(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, value| !value.is_null());
            map.values_mut().for_each(without_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(without_nulls),
        _ => {}
    }
}

/// An unknown field in kubectl's words, with the one that was likely meant.
fn explained(error: &str) -> String {
    let mut quoted = error.split('`').skip(1).step_by(2);
    match (error.starts_with("unknown field "), quoted.next()) {
        (true, Some(field)) => {
            let hint =
                closest_match(field, quoted).map(|other| format!("; did you mean {other:?}?")).unwrap_or_default();
            format!("json: unknown field {field:?}{hint}")
        }
        _ => error.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_kustomizations_are_explained() {
        for (text, part) in [
            ("", "k.yaml is empty"),
            ("namPrefix: x", "invalid Kustomization: json: unknown field \"namPrefix\"; did you mean \"namePrefix\"?"),
            ("images: [{name: a, newtag: b}]", "unknown field \"newtag\"; did you mean \"newTag\"?"),
            ("commonLabels: {a: 1}", "expected a string"),
            ("kind: Pod", "kind \"Pod\" should be Kustomization or Component"),
            ("helmCharts: [{name: x}]", "does not support the field \"helmCharts\""),
            ("a: b: c", "line 1"),
            ("configMapGenerator: [{name: a, behavior: join}]", "unknown variant `join`"),
        ] {
            let error = read(text, "k.yaml").expect_err(text).to_string();
            assert!(error.contains(part) && error.contains("k.yaml"), "{text}: {error}");
        }
        let read =
            read("resources:\nnamespace: x\nconfigMapGenerator: [{name: a, files: }]", "k.yaml").expect("a file");
        assert_eq!((read.resources.len(), read.namespace.as_str()), (0, "x"));
    }
}
