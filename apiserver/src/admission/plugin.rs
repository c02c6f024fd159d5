//! What an admission plugin consists of.

use super::dynamic::policies::PolicyResults;
use super::dynamic::{Operation, Outcome};
use super::{Request, guard};
use crate::webhook::cache::Stop;
use kubus_proto::{ApiError, KindRow};
use kubus_storage::state::{Op, State};
use serde_json::Value;

/// Only creates.
pub const CREATE: &[Operation] = &[Operation::Create];
/// Only updates, which include patches.
pub const UPDATE: &[Operation] = &[Operation::Update];
/// Only deletes.
pub const DELETE: &[Operation] = &[Operation::Delete];
/// Creates and updates.
pub const CREATE_OR_UPDATE: &[Operation] = &[Operation::Create, Operation::Update];
/// Every operation.
pub const ANY_OPERATION: &[Operation] = &[Operation::Create, Operation::Update, Operation::Delete, Operation::Connect];
/// Every resource and subresource.
pub const ANY_RESOURCE: &[Resource] = &[];

/// A kind and one of its subresources, which is empty for the object itself.
pub type Resource = (&'static KindRow, &'static str);
/// A hook that may change the object.
pub type MutateFn = fn(&Request<'_>, &mut Value, &mut Output) -> Result<(), Stop>;
/// A hook that only reads the object.
pub type CheckFn = fn(&Request<'_>, &Value, &mut Output) -> Result<(), Stop>;

/// One admission plugin.
pub struct Plugin {
    /// Its name in Kubernetes, if Kubernetes has it.
    pub name: &'static str,
    /// For webhooks and policies, the kind that configures them. The plugin is skipped while there is no such object.
    pub configured_by: Option<&'static KindRow>,
    /// What it does, and on which requests.
    pub hooks: &'static [Hook],
}

/// A step of a plugin with the requests that it applies to.
pub struct Hook {
    /// The operations.
    pub operations: &'static [Operation],
    /// The resources.
    pub resources: &'static [Resource],
    /// When it runs, and what.
    pub step: Step,
}

/// The phases of admission, in the order they run. A hook can run several times for one request, so it must be a pure
/// function of its arguments.
#[derive(Clone, Copy)]
pub enum Step {
    /// After defaulting.
    Mutate(MutateFn),
    /// After every `Mutate` hook, to see what the later plugins changed.
    Reinvoke(MutateFn),
    /// After the kind's own validation.
    Validate(CheckFn),
    /// Under the write locks, on the state that the transaction is built from. It may add to the transaction.
    Commit(CheckFn),
    /// A `Commit` hook that needs the caller's permissions.
    Guard(fn(&guard::Write<'_>) -> Result<(), ApiError>),
}

/// What the hooks of one phase produce.
#[derive(Default)]
pub struct Output {
    /// Warnings and audit annotations, and whether a webhook or policy changed the object.
    pub outcome: Outcome,
    /// Operations that must commit together with the write.
    pub ops: Vec<Op>,
    /// What each mutating policy saw, for its reinvocation.
    pub policy_results: PolicyResults,
}

impl Plugin {
    /// A plugin that is always on.
    pub const fn new(name: &'static str, hooks: &'static [Hook]) -> Self {
        Self { name, configured_by: None, hooks }
    }

    /// Whether users define what it does.
    pub fn is_dynamic(&self) -> bool {
        self.configured_by.is_some()
    }

    /// Whether it has anything to do in `state`.
    pub fn is_active(&self, state: &State) -> bool {
        self.configured_by.is_none_or(|row| state.has_any(row))
    }
}

impl Hook {
    /// Runs `step` on these operations and resources.
    pub const fn on(operations: &'static [Operation], resources: &'static [Resource], step: Step) -> Self {
        Self { operations, resources, step }
    }

    /// Whether the hook applies to a resource.
    pub fn covers(&self, group: &str, plural: &str, subresource: &str) -> bool {
        let is_it = |(row, own): &Resource| row.plural == plural && row.group == group && *own == subresource;
        self.resources.is_empty() || self.resources.iter().any(is_it)
    }
}
