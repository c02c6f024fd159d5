//! Apply conflicts and their error messages.

use super::entry::{Entry, Operation};
use super::set::FieldSet;
use kubus_proto::status::{CAUSES_LIMIT, Cause};
use kubus_proto::{ApiError, Reason};
use std::fmt;

/// The fields of one manager that the apply would change.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Conflict {
    /// The manager as messages name it: `"kubectl" using apps/v1`.
    manager: String,
    fields: FieldSet,
}

/// All conflicts of an apply.
#[derive(Clone, Debug, PartialEq)]
pub struct Conflicts(pub(super) Vec<Conflict>);

impl Conflict {
    pub fn of(entry: &Entry, fields: &FieldSet) -> Self {
        let mut manager = format!("{:?}", entry.manager);
        if !entry.subresource.is_empty() {
            manager.push_str(&format!(" with subresource {:?}", entry.subresource));
        }
        if entry.operation == Operation::Update {
            manager.push_str(&format!(" using {}", entry.api_version));
        }
        Self { manager, fields: fields.clone() }
    }
}

impl Conflicts {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Drops the conflicts on `own`, the fields that the applier may take over.
    pub(super) fn without(self, own: &FieldSet) -> Self {
        let left = self.0.into_iter().map(|mut conflict| {
            conflict.fields.subtract(own);
            conflict
        });
        Self(left.filter(|conflict| !conflict.fields.is_empty()).collect())
    }

    /// The conflicting paths of each manager, sorted by manager. At most [`CAUSES_LIMIT`] in all.
    fn paths_by_manager(&self) -> Vec<(&str, Vec<String>)> {
        let mut all: Vec<(&str, Vec<String>)> =
            self.0.iter().map(|conflict| (conflict.manager.as_str(), conflict.fields.paths())).collect();
        all.sort();
        let mut room = CAUSES_LIMIT;
        all.retain_mut(|(_, paths)| {
            paths.truncate(room);
            room -= paths.len();
            !paths.is_empty()
        });
        all
    }
}

impl fmt::Display for Conflicts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let paths_by_manager = self.paths_by_manager();
        let count: usize = self.0.iter().map(|conflict| conflict.fields.count()).sum();
        if let ([(manager, paths)], 1) = (paths_by_manager.as_slice(), count) {
            return write!(f, "Apply failed with 1 conflict: conflict with {manager}: {}", paths.concat());
        }
        let lines: Vec<String> = paths_by_manager
            .iter()
            .map(|(manager, paths)| format!("conflicts with {manager}:\n- {}", paths.join("\n- ")))
            .collect();
        write!(f, "Apply failed with {count} conflicts: {}", lines.join("\n"))?;
        if count > CAUSES_LIMIT {
            write!(f, "\nfurther conflicts are not listed")?;
        }
        Ok(())
    }
}

impl From<Conflicts> for ApiError {
    fn from(conflicts: Conflicts) -> Self {
        let causes = conflicts.paths_by_manager().into_iter().flat_map(|(manager, paths)| {
            paths.into_iter().map(move |field| {
                Cause { reason: "FieldManagerConflict".to_owned(), message: format!("conflict with {manager}"), field }
                    .shortened()
            })
        });
        Self { causes: causes.collect(), ..Self::new(Reason::Conflict, conflicts.to_string()) }
    }
}
