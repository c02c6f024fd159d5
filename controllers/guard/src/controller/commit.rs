//! Finds a guard's release: the changes to its objects that were committed together with the guard.

use crate::api::{self, Result};
use crate::status::Status;
use kubus_api::release_guard::{ReleaseGuard, ReleaseGuardSpec};
use kubus_api::{GROUP, Kind};
use kubus_proto::atomic::ATOMIC_OBJECTS_LIMIT;
use kubus_proto::history::{Change, HISTORY_PATH, History, Operation};
use kubus_proto::{ApiError, Reason};
use kubus_why::Source;

/// No commit has more revisions, which limits the pages that are read.
const COMMIT_REVISIONS: u64 = 4 * ATOMIC_OBJECTS_LIMIT as u64;

fn revision(change: &Change) -> u64 {
    change.resource_version.parse().unwrap_or_default()
}

/// Sets the commit, the revision and the start. `admin` reads all history, but only the author's own changes are used.
pub async fn find(admin: &dyn Source, guard: &mut ReleaseGuard) -> Result<()> {
    let address = [
        ("group", GROUP),
        ("resource", ReleaseGuardSpec::PLURAL),
        ("namespace", guard.namespace()),
        ("name", guard.name()),
    ];
    let history: History = api::get(admin, HISTORY_PATH, &address).await?;
    let creation = history.items.into_iter().find(|change| change.operation == Operation::Create);
    let creation =
        creation.ok_or_else(|| ApiError::new(Reason::Gone, "history does not have it; see: kubus history"))?;
    let mut revisions = Vec::new();
    let mut before = (revision(&creation) + COMMIT_REVISIONS).to_string();
    while !before.is_empty() {
        let parameters = [("controllers", "false"), ("since", &creation.time), ("continue", &before)];
        let page: History = api::get(admin, HISTORY_PATH, &parameters).await?;
        let is_of_release = |change: &&Change| {
            (&change.user, &change.time) == (&creation.user, &creation.time)
                && guard.spec.objects.iter().any(|member| api::is_change_of(change, member))
        };
        revisions.extend(page.items.iter().filter(is_of_release).map(revision));
        before = page.continue_token;
    }
    let status = &mut guard.status;
    status.commit = revisions.iter().min().map(u64::to_string).unwrap_or_default();
    status.revision = revisions.into_iter().fold(revision(&creation), u64::max).to_string();
    status.start_time = creation.time.parse().ok();
    status.step_time = status.start_time;
    if status.commit.is_empty() {
        status.report("Nothing was changed, so a failure undoes nothing.");
    }
    Ok(())
}
