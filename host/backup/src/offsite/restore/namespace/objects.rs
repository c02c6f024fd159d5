//! Writes a plan's objects as the command's user.

use super::NamespaceArgs;
use super::marks::{DATA_REPLACED, RESTORING};
use super::plan::{Action, Plan, Step, is_initial_account};
use super::target::{Author, MANAGER, NAMESPACES, Target, claims_path};
use crate::mapping::owners::{self, Uids};
use crate::mapping::selection::Stage;
use crate::mapping::{as_update, differs, group, hold, label, name};
use anyhow::{bail, ensure};
use kubus_host::{Admin, step, unless};
use kubus_proto::Reason;
use kubus_proto::json::{items, text};
use kubus_proto::request::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// How often an update is repeated after a controller's has come first.
const CONFLICT_LIMIT: usize = 10;

pub fn fail_with(failures: &[String]) -> anyhow::Result<()> {
    ensure!(failures.is_empty(), "not restored:\n  {}", failures.join("\n  "));
    Ok(())
}

/// What the API server would refuse, as far as it can tell before the namespace has its objects.
pub fn check(author: &Author, plan: &Plan<'_>, target: &Target, args: &NamespaceArgs) -> anyhow::Result<Vec<String>> {
    let namespace = args.target();
    let mut refusals = Vec::new();
    let mut rights = BTreeSet::new();
    let mut record = |object: &Value, result: anyhow::Result<Value>| {
        refusals.extend(unless(Reason::Conflict, result).err().map(|error| format!("{}: {error:#}", label(object))));
    };
    if target.namespace.is_null() {
        record(&plan.namespace, author.dry_run(Method::Post, NAMESPACES, &plan.namespace));
    }
    rights.extend((!plan.namespace.is_null()).then_some(("patch", "", "namespaces")));
    for claim in &plan.claims {
        let verbs = ["create", "patch"].into_iter().chain(args.overwrite.then_some("delete"));
        rights.extend(verbs.map(|verb| (verb, "", "persistentvolumeclaims")));
        if claim.existing.is_none() && !target.namespace.is_null() {
            match author.dry_run(Method::Post, &claims_path(namespace), &claim.mapped) {
                Err(error) if plan.steps.iter().any(|step| step.lifts(&format!("{error:#}"))) => {}
                result => record(&claim.mapped, result),
            }
        }
    }
    for step in plan.steps.iter().filter(|step| step.action != Action::Keep) {
        rights.extend(["create", "patch"].map(|verb| (verb, group(&step.mapped), step.item.plural.as_str())));
        if let Some(existing) = step.existing.filter(|_| step.action == Action::Replace) {
            let result = author.dry_run(Method::Put, &step.item.path(namespace), &as_update(&step.mapped, existing));
            record(
                existing,
                result.map_err(|error| error.context("it cannot be replaced, so delete it or pass --exclude")),
            );
        }
    }
    for (verb, group, resource) in rights {
        let review = json!({"spec": {"resourceAttributes": {"verb": verb, "group": group, "resource": resource, "namespace": namespace}}});
        let review = author.write(Method::Post, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", &review)?;
        if review["status"]["allowed"] != true {
            refusals.push(format!("Forbidden: you cannot {verb} {resource} in {namespace}"));
        }
    }
    Ok(refusals)
}

/// Creates or updates the namespace, marks it, and raises the quotas that will be replaced.
pub fn begin(
    author: &Author,
    controller: &Admin,
    plan: &Plan<'_>,
    target: &Target,
    args: &NamespaceArgs,
) -> anyhow::Result<()> {
    let path = format!("{NAMESPACES}/{}", args.target());
    if target.namespace.is_null() {
        author.write(Method::Post, NAMESPACES, &plan.namespace)?;
        return_managers(author, &path, &plan.original, &Uids::new())?;
    } else if !plan.namespace.is_null() {
        author.write(Method::Patch, &path, &plan.namespace)?;
    }
    if !plan.marks.is_null() {
        controller.api(Method::Patch, &path, &json!({"metadata": {"annotations": plan.marks}}))?;
    }
    for step in &plan.steps {
        if let Some(patch) = step.raised_limits() {
            author.write(Method::Patch, &step.item.path(args.target()), &patch)?;
        }
    }
    Ok(())
}

/// An object of the backup that the cluster has.
pub struct Present<'a> {
    pub path: String,
    pub original: &'a Value,
    pub current: Value,
    pub is_written: bool,
}

