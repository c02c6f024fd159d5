//! `kubus patch`: <https://kubernetes.io/docs/tasks/manage-kubernetes-objects/update-api-object-kubectl-patch/>.

use super::change::ChangeArgs;
use super::dry_run::DryRun;
use super::record::RecordArgs;
use crate::context::{Context, PatchKind, Target};
use crate::error::{CliError, Result};
use crate::manifest::{self, FileArgs};
use crate::merge::{self, NewItems};
use crate::selection::{Selected, Selection, SelectorArgs, from_files, select};
use crate::{documents, fail};
use clap::Args;
use kubus_proto::kinds::custom;
use kubus_proto::{Reason, merge_keys};
use serde_json::Value;

/// Default field manager of this command.
const MANAGER: &str = "kubectl-patch";
/// The patch languages.
const LANGUAGES: [(&str, PatchKind); 3] =
    [("json", PatchKind::Json), ("merge", PatchKind::Merge), ("strategic", PatchKind::Strategic)];

/// Update fields of a resource with a strategic merge, JSON merge or JSON patch
#[derive(Args, Clone, Debug)]
pub struct PatchArgs {
    /// TYPE NAME or TYPE/NAME
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// The patch, in JSON or YAML
    #[arg(short = 'p', long, value_name = "PATCH", default_value = "", allow_hyphen_values = true)]
    patch: String,
    /// File that contains the patch
    #[arg(long, value_name = "FILE", default_value = "")]
    patch_file: String,
    /// Patch type: json, merge or strategic
    #[arg(long = "type", value_name = "TYPE", default_value = "strategic")]
    language: String,
    /// Patch this subresource, e.g. status or scale
    #[arg(long, value_name = "NAME", default_value = "")]
    subresource: String,
    /// Patch only the manifests, without contacting the API server
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    record: RecordArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command.
pub async fn run(args: PatchArgs, context: &Context) -> Result<()> {
    let (language, patch) = read(&args, context)?;
    let (objects, mut errors) = if args.local {
        from_files(&args.files, context).await?
    } else {
        let selection = Selection {
            words: &args.resources,
            files: &args.files,
            selectors: &SelectorArgs::default(),
            all: false,
            all_namespaces: false,
        };
        select(context, &selection).await?
    };
    for selected in objects {
        if let Err(error) = one(&args, language, &patch, &selected, context).await {
            errors.push(error);
        }
    }
    CliError::all(errors)
}

/// Validates the flags, and returns the patch type and the patch.
fn read(args: &PatchArgs, context: &Context) -> Result<(PatchKind, Value)> {
    let dry_run = args.change.dry_run.dry_run;
    for (is_wrong, text) in [
        (!args.patch.is_empty() && !args.patch_file.is_empty(), "cannot specify --patch and --patch-file together"),
        (
            args.patch.is_empty() && args.patch_file.is_empty(),
            "must specify --patch or --patch-file containing the contents of the patch",
        ),
        (args.local && !args.resources.is_empty(), "cannot specify --local and server resources"),
        (
            args.local && dry_run == DryRun::Server,
            "cannot specify --local and --dry-run=server - did you mean --dry-run=client?",
        ),
    ] {
        if is_wrong {
            fail!("{text}");
        }
    }
    let Some((_, language)) = LANGUAGES.iter().find(|(name, _)| *name == args.language.to_lowercase()) else {
        fail!("--type must be one of [json merge strategic], not {:?}", args.language);
    };
    let (text, documents) = if args.patch_file.is_empty() {
        (&args.patch, documents::read_text(&args.patch, "--patch", &context.console))
    } else {
        let bytes = manifest::read_bytes(&args.patch_file, &context.console)?;
        (&args.patch_file, documents::read_file(&bytes, &args.patch_file, &context.console))
    };
    match documents {
        Ok(mut documents) if documents.len() == 1 => Ok((*language, documents.remove(0))),
        Ok(documents) => fail!("unable to parse {text:?}: expected one patch, but found {}", documents.len()),
        Err(error) => fail!("unable to parse {text:?}: yaml: line {}: {}", error.line, error.reason),
    }
}

async fn one(
    args: &PatchArgs,
    language: PatchKind,
    patch: &Value,
    selected: &Selected,
    context: &Context,
) -> Result<()> {
    let mut patched = if args.local || args.change.dry_run.is_client() {
        patched_here(language, patch, selected)?
    } else {
        let target = Target::object(selected.row, &selected.object).subresource(&args.subresource);
        let answer = context.patch(&target, language, patch, args.change.query(MANAGER)).await;
        answer.map_err(|error| match error {
            CliError::Api(error) if error.reason == Reason::UnsupportedMediaType => CliError::message(format!(
                "{} is not supported by {}, Kind={}: {}",
                language.content_type(),
                selected.row.api_version(),
                selected.row.kind,
                error.message
            )),
            other => other,
        })?
    };
    let done = if patched == selected.object { "patched (no change)" } else { "patched" };
    if !args.local && !args.change.dry_run.is_dry() {
        args.record.store(selected.row, &selected.object, args.change.query(MANAGER), context).await?;
    }
    args.record.annotate(&mut patched);
    args.change.report(selected.row, &patched, done, context)
}

/// Applies the patch locally, as the API server would but without defaulting.
fn patched_here(language: PatchKind, patch: &Value, selected: &Selected) -> Result<Value> {
    let (row, mut object) = (selected.row, selected.object.clone());
    let wrong = |reason: String| CliError::message(format!("unable to apply the patch: {reason}"));
    match language {
        PatchKind::Json => {
            let operations: json_patch::Patch =
                serde_json::from_value(patch.clone()).map_err(|error| wrong(error.to_string()))?;
            json_patch::patch(&mut object, &operations).map_err(|error| wrong(error.to_string()))?;
            Ok(object)
        }
        PatchKind::Strategic if custom::of(row).is_some() => fail!(
            "strategic merge patch is not supported for {}, Kind={} locally, try --type merge",
            row.api_version(),
            row.kind
        ),
        PatchKind::Strategic => {
            let kind = merge_keys::of_kind(row.group, row.kind);
            merge::apply(kind, &object, patch, NewItems::Last).map_err(|error| wrong(error.to_string()))
        }
        PatchKind::Merge | PatchKind::Apply => {
            json_patch::merge(&mut object, patch);
            Ok(object)
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;
    use serde_json::{Value, json};

    fn deployment() -> Value {
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "default"},
            "spec": {"replicas": 1, "template": {"spec": {"containers": [{"name": "a", "image": "x"}, {"name": "b"}]}}}})
    }

