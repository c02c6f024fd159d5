//! `kubus edit`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_edit/>.

mod editor;
mod flags;
mod session;

#[cfg(test)]
pub(super) use editor::with_editor;
pub(super) use flags::EditorArgs;
pub(super) use session::{Edit, Format, INTRODUCTION, Refusal, read_objects};

use super::apply::with_last_applied;
use crate::context::{Context, Query, Target};
use crate::error::{CliError, Result};
use crate::manifest::FileArgs;
use crate::selection::{Selected, Selection, SelectorArgs, select};
use crate::{fail, merge};
use clap::Args;
use kubus_proto::Reason;
use serde_json::Value;

/// Default field manager of this command.
const MANAGER: &str = "kubectl-edit";
/// Subresources that can be edited.
const SUBRESOURCES: [&str; 1] = ["status"];

/// Edit resources in your editor (KUBE_EDITOR, EDITOR or vi)
#[derive(Args, Clone, Debug)]
pub struct EditArgs {
    /// TYPE NAME... or TYPE/NAME...
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    selectors: SelectorArgs,
    #[command(flatten)]
    editor: EditorArgs,
    /// Print the resulting patch
    #[arg(long)]
    output_patch: bool,
    /// Edit this subresource, e.g. status
    #[arg(long, value_name = "NAME", default_value = "")]
    subresource: String,
    /// Record the last-applied-configuration annotation for a later apply
    #[arg(long)]
    save_config: bool,
}

/// Runs the command.
pub async fn run(args: EditArgs, context: &Context) -> Result<()> {
    let edit = args.editor.session(INTRODUCTION)?;
    if !args.subresource.is_empty() && !SUBRESOURCES.contains(&args.subresource.as_str()) {
        fail!("invalid subresource value: {:?}. Must be one of [{}]", args.subresource, SUBRESOURCES.join(" "));
    }
    let selection = Selection {
        words: &args.resources,
        files: &args.files,
        selectors: &args.selectors,
        all: false,
        all_namespaces: false,
    };
    let (objects, errors) = select(context, &selection).await?;
    CliError::all(errors)?;
    if objects.is_empty() {
        fail!("edit cancelled, no objects found");
    }
    let query = args.editor.query(MANAGER)?;
    let mut saved: Vec<Value> = Vec::new();
    let save = async |text: &str| save(&args, &objects, text, &query, &mut saved, context).await;
    let before: Vec<Value> = objects.iter().map(|selected| selected.object.clone()).collect();
    edit.run(&before, context, save).await
}

/// Sends the changes. A failure for one object does not stop the others; `saved` tracks those that succeeded.
async fn save(
    args: &EditArgs,
    objects: &[Selected],
    text: &str,
    query: &Query,
    saved: &mut Vec<Value>,
    context: &Context,
) -> Result<(), Refusal> {
    let (mut reasons, mut advice) = (Vec::new(), None);
    for edited in read_objects(text)? {
        if saved.contains(&edited) {
            continue;
        }
        let same = |key: &str, selected: &Selected| selected.object["metadata"][key] == edited["metadata"][key];
        let is_same = |selected: &&Selected| {
            selected.object["kind"] == edited["kind"]
                && selected.object["apiVersion"] == edited["apiVersion"]
                && same("name", selected)
                && same("namespace", selected)
        };
        let Some(selected) = objects.iter().find(is_same) else {
            return Err(Refusal::Failed(CliError::message("At least one of apiVersion, kind and name was changed")));
        };
        match patch(args, selected, &edited, query, context).await {
            Ok(()) => saved.push(edited),
            Err(CliError::Api(error)) => {
                let (resource, name) = (selected.row.qualified(), selected.name());
                let shown = CliError::Api(error.clone());
                context.console.error_line(&match error.reason {
                    Reason::Invalid => {
                        let causes: Vec<String> = error
                            .causes
                            .iter()
                            .map(|cause| format!("\n* {}: {}", cause.field, cause.message))
                            .collect();
                        let colon = if causes.is_empty() { "" } else { ":" };
                        reasons.push(format!("{resource} {name:?} was not valid{colon}{}", causes.concat()));
                        format!("error: {resource} {name:?} is invalid")
                    }
                    Reason::NotFound => {
                        advice.get_or_insert("The edits you made on deleted resources have been saved to \"{file}\"");
                        format!("error: {resource} {name:?} could not be found on the server")
                    }
                    _ => {
                        advice = Some("You can run `kubus replace -f {file}` to try this update again.");
                        format!("error: {resource} {name:?} could not be patched: {shown}")
                    }
                });
            }
            Err(error) => return Err(Refusal::Failed(error)),
        }
    }
    match advice {
        Some(advice) => Err(Refusal::Kept(advice.to_owned())),
        None if reasons.is_empty() => Ok(()),
        None => Err(Refusal::Wrong(reasons)),
    }
}

async fn patch(args: &EditArgs, selected: &Selected, edited: &Value, query: &Query, context: &Context) -> Result<()> {
    let mut before = selected.object.clone();
    crate::printer::without_managed_fields(&mut before);
    let say = |object: &Value, done: &str| args.editor.report(selected.row, object, done, context);
    if before == *edited {
        return say(edited, "skipped");
    }
    let mut wanted = if args.save_config { with_last_applied(edited, selected.namespace()) } else { edited.clone() };
    args.editor.record.annotate(&mut wanted);
    let patch = merge::two_way(selected.row, &before, &wanted);
    if args.output_patch {
        context.console.line(&format!("Patch: {patch}"));
    }
    let target = Target::object(selected.row, &selected.object).subresource(&args.subresource);
    let patched = context.patch(&target, merge::language(selected.row), &patch, query.clone()).await?;
    say(&patched, "edited")
}
