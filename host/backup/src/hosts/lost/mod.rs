//! Gives up a lost host: brings its claims up elsewhere, releases its pods, and removes it from the cluster.
//!
//! The plan is saved before the first change, and every later step may be repeated.

mod claims;
mod identify;
mod plan;
mod words;

use super::run::Run;
use super::{POLL_INTERVAL, is_node_bound, is_outage};
use crate::evacuation::is_active;
use crate::offsite::copies;
use crate::offsite::restore::inventory::Inventory;
use crate::offsite::restore::node_loss::LEFT_ON;
use crate::offsite::survey::Survey;
use crate::volume_move::is_managed;
use anyhow::{Context, bail, ensure};
use claims::{Progress, Round};
use identify::Evidence;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::networking::v1::Ingress;
use kubus_api::host::ClusterHost;
use kubus_api::host_operation::{HostOperation, LostStatus, SourceKind};
use kubus_api::volume_operation::VolumeOperation;
use kubus_client::api::{DeleteOptions, Preconditions};
use kubus_client::{Api, HasMetadata, Patch, Unless};
use kubus_host::{members, summary};
use kubus_proto::Reason;
use kubus_proto::join::MEMBERS_PATH;
use kubus_proto::pod::is_finished;
use kubus_proto::request::Method;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How many of the Ingresses' names are looked up for the advice on DNS records, and for how long.
const LOOKUP_LIMIT: usize = 32;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

pub fn execute(run: &Run<'_>) -> anyhow::Result<()> {
    let operation = run.operation();
    let name = operation.spec.hosts.first().context("spec.hosts is empty")?;
    for (verb, resource) in [("delete", "nodes"), ("delete", "pods"), ("patch", "persistentvolumes")] {
        run.authorize(verb, resource)?;
    }
    if operation.status.lost.is_none() {
        make_plan(run, name)?;
    }
    if operation.spec.dry_run {
        return Ok(());
    }
    mark_old_copies(run)?;
    bring_up_claims(run, name)?;
    let host = saved(run);
    remove(run, name, &host)?;
    let down: Vec<String> =
        host.claims.iter().filter(|claim| !claim.is_done).map(|claim| claim.claim.clone()).collect();
    ensure!(
        down.is_empty(),
        "{name} is removed, but these claims are still down: {}. Remove the causes above and run this again, or let the \
         repaired host join with its data. To give up a claim's data, delete the claim",
        summary(&down)
    );
    Ok(())
}

fn saved(run: &Run<'_>) -> LostStatus {
    run.operation().status.lost.unwrap_or_default()
}

fn make_plan(run: &Run<'_>, name: &str) -> anyhow::Result<()> {
    let admin = &run.job.admin;
    let spec = run.operation().spec;
    run.progress("Asking the hosts")?;
    let survey = copies::survey(admin)?;
    let objects = run.read_objects_with_pods()?;
    let mut earlier = admin.all::<HostOperation>().list()?;
    earlier.retain(|other| other.spec.hosts == spec.hosts && !other.spec.dry_run && other.status.lost.is_some());
    let evidence = Evidence {
        survey: &survey,
        nodes: &objects.nodes,
        reports: &admin.all::<ClusterHost>().list()?,
        members: &admin.wait(members::list(&admin.bus))?,
        earlier: earlier
            .iter()
            .max_by_key(|other| other.status.completion_time)
            .and_then(|last| last.status.lost.as_ref()),
    };
    let mut host = identify::identify(name, &evidence)?;
    if let Some(id) = host.member {
        run.authorize("delete", &format!("{MEMBERS_PATH}/{id}"))?;
    }
    let inventory = std::cell::LazyCell::new(|| Inventory::read(admin));
    let planned = plan::claims(&survey, &objects, &host.nodes, |volume| inventory.offers(&survey, volume));
    let mut bare_pods = run.pods_on(&host.nodes)?;
    bare_pods.retain(|pod| !is_managed(pod) && !is_node_bound(pod) && !is_finished(pod));
    let bare_pods: Vec<String> = bare_pods.iter().map(|pod| format!("{}/{}", pod.namespace(), pod.name())).collect();
    let failure = host.nodes.iter().filter_map(|node| failure_time(objects.node(node)?)).min();
    let mut lines = words::plan(name, &host, &planned, failure, &bare_pods);
    lines.extend(plan::irreplaceable_standbys(&survey, &host.nodes).map(words::lost_standby));
    host.claims = planned.into_iter().map(|planned| planned.claim).collect();
    // Promotions are quick, and must not wait for the others.
    host.claims.sort_by_key(|claim| claim.source.kind != SourceKind::Standby);
    if let Some(settings) = &spec.lost {
        if host.claims.iter().any(|claim| plan::is_worse(&claim.source, settings.accepted.get(&claim.volume))) {
            run.save(&lines, |_| {})?;
            bail!("the plan has changed, and would now lose more; nothing was changed. Run this again");
        }
        // The user has just read it.
        lines.clear();
    }
    run.save(&lines, |status| status.lost = Some(host))
}

