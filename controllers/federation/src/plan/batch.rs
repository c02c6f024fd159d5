//! Chooses the clusters of a Job or CronJob: one under division, and its CronJob's for a Job that was made from one.

use super::policies::Policy;
use super::{Cluster, Plan, copies, stateful, status};
use crate::api::Replicas;
use crate::health::State;
use crate::kinds::Kind;
use crate::mirror::Mirror;
use crate::objects::{Key, Object};
use kubus_proto::json::{items, text};
use serde_json::Value;

type Choice<'a> = Result<Vec<&'a Cluster<'a>>, String>;

/// The placed CronJob that a Job was made from.
pub fn cron_job_of<'a>(hub: &'a Mirror, job: &Object) -> Option<&'a Object> {
    let owner = job.meta.owner_references.iter().find(|owner| job.kind == Kind::Job && owner.kind == "CronJob")?;
    let cron_job = hub.get(&Key::new(Kind::CronJob, &job.meta.namespace, &owner.name))?;
    (cron_job.meta.uid == owner.uid && cron_job.placement().is_some()).then_some(cron_job)
}

/// The steps of a CronJob's override that concern its Jobs, as a patch for one of them.
pub fn patch_for_job(patch: &Value) -> Value {
    let steps = items(patch).filter_map(|step| {
        let path = text(&step["path"]).strip_prefix("/spec/jobTemplate").filter(|path| path.starts_with("/spec"))?;
        let mut step = step.clone();
        step["path"] = path.into();
        // Only the hub's Job has it.
        (path != "/spec/ttlSecondsAfterFinished").then_some(step)
    });
    steps.collect()
}

/// The clusters that run it, or why none can. `None` if all of its policy's do.
pub fn choose<'a>(plan: &mut Plan<'a>, policy: &Policy<'a>, key: &Key, source: &Object) -> Option<Choice<'a>> {
    if !matches!(key.kind, Kind::Job | Kind::CronJob) {
        return None;
    }
    let view = plan.view;
    let cron_job = cron_job_of(view.hub, source);
    if cron_job.is_none() && !policy.runs_jobs_once() {
        if policy.spec.replicas != Replicas::Duplicate && policy.clusters.len() > 1 {
            let why = "as under the release that stored this policy; it runs in one once the policy's spec changes";
            plan.report(policy).notes.insert(format!("{key} runs in every cluster, {why}"));
        }
        return None;
    }
    if key.kind == Kind::Job {
        // Its status names a cluster before the copy is created, and the Job may have run there since.
        let may_have_run = |cluster: &&Cluster<'a>| {
            let is_being_created = view.queue.is_in_flight(cluster.name, &copies::key_in(cluster.name, key));
            let is_possible =
                policy.selects_cluster(cluster.name) || is_being_created || !cluster.mirror.knows(Kind::Job);
            plan.may_hold(cluster, key, source) || (status::was_in(source, cluster.name) && is_possible)
        };
        let started: Vec<_> = view.clusters.iter().filter(may_have_run).collect();
        if let Some(cluster) = started.first().filter(|_| started.iter().all(|cluster| cluster.has_failed())) {
            let why = "which has failed and may have run it; to run it elsewhere, delete it and create it again";
            plan.report(policy).problems.insert(format!("{key} stays in {}, {why}", cluster.name));
        }
        let has_lost_it =
            |cluster: &&Cluster<'a>| cluster.mirror.knows(Kind::Job) && !plan.may_hold(cluster, key, source);
        if policy.runs_jobs_once() && source.workload.status.start_time.is_some() && started.iter().all(has_lost_it) {
            return Some(Err(
                "it has started, but its copy is gone; to run it again, delete it and create it again".to_owned()
            ));
        }
        if !started.is_empty() {
            return Some(Ok(started));
        }
    }
    Some(match cron_job {
        Some(cron_job) => beside(plan, policy, source, cron_job),
        None => one(plan, policy, key, source),
    })
}

