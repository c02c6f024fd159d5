//! Writes a plan's objects as the command's user.

use super::NamespaceArgs;
use super::grants::is_grant;
use super::marks::{DATA_REPLACED, RESTORING};
use super::plan::{Plan, is_initial_account};
use super::step::{Action, Step};
use super::target::{Author, MANAGER, NAMESPACES, Target, claims_path};
use crate::mapping::owners::{self, Uids};
use crate::mapping::selection::Stage;
use crate::mapping::{Object, as_update, autoscaler, differs, hold, label};
use anyhow::{Context, bail, ensure};
use k8s_openapi::api::authorization::v1::SelfSubjectAccessReview;
use kubus_client::{HasMetadata, Patch, Unless};
use kubus_host::{Objects, step};
use kubus_proto::Reason;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// How often an update is repeated after a controller's has come first.
const CONFLICT_LIMIT: usize = 10;
const REVIEWS: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";

pub fn fail_with(failures: &[String]) -> anyhow::Result<()> {
    ensure!(failures.is_empty(), "not restored:\n  {}", failures.join("\n  "));
    Ok(())
}

/// What the API server would refuse, as far as it can tell before the namespace has its objects.
pub fn check(author: &Author, plan: &Plan<'_>, target: &Target, args: &NamespaceArgs) -> anyhow::Result<Vec<String>> {
    let namespace = args.target();
    let mut refusals = Vec::new();
    let mut rights = BTreeSet::new();
    let mut record = |object: &Object, result: anyhow::Result<IgnoredAny>| {
        refusals.extend(result.unless(Reason::Conflict).err().map(|error| format!("{}: {error:#}", label(object))));
    };
    if let Some(wanted) = &plan.namespace
        && target.namespace.is_none()
    {
        record(wanted, author.dry_run(NAMESPACES).create(wanted.json()));
    }
    if plan.namespace.is_some() || !plan.marks.is_null() {
        rights.insert(("patch", "", "namespaces"));
    }
    for claim in &plan.claims {
        let verbs = ["create", "patch"].into_iter().chain(args.overwrite.then_some("delete"));
        rights.extend(verbs.map(|verb| (verb, "", "persistentvolumeclaims")));
        if claim.source.is_some() {
            rights.extend(["create", "patch"].map(|verb| (verb, "", "persistentvolumes")));
            rights.extend([("delete", "", "persistentvolumeclaims"), ("create", kubus_api::GROUP, "volumeoperations")]);
        }
        if claim.existing.is_none() && target.namespace.is_some() {
            match author.dry_run(&claims_path(namespace)).create(claim.mapped.json()) {
                Err(error) if plan.steps.iter().any(|step| step.lifts(&format!("{error:#}"))) => {}
                result => record(&claim.mapped, result),
            }
        }
    }
    for step in plan.steps.iter().filter(|step| step.action != Action::Keep) {
        rights.extend(["create", "patch"].map(|verb| (verb, step.mapped.group(), step.item.plural.as_str())));
        if let Some(existing) = step.existing.filter(|_| step.action == Action::Replace) {
            let result = author
                .dry_run(&step.item.collection(namespace))
                .replace(existing.name(), &as_update(&step.mapped, existing));
            record(
                existing,
                result.map_err(|error| error.context("it cannot be replaced, so delete it or pass --exclude")),
            );
        }
    }
    // A right in the namespace alone would not show the revocations in an earlier one of its name.
    for step in plan.steps.iter().filter(|step| is_grant(&step.mapped)) {
        rights.insert(("list", step.mapped.group(), step.item.plural.as_str()));
    }
    if plan.steps.iter().any(|step| autoscaler::scaled_to_zero(&step.item.object).is_some()) {
        rights.insert(("patch", "autoscaling", "horizontalpodautoscalers/status"));
    }
    for (verb, group, resource) in rights {
        let scope = if resource == "persistentvolumes" || verb == "list" { "" } else { namespace };
        let (plural, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let attributes =
            json!({"verb": verb, "group": group, "resource": plural, "subresource": subresource, "namespace": scope});
        let review = json!({"spec": {"resourceAttributes": attributes}});
        let review = author.at::<SelfSubjectAccessReview>(REVIEWS).create(&review)?;
        if !review.status.is_some_and(|status| status.allowed) {
            let place = if scope.is_empty() { "the whole cluster" } else { scope };
            refusals.push(format!("Forbidden: you cannot {verb} {resource} in {place}"));
        }
    }
    Ok(refusals)
}

/// Creates or updates the namespace, marks it, and raises the quotas that will be replaced.
pub fn begin(author: &Author, plan: &Plan<'_>, target: &Target, args: &NamespaceArgs) -> anyhow::Result<()> {
    let namespace = args.target();
    if let Some(wanted) = &plan.namespace {
        let namespaces = author.writer(NAMESPACES);
        if target.namespace.is_none() {
            namespaces.create(wanted.json())?;
            return_managers(&namespaces, namespace, plan.original, &Uids::new())?;
        } else {
            namespaces.patch(namespace, Patch::Merge(wanted.json()))?;
        }
    }
    if !plan.marks.is_null() {
        mark_namespace(&author.at(NAMESPACES), namespace, &plan.marks)?;
    }
    for step in &plan.steps {
        if let Some(patch) = step.raised_limits() {
            author.writer(&step.item.collection(namespace)).patch(step.mapped.name(), Patch::Merge(&patch))?;
        }
    }
    Ok(())
}

pub fn mark_namespace(namespaces: &Objects<'_, Object>, name: &str, annotations: &Value) -> anyhow::Result<()> {
    let patch = json!({"metadata": {"annotations": annotations}});
    namespaces.patch(name, Patch::Merge(&patch)).map(drop)
}

/// An object of the backup that the cluster has.
pub struct Present<'a> {
    pub collection: String,
    pub original: &'a Object,
    pub current: Object,
    pub is_written: bool,
}