fn failure_time(node: &Node) -> Option<Timestamp> {
    let ready = node.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == "Ready")?;
    Some(ready.last_transition_time.as_ref()?.0)
}

/// If the host joins again, it then sets its newer data aside. A VolumeStandby forgets a former primary with its Node.
fn mark_old_copies(run: &Run<'_>) -> anyhow::Result<()> {
    let nodes = saved(run).nodes;
    let survey = Survey::of_objects(&run.job.admin)?;
    for volume in survey.volumes.iter().filter(|volume| volume.has_claim()) {
        let former = survey.standbys.get(volume.name()).into_iter().flat_map(|standby| &standby.spec.former_primaries);
        let mut holders = std::iter::once(&volume.node).chain(former.map(|former| &former.node));
        if let Some(node) = holders.find(|node| nodes.contains(node)) {
            volume.annotate(&run.job.controller, LEFT_ON, Some(node))?;
        }
    }
    Ok(())
}

/// Works on all claims side by side, until each has arrived or failed.
fn bring_up_claims(run: &Run<'_>, name: &str) -> anyhow::Result<()> {
    let admin = &run.job.admin;
    let began = Instant::now();
    let mut has_news = true;
    let hosts = std::cell::OnceCell::new();
    loop {
        let mut host = saved(run);
        let operations = admin.all::<VolumeOperation>().list()?;
        let survey = Survey::of_objects(admin)?;
        let is_back = host.nodes.iter().any(|node| survey.nodes.get(node).is_some_and(|facts| facts.is_ready));
        ensure!(
            !is_back,
            "{name} is back, and stays in the cluster with the claims that have not left it; see: kubus volume list -A"
        );
        let round = Round {
            run,
            lost_nodes: &host.nodes,
            survey: &survey,
            operations: &operations,
            hosts: &hosts,
            elapsed: began.elapsed(),
        };
        let mut lines = Vec::new();
        let mut waiting = Vec::new();
        for (index, claim) in
            host.claims.iter_mut().enumerate().filter(|(_, claim)| !claim.is_done && claim.error.is_empty())
        {
            match round.advance(index, claim) {
                Ok(Progress::Waiting(message)) => waiting.push(message),
                Ok(Progress::Arrived(node)) => {
                    claim.is_done = true;
                    lines.push(format!("* {} is on {node}", claim.claim));
                }
                Ok(Progress::Deleted) => {
                    claim.is_done = true;
                    lines.push(format!("* {} was deleted meanwhile", claim.claim));
                }
                Err(error) if is_outage(&error) => waiting.push(format!("{}: {error:#}", claim.claim)),
                Err(error) => {
                    run.job.check()?;
                    claim.error = format!("{error:#}");
                    lines.push(format!("Warning: {} stays down: {}", claim.claim, claim.error));
                }
            }
        }
        if std::mem::take(&mut has_news) || !lines.is_empty() {
            release_pods(run, &survey, &host)?;
        }
        run.save(&lines, |status| {
            status.lost = Some(host);
            status.message = summary(&waiting);
        })?;
        if waiting.is_empty() {
            return Ok(());
        }
        run.job.sleep(POLL_INTERVAL)?;
    }
}

