//! The schema of `kustomization.yaml`.

use super::field_spec::FieldSpec;
use super::order::SortOptions;
use super::transform::images::Image;
use super::transform::patches::Patch;
use super::transform::replacements::Replacement;
use super::transform::values::Replicas;
use super::vars::Var;
use super::{KustomizeError, Warnings, decode};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Labels or annotations.
pub(super) type Strings = BTreeMap<String, String>;

/// A kustomization.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Kustomization {
    api_version: String,
    kind: String,
    #[serde(rename = "metadata")]
    _metadata: Value,
    pub(super) resources: Vec<String>,
    bases: Vec<String>,
    pub(super) components: Vec<String>,
    pub(super) namespace: String,
    pub(super) name_prefix: String,
    pub(super) name_suffix: String,
    pub(super) labels: Vec<Labels>,
    pub(super) common_labels: Strings,
    pub(super) common_annotations: Strings,
    pub(super) images: Vec<Image>,
    image_tags: Vec<Image>,
    pub(super) replicas: Vec<Replicas>,
    pub(super) patches: Vec<Patch>,
    pub(super) patches_strategic_merge: Vec<String>,
    pub(super) patches_json6902: Vec<Patch>,
    pub(super) replacements: Vec<Replacement>,
    pub(super) vars: Vec<Var>,
    pub(super) config_map_generator: Vec<Generator>,
    pub(super) secret_generator: Vec<Generator>,
    pub(super) generator_options: GeneratorOptions,
    pub(super) generators: Vec<String>,
    pub(super) transformers: Vec<String>,
    pub(super) validators: Vec<String>,
    pub(super) configurations: Vec<String>,
    pub(super) crds: Vec<String>,
    pub(super) openapi: OpenApi,
    pub(super) sort_options: Option<SortOptions>,
    pub(super) build_metadata: Vec<String>,
    helm_charts: Vec<Value>,
    helm_chart_inflation_generator: Vec<Value>,
    /// Applies only to charts.
    #[serde(rename = "helmGlobals")]
    _helm_globals: Value,
}

/// Labels, and where they go besides an object's own.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Labels {
    pub(super) pairs: Strings,
    pub(super) include_selectors: bool,
    pub(super) include_templates: bool,
    pub(super) fields: Vec<FieldSpec>,
}

/// The schema that patches merge by.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct OpenApi {
    pub(super) path: Option<String>,
    pub(super) version: String,
}

/// A ConfigMap or Secret generator.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Generator {
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) behavior: String,
    pub(super) files: Vec<String>,
    pub(super) literals: Vec<String>,
    pub(super) envs: Vec<String>,
    /// Deprecated form of `envs`.
    pub(super) env: String,
    #[serde(rename = "type")]
    pub(super) secret_type: String,
    pub(super) options: GeneratorOptions,
}

/// What generated objects have in common.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct GeneratorOptions {
    pub(super) labels: Strings,
    pub(super) annotations: Strings,
    pub(super) disable_name_suffix_hash: bool,
    pub(super) immutable: bool,
}

/// What to do instead of using a feature that runs other programs.
pub(super) const USE_KUSTOMIZE: &str = "build with kustomize and pipe its output to `kubus apply -f -`";

/// Deprecated fields and their successors.
const DEPRECATED: [(&str, &str); 6] = [
    ("bases", "resources"),
    ("commonLabels", "labels"),
    ("imageTags", "images"),
    ("patchesJson6902", "patches"),
    ("patchesStrategicMerge", "patches"),
    ("vars", "replacements"),
];

impl Kustomization {
    /// Reads the text of the file at the path `shown`.
    pub(super) fn read(text: &str, shown: &str, warnings: &Warnings) -> Result<Self, KustomizeError> {
        let invalid = |reason: String| KustomizeError::Invalid(format!("{reason} (in {shown})"));
        let document = &decode::document(text, shown, warnings).map_err(invalid)?;
        let mut file: Self = decode::strictly(document).map_err(invalid)?;
        let version = match file.kind.as_str() {
            "" | "Kustomization" => "kustomize.config.k8s.io/v1beta1",
            "Component" => "kustomize.config.k8s.io/v1alpha1",
            other => return Err(invalid(format!("kind {other:?} should be Kustomization or Component"))),
        };
        let is_set = |(key, value): (&String, &Value)| key != "apiVersion" && key != "kind" && !value.is_null();
        if !document.as_object().into_iter().flatten().any(is_set) {
            return Err(KustomizeError::Empty(shown.to_owned()));
        }
        if !file.api_version.is_empty() && file.api_version != version {
            warnings.kubectl_refuses(&format!("the apiVersion of {shown}, which should be {version}"));
        }
        for (field, charts) in
            [("helmCharts", &file.helm_charts), ("helmChartInflationGenerator", &file.helm_chart_inflation_generator)]
        {
            if !charts.is_empty() {
                return Err(invalid(format!("kubus does not support the field {field:?}; {USE_KUSTOMIZE}")));
            }
        }
        for (old, new) in DEPRECATED.into_iter().filter(|(old, _)| !document[*old].is_null()) {
            warnings.add(format!("'{old}' is deprecated. Please use '{new}' instead."));
        }
        file.resources.append(&mut file.bases);
        file.images.append(&mut file.image_tags);
        Ok(file)
    }

    pub(super) fn is_component(&self) -> bool {
        self.kind == "Component"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Kustomization, KustomizeError> {
        Kustomization::read(text, "k.yaml", &Warnings::default())
    }

    #[test]
    fn wrong_kustomizations_are_explained() {
        for (text, part) in [
            ("", "k.yaml is empty"),
            ("namPrefix: x", "invalid Kustomization: json: unknown field \"namPrefix\"; did you mean \"namePrefix\"?"),
            ("images: [{name: a, newTg: b}]", "unknown field \"newTg\"; did you mean \"newTag\"?"),
            ("commonLabels: {a: 1}", "expected a string"),
            ("kind: Pod", "kind \"Pod\" should be Kustomization or Component"),
            ("helmCharts: [{name: x}]", "does not support the field \"helmCharts\""),
            ("a: b: c", "line 1"),
        ] {
            let error = read(text).expect_err(text).to_string();
            assert!(error.contains(part) && error.contains("k.yaml"), "{text}: {error}");
        }
    }

    #[test]
    fn field_names_ignore_case_and_null_is_a_missing_field() {
        let file = read("resources:\nnameSpace: x\nconfigMapGenerator: [{name: a, files: }]").expect("a file");
        assert_eq!((file.resources.len(), file.namespace.as_str()), (0, "x"));
    }
}
