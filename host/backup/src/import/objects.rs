//! Reads this cluster for the planner, and checks and writes a plan's objects as the command's user.

use super::claims::Data;
use super::compatibility::{CSI_DRIVERS, GATEWAY_CLASSES, INGRESS_CLASSES};
use super::plan::{Phase, Plan, origin, phase};
use super::selection::{DEFINITIONS, Installed, Selection, defines};
use super::{ImportArgs, certificates, completeness, title, traefik};
use crate::mapping::Object;
use crate::offsite::restore::namespace::Author;
use crate::offsite::restore::namespace::marks::{RESTORED_FROM, RESTORING, STARTED};
use crate::offsite::restore::namespace::objects::{Present, mark_namespace, return_autoscalers, return_owners, write};
use crate::offsite::restore::namespace::step::{Action, Step};
use crate::offsite::restore::namespace::target::{CLASSES, NAMESPACES, NODES, Target, VOLUMES, claims_path};
use crate::offsite::survey::Survey;
use anyhow::ensure;
use kubus_api::references;
use kubus_client::{HasMetadata, Patch};
use kubus_host::{Admin, step};
use kubus_os::retry::{Backoff, BlockingRetryable};
use kubus_proto::atomic::{ATOMIC_APPLY_PATH, Write, WriteSet, failure_prefix};
use kubus_proto::request::Method;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

const DEPLOYMENTS: &str = "/apis/apps/v1/deployments";
const WEBHOOK_RETRY_DELAY: Duration = Duration::from_secs(3);
const WEBHOOK_RETRY_LIMIT: usize = 60;

pub fn fail_with(failures: &[String]) -> anyhow::Result<()> {
    ensure!(failures.is_empty(), "not imported:\n  {}", failures.join("\n  "));
    Ok(())
}

pub fn installed(author: &Author) -> anyhow::Result<Installed> {
    let mut target = Target::default();
    target.read_collection(author, INGRESS_CLASSES)?;
    target.read_collection(author, DEPLOYMENTS)?;
    Ok(Installed {
        traefik: target.list(INGRESS_CLASSES).any(traefik::is_class),
        cert_manager: target.list(DEPLOYMENTS).any(certificates::is_cert_manager),
    })
}

pub fn read_target(admin: &Admin, author: &Author, selection: &Selection, args: &ImportArgs) -> anyhow::Result<Target> {
    let _progress = step("Comparing the source with this cluster");
    let mut collections =
        BTreeSet::from([NAMESPACES, NODES, CLASSES, INGRESS_CLASSES, GATEWAY_CLASSES, CSI_DRIVERS].map(str::to_owned));
    let served = selection.items.iter().filter(|item| !item.plural.is_empty());
    collections.extend(served.map(|item| item.collection(item.object.namespace())));
    collections.extend(args.namespaces.iter().map(|namespace| claims_path(namespace)));
    collections.extend(completeness::missing(selection, args).keys().filter_map(completeness::Missing::collection));
    if !completeness::definitions_left_behind(selection).is_empty() {
        collections.insert(DEFINITIONS.to_owned());
    }
    let mut target = Target::default();
    for collection in collections {
        target.read_collection(author, &collection)?;
    }
    target.read_allocations(author)?;
    target.survey = Survey::of_all_nodes(admin)?;
    Ok(target)
}

/// What the API server would refuse. Each object is tried in an atomic dry run, after the new objects that it needs.
pub fn check(author: &Author, plan: &Plan<'_>) -> Vec<String> {
    let progress = step("Checking the objects");
    let steps = plan.steps.iter().filter(|step| step.action == Action::Create);
    let mut created: Vec<(String, &Object)> =
        steps.map(|step| (step.item.collection(step.mapped.namespace()), &step.mapped)).collect();
    for claim in plan.claims.iter().filter(|claim| claim.existing.is_none()) {
        created.push((claims_path(claim.mapped.namespace()), &claim.mapped));
        if let Data::Shared(volume) = &claim.data {
            created.push((VOLUMES.to_owned(), volume));
        }
    }
    let mut refused = Vec::new();
    let mut refusals = Vec::new();
    for (index, (collection, object)) in created.iter().enumerate() {
        let scope = object.namespace();
        let named = references::find(object.builtin_kind(), scope, object.json());
        let is_needed = |other: &Object| match other.builtin_kind() {
            "Namespace" => other.name() == scope,
            "ServiceAccount" => object.builtin_kind() == "Pod" && other.namespace() == scope,
            kind @ ("PriorityClass" | "RuntimeClass" | "Role" | "ClusterRole") => {
                ["", scope].contains(&other.namespace())
                    && named.iter().any(|named| named.kind == kind && named.name == other.name())
            }
            _ => defines(other, object),
        };
        let needed: Vec<usize> = (0..index).filter(|other| is_needed(created[*other].1)).collect();
        let has_namespace = scope.is_empty() || namespaces(plan).any(|namespace| namespace.name() == scope);
        // The cause has its own refusal.
        if !has_namespace || needed.iter().any(|other| refused.contains(other)) {
            continue;
        }
        let create = |index: usize| Write {
            method: Method::Post,
            path: created[index].0.clone(),
            query: "fieldValidation=Strict".to_owned(),
            content_type: String::new(),
            body: created[index].1.json().clone(),
        };
        let writes = needed.into_iter().chain([index]).map(create).collect();
        progress.update(&title(object));
        if let Err(error) = author.dry_run(ATOMIC_APPLY_PATH).create(&WriteSet { writes }) {
            let message = format!("{error:#}");
            let cause = message.strip_prefix(&failure_prefix(Method::Post, collection)).unwrap_or(&message);
            let remedy = earlier_webhook(plan, cause).map(|configuration| {
                format!("; delete {} here, which the import creates again after its server", title(configuration))
            });
            refusals.push(format!("{}: {cause}{}", title(object), remedy.unwrap_or_default()));
            refused.push(index);
        }
    }
    refusals
}