/// Why a CronJob must not start in a new cluster. Its status cannot record where it is, and a member that is not Ready may
/// only be partitioned. `policy` is `None` if that was deleted.
pub fn failover_obstacle(plan: &Plan<'_>, policy: Option<&Policy<'_>>) -> Option<String> {
    if policy.is_some_and(|policy| policy.spec.fail_over_cron_jobs) {
        return None;
    }
    // By draining or deselecting a failed member, the owner has given it up.
    let is_selected = |cluster: &Cluster<'_>| match policy {
        Some(policy) => policy.selects_cluster(cluster.name),
        None => !cluster.spec.drained,
    };
    let name = plan.view.clusters.iter().find(|cluster| !cluster.is_ready() && is_selected(cluster))?.name;
    Some(format!("{name} is not Ready, but may still run it; to run it elsewhere, run kubus federation drain {name}"))
}

fn beside<'a>(plan: &Plan<'a>, policy: &Policy<'a>, job: &Object, cron_job: &Object) -> Choice<'a> {
    let key = cron_job.key();
    // An owner reference alone must not take any pod into a member.
    let is_from_template =
        job.json["spec"]["template"]["spec"] == cron_job.json["spec"]["jobTemplate"]["spec"]["template"]["spec"];
    if !is_from_template && !policy.selects(&job.key(), &job.meta.labels) {
        return Err(format!("its pods differ from those of {key}; to run it there, select it in the policy"));
    }
    let may_have = |cluster: &&Cluster<'a>| {
        let is_awaited = cluster.state == State::Unreachable && policy.selects_cluster(cluster.name);
        plan.may_hold(cluster, &key, cron_job) || (is_awaited && !policy.runs_jobs_once())
    };
    let holders: Vec<_> = plan.view.clusters.iter().filter(may_have).collect();
    match holders.len() {
        0 => Err(format!("it waits until a Ready cluster has {key}")),
        2.. if policy.runs_jobs_once() => one(plan, policy, &key, cron_job),
        _ => Ok(holders),
    }
}

fn one<'a>(plan: &Plan<'a>, policy: &Policy<'a>, key: &Key, source: &Object) -> Choice<'a> {
    let holds = |cluster: &Cluster<'a>| plan.may_hold(cluster, key, source);
    let has_data = |cluster: &Cluster<'a>| {
        let mut claims = source.body().claims().filter_map(|claim| cluster.get(claim));
        claims.any(Object::has_volume)
    };
    let ready = || policy.clusters.iter().copied().filter(|cluster| cluster.is_ready());
    let is_found = plan.view.clusters.iter().any(holds) || (key.kind == Kind::Job && ready().any(has_data));
    if !is_found {
        let absent = policy.clusters.iter().find(|cluster| !cluster.is_ready());
        if let Some(cluster) = absent.filter(|_| !stateful::may_move(Some(policy), source)) {
            return Err(format!("{} may have its state, and is not Ready; {}", cluster.name, stateful::ALLOW_MOVE));
        }
        // A CronJob's status cannot record where it is.
        let unknown = plan.view.clusters.iter().find(|cluster| cluster.state == State::Unreachable);
        if let Some(cluster) = unknown.filter(|_| key.kind == Kind::CronJob) {
            return Err(format!("{} may run it, so it waits until that member is Ready or has failed", cluster.name));
        }
    }
    if key.kind == Kind::CronJob
        && !ready().any(holds)
        && let Some(why) = failover_obstacle(plan, Some(policy))
    {
        return Err(why);
    }
    let rank = |cluster: &&Cluster<'a>| {
        let weight = policy.weight(cluster.name);
        let has_state = holds(cluster) && !stateful::is_unused(cluster, source);
        (has_state, has_data(cluster), weight > 0, holds(cluster), weight)
    };
    // Of equal ones, this is the first.
    let best = ready().rev().max_by_key(rank);
    let is_awaited = |other: &&&Cluster<'a>| {
        !is_found
            && other.state == State::Unreachable
            && best.is_some_and(|best| policy.weight(other.name) > policy.weight(best.name))
    };
    if let Some(cluster) = policy.clusters.iter().find(is_awaited) {
        return Err(format!("it waits until {} is Ready or has failed", cluster.name));
    }
    best.map(|cluster| vec![cluster]).ok_or_else(|| "none of its clusters is Ready".to_owned())
}