impl Present<'_> {
    /// Whether this run or an interrupted one has written it.
    fn is_unfinished(&self) -> bool {
        self.is_written || self.current.has_manager(MANAGER)
    }
}

/// Runs when all claims have their data.
pub fn restore(author: &Author, plan: &Plan<'_>, args: &NamespaceArgs) -> anyhow::Result<()> {
    let namespace = args.target();
    let mut present = Vec::new();
    for claim in &plan.claims {
        let collection = claims_path(namespace);
        let current = author.at::<Object>(&collection).get_opt(claim.mapped.name())?;
        let current = current.with_context(|| format!("{} was deleted meanwhile", label(&claim.mapped)))?;
        present.push(Present { collection, original: claim.original, current, is_written: false });
    }
    if args.claim.is_some() {
        return return_owners(author, &present);
    }
    let mark = |stage: Option<&str>| mark_namespace(&author.at(NAMESPACES), namespace, &json!({RESTORING: stage}));
    if args.overwrite {
        mark(Some(DATA_REPLACED))?;
    }
    let progress = step("Restoring the objects");
    let mut failures = Vec::new();
    let mut lacks_protection = false;
    for steps in plan.steps.chunk_by(|first, second| first.stage() == second.stage()) {
        let stage = steps[0].stage();
        // No workload starts without its Secrets, NetworkPolicies and limits.
        if lacks_protection && stage >= Stage::Pods {
            break;
        }
        for step in steps {
            progress.update(&label(&step.mapped));
            match write(author, step, namespace) {
                Ok(object) => present.push(object),
                Err(error) => {
                    failures.push(format!("{}: {error:#}", label(&step.mapped)));
                    lacks_protection |= stage < Stage::Pods || stage == Stage::Quotas;
                }
            }
        }
    }
    fail_with(&failures)?;
    return_autoscalers(author, &present)?;
    progress.update("owners");
    return_owners(author, &present)?;
    progress.done(format!("Wrote {} object(s)", present.iter().filter(|object| object.is_written).count()));
    mark(None)
}