/// Runs when all claims have their data.
pub fn restore(author: &Author, controller: &Admin, plan: &Plan<'_>, args: &NamespaceArgs) -> anyhow::Result<()> {
    let namespace = args.target();
    let mut present = Vec::new();
    for claim in &plan.claims {
        let path = format!("{}/{}", claims_path(namespace), name(&claim.mapped));
        present.push(Present { current: author.get(&path)?, path, original: claim.original, is_written: false });
    }
    if args.claim.is_some() {
        return return_owners(author, &present);
    }
    let mark = |stage: Option<&str>| {
        let patch = json!({"metadata": {"annotations": {RESTORING: stage}}});
        controller.api(Method::Patch, &format!("{NAMESPACES}/{namespace}"), &patch).map(drop)
    };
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
            let path = step.item.path(namespace);
            match write(author, step, namespace) {
                Ok(current) => present.push(Present {
                    path,
                    original: &step.item.object,
                    current,
                    is_written: step.action != Action::Keep,
                }),
                Err(error) => {
                    failures.push(format!("{}: {error:#}", label(&step.mapped)));
                    lacks_protection |= stage < Stage::Pods || stage == Stage::Quotas;
                }
            }
        }
    }
    fail_with(&failures)?;
    progress.update("owners");
    return_owners(author, &present)?;
    progress.done(format!("Wrote {} object(s)", present.iter().filter(|object| object.is_written).count()));
    mark(None)
}

pub fn write(author: &Author, step: &Step<'_>, namespace: &str) -> anyhow::Result<Value> {
    let path = step.item.path(namespace);
    match step.action {
        Action::Keep => return Ok(step.existing.cloned().unwrap_or_default()),
        Action::Activate => return author.write(Method::Patch, &path, &hold::activation(&step.mapped)),
        Action::Create => {
            let created = author.write(Method::Post, &step.item.collection(namespace), &step.mapped);
            if let Some(created) = unless(Reason::AlreadyExists, created)? {
                return Ok(created);
            }
        }
        Action::Replace => {}
    }
    for _ in 0..CONFLICT_LIMIT {
        let existing = author.get(&path)?;
        if !differs(&step.mapped, &existing) {
            return Ok(existing);
        }
        ensure!(
            step.action == Action::Replace || is_initial_account(&existing),
            "another client has created it meanwhile"
        );
        if let Some(updated) =
            unless(Reason::Conflict, author.write(Method::Put, &path, &as_update(&step.mapped, &existing)))?
        {
            return Ok(updated);
        }
    }
    bail!("it keeps changing")
}

/// Finishes the objects that this run or an interrupted one has written.
pub fn return_owners(author: &Author, present: &[Present<'_>]) -> anyhow::Result<()> {
    let uid = |object: &Value| text(&object["metadata"]["uid"]).to_owned();
    let uids: Uids = present.iter().map(|object| (uid(object.original), uid(&object.current))).collect();
    let mut failures = Vec::new();
    for Present { path, original, current, is_written } in present {
        if !is_written && items(&current["metadata"]["managedFields"]).all(|entry| entry["manager"] != MANAGER) {
            continue;
        }
        let finish = || {
            let references = owners::references(original, &uids);
            let is_unowned = current["metadata"]["ownerReferences"].is_null();
            if is_unowned && references.len() < items(&original["metadata"]["ownerReferences"]).len() {
                eprintln!("Warning: {} had an owner that was not restored", label(original));
            }
            if is_unowned && !references.is_empty() {
                author.write(Method::Patch, path, &json!({"metadata": {"ownerReferences": references}}))?;
            }
            return_managers(author, path, original, &uids)
        };
        // A Job may have finished and been deleted by now.
        failures
            .extend(unless(Reason::NotFound, finish()).err().map(|error| format!("{}: {error:#}", label(original))));
    }
    ensure!(failures.is_empty(), "cannot set the owners and field managers of:\n  {}", failures.join("\n  "));
    Ok(())
}

fn return_managers(author: &Author, path: &str, original: &Value, uids: &Uids) -> anyhow::Result<()> {
    author
        .write(Method::Patch, path, &json!({"metadata": {"managedFields": owners::managed_fields(original, uids)}}))
        .map(drop)
}
