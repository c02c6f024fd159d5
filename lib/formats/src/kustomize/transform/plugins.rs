//! The objects under `generators`, `transformers` and `validators`, each of which configures a built-in plugin.
//! Any other plugin would run a program, and is refused.

use super::Transformer;
use super::images::Image;
use super::names::{Namespace, Subjects};
use super::patches::{Loaded, Patch};
use super::replacements::{self, Replacement};
use super::values::{Replicas, ValueTarget};
use crate::kustomize::KustomizeError;
use crate::kustomize::directory::Directory;
use crate::kustomize::field_spec::FieldSpec;
use crate::kustomize::file::{Generator, Strings, USE_KUSTOMIZE};
use crate::kustomize::generate::{self, Generated};
use crate::kustomize::resource::{Resource, or};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// The fields of one plugin configuration. Each is removed when it is read, so that the rest can be reported.
struct Fields<'a> {
    plugin: &'a Resource,
    fields: Map<String, Value>,
    directory: &'a Directory<'a>,
}

impl<'a> Fields<'a> {
    fn of(plugin: &'a Resource, directory: &'a Directory<'a>) -> Result<Self, KustomizeError> {
        let mut fields = Self { plugin, fields: Map::new(), directory };
        if plugin.api_version() != "builtin" || plugin.kind() == "HelmChartInflationGenerator" {
            return Err(fields.error(&format!("kubus does not run Helm, exec or container plugins; {USE_KUSTOMIZE}")));
        }
        if let Value::Object(map) = plugin.object.to_json().map_err(|reason| fields.error(&reason))? {
            fields.fields = map;
        }
        fields.fields.retain(|key, _| !matches!(key.as_str(), "apiVersion" | "kind" | "metadata"));
        Ok(fields)
    }

    fn shown(&self) -> String {
        format!("{} {:?}", self.plugin.kind(), self.plugin.name())
    }

    fn error(&self, reason: &str) -> KustomizeError {
        self.directory.error("loading plugins", format!("{}: {reason}", self.shown()))
    }

    fn take<T: DeserializeOwned + Default>(&mut self, name: &str) -> Result<T, KustomizeError> {
        let key = self.fields.keys().find(|key| key.eq_ignore_ascii_case(name)).cloned();
        let value = key.and_then(|key| self.fields.remove(&key)).filter(|value| !value.is_null());
        value.map_or_else(|| Ok(T::default()), |value| self.directory.settings(&value, &self.shown()))
    }

    /// Decodes the fields that have not been read, with a warning for each that `T` lacks.
    fn rest<T: DeserializeOwned>(&mut self) -> Result<T, KustomizeError> {
        self.directory.settings(&Value::Object(std::mem::take(&mut self.fields)), &self.shown())
    }

    fn specs(&mut self) -> Result<Vec<FieldSpec>, KustomizeError> {
        self.take("fieldSpecs")
    }
}

#[derive(Deserialize)]
struct Nothing {}

/// The transformer that an object configures.
pub(in crate::kustomize) fn transformer(
    plugin: &Resource,
    directory: &Directory<'_>,
) -> Result<Transformer, KustomizeError> {
    let mut fields = Fields::of(plugin, directory)?;
    let transformer = match plugin.kind() {
        "AnnotationsTransformer" => Transformer::Entries(fields.take::<Strings>("annotations")?, fields.specs()?),
        "LabelTransformer" => Transformer::Entries(fields.take::<Strings>("labels")?, fields.specs()?),
        "HashTransformer" => Transformer::Hash,
        "ImageTagTransformer" => Transformer::Image(fields.take::<Image>("imageTag")?, fields.specs()?),
        "ReplicaCountTransformer" => Transformer::Replicas(fields.take::<Replicas>("replica")?, fields.specs()?),
        "NamespaceTransformer" => Transformer::Namespace(namespace(&mut fields)?),
        kind @ ("PrefixTransformer" | "SuffixTransformer" | "PrefixSuffixTransformer") => Transformer::Affixes {
            prefix: if kind.contains("Prefix") { fields.take("prefix")? } else { String::new() },
            suffix: if kind.contains("Suffix") { fields.take("suffix")? } else { String::new() },
            specs: fields.take::<Option<_>>("fieldSpecs")?.ok_or_else(|| fields.error("fieldSpecs is required"))?,
        },
        "PatchTransformer" => Transformer::Patch(fields.rest::<Patch>()?.load(directory)?),
        "PatchJson6902Transformer" => {
            let (path, patch, target) = (fields.take("path")?, fields.take("jsonOp")?, fields.take("target")?);
            Transformer::Patch(Patch { path, patch, target, ..Patch::default() }.load_json(directory)?)
        }
        "PatchStrategicMergeTransformer" => {
            let mut entries: Vec<String> = fields.take("paths")?;
            entries.push(fields.take("patches")?);
            Transformer::Patch(Loaded::strategic_merge(&entries, directory)?)
        }
        "ReplacementTransformer" => {
            Transformer::Replacements(replacements::load(&fields.take::<Vec<Replacement>>("replacements")?, directory)?)
        }
        "ValueAddTransformer" => add_value(&mut fields)?,
        _ => return Err(fields.error("there is no such built-in transformer")),
    };
    fields.rest::<Nothing>()?;
    Ok(transformer)
}

