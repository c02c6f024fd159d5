//! `kubus replace`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_replace/>.

use super::apply::{field_validation, keep_last_applied};
use super::change::ChangeArgs;
use super::raw;
use super::removal::{RemovalArgs, report_deletion, wait_until_gone};
use crate::context::{Context, EMPTY_NAME, Query, Target};
use crate::error::{CliError, Result};
use crate::fail;
use crate::manifest::{self, FileArgs, Manifest};
use clap::Args;
use kubus_proto::Reason;
use kubus_proto::request::Method;
use serde_json::Value;
use std::time::Duration;

/// Default field manager of this command.
const MANAGER: &str = "kubectl-replace";
/// Default timeout for the deletion in `replace --force`.
const GONE_LIMIT: Duration = Duration::from_secs(300);

/// Replace existing resources with the contents of manifests
#[derive(Args, Clone, Debug)]
pub struct ReplaceArgs {
    #[command(flatten)]
    files: FileArgs,
    /// PUT the file to this API path
    #[arg(long, value_name = "PATH")]
    raw: Option<String>,
    /// Replace this subresource, e.g. status or scale
    #[arg(long, value_name = "NAME", default_value = "")]
    subresource: String,
    /// Record the last-applied-configuration annotation for a later apply
    #[arg(long)]
    save_config: bool,
    /// Wait until deleted objects are gone
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    removal: RemovalArgs,
    /// Handling of unknown fields: strict, warn or ignore
    #[arg(long, num_args = 0..=1, require_equals = true, default_value = "strict", default_missing_value = "strict")]
    validate: String,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command.
pub async fn run(args: ReplaceArgs, context: &Context) -> Result<()> {
    if args.files.is_empty() {
        fail!("must specify one of -f and -k");
    }
    if let Some(path) = &args.raw {
        return raw::send_file(Method::Put, path, &args.files, args.change.output.output.is_some(), context).await;
    }
    if args.removal.grace_period >= 0 && !args.removal.force {
        fail!("--grace-period must have --force specified");
    }
    if args.removal.limit().is_some() && !args.removal.force {
        fail!("--timeout must have --force specified");
    }
    let (manifests, mut errors) = manifest::read(&args.files, context).await?;
    if args.removal.force {
        CliError::all(errors)?;
        return by_force(&args, &manifests, context).await;
    }
    for manifest in &manifests {
        if let Err(error) = one(&args, manifest, context).await {
            errors.push(error);
        }
    }
    CliError::all(errors)
}

fn query(args: &ReplaceArgs) -> Result<Query> {
    Ok(args.change.query(MANAGER).with("fieldValidation", field_validation(&args.validate)?))
}

async fn one(args: &ReplaceArgs, manifest: &Manifest, context: &Context) -> Result<()> {
    let Manifest { row, source, .. } = manifest;
    let namespace = manifest.namespace(context.explicit_namespace.as_deref())?;
    let mut object = keep_last_applied(&manifest.object, &namespace, args.save_config);
    if !args.change.dry_run.is_client() {
        let target =
            Target::of(row, &namespace, manifest.name()).in_version_of(&manifest.object).subresource(&args.subresource);
        if object["metadata"]["resourceVersion"].as_str().is_none_or(str::is_empty) {
            // A manifest without a resourceVersion replaces the current version.
            match context.get_as(&target).await {
                Ok(there) => object["metadata"]["resourceVersion"] = there["metadata"]["resourceVersion"].clone(),
                Err(error) if error.is(Reason::NotFound) => {}
                Err(error) => return Err(error.about_source("replacing", source)),
            }
        }
        let replaced = context.replace_with(&target, &object, query(args)?).await;
        object = replaced.map_err(|error| error.about_source("replacing", source))?;
    }
    args.change.report(row, &object, "replaced", context)
}

/// Deletes every object, waits until it is gone, and recreates it.
async fn by_force(args: &ReplaceArgs, manifests: &[Manifest], context: &Context) -> Result<()> {
    // Check before deleting anything, since an object without a name could not be recreated.
    if let Some(manifest) = manifests.iter().find(|manifest| manifest.name().is_empty()) {
        fail!("error when deleting {:?}: {EMPTY_NAME}", manifest.source);
    }
    let options = args.removal.options_to_recreate(context)?;
    let mut placed: Vec<(&Manifest, String, Option<Value>)> = Vec::new();
    for manifest in manifests {
        let namespace = manifest.namespace(context.explicit_namespace.as_deref())?;
        let target = Target::of(manifest.row, &namespace, manifest.name());
        let there = match context.get_as(&target).await {
            Ok(object) => Some(object),
            Err(error) if error.is(Reason::NotFound) => None,
            Err(error) => return Err(error),
        };
        if there.is_some() {
            if !args.change.dry_run.is_client() {
                context.delete(&target, &options, args.change.dry_run.query()).await?;
            }
            report_deletion(&target, false, &args.change.dry_run, args.change.output.output.as_deref(), context);
        }
        placed.push((manifest, namespace, there));
    }
    for (manifest, namespace, there) in placed {
        let (row, name) = (manifest.row, manifest.name());
        let mut object = keep_last_applied(&manifest.object, &namespace, args.save_config);
        if !args.change.dry_run.is_dry() {
            if let Some(old) = there {
                let uid = old["metadata"]["uid"].as_str();
                let limit = args.removal.limit().unwrap_or(GONE_LIMIT);
                wait_until_gone(context, (row, &namespace, name), uid, Some(limit)).await?;
            }
            object = context.create(row, &namespace, &object, query(args)?).await?;
        }
        args.change.report(row, &object, "replaced", context)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;
    use serde_json::json;

    #[tokio::test]
    async fn objects_are_replaced_by_what_the_file_says() {
        let map = |value: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"k": value}});
        let mut there = map("1");
        there["metadata"]["namespace"] = json!("default");
        there["metadata"]["resourceVersion"] = json!("5");
        there["metadata"]["uid"] = json!("u");
        let server = FakeServer::with(&[there]);
        let text = map("2").to_string();
        let missing = text.replace("\"a\"", "\"b\"");
        for (words, input, out, err) in [
            (vec![], &text, "configmap/a replaced\n", ""),
            (vec!["-o", "jsonpath={.data.k}"], &text, "2", ""),
            (vec!["--dry-run=server"], &text, "configmap/a replaced (server dry run)\n", ""),
            (vec!["--force"], &text, "configmap \"a\" deleted from default namespace\nconfigmap/a replaced\n", ""),
            (
                vec![],
                &missing,
                "",
                "Error from server (NotFound): error when replacing \"STDIN\": configmaps \"b\" not found\n",
            ),
            (vec!["--grace-period=5"], &text, "", "error: --grace-period must have --force specified\n"),
        ] {
            let words: Vec<&str> = ["replace", "-f", "-"].into_iter().chain(words).collect();
            let outcome = server.run_with_input(&words, input).await;
            assert_eq!((outcome.out.as_str(), outcome.err.as_str()), (out, err), "{words:?}");
        }
        let put = server.requests().into_iter().find(|request| request.starts_with("PUT")).expect("a PUT");
        assert!(put.contains("fieldManager=kubectl-replace") && put.contains("\"resourceVersion\":\"5\""), "{put}");
    }
}
