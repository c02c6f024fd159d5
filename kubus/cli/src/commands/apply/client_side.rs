//! Client-side apply: sends a three-way merge patch of the manifest, the last-applied configuration and the live
//! object.

use super::last_applied::{LAST_APPLIED, last_applied, with_last_applied};
use super::{Applied, ApplyArgs, field_validation};
use crate::commands::removal::wait_until_gone;
use crate::context::{APPLY_MANAGER, Context, Query, Target};
use crate::error::{CliError, Result};
use crate::manifest::Manifest;
use crate::{fail, merge};
use kubus_proto::{KindRow, Reason};
use serde_json::{Value, json};
use std::time::Duration;

/// Maximum attempts to patch an object that is modified concurrently.
const CONFLICT_LIMIT: usize = 5;
/// Delay between attempts, from the second retry on.
const CONFLICT_PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn apply(
    args: &ApplyArgs,
    manifest: &Manifest,
    namespace: &str,
    context: &Context,
) -> Result<Applied> {
    let Manifest { row, source, .. } = manifest;
    let modified = with_last_applied(&manifest.object, namespace);
    let target = Target::of(row, namespace, manifest.name()).in_version_of(&manifest.object);
    let query = args.change.query(APPLY_MANAGER).with("fieldValidation", field_validation(&args.validate)?);
    let current = match context.get_as(&target).await {
        Ok(current) => current,
        Err(error) if error.is(Reason::NotFound) => {
            let object = if args.change.dry_run.is_client() {
                modified
            } else {
                let created = context.create(row, namespace, &modified, query).await;
                created.map_err(|error| error.about_source("creating", source))?
            };
            return Ok(Applied { object, done: "created" });
        }
        Err(error) => {
            let doing = format!("retrieving current configuration of:\n{}\nfrom server for:", described(&target));
            return Err(error.about_source(&doing, source));
        }
    };
    if args.change.dry_run.is_client() {
        let patch = difference(row, &modified, &current);
        let done = if is_empty(&patch) { "unchanged" } else { "configured" };
        let object = merge::applied(row, &current, &patch).map_err(|error| CliError::message(error.to_string()))?;
        return Ok(Applied { object, done });
    }
    if !current["metadata"]["annotations"][LAST_APPLIED].is_string() {
        context.console.error_line(&format!(
            "Warning: resource {}/{} is missing the {LAST_APPLIED} annotation which is required by kubus apply. kubus \
             apply should only be used on resources created declaratively by either kubus create --save-config or kubus \
             apply. The missing annotation will be patched automatically.",
            row.plural,
            manifest.name()
        ));
    }
    let (patch, patched) = patch(args, &target, &modified, current, query, context).await?;
    let is_forced = args.removal.force;
    match patched {
        Ok(object) if is_empty(&patch) => Ok(Applied { object, done: "unchanged" }),
        Ok(object) => Ok(Applied { object, done: "configured" }),
        Err(error) if is_forced && (error.is(Reason::Conflict) || error.is(Reason::Invalid)) => {
            let object = recreate(args, &target, &modified, context).await?;
            Ok(Applied { object, done: "configured" })
        }
        Err(error) => {
            let doing = format!("applying patch:\n{patch}\nto:\n{}\nfor:", described(&target));
            Err(error.about_source("patching", source).about_source(&doing, source))
        }
    }
}

/// Patches an object, retrying on conflicts. Returns the last patch and its result.
async fn patch(
    args: &ApplyArgs,
    target: &Target<'_>,
    modified: &Value,
    mut current: Value,
    query: Query,
    context: &Context,
) -> Result<(Value, Result<Value>)> {
    let mut tries = 0;
    loop {
        let patch = difference(target.row, modified, &current);
        if !args.overwrite {
            refuse_conflicts(target.row, &patch, modified, &current)?;
        }
        if is_empty(&patch) {
            return Ok((patch, Ok(current)));
        }
        match context.patch(target, merge::language(target.row), &patch, query.clone()).await {
            Err(error) if error.is(Reason::Conflict) && tries < CONFLICT_LIMIT => {
                if tries > 0 {
                    tokio::time::sleep(CONFLICT_PAUSE).await;
                }
                tries += 1;
                current = context.get_as(target).await?;
            }
            result => return Ok((patch, result)),
        }
    }
}

/// The three-way patch from `current` to `modified`, which also deletes last-applied fields that `modified` lacks.
pub fn difference(row: &KindRow, modified: &Value, current: &Value) -> Value {
    merge::three_way(row, &last_applied(current).unwrap_or_else(|| json!({})), modified, current)
}

fn is_empty(patch: &Value) -> bool {
    patch.as_object().is_some_and(serde_json::Map::is_empty)
}

/// With `--overwrite=false`, fails if the patch would revert changes made since the last apply.
pub(super) fn refuse_conflicts(row: &KindRow, patch: &Value, modified: &Value, current: &Value) -> Result<()> {
    let Some(original) = last_applied(current) else { return Ok(()) };
    if merge::overwrites(row, &original, modified, current) {
        let changed = merge::two_way(row, &original, current);
        fail!("patch:\n{patch}\nconflicts with changes made from original to current:\n{changed}\n");
    }
    Ok(())
}

/// Deletes an object and recreates it from the manifest, for changes that cannot be patched.
async fn recreate(args: &ApplyArgs, target: &Target<'_>, modified: &Value, context: &Context) -> Result<Value> {
    let Target { row, namespace, name, .. } = *target;
    let original = context.get_as(target).await?;
    context.delete(target, &args.removal.options_to_recreate(context)?, args.change.dry_run.query()).await?;
    let uid = original["metadata"]["uid"].as_str();
    wait_until_gone(context, (row, namespace, name), uid, args.removal.limit()).await?;
    let query = || args.change.query(APPLY_MANAGER);
    let created = context.create(row, namespace, modified, query()).await;
    let Err(error) = created else { return created };
    let mut restored = original;
    for field in ["resourceVersion", "uid", "creationTimestamp", "managedFields"] {
        restored["metadata"].as_object_mut().map(|metadata| metadata.remove(field));
    }
    match context.create(row, namespace, &restored, query()).await {
        Ok(_) => Err(error),
        Err(again) => Err(CliError::message(format!(
            "An error occurred force-replacing the existing object with the newly provided one:\n\n{error}.\n\n\
             Additionally, an error occurred attempting to restore the original object:\n\n{again}"
        ))),
    }
}

/// An object as kubectl describes it in errors.
fn described(target: &Target) -> String {
    let Target { row, namespace, name, .. } = target;
    let version = if target.api_version.is_empty() { row.api_version() } else { target.api_version.to_owned() };
    let shown = if version.contains('/') { version } else { format!("/{version}") };
    format!(
        "Resource: \"{shown}, Resource={}\", GroupVersionKind: \"{shown}, Kind={}\"\nName: {name:?}, Namespace: \
         {namespace:?}",
        row.plural, row.kind
    )
}