fn namespace(fields: &mut Fields<'_>) -> Result<Namespace, KustomizeError> {
    let mut namespace = Namespace::new(fields.plugin.namespace(), &fields.specs()?);
    namespace.unset_only = fields.take("unsetOnly")?;
    namespace.subjects = match fields.take::<String>("setRoleBindingSubjects")?.as_str() {
        "" | "defaultOnly" => Subjects::NamedDefault,
        "allServiceAccounts" => Subjects::ServiceAccounts,
        "none" => Subjects::None,
        _ => return Err(fields.error("setRoleBindingSubjects must be defaultOnly, allServiceAccounts or none")),
    };
    Ok(namespace)
}

fn add_value(fields: &mut Fields<'_>) -> Result<Transformer, KustomizeError> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct TargetFile {
        targets: Vec<ValueTarget>,
    }
    let directory = fields.directory;
    let (value, file): (String, String) = (fields.take("value")?, fields.take("targetFilePath")?);
    let mut targets: Vec<ValueTarget> = fields.take("targets")?;
    if !file.is_empty() {
        targets
            .extend(directory.settings::<TargetFile>(&directory.document("reading targets", &file)?, &file)?.targets);
    }
    if targets.is_empty() {
        return Err(fields.error("must specify at least one target"));
    }
    let directory_name = directory.path.file_name().unwrap_or_default().to_string_lossy();
    Ok(Transformer::AddValue(or(value.trim(), &directory_name).to_owned(), targets))
}

/// Runs the generator that an object configures.
pub(in crate::kustomize) fn generate(
    plugin: &Resource,
    directory: &Directory<'_>,
) -> Result<Generated, KustomizeError> {
    let mut fields = Fields::of(plugin, directory)?;
    let kind = match plugin.kind() {
        "ConfigMapGenerator" => "ConfigMap",
        "SecretGenerator" => "Secret",
        "IAMPolicyGenerator" => return workload_identity(&mut fields),
        _ => return Err(fields.error("there is no such built-in generator")),
    };
    let mut generator: Generator = fields.rest()?;
    generator.name = or(&generator.name, plugin.name()).to_owned();
    generator.namespace = or(&generator.namespace, plugin.namespace()).to_owned();
    if !std::mem::take(&mut generator.env).is_empty() {
        directory.warnings().add(format!("as in kubectl, `env` has no effect in {}; use `envs`", fields.shown()));
    }
    generate::run(kind, &generator, &Default::default(), directory)
}

/// A ServiceAccount that is bound to one of Google Cloud.
fn workload_identity(fields: &mut Fields<'_>) -> Result<Generated, KustomizeError> {
    #[derive(Default, Deserialize)]
    #[serde(rename_all = "camelCase", default)]
    struct Account {
        name: String,
        namespace: String,
        project_id: String,
    }
    if fields.take::<String>("cloud")? != "gke" {
        return Err(fields.error("the only cloud is gke"));
    }
    let (own, cloud): (Account, Account) = (fields.take("kubernetesService")?, fields.take("serviceAccount")?);
    fields.rest::<Nothing>()?;
    let mut generated = Generated::new("ServiceAccount", &own.name, &own.namespace, fields.directory);
    let address = format!("{}@{}.iam.gserviceaccount.com", cloud.name, cloud.project_id);
    generated.resource.annotate("iam.gke.io/gcp-service-account", &address);
    Ok(generated)
}
