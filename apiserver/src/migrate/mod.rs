//! Converts what release 0.4.0 stored in ConfigMaps and annotations into Kubus' own kinds. It may come from an upgraded
//! store, from a restored backup, or from a conversion that 0.5.0 left unfinished.
//!
//! Each step is a pure function from the state to commits. A commit removes old state only together with its
//! replacement, or after it, so the leader can stop anywhere and start again. A kind is not served while one of its
//! ConfigMaps exists, so no component mistakes unconverted state for an empty one.

mod acme;
mod backups;
mod hosts;
mod objects;
mod problems;
mod snapshots;
mod task;
#[cfg(test)]
mod tests;

pub(crate) use task::{precede_namespaces, run};

use jiff::Timestamp;
use kubus_api::Kind;
use kubus_api::acme::AcmeLedgerSpec;
use kubus_api::backups::LedgerSpec;
use kubus_api::host::ClusterHostSpec;
use kubus_api::problems::{ProblemReceiverSpec, ProblemSpec};
use kubus_proto::{ApiError, Reason};
use kubus_storage::state::{Op, State};
use objects::Stored;

/// What a step decides from.
struct Input<'a> {
    state: &'a State,
    /// The leader's Raft member.
    member: u64,
    now: Timestamp,
}

/// Lists of operations, each of which is applied as a whole.
type Commits = Vec<Vec<Op>>;
type Step = fn(&Input<'_>) -> Result<Commits, ApiError>;

/// Each step sees the commits of those before it.
const STEPS: [Step; 8] = [
    problems::convert_problems,
    problems::convert_receivers,
    acme::convert_ledgers,
    backups::convert_ledgers,
    hosts::convert_findings,
    snapshots::convert_sets,
    backups::remove_annotations,
    hosts::remove_reports,
];

/// The ConfigMaps that have yet to become objects of one of Kubus' own kinds.
fn unconverted(state: &State, plural: &str) -> Result<Vec<Stored>, ApiError> {
    match plural {
        AcmeLedgerSpec::PLURAL => acme::config_maps(state),
        ProblemSpec::PLURAL => problems::histories(state),
        ProblemReceiverSpec::PLURAL => objects::config_maps(state, |name| name == problems::STATUSES),
        LedgerSpec::PLURAL => objects::config_maps(state, |name| name == backups::CONFIG_MAP),
        ClusterHostSpec::PLURAL => objects::config_maps(state, |name| name == hosts::FINDINGS),
        _ => Ok(Vec::new()),
    }
}

/// Refuses a request for one of Kubus' own kinds until its state is converted.
pub(crate) fn check_converted(state: &State, plural: &str) -> Result<(), ApiError> {
    let Some(config_map) = unconverted(state, plural)?.pop() else { return Ok(()) };
    let name = &config_map.key.name;
    if acme::is_damaged(&config_map) {
        let message = format!("the ACME state is damaged; run: kubus delete configmap -n kube-system {name}");
        return Err(ApiError::new(Reason::ServiceUnavailable, message));
    }
    let message = format!("the ConfigMap {name} is being converted to {plural}; please try again");
    Err(ApiError { retry_after_seconds: Some(1), ..ApiError::new(Reason::ServiceUnavailable, message) })
}

/// Whether a kind waits for a conversion that can succeed.
fn is_pending(state: &State) -> bool {
    let plurals = [
        AcmeLedgerSpec::PLURAL,
        ProblemSpec::PLURAL,
        ProblemReceiverSpec::PLURAL,
        LedgerSpec::PLURAL,
        ClusterHostSpec::PLURAL,
    ];
    let mut config_maps = plurals.into_iter().flat_map(|plural| unconverted(state, plural).unwrap_or_default());
    config_maps.any(|config_map| !acme::is_damaged(&config_map))
}