    #[tokio::test]
    async fn patches_are_sent_in_their_language() {
        let server = FakeServer::with(&[deployment()]);
        for (words, out, err) in [
            (vec!["-p", "{\"spec\":{\"replicas\":2}}"], "deployment.apps/web patched\n", ""),
            (vec!["-p", "{\"spec\":{\"replicas\":2}}"], "deployment.apps/web patched (no change)\n", ""),
            (vec!["-p", "spec: {replicas: 3}", "--type=merge"], "deployment.apps/web patched\n", ""),
            (vec!["-p", "spec: {replicas: 3}", "--subresource=scale", "-o", "name"], "deployment.apps/web\n", ""),
            (
                vec![
                    "--type=json",
                    "-p",
                    "[{op: replace, path: /spec/replicas, value: 9}]",
                    "--dry-run=client",
                    "-o",
                    "jsonpath={.spec.replicas}",
                ],
                "9",
                "",
            ),
            (
                vec![
                    "-p",
                    "spec: {template: {spec: {containers: [{name: b, image: z}]}}}",
                    "--dry-run=client",
                    "-o",
                    "jsonpath={..image}",
                ],
                "x z",
                "",
            ),
            (vec![], "", "error: must specify --patch or --patch-file containing the contents of the patch\n"),
            (vec!["-p", "{}", "--type=foo"], "", "error: --type must be one of [json merge strategic], not \"foo\"\n"),
        ] {
            let words: Vec<&str> = ["patch", "deploy", "web"].into_iter().chain(words).collect();
            let outcome = server.run_with_input(&words, "").await;
            assert_eq!((outcome.out.as_str(), outcome.err.as_str()), (out, err), "{words:?}");
        }
        let requests = server.requests();
        let sent = |part: &str| assert!(requests.iter().any(|r| r.contains(part)), "{part} in {requests:#?}");
        sent(
            "PATCH /apis/apps/v1/namespaces/default/deployments/web?fieldManager=kubectl-patch {\"spec\":{\"replicas\":2}}",
        );
        sent("deployments/web/scale?fieldManager=kubectl-patch");
    }
}
