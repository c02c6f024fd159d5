//! `kubus apply --atomic`: computes the writes of an ordinary apply, and sends them as one set.

use super::last_applied::with_last_applied;
use super::server_side::{self, ANNOTATION_MANAGER};
use super::{ApplyArgs, Release, client_side, field_validation, guard, migration, undo_rights};
use crate::commands::prune::{self, Named};
use crate::context::{APPLY_MANAGER, Context, PatchKind, Query, Target};
use crate::error::{CliError, Result};
use crate::manifest::Manifest;
use crate::{fail, merge};
use futures::{StreamExt, TryStreamExt};
use kubus_api::release_guard::{Member, ReleaseGuard};
use kubus_proto::atomic::{
    ATOMIC_APPLY_PATH, ATOMIC_BYTES_LIMIT, ATOMIC_OBJECTS_LIMIT, Committed, Effect, Write, WriteSet,
};
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, KindRow, Reason, codec, typed};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// How often the set is computed if one of its objects changes between the read and the commit.
const ATTEMPTS: u32 = 12;
/// The delay before the second attempt. It grows linearly.
const BACKOFF: Duration = Duration::from_millis(50);
/// How many live objects are read at once.
const READS_IN_FLIGHT: usize = 16;

/// The writes of one attempt.
#[derive(Default)]
struct Plan {
    writes: Vec<Write>,
    /// For each manifest, the index of the write that has its result.
    applied: Vec<usize>,
    pruned: Vec<(&'static KindRow, Value)>,
    guard: Option<ReleaseGuard>,
}

/// Applies `manifests` and prunes objects of the kinds `prunable`, all in one commit.
pub(super) async fn run(
    args: &ApplyArgs,
    manifests: &[&Manifest],
    prunable: &[&'static KindRow],
    context: &Context,
) -> Result<Release> {
    if manifests.len() > ATOMIC_OBJECTS_LIMIT {
        fail!("--atomic is limited to {ATOMIC_OBJECTS_LIMIT} objects, and the manifests have {}", manifests.len());
    }
    let namespaces = manifests.iter().map(|manifest| super::namespace_of(manifest, context));
    let namespaces = namespaces.collect::<Result<Vec<_>>>()?;
    refuse_duplicates(manifests, &namespaces)?;
    let mut attempt = 1;
    loop {
        let plan = plan(args, manifests, &namespaces, prunable, context).await?;
        match send(args, &plan.writes, context).await {
            Ok(committed) => return report(args, manifests, plan, &committed, context),
            Err(error) if is_stale(&error) && attempt < ATTEMPTS => tokio::time::sleep(BACKOFF * attempt).await,
            // This error is printed from its causes, without the API server's message.
            Err(error) if error.is(Reason::Invalid) => {
                return Err(CliError::Many(vec![error, CliError::message("Nothing was applied.")]));
            }
            Err(error) => return Err(error),
        }
        attempt += 1;
    }
}

/// A second manifest of an object would be compared with a live object that the first one has already replaced.
fn refuse_duplicates(manifests: &[&Manifest], namespaces: &[String]) -> Result<()> {
    let mut seen = BTreeSet::new();
    for (manifest, namespace) in manifests.iter().zip(namespaces) {
        if !seen.insert((manifest.row.resource_key(), namespace, manifest.name())) {
            let Manifest { row, source, .. } = manifest;
            fail!("{} {:?} appears again in {source:?}; --atomic takes each object once", row.kind, manifest.name());
        }
    }
    Ok(())
}

/// Whether an object changed after it was read. A conflict between field managers has causes, and does not go away.
fn is_stale(error: &CliError) -> bool {
    matches!(error, CliError::Api(error)
        if error.reason == Reason::AlreadyExists || (error.reason == Reason::Conflict && error.causes.is_empty()))
}

async fn plan(
    args: &ApplyArgs,
    manifests: &[&Manifest],
    namespaces: &[String],
    prunable: &[&'static KindRow],
    context: &Context,
) -> Result<Plan> {
    let reads: Vec<_> = manifests.iter().zip(namespaces).map(|(own, space)| read(args, own, space, context)).collect();
    let live: Vec<Option<Value>> = futures::stream::iter(reads).buffered(READS_IN_FLIGHT).try_collect().await?;
    let mut plan = Plan::default();
    // Deletions come first, so that they free quota for the rest.
    if args.prune {
        let mut named = Named::default();
        live.iter().flatten().for_each(|object| named.add(object));
        let all = namespaces.iter().chain(&context.explicit_namespace);
        named.namespaces.extend(all.filter(|namespace| !namespace.is_empty()).cloned());
        plan.pruned = prune::left_over(prunable, &named, args.selector.as_deref().unwrap_or_default(), context).await?;
        for (row, object) in &plan.pruned {
            let mut body = args.removal.options_to_recreate(context)?;
            body["preconditions"] = json!({"uid": object["metadata"]["uid"]});
            plan.writes.push(write(Method::Delete, Target::object(row, object).path()?, Query::new(), body));
        }
    }
    let mut undo_needs =
        Vec::from_iter(plan.pruned.iter().map(|(row, object)| ("create", Target::object(row, object))));
    for ((manifest, namespace), live) in manifests.iter().zip(namespaces).zip(&live) {
        let verb = if live.is_some() { "update" } else { "delete" };
        undo_needs.push((verb, Target::of(manifest.row, namespace, manifest.name())));
        if args.server_side {
            plan.writes.extend(server_side_writes(args, manifest, namespace, live.as_ref())?);
        } else {
            plan.writes.push(client_side_write(args, manifest, namespace, live.as_ref())?);
        }
        plan.applied.push(plan.writes.len() - 1);
    }
    if args.guard.is_on() {
        undo_rights::check(&undo_needs, context).await?;
    }
    if args.guard.is_on() && !args.change.dry_run.is_dry() {
        let applied = manifests
            .iter()
            .zip(namespaces)
            .map(|(manifest, namespace)| Member::new(manifest.row, namespace, manifest.name()));
        let pruned = plan.pruned.iter().map(|object| Member { pruned: true, ..guard::member(object) });
        let members = applied.chain(pruned).collect();
        add_guard(args, members, &mut plan, context).await?;
    }
    Ok(plan)
}

/// With the guard in the release's commit, there is no moment at which a killed command leaves the release unguarded.
async fn add_guard(args: &ApplyArgs, members: Vec<Member>, plan: &mut Plan, context: &Context) -> Result<()> {
    if plan.writes.len() >= ATOMIC_OBJECTS_LIMIT {
        guard::report_local("the commit has no room for a ReleaseGuard", context);
        return Ok(());
    }
    plan.guard = guard::prepare(guard::spec(args, members), context).await?;
    if let Some(guard) = &plan.guard {
        // It comes first, so that the API server adds no second guard for an annotated workload.
        let path = ReleaseGuard::collection_path(guard.namespace());
        plan.writes.insert(0, write(Method::Post, path, Query::new(), json!(guard)));
        plan.applied.iter_mut().for_each(|index| *index += 1);
    }
    Ok(())
}

/// The live object, if there is one.
async fn read(args: &ApplyArgs, manifest: &Manifest, namespace: &str, context: &Context) -> Result<Option<Value>> {
    let target = Target::of(manifest.row, namespace, manifest.name()).in_version_of(&manifest.object);
    match context.get_as(&target).await {
        Ok(live) => Ok(Some(live)),
        // Server-side apply needs no permission to read.
        Err(error) if error.is(Reason::NotFound) || (args.server_side && error.is(Reason::Forbidden)) => Ok(None),
        Err(error) => Err(error.about_source("retrieving current configuration of", &manifest.source)),
    }
}

fn client_side_write(args: &ApplyArgs, manifest: &Manifest, namespace: &str, live: Option<&Value>) -> Result<Write> {
    let (row, modified) = (manifest.row, with_last_applied(&manifest.object, namespace));
    let query = Query::new()
        .with("fieldManager", args.change.field_manager.as_deref().unwrap_or(APPLY_MANAGER))
        .with("fieldValidation", field_validation(&args.validate)?);
    let Some(live) = live else {
        let collection = ResourcePath::at(modified["apiVersion"].as_str().unwrap_or_default(), row, namespace, "", "");
        return Ok(write(Method::Post, collection, query, modified));
    };
    let mut patch = client_side::difference(row, &modified, live);
    if !args.overwrite {
        client_side::refuse_conflicts(row, &patch, &modified, live)?;
    }
    // Even an empty patch is sent: it is right only for the version that was read.
    if patch["metadata"]["resourceVersion"].is_null() {
        patch["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"].clone();
    }
    let target = Target::of(row, namespace, manifest.name()).in_version_of(&manifest.object);
    patch_write(&target, merge::language(row), query, patch)
}

/// The apply, preceded by the migration of an object that client-side apply manages.
fn server_side_writes(
    args: &ApplyArgs,
    manifest: &Manifest,
    namespace: &str,
    live: Option<&Value>,
) -> Result<Vec<Write>> {
    let request = super::server_side_request(args, Query::new())?;
    let (target, wanted) = request.wanted(manifest, namespace);
    let query = |manager: &str| request.query.clone().with("fieldManager", manager);
    let apply =
        |manager, body| patch_write(&target, PatchKind::Apply, query(manager).with("force", request.is_forced), body);
    let mut writes = Vec::new();
    // Migrating first would hide the conflicts that another manager has with client-side apply.
    let may_migrate = request.subresource.is_empty() && (request.manager == server_side::MANAGER || request.is_forced);
    if let Some(live) = live.filter(|_| may_migrate)
        && let Some(patch) = migration::patch(live, request.manager)
    {
        writes.push(patch_write(&target, PatchKind::Json, query(request.manager), patch)?);
        if let Some(annotation) = server_side::unowned_annotation(live, request.manager) {
            writes.push(apply(ANNOTATION_MANAGER, annotation)?);
        }
    }
    writes.push(apply(request.manager, wanted)?);
    Ok(writes)
}

fn write(method: Method, path: String, query: Query, body: Value) -> Write {
    Write { method, path, query: query.into_string(), content_type: codec::JSON.to_owned(), body }
}

fn patch_write(target: &Target<'_>, kind: PatchKind, query: Query, patch: Value) -> Result<Write> {
    Ok(Write { content_type: kind.content_type().to_owned(), ..write(Method::Patch, target.path()?, query, patch) })
}

async fn send(args: &ApplyArgs, writes: &[Write], context: &Context) -> Result<Committed> {
    let body = codec::encode(&WriteSet { writes: writes.to_vec() }).map_err(|e| CliError::message(e.to_string()))?;
    if body.len() > ATOMIC_BYTES_LIMIT {
        fail!("--atomic is limited to {ATOMIC_BYTES_LIMIT} bytes, and these objects take {}", body.len());
    }
    let mut request = ApiRequest::new(Method::Post, ATOMIC_APPLY_PATH);
    request.query = args.change.dry_run.query().into_string();
    request.content_type = codec::JSON.to_owned();
    request.body = body.into();
    let response = context.send(request).await?;
    match typed::decode::<Committed>(&response.body) {
        Ok(committed) if committed.results.len() == writes.len() => Ok(committed),
        _ => fail!("the objects were applied, but the API server's response cannot be read"),
    }
}

fn report(
    args: &ApplyArgs,
    manifests: &[&Manifest],
    plan: Plan,
    committed: &Committed,
    context: &Context,
) -> Result<Release> {
    let mut release = Release { pruned: plan.pruned, guard: plan.guard, ..Release::default() };
    let mut objects = Vec::new();
    for (manifest, index) in manifests.iter().zip(&plan.applied) {
        let result = &committed.results[*index];
        let object = if result.object.is_null() { &manifest.object } else { &result.object };
        let done = match result.effect {
            _ if args.server_side => "serverside-applied",
            Effect::Created => "created",
            Effect::Unchanged => "unchanged",
            Effect::Configured | Effect::Deleted => "configured",
        };
        super::warn_if_deleting(object, context);
        release.applied.push((manifest.row, object.clone()));
        if result.effect != Effect::Unchanged && release.commit.is_none() {
            release.commit = result.object["metadata"]["resourceVersion"].as_str().map(str::to_owned);
        }
        if args.change.prints_objects() {
            objects.push(object.clone());
        } else {
            args.change.report(manifest.row, object, done, context)?;
        }
    }
    super::print_objects(args, objects, context)?;
    for (row, object) in &release.pruned {
        args.change.report(row, object, "pruned", context)?;
    }
    Ok(release)
}
