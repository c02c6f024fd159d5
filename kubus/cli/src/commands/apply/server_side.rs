//! Server-side apply: sends the whole manifest, and the API server tracks field ownership.
//! <https://kubernetes.io/docs/reference/using-api/server-side-apply/>

use super::last_applied::LAST_APPLIED;
use super::migration;
use crate::context::{Context, PatchKind, Query, Target};
use crate::error::{CliError, Result};
use crate::manifest::Manifest;
use kubus_proto::Reason;
use serde_json::{Value, json};

/// Default field manager of server-side apply.
pub const MANAGER: &str = "kubectl";
/// The field manager that retains the last-applied annotation, so that client-side apply can be used again.
pub(super) const ANNOTATION_MANAGER: &str = "kubectl-last-applied";
/// Maximum attempts to migrate field ownership while the object is modified concurrently.
const CONFLICT_LIMIT: usize = 5;

/// kubectl's advice on resolving field conflicts.
const ADVICE: &str = "\
Please review the fields above--they currently have other managers. Here
are the ways you can resolve this warning:
* If you intend to manage all of these fields, please re-run the apply
  command with the `--force-conflicts` flag.
* If you do not intend to manage all of the fields, please edit your
  manifest to remove references to the fields that should keep their
  current managers.
* You may co-own fields by updating your manifest to match the existing
  value; in this case, you'll become the manager if the other manager(s)
  stop managing the field (remove it from their configuration).
See https://kubernetes.io/docs/reference/using-api/server-side-apply/#conflicts";

/// The options of a server-side apply.
pub struct Request<'a> {
    /// The field manager.
    pub manager: &'a str,
    /// Whether to take ownership of conflicting fields.
    pub is_forced: bool,
    /// The subresource, or empty.
    pub subresource: &'a str,
    /// Additional query parameters.
    pub query: Query,
}

impl Request<'_> {
    /// The target and body of the request.
    pub fn wanted<'a>(&'a self, manifest: &'a Manifest, namespace: &'a str) -> (Target<'a>, Value) {
        let mut wanted = manifest.object.clone();
        if !namespace.is_empty() {
            wanted["metadata"]["namespace"] = json!(namespace);
        }
        let target = Target::of(manifest.row, namespace, manifest.name())
            .in_version_of(&manifest.object)
            .subresource(self.subresource);
        (target, wanted)
    }

    /// Sends one apply request, adding advice to a conflict error.
    pub async fn send(&self, target: &Target<'_>, wanted: &Value, manager: &str, context: &Context) -> Result<Value> {
        let query = self.query.clone().with("fieldManager", manager).with("force", self.is_forced);
        context.patch(target, PatchKind::Apply, wanted, query).await.map_err(|error| match error {
            CliError::Api(error) if error.reason == Reason::Conflict => {
                CliError::message(format!("{}\n{ADVICE}", error.message))
            }
            other => other,
        })
    }
}

/// Applies a manifest and returns the resulting object.
pub async fn apply(manifest: &Manifest, namespace: &str, request: &Request<'_>, context: &Context) -> Result<Value> {
    let (target, wanted) = request.wanted(manifest, namespace);
    let manager = request.manager;
    let mut object = request.send(&target, &wanted, manager, context).await?;
    // The object is already applied, so a failed migration is only a warning; the next apply retries it.
    let warn = |text: &str, error: &CliError| {
        context.console.error_line(&format!(
            "Warning: {text}. This is non-fatal and will be retried next time you apply. Error: {error}"
        ));
    };
    if let Some(only) = unowned_annotation(&object, manager) {
        match request.send(&target, &only, ANNOTATION_MANAGER, context).await {
            Ok(kept) => object = kept,
            Err(error) => {
                warn(&format!("failed to migrate {LAST_APPLIED} for Server-Side Apply"), &error);
                return Ok(object);
            }
        }
    }
    match migrate(&target, &mut object, request, context).await {
        Ok(false) => {}
        // Apply again: only after the migration are fields removed that the manifest no longer has.
        Ok(true) => match request.send(&target, &wanted, manager, context).await {
            Ok(applied) => object = applied,
            Err(error) => warn("failed to re-apply configuration after performing Server-Side Apply migration", &error),
        },
        Err(error) => warn("server rejected managed fields migration to Server-Side Apply", &error),
    }
    Ok(object)
}

/// An apply configuration with only the last-applied annotation, if no other field manager would retain it.
pub(super) fn unowned_annotation(object: &Value, manager: &str) -> Option<Value> {
    let annotation = &object["metadata"]["annotations"][LAST_APPLIED];
    let is_kept = manager != MANAGER || annotation.is_null() || migration::is_annotation_owned(object, "Apply");
    let mut only = json!({"apiVersion": object["apiVersion"], "kind": object["kind"],
        "metadata": {"name": object["metadata"]["name"], "annotations": {LAST_APPLIED: annotation}}});
    if let Some(namespace) = object["metadata"].get("namespace") {
        only["metadata"]["namespace"] = namespace.clone();
    }
    (!is_kept).then_some(only)
}

/// Transfers the fields of client-side apply to the request's manager, and returns whether there were any.
async fn migrate(target: &Target<'_>, object: &mut Value, request: &Request<'_>, context: &Context) -> Result<bool> {
    let mut tries = 0;
    while let Some(patch) = migration::patch(object, request.manager) {
        tries += 1;
        let query = request.query.clone().with("fieldManager", request.manager);
        match context.patch(target, PatchKind::Json, &patch, query).await {
            Ok(migrated) => {
                *object = migrated;
                return Ok(true);
            }
            Err(error) if error.is(Reason::Conflict) && tries < CONFLICT_LIMIT => {
                *object = context.get_as(target).await?;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}