/// The configuration of the webhook that failed, if the source has it too. It outlives an imported namespace.
fn earlier_webhook<'a>(plan: &'a Plan<'_>, error: &str) -> Option<&'a Object> {
    // Kubernetes fixes this wording, and its Status has no field for the webhook.
    let has_failed = |webhook: &str| error.contains(&format!("failed calling webhook {webhook:?}"));
    plan.steps.iter().map(|step| &step.mapped).find(|object| object.webhooks().into_iter().any(has_failed))
}

/// The source's Namespaces.
fn namespaces<'a>(plan: &'a Plan<'_>) -> impl Iterator<Item = &'a Object> {
    plan.steps.iter().map(|step| &step.item.object).filter(|object| object.builtin_kind() == "Namespace")
}

fn mark_namespaces(controller: &Admin, plan: &Plan<'_>, stage: Option<&str>) -> anyhow::Result<()> {
    for namespace in namespaces(plan) {
        mark_namespace(
            &controller.at(NAMESPACES),
            namespace.name(),
            &json!({RESTORING: stage, RESTORED_FROM: origin(namespace)}),
        )?;
    }
    Ok(())
}

/// Stops after a phase with a failure, so that no workload starts without its Secrets and NetworkPolicies.
fn write_phases<'a>(author: &Author, plan: &Plan<'a>, is_due: fn(Phase) -> bool) -> anyhow::Result<Vec<Present<'a>>> {
    let progress = step("Creating the objects");
    let due: Vec<&Step<'a>> = plan.steps.iter().filter(|step| is_due(phase(&step.mapped))).collect();
    let mut present = Vec::new();
    for steps in due.chunk_by(|first, second| phase(&first.mapped) == phase(&second.mapped)) {
        let mut failures = Vec::new();
        for step in steps {
            let original = &step.item.object;
            progress.update(&title(original));
            match write(author, step, original.namespace()) {
                Ok(object) => present.push(object),
                Err(error) => failures.push(format!("{}: {error:#}", title(original))),
            }
        }
        fail_with(&failures)?;
    }
    Ok(present)
}

/// Writes what claims need. From here on, `kubus status` reports the import as unfinished.
pub fn begin<'a>(author: &Author, controller: &Admin, plan: &Plan<'a>) -> anyhow::Result<Vec<Present<'a>>> {
    let present = write_phases(author, plan, |phase| phase == Phase::Foundations)?;
    mark_namespaces(controller, plan, Some(STARTED))?;
    Ok(present)
}

/// Runs when all claims have their data.
pub fn finish<'a>(
    author: &Author,
    controller: &Admin,
    plan: &Plan<'a>,
    mut present: Vec<Present<'a>>,
) -> anyhow::Result<()> {
    for claim in &plan.claims {
        let collection = claims_path(claim.mapped.namespace());
        // Pods may write to it from now on, so no later run replaces its data.
        let patch = json!({"metadata": {"annotations": {RESTORING: null}}});
        let current = controller.at::<Object>(&collection).patch(claim.mapped.name(), Patch::Merge(&patch))?;
        present.push(Present { collection, original: &claim.item.object, current, is_written: false });
    }
    present.extend(write_phases(author, plan, |phase| matches!(phase, Phase::Objects(_)))?);
    return_autoscalers(author, &present)?;
    return_owners(author, &present)?;
    let webhooks = write_phases(author, plan, |phase| phase == Phase::Webhooks)?;
    return_owners(author, &webhooks)?;
    // A webhook for namespaces refuses this until its server has started.
    let _progress = step("Waiting for the imported webhooks");
    let attempts = if webhooks.is_empty() { 0 } else { WEBHOOK_RETRY_LIMIT };
    (|| mark_namespaces(controller, plan, None))
        .retry(Backoff::constant(WEBHOOK_RETRY_DELAY).delays().take(attempts))
        .call()
}