pub fn write<'a>(author: &Author, step: &Step<'a>, namespace: &str) -> anyhow::Result<Present<'a>> {
    let collection = step.item.collection(namespace);
    let current = execute(&author.writer(&collection), step)?;
    Ok(Present { collection, original: &step.item.object, current, is_written: step.action != Action::Keep })
}

fn execute(objects: &Objects<'_, Object>, step: &Step<'_>) -> anyhow::Result<Object> {
    let name = step.mapped.name();
    match step.action {
        Action::Keep => return step.existing.cloned().context("it does not exist"),
        Action::Activate => return objects.patch(name, Patch::Merge(&hold::activation(&step.mapped))),
        Action::Create => {
            if let Some(created) = objects.create(step.mapped.json()).unless(Reason::AlreadyExists)? {
                return Ok(created);
            }
        }
        Action::Replace => {}
    }
    for _ in 0..CONFLICT_LIMIT {
        let existing = objects.get_opt(name)?.context("it was deleted meanwhile")?;
        if !differs(&step.mapped, &existing) {
            return Ok(existing);
        }
        ensure!(
            step.action == Action::Replace || is_initial_account(&existing),
            "another client has created it meanwhile"
        );
        if let Some(updated) = objects.replace(name, &as_update(&step.mapped, &existing)).unless(Reason::Conflict)? {
            return Ok(updated);
        }
    }
    bail!("it keeps changing")
}

/// Lets autoscalers wake the workloads that they had scaled to zero. It precedes [`return_owners`], which marks objects as
/// finished.
pub fn return_autoscalers(author: &Author, present: &[Present<'_>]) -> anyhow::Result<()> {
    for scaler in present {
        let Some(patch) = autoscaler::status_patch(scaler.original) else { continue };
        // An unchanged autoscaler may have woken the workload that is now at zero again.
        let mut workloads = present.iter().filter(|other| autoscaler::scales(scaler.original, other.original));
        if scaler.is_unfinished() || workloads.any(Present::is_unfinished) {
            author
                .at::<Object>(&scaler.collection)
                .patch_status(scaler.current.name(), Patch::Merge(&patch))
                .with_context(|| format!("cannot let {} scale its workload up from zero", label(scaler.original)))?;
        }
    }
    Ok(())
}

/// Finishes the objects that this run or an interrupted one has written.
pub fn return_owners(author: &Author, present: &[Present<'_>]) -> anyhow::Result<()> {
    let uid = |object: &Object| object.uid().to_owned();
    let uids: Uids = present.iter().map(|object| (uid(object.original), uid(&object.current))).collect();
    let mut failures = Vec::new();
    for Present { collection, original, current, .. } in present.iter().filter(|object| object.is_unfinished()) {
        let objects = author.writer(collection);
        let finish = || {
            let references = owners::references(original, &uids);
            let is_unowned = current.owners().is_empty();
            if is_unowned && references.len() < original.owners().len() {
                eprintln!("Warning: {} had an owner that was not restored", label(original));
            }
            if is_unowned && !references.is_empty() {
                objects.patch(current.name(), Patch::Merge(&json!({"metadata": {"ownerReferences": references}})))?;
            }
            return_managers(&objects, current.name(), original, &uids)
        };
        // A Job may have finished and been deleted by now.
        failures.extend(finish().unless(Reason::NotFound).err().map(|error| format!("{}: {error:#}", label(original))));
    }
    ensure!(failures.is_empty(), "cannot set the owners and field managers of:\n  {}", failures.join("\n  "));
    Ok(())
}

fn return_managers(objects: &Objects<'_, Object>, name: &str, original: &Object, uids: &Uids) -> anyhow::Result<()> {
    let patch = json!({"metadata": {"managedFields": owners::managed_fields(original, uids)}});
    objects.patch(name, Patch::Merge(&patch)).map(drop)
}
