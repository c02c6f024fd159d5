//! `replacements`: copies a field of one object into fields of others.

use crate::kustomize::directory::Directory;
use crate::kustomize::node::{Node, embedded};
use crate::kustomize::resource::{Id, Resource, or};
use crate::kustomize::select::Target;
use crate::kustomize::{KustomizeError, Outcome, path};
use serde::Deserialize;
use serde_json::Value;

const DEFAULT_FIELD: &str = "metadata.name";
/// The largest value that is copied, as YAML. Without a limit, each replacement could double an object.
const VALUE_LIMIT_BYTES: usize = 4 << 20;

/// An entry of `replacements`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kustomize) struct Replacement {
    /// A file with one or more replacements, instead of the other fields.
    path: String,
    source: Option<Source>,
    source_value: Option<String>,
    targets: Vec<Destination>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Source {
    group: String,
    version: String,
    kind: String,
    name: String,
    namespace: String,
    field_path: String,
    options: Options,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Destination {
    select: Option<Target>,
    reject: Vec<Target>,
    field_paths: Vec<String>,
    options: Options,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Options {
    /// Splits the field into parts, of which `index` names one.
    delimiter: String,
    index: isize,
    create: bool,
    /// kustomize accepts it and does nothing with it.
    encoding: String,
}

/// Replaces the entries that name a file with the replacements in it.
pub(super) fn load(entries: &[Replacement], directory: &Directory<'_>) -> Result<Vec<Replacement>, KustomizeError> {
    let doing = "reading replacements";
    let mut all = Vec::new();
    for entry in entries {
        if entry.path.is_empty() {
            all.push(entry.clone());
            continue;
        }
        if entry.source.is_some() || !entry.targets.is_empty() {
            return Err(directory.error(doing, "cannot specify both path and inline replacement".to_owned()));
        }
        let list = match directory.document(doing, &entry.path)? {
            list @ Value::Array(_) => list,
            one => Value::Array(vec![one]),
        };
        all.extend(directory.settings::<Vec<Replacement>>(&list, &entry.path)?);
    }
    let sources = all.iter().flat_map(|it| &it.source).map(|source| &source.options);
    let mut options = all.iter().flat_map(|it| &it.targets).map(|target| &target.options).chain(sources);
    if options.any(|options| !options.encoding.is_empty()) {
        directory.warnings().add("as in kubectl, the `encoding` option of replacements has no effect".to_owned());
    }
    Ok(all)
}

impl Replacement {
    pub(super) fn apply(&self, resources: &mut [Resource]) -> Outcome {
        let (mut value, source) = match (&self.source, &self.source_value) {
            (Some(_), Some(_)) => return Err("source and sourceValue are mutually exclusive".to_owned()),
            (Some(source), None) if !self.targets.is_empty() => {
                let index = source.find(resources)?;
                (source.read(&resources[index])?, Some((source, index)))
            }
            (None, Some(text)) if !self.targets.is_empty() => (Node::untagged(text), None),
            _ => return Err("replacements must specify a source and at least one target".to_owned()),
        };
        for target in &self.targets {
            let select = target.select.as_ref().ok_or("target must specify resources to select")?.matcher()?;
            let rejects = target.reject.iter().map(Target::matcher).collect::<Outcome<Vec<_>>>()?;
            let default = [DEFAULT_FIELD.to_owned()];
            let fields = if target.field_paths.is_empty() { &default[..] } else { &target.field_paths };
            for (index, resource) in resources.iter_mut().enumerate() {
                if !select.selects_for_replacement(resource) || rejects.iter().any(|reject| reject.rejects(resource)) {
                    continue;
                }
                for field in fields {
                    write(&mut resource.object, field, &value, &target.options)
                        .map_err(|reason| format!("field {field:?} of {}: {reason}", resource.id()))?;
                    resource.object.propagate();
                    // If this changed the source, later targets get the new value.
                    if let Some((source, _)) = source.filter(|(it, at)| *at == index && it.options.delimiter.is_empty())
                    {
                        value = source.read(resource).unwrap_or(value);
                    }
                }
            }
        }
        Ok(())
    }
}

impl Source {
    /// The position of the one object that it names.
    fn find(&self, resources: &[Resource]) -> Outcome<usize> {
        let is_meant = |id: Id| {
            (self.name.is_empty() || self.name == id.name)
                && (self.namespace.is_empty() || self.namespace == or(&id.namespace, "default"))
                && id.gvk.is(&self.group, &self.version, &self.kind)
        };
        let mut found = resources.iter().enumerate().filter(|(_, resource)| resource.ids().any(is_meant));
        let shown = format!("the source {}/{}", or(&self.kind, "*"), or(&self.name, "*"));
        match (found.next(), found.next()) {
            (Some((index, _)), None) => Ok(index),
            (Some((_, first)), Some((_, second))) => {
                Err(format!("multiple matches for {shown}: {}, {}", first.id(), second.id()))
            }
            (None, _) => Err(format!("nothing selected by {shown}")),
        }
    }

    fn read(&self, resource: &Resource) -> Outcome<Node> {
        let field = or(&self.field_path, DEFAULT_FIELD);
        let shown = || format!("replacement source {}", resource.id());
        let value = path::lookup(&resource.object, &path::split(field));
        let value = value.map_err(|reason| format!("fieldPath `{field}` of {}: {reason}", shown()))?;
        let value = value
            .filter(|it| !it.is_empty())
            .ok_or_else(|| format!("fieldPath `{field}` is missing for {}", shown()))?;
        if embedded::yaml(value).len() > VALUE_LIMIT_BYTES {
            return Err(format!("fieldPath `{field}` of {} is larger than {} MiB", shown(), VALUE_LIMIT_BYTES >> 20));
        }
        let Options { delimiter, index, .. } = &self.options;
        match value {
            _ if delimiter.is_empty() => Ok(value.unlinked()),
            Node::Scalar(scalar) => {
                let part = usize::try_from(*index).ok().and_then(|index| scalar.text.split(delimiter).nth(index));
                let part = part.ok_or_else(|| format!("options.index {index} is out of bounds for {}", shown()))?;
                let mut value = value.unlinked();
                value.set_scalar(part, scalar.tag).map(|()| value)
            }
            _ => Err(ONLY_SCALARS.to_owned()),
        }
    }
}

const ONLY_SCALARS: &str = "delimiter option can only be used with scalar nodes";

/// Writes a value to every field that a path matches.
fn write(object: &mut Node, field_path: &str, value: &Node, options: &Options) -> Outcome {
    let write_at = |node: &mut Node, path: &[String], options: &Options| match path::visit(
        node,
        path,
        options.create,
        &mut |field| set(field, value, options),
    )? {
        0 if options.create => Err("unable to find or create field in replacement target".to_owned()),
        0 => Err("unable to find field in replacement target".to_owned()),
        _ => Ok(()),
    };
    let path = path::split(field_path);
    match path::enclosing_scalar(object, &path) {
        Some((Node::Scalar(scalar), rest)) if !scalar.text.is_empty() => {
            if !matches!(value, Node::Scalar(_)) && !embedded::is_json(&scalar.text) {
                return Err("kubus does not support copying a list or map into embedded YAML".to_owned());
            }
            // kustomize ignores the delimiter inside embedded JSON and YAML.
            let options = Options { create: options.create, ..Options::default() };
            scalar.write(embedded::edit(&scalar.text, |document| write_at(document, rest, &options))?);
            Ok(())
        }
        _ => write_at(object, &path, options),
    }
}

/// A scalar keeps its type, and only gets the value's text. A list or map is replaced, and so is a new field.
fn set(field: &mut Node, value: &Node, options: &Options) -> Outcome {
    let is_new = *field == Node::untagged("");
    match field {
        Node::Scalar(scalar) if !is_new || matches!(value, Node::Scalar(_)) => {
            if options.delimiter.is_empty() {
                scalar.write(value.spelling().to_owned());
                return Ok(());
            }
            let mut parts: Vec<&str> = scalar.text.split(&options.delimiter).collect();
            match usize::try_from(options.index) {
                Err(_) => parts.insert(0, value.text()),
                Ok(index) if index >= parts.len() => parts.push(value.text()),
                Ok(index) => parts[index] = value.text(),
            }
            scalar.write(parts.join(&options.delimiter));
        }
        _ if !options.delimiter.is_empty() => return Err(ONLY_SCALARS.to_owned()),
        _ => field.clone_from(value),
    }
    Ok(())
}
