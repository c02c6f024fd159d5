//! `kubus set`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_set/>.

mod env;
mod image;
mod resources;
mod selector;
mod service_account;
mod subject;

use super::dry_run::DryRunArgs;
use super::record::RecordArgs;
use crate::context::{Context, PatchKind, Target};
use crate::error::{CliError, Result};
use crate::manifest::{self, FileArgs};
use crate::printer::{OutputArgs, full_name};
use crate::selection::{Selected, Selection, SelectorArgs, select};
use crate::{fail, merge, selection};
use clap::{Args, Subcommand};
use kubus_proto::KindRow;
use serde_json::Value;

/// Change common fields of existing resources
#[derive(Args, Clone, Debug)]
pub struct SetArgs {
    #[command(subcommand)]
    what: SetCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum SetCommand {
    Env(env::EnvArgs),
    Image(image::ImageArgs),
    Resources(resources::ResourcesArgs),
    Selector(selector::SelectorOfArgs),
    #[command(visible_alias = "sa")]
    Serviceaccount(service_account::ServiceAccountArgs),
    Subject(subject::SubjectArgs),
}

/// Target selection and output flags shared by the `set` subcommands.
#[derive(Args, Clone, Debug)]
struct TargetArgs {
    /// Select all objects of the given type in the namespace
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    selectors: SelectorArgs,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    record: RecordArgs,
    /// Change only the manifests, without contacting the API server
    #[arg(long)]
    local: bool,
    /// Field manager name to record in managedFields
    #[arg(long, value_name = "NAME", default_value = "kubectl-set")]
    field_manager: String,
}

/// Runs the command.
pub async fn run(args: SetArgs, context: &Context) -> Result<()> {
    match args.what {
        SetCommand::Env(args) => env::run(args, context).await,
        SetCommand::Image(args) => image::run(&args, context).await,
        SetCommand::Resources(args) => resources::run(&args, context).await,
        SetCommand::Selector(args) => selector::run(&args, context).await,
        SetCommand::Serviceaccount(args) => service_account::run(&args, context).await,
        SetCommand::Subject(args) => subject::run(&args, context).await,
    }
}

impl TargetArgs {
    /// The objects that `words` and the flags name.
    async fn objects(&self, words: &[String], context: &Context) -> Result<(Vec<Selected>, Vec<CliError>)> {
        if self.all && self.selectors.selector.is_some() {
            fail!("cannot set --all and --selector at the same time");
        }
        if !self.local {
            let selection = Selection {
                words,
                files: &self.files,
                selectors: &self.selectors,
                all: self.all,
                all_namespaces: false,
            };
            return select(context, &selection).await;
        }
        let (manifests, errors) = manifest::read(&self.files, context).await?;
        let found =
            manifests.into_iter().map(|manifest| selection::Selected { row: manifest.row, object: manifest.object });
        Ok((found.collect(), errors))
    }

    /// Changes every selected object; `done` is the verb to report (`image updated`).
    async fn change(
        &self,
        words: &[String],
        done: &str,
        context: &Context,
        mut change: impl FnMut(&KindRow, &mut Value) -> Result<()>,
    ) -> Result<()> {
        let (objects, mut errors) = self.objects(words, context).await?;
        for selected in objects {
            let mut changed = selected.object.clone();
            let result = match change(selected.row, &mut changed) {
                Ok(()) => self.store(&selected, changed, done, context).await,
                Err(error) => Err(error),
            };
            errors.extend(result.err());
        }
        CliError::all(errors)
    }

    async fn store(&self, selected: &Selected, mut changed: Value, done: &str, context: &Context) -> Result<()> {
        self.record.annotate(&mut changed);
        let output = self.output.parse()?;
        let patch = merge::two_way(selected.row, &selected.object, &changed);
        let is_changed = patch.as_object().is_some_and(|patch| !patch.is_empty());
        if !is_changed && output.is_table() {
            return Ok(());
        }
        let mut shown = changed;
        if is_changed && !self.local && !self.dry_run.is_client() {
            let target = Target::object(selected.row, &selected.object);
            let query = self.dry_run.query().with("fieldManager", &self.field_manager);
            shown = context.patch(&target, PatchKind::Strategic, &patch, query).await?;
        }
        if output.is_table() {
            let text = format!("{} {done}", full_name(selected.row, selected.name()));
            context.console.line(&self.dry_run.message(&text));
        } else {
            context.console.print(&output.render(&self.output.shown(shown))?);
        }
        Ok(())
    }
}

/// The spec of a pod, or of the pods that an object makes.
fn pod_spec<'a>(row: &KindRow, object: &'a mut Value) -> Result<&'a mut Value> {
    // A PodTemplate runs no pods. A custom workload may have its template where a Deployment has.
    let path = row.pod_spec_pointer().filter(|_| row.kind != "PodTemplate");
    let path = path.unwrap_or_else(|| "/spec/template/spec".to_owned());
    let name = full_name(row, object["metadata"]["name"].as_str().unwrap_or_default());
    match object.pointer_mut(&path).filter(|spec| spec["containers"].is_array()) {
        Some(spec) => Ok(spec),
        None => {
            fail!("{name} the object is not a pod or does not have a pod template: *{}.{}", row.version, row.kind)
        }
    }
}

/// The containers whose names match the pattern, with init containers last.
fn containers<'a>(spec: &'a mut Value, pattern: &str) -> Vec<&'a mut Value> {
    let Some(spec) = spec.as_object_mut() else { return Vec::new() };
    let (mut first, mut last) = (Vec::new(), Vec::new());
    for (key, list) in spec {
        match key.as_str() {
            "containers" => first.extend(list.as_array_mut().into_iter().flatten()),
            "initContainers" => last.extend(list.as_array_mut().into_iter().flatten()),
            _ => {}
        }
    }
    let all = first.into_iter().chain(last);
    all.filter(|container| fits(pattern, container["name"].as_str().unwrap_or_default())).collect()
}

/// Whether a name matches a pattern with `*` wildcards.
fn fits(pattern: &str, name: &str) -> bool {
    let Some((head, tail)) = pattern.split_once('*') else { return pattern == name };
    let Some(rest) = name.strip_prefix(head) else { return false };
    (0..=rest.len()).filter(|at| rest.is_char_boundary(*at)).any(|at| fits(tail, &rest[at..]))
}

#[cfg(test)]
mod tests;