/// Deletes pods without waiting for their node. A promotion needs a claim's old pods, to fence their addresses.
fn release_pods(run: &Run<'_>, survey: &Survey, host: &LostStatus) -> anyhow::Result<()> {
    let admin = &run.job.admin;
    for pod in
        run.pods_on(&host.nodes)?.iter().filter(|pod| !is_node_bound(pod) && plan::is_free(pod, survey, &host.claims))
    {
        admin.check_stop()?;
        let preconditions = Some(Preconditions { uid: pod.metadata.uid.clone(), resource_version: None });
        let options = DeleteOptions { grace_period_seconds: Some(0), preconditions, ..DeleteOptions::default() };
        let deleted = admin.wait(Api::<Pod>::namespaced(&admin.bus, pod.namespace()).delete(pod.name(), &options));
        match deleted.unless(Reason::NotFound).unless(Reason::Conflict).map_err(anyhow::Error::from) {
            Err(error) if is_outage(&error) => return Err(error),
            // A webhook may refuse it. The pod goes with its Node.
            Err(error) => {
                run.report(format!("Warning: cannot delete the pod {}/{}: {error:#}", pod.namespace(), pod.name()))?
            }
            Ok(_) => {}
        }
    }
    Ok(())
}

/// The API server revokes the keys of a member or a Node that is gone.
fn remove(run: &Run<'_>, name: &str, host: &LostStatus) -> anyhow::Result<()> {
    let admin = &run.job.admin;
    run.progress(&format!("Removing {name}"))?;
    if let Some(id) = host.member {
        admin.check_stop()?;
        let removed = admin.wait(members::change(&admin.home, Method::Delete, id));
        removed.with_context(|| format!("cannot remove {name} from the Raft cluster; run this again afterwards"))?;
    }
    for node in &host.nodes {
        admin.all::<Node>().delete(node).unless(Reason::NotFound)?;
    }
    let reports = admin.all::<ClusterHost>().list()?;
    let survivor = reports.iter().find(|report| report.member().is_some() && report.member() != host.member);
    let ingresses = admin.all::<Ingress>().list()?;
    let rules = ingresses.iter().flat_map(|ingress| ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten()));
    let domains: BTreeSet<String> = rules.filter_map(|rule| rule.host.clone()).collect();
    let mut lines = vec![format!("* Removed {name} from the cluster, and revoked its keys")];
    let stale = admin.wait(resolving_to(&host.addresses, domains));
    lines.extend(words::next_steps(host, survivor.map_or("a control plane", ClusterHost::host_name), &stale));
    run.save(&lines, |_| {})
}

/// The domains that have one of these addresses. Those of a site at the API address or on other hosts need no change.
async fn resolving_to(addresses: &[String], domains: BTreeSet<String>) -> Vec<String> {
    let look_up = |domain: String| {
        let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((domain.clone(), 0)));
        (domain, tokio::spawn(lookup))
    };
    let lookups: Vec<_> = domains.into_iter().take(LOOKUP_LIMIT).map(look_up).collect();
    let mut resolving = Vec::new();
    for (domain, lookup) in lookups {
        if let Ok(Ok(Ok(mut found))) = lookup.await
            && found.any(|found| addresses.contains(&found.ip().to_string()))
        {
            resolving.push(domain);
        }
    }
    resolving
}

/// Cancels the restores that a failed or cancelled operation has begun.
pub fn release(run: &Run<'_>) -> anyhow::Result<()> {
    let admin = &run.job.releaser;
    let prefix = claims::name_prefix(&run.operation());
    let operations = admin.all::<VolumeOperation>().list()?;
    for own in operations.iter().filter(|other| other.name().starts_with(&prefix) && is_active(other)) {
        let api = admin.namespaced::<VolumeOperation>(own.namespace());
        api.patch(own.name(), Patch::Merge(&json!({"spec": {"cancel": true}}))).unless(Reason::NotFound)?;
    }
    Ok(())
}
