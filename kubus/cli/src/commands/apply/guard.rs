//! The flags of `kubus apply --undo-on-failure`, and the ReleaseGuard that is committed with the release.

use super::{ApplyArgs, Release};
use crate::commands::top::routes::requests_since;
use crate::commands::{history, operation};
use crate::context::{Context, Query, Target};
use crate::error::{CliError, Result};
use crate::manifest::Manifest;
use crate::watching::parse_duration;
use clap::Args;
use kubus_api::release_guard::{Member, ReleaseGuard, ReleaseGuardSpec, Step, percentage, whole_seconds};
use kubus_proto::history::{HISTORY_PATH, History};
use kubus_proto::{Reason, kinds, names, rng};
use std::collections::BTreeSet;
use std::time::Duration;

#[derive(Args, Clone, Debug)]
pub(super) struct GuardArgs {
    /// Take the changes back if they fail, or cause restarts or route errors within DURATION (1m) of becoming healthy.
    /// The cluster does this even if the command ends, unless the state before was no better. Implies --atomic and --wait
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, num_args = 0..=1, require_equals = true, default_missing_value = "1m")]
    undo_on_failure: Option<Duration>,
    /// With --undo-on-failure: the share of a route's requests that may get a 5xx response, or none
    #[arg(long, value_name = "PERCENT", value_parser = percentage, default_value = "5", requires = "undo_on_failure")]
    max_error_rate: f64,
}

impl GuardArgs {
    pub fn is_on(&self) -> bool {
        self.undo_on_failure.is_some()
    }

    fn watches_routes(&self) -> bool {
        self.undo_on_failure.is_some_and(|period| !period.is_zero()) && self.max_error_rate < 100.0
    }

    /// Fails before anything is written if the release could not be watched or undone.
    pub async fn check_access(&self, manifests: &[&Manifest], context: &Context) -> Result<()> {
        let Some(first) = manifests.first().filter(|_| self.is_on()) else { return Ok(()) };
        let needs = |what: &'static str| {
            move |error: CliError| error.about(&format!("nothing was applied, because --undo-on-failure needs {what}"))
        };
        let query = history::address(first.row, &super::namespace_of(first, context)?, first.name()).with("limit", 1);
        match context.get_typed::<History>(HISTORY_PATH, query).await {
            Err(error) if !error.is(Reason::NotFound) => return Err(needs("the history")(error)),
            _ => {}
        }
        let namespaces = manifests.iter().map(|manifest| super::namespace_of(manifest, context));
        for namespace in namespaces.collect::<Result<BTreeSet<_>>>()?.iter().filter(|name| !name.is_empty()) {
            let one = || Query::new().with("limit", 1);
            context.list(&kinds::pod::ROW, namespace, one()).await.map_err(needs("to see restarts"))?;
            if self.watches_routes() {
                let refusal = needs("to see route errors, or --max-error-rate=100");
                context.list(&kinds::service::ROW, namespace, one()).await.map_err(refusal)?;
                requests_since(context, namespace, context.now()).await.map_err(refusal)?;
            }
        }
        Ok(())
    }
}

pub(super) fn member((row, object): &super::Member) -> Member {
    let Target { namespace, name, .. } = Target::object(row, object);
    Member::new(row, namespace, name)
}

pub(super) fn spec(args: &ApplyArgs, objects: Vec<Member>) -> ReleaseGuardSpec {
    let defaults = ReleaseGuardSpec::default();
    ReleaseGuardSpec {
        objects,
        watch_seconds: args.guard.undo_on_failure.map_or(0, whole_seconds),
        timeout_seconds: args.removal.timeout.map_or(defaults.timeout_seconds, whole_seconds),
        max_error_percent: args.guard.max_error_rate,
        ..defaults
    }
}

