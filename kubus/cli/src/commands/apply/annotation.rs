//! `kubus apply view-last-applied`, `set-last-applied` and `edit-last-applied`.

use super::last_applied::{LAST_APPLIED, last_applied, without_last_applied};
use crate::commands::change::ChangeArgs;
use crate::commands::edit::{EditorArgs, Refusal, read_objects};
use crate::context::{APPLY_MANAGER, Context, PatchKind, Target};
use crate::error::{CliError, Result};
use crate::fail;
use crate::manifest::{self, FileArgs};
use crate::printer::sorted;
use crate::selection::{Selected, Selection, SelectorArgs, select};
use clap::{Args, Subcommand};
use kubus_formats::yaml::to_yaml;
use serde_json::{Value, json};

/// The comment at the top of the file in `edit-last-applied`.
const INTRODUCTION: &str = "\
# Please edit the 'last-applied-configuration' annotations below.
# Lines beginning with a '#' will be ignored, and an empty file will abort the edit.
#
";

#[derive(Subcommand, Clone, Debug)]
pub(super) enum AnnotationCommand {
    #[command(name = "view-last-applied")]
    View(ViewArgs),
    #[command(name = "set-last-applied")]
    Set(SetArgs),
    #[command(name = "edit-last-applied")]
    Edit(EditArgs),
}

/// Print the last-applied-configuration annotation of resources
#[derive(Args, Clone, Debug)]
pub(super) struct ViewArgs {
    /// TYPE NAME... or TYPE/NAME...
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    selectors: SelectorArgs,
    /// Select all objects of the given type in the namespace
    #[arg(long)]
    all: bool,
    /// Output format: yaml or json
    #[arg(short = 'o', long, value_name = "FORMAT", default_value = "yaml")]
    output: String,
}

/// Set the last-applied-configuration annotation from manifests
#[derive(Args, Clone, Debug)]
pub(super) struct SetArgs {
    #[command(flatten)]
    files: FileArgs,
    /// Create the annotation on objects that do not have one
    #[arg(long)]
    create_annotation: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Open the last-applied-configuration annotation in your editor
#[derive(Args, Clone, Debug)]
pub(super) struct EditArgs {
    /// TYPE NAME... or TYPE/NAME...
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    selectors: SelectorArgs,
    #[command(flatten)]
    editor: EditorArgs,
}

pub(super) async fn run(command: AnnotationCommand, context: &Context) -> Result<()> {
    match command {
        AnnotationCommand::View(args) => view(&args, context).await,
        AnnotationCommand::Set(args) => set(&args, context).await,
        AnnotationCommand::Edit(args) => edit(&args, context).await,
    }
}

async fn find(
    words: &[String],
    files: &FileArgs,
    selectors: &SelectorArgs,
    all: bool,
    context: &Context,
) -> Result<Vec<Selected>> {
    let selection = Selection { words, files, selectors, all, all_namespaces: false };
    let (objects, errors) = select(context, &selection).await?;
    CliError::all(errors)?;
    Ok(objects)
}

async fn view(args: &ViewArgs, context: &Context) -> Result<()> {
    let is_json = is_json(&args.output)?;
    for selected in find(&args.resources, &args.files, &args.selectors, args.all, context).await? {
        let Some(applied) = last_applied(&selected.object) else {
            fail!("no last-applied-configuration annotation found on resource: {}\n", selected.name());
        };
        // Like kubectl, indent by two spaces here and by four everywhere else.
        context.console.print(&if is_json { format!("{:#}\n", sorted(&applied)) } else { to_yaml(&applied) });
    }
    Ok(())
}

fn is_json(output: &str) -> Result<bool> {
    match output {
        "yaml" => Ok(false),
        "json" => Ok(true),
        other => fail!("Unexpected -o output mode: {other}, the flag 'output' must be one of yaml|json"),
    }
}

async fn set(args: &SetArgs, context: &Context) -> Result<()> {
    let (manifests, errors) = manifest::read(&args.files, context).await?;
    CliError::all(errors)?;
    for manifest in manifests {
        let namespace = manifest.namespace(context.explicit_namespace.as_deref())?;
        let object = context.get(manifest.row, &namespace, manifest.name()).await?;
        let before = last_applied(&object);
        if before.is_none() && !args.create_annotation {
            fail!(
                "no last-applied-configuration annotation found on resource: {}, to create the annotation, run the \
                 command with --create-annotation",
                manifest.name()
            );
        }
        let applied = without_last_applied(&manifest.object, &namespace);
        if before.as_ref() == Some(&applied) {
            context.console.line(&format!("set-last-applied {}: no changes required.", manifest.name()));
            continue;
        }
        let target = Target::object(manifest.row, &object);
        let changed = if args.change.dry_run.is_client() {
            object.clone()
        } else {
            write(&target, &applied, args.change.query(APPLY_MANAGER), context).await?
        };
        args.change.report(manifest.row, &changed, "configured", context)?;
    }
    Ok(())
}

/// Writes the annotation and nothing else.
async fn write(target: &Target<'_>, applied: &Value, query: crate::context::Query, context: &Context) -> Result<Value> {
    let text = format!("{}\n", sorted(applied));
    let patch = json!({"metadata": {"annotations": {LAST_APPLIED: text}}});
    context.patch(target, PatchKind::Merge, &patch, query).await
}

async fn edit(args: &EditArgs, context: &Context) -> Result<()> {
    let (edit, query) = (args.editor.session(INTRODUCTION)?, args.editor.query(APPLY_MANAGER)?);
    let mut objects = find(&args.resources, &args.files, &args.selectors, false, context).await?;
    objects.retain(|selected| last_applied(&selected.object).is_some());
    if objects.is_empty() {
        fail!(
            "no last-applied-configuration annotation found on resources, to create the annotation, use command `kubus \
             apply set-last-applied --create-annotation`"
        );
    }
    let before: Vec<Value> = objects.iter().filter_map(|selected| last_applied(&selected.object)).collect();
    let save = async |text: &str| {
        for applied in read_objects(text)? {
            let is_same = |old: &Value| {
                let same = |path: &str| old.pointer(path) == applied.pointer(path);
                same("/kind") && same("/metadata/name") && same("/metadata/namespace")
            };
            let Some(at) = before.iter().position(is_same) else {
                return Err(Refusal::Failed(CliError::message(
                    "At least one of apiVersion, kind and name was changed",
                )));
            };
            let (row, object) = (objects[at].row, &objects[at].object);
            let done = if before[at] == applied {
                "skipped"
            } else {
                args.editor.record.store(row, object, query.clone(), context).await.map_err(Refusal::Failed)?;
                write(&Target::object(row, object), &applied, query.clone(), context).await.map_err(Refusal::Failed)?;
                "edited"
            };
            args.editor.report(row, &applied, done, context).map_err(Refusal::Failed)?;
        }
        Ok(())
    };
    edit.run(&before, context, save).await
}
