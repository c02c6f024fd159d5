//! Finds out whether a guard has taken back a workload's latest release. The workload itself looks healthy then.

use crate::commands::history;
use crate::context::Context;
use crate::error::Result;
use crate::fail;
use crate::selection::Selected;
use kubus_api::release_guard::{Member, ReleaseGuard, Step, UNDO_ON_FAILURE};
use kubus_proto::Reason;
use kubus_proto::history::{Change, HISTORY_PATH, History, Operation};

/// The guards that have not passed their release.
const NOT_PASSED: &str = "status.phase!=Succeeded";

/// Fails if the workload's spec is the result of a guard's undo, or is about to be.
pub(super) async fn check(selected: &Selected, context: &Context) -> Result<()> {
    let workload = Member::new(selected.row, selected.namespace(), selected.name());
    let guards = guards(selected, context).await?;
    let title = format!("{} {:?}", selected.row.kind.to_lowercase(), selected.name());
    let name = |guard: &ReleaseGuard| format!("releaseguard/{} -n {}", guard.name(), guard.namespace());
    if let Some(guard) = guards.iter().find(|guard| is_undoing(guard, &workload)) {
        let failure = &guard.status.failure;
        fail!("the release of {title} failed, and is being taken back: {failure}; see: kubus get {}", name(guard));
    }
    let reverting = guards.iter().filter(|guard| has_reverted(guard, &workload));
    let Some(guard) = reverting.max_by_key(|guard| revision(&guard.status.revision)) else { return Ok(()) };
    // If history does not reach back to the undo, that is too old to be what the caller waits for.
    if latest_release(selected, context).await?.is_some_and(|latest| latest <= revision(&guard.status.revision)) {
        fail!(
            "the release of {title} failed, and was taken back: {}; release a fix, or accept the earlier release with: \
             kubus delete {}",
            guard.status.failure,
            name(guard)
        );
    }
    Ok(())
}

/// A release of several namespaces has its guard in only one of them.
async fn guards(selected: &Selected, context: &Context) -> Result<Vec<ReleaseGuard>> {
    let list = async |namespace: &str| -> Result<Vec<ReleaseGuard>> {
        Ok(context.api::<ReleaseGuard>(namespace).fields(NOT_PASSED).list().await?)
    };
    let guards = match list("").await {
        Err(error) if error.is(Reason::Forbidden) => list(selected.namespace()).await,
        result => result,
    };
    let setting = selected.object["metadata"]["annotations"][UNDO_ON_FAILURE].as_str();
    match guards {
        Err(error) if error.is(Reason::NotFound) => Ok(Vec::new()),
        Err(error) if error.is(Reason::Forbidden) && matches!(setting, None | Some("false")) => Ok(Vec::new()),
        result => result.map_err(|error| error.about("cannot tell whether a guard has taken the release back")),
    }
}

/// A guard stores this step before it sends the undo, and the undo's result only afterwards.
fn is_undoing(guard: &ReleaseGuard, workload: &Member) -> bool {
    guard.status.step == Step::Undoing && !guard.status.phase.is_finished() && guard.spec.objects.contains(workload)
}

fn has_reverted(guard: &ReleaseGuard, workload: &Member) -> bool {
    guard.status.reverted_objects.iter().any(|index| guard.spec.objects.get(*index) == Some(workload))
}

fn revision(resource_version: &str) -> u64 {
    resource_version.parse().unwrap_or_default()
}

/// The revision of the workload's latest release or undo, if history has it.
async fn latest_release(selected: &Selected, context: &Context) -> Result<Option<u64>> {
    let address = history::address(selected.row, selected.namespace(), selected.name()).with("controllers", false);
    let mut query = address.clone();
    loop {
        let page: History = context.get_typed(HISTORY_PATH, query).await?;
        let latest = page.items.iter().find(|change| is_release(change));
        if latest.is_some() || page.continue_token.is_empty() {
            return Ok(latest.map(|change| revision(&change.resource_version)));
        }
        query = address.clone().with("continue", page.continue_token);
    }
}

/// Scaling a workload does not bring its release back.
fn is_release(change: &Change) -> bool {
    change.operation != Operation::Update
        || change.diff.iter().any(|field| field.path.starts_with("spec") && field.path != "spec.replicas")
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_api::Phase;
    use kubus_proto::kinds::{daemon_set, deployment, stateful_set};
    use serde_json::json;

    #[test]
    fn guard_counts_only_for_the_workloads_that_it_takes_back() {
        let members =
            [&deployment::ROW, &stateful_set::ROW, &daemon_set::ROW].map(|row| Member::new(row, "shop", "web"));
        let mut guard = ReleaseGuard::default();
        guard.spec.objects = members[..2].to_vec();
        guard.status.phase = Phase::Running;
        let verdicts = |guard: &ReleaseGuard| {
            members.each_ref().map(|member| is_undoing(guard, member) || has_reverted(guard, member))
        };
        assert_eq!(verdicts(&guard), [false; 3]);
        guard.status.step = Step::Undoing;
        assert_eq!(verdicts(&guard), [true, true, false]);
        guard.status.phase = Phase::Failed;
        assert_eq!(verdicts(&guard), [false; 3], "the release was kept");
        guard.status.step = Step::Recovering;
        guard.status.reverted_objects = vec![1];
        assert_eq!(verdicts(&guard), [false, true, false]);
    }

    #[test]
    fn scaling_and_annotating_are_no_release() {
        for (path, expected) in [
            ("spec.template.spec.containers[name=web].image", true),
            ("spec.replicas", false),
            ("metadata.labels", false),
        ] {
            let change = serde_json::from_value(json!({"diff": [{"path": path}]})).expect("a change");
            assert_eq!(is_release(&change), expected, "{path}");
        }
    }
}