/// The guard to commit with the release; `None` if the cluster takes none from this user.
pub(super) async fn prepare(spec: ReleaseGuardSpec, context: &Context) -> Result<Option<ReleaseGuard>> {
    let workload = spec.objects.iter().find(|member| member.group() == "apps");
    let name = names::generate(&format!("{}-", workload.map_or("release", |member| &member.name)), rng::random());
    // The undo would delete a namespace that the release creates, so the guard goes into one that exists and stays.
    let mut namespaces: Vec<&str> =
        workload.into_iter().chain(&spec.objects).map(|member| &*member.namespace).collect();
    namespaces.extend([context.namespace(), "default"]);
    let pruned = spec.objects.iter().filter(|member| member.pruned && member.kind == "Namespace");
    let mut skipped: BTreeSet<&str> = pruned.map(|member| &*member.name).chain([""]).collect();
    namespaces.retain(|namespace| skipped.insert(namespace));
    let mut refusal = None;
    for namespace in namespaces {
        let guard = ReleaseGuard::new(namespace, &name, spec.clone());
        match dry_run(&guard, context).await {
            // An older API server sets no author.
            Ok(stored) if stored.spec.author.is_none() => break,
            Ok(_) => return Ok(Some(guard)),
            Err(error) if error.is(Reason::NotFound) => {}
            Err(CliError::Api(error)) if !error.reason.retryable() => _ = refusal.get_or_insert(error.message),
            Err(error) => return Err(error),
        }
    }
    report_local(refusal.as_deref().unwrap_or("it needs `kubus upgrade`"), context);
    Ok(None)
}

/// For a release that changed nothing: the guard of an interrupted command, which can still take the same objects back.
pub(super) async fn find_earlier(release: &Release, context: &Context) -> Result<Option<ReleaseGuard>> {
    let is_repeated = release.commit.is_none() && release.pruned.is_empty();
    let Some(repeated) = release.guard.as_ref().filter(|_| is_repeated) else { return Ok(None) };
    match operation::list(repeated.namespace(), context).await {
        Ok(guards) => Ok(newest_that_can_undo(guards, repeated)),
        Err(error) if error.is(Reason::Forbidden) => Ok(None),
        Err(error) => Err(error),
    }
}

fn newest_that_can_undo(guards: Vec<ReleaseGuard>, repeated: &ReleaseGuard) -> Option<ReleaseGuard> {
    let can_undo = |guard: &ReleaseGuard| {
        let status = &guard.status;
        // The commit is known once the guard has a revision.
        let has_changes = status.revision.is_empty() || !status.commit.is_empty();
        // What the first command pruned is gone, so the repeated one does not list it.
        let applied = guard.spec.objects.iter().filter(|member| !member.pruned);
        guard.name() != repeated.name()
            && has_changes
            && !status.phase.is_finished()
            && status.step != Step::Recovering
            && applied.eq(&repeated.spec.objects)
    };
    let created = |guard: &ReleaseGuard| guard.metadata.creation_timestamp.clone();
    guards.into_iter().filter(can_undo).max_by_key(created)
}

pub(super) fn report_local(reason: &str, context: &Context) {
    context.console.error_line(&format!("This command guards the release, because the cluster cannot: {reason}"));
}

/// Fails unless the user can create the guard and follow it.
async fn dry_run(guard: &ReleaseGuard, context: &Context) -> Result<ReleaseGuard> {
    let guards = context.api::<ReleaseGuard>(guard.namespace());
    guards.get_opt(guard.name()).await?;
    Ok(guards.parameter("dryRun", "All").create(guard).await?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_api::Phase;

    #[test]
    fn repeated_release_finds_only_a_guard_that_can_take_its_objects_back() {
        let member = |name| Member::new(&kinds::config_map::ROW, "default", name);
        let spec = ReleaseGuardSpec { objects: vec![member("settings")], ..ReleaseGuardSpec::default() };
        let repeated = ReleaseGuard::new("default", "second", spec.clone());
        let is_found = |change: &dyn Fn(&mut ReleaseGuard)| {
            let mut earlier = ReleaseGuard::new("default", "first", spec.clone());
            earlier.status.commit = "7".to_owned();
            earlier.status.revision = "8".to_owned();
            change(&mut earlier);
            newest_that_can_undo(vec![earlier, repeated.clone()], &repeated).is_some()
        };
        assert!(is_found(&|guard| guard.status.step = Step::Watching));
        assert!(is_found(&|guard| guard.status = Default::default()), "no control plane has started it yet");
        assert!(is_found(&|guard| guard.spec.objects.push(Member { pruned: true, ..member("old") })));
        assert!(!is_found(&|guard| guard.spec.objects.push(member("other"))));
        assert!(!is_found(&|guard| guard.status.commit.clear()), "it is a repetition itself");
        assert!(!is_found(&|guard| guard.status.phase = Phase::Succeeded));
        assert!(!is_found(&|guard| guard.status.step = Step::Recovering), "the manifests are the earlier release");
    }
}
