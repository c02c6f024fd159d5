//! The rounds that a volume's data descends from. It is the only proof that one copy contains another: a disk that was
//! rolled back has the same names and UUIDs as the one that it replaces.

use serde::{Deserialize, Serialize};

/// The most branches that are remembered. A copy from before them can no longer be shown to be contained.
const BRANCH_LIMIT: usize = 32;

/// The branches, the oldest first. The default is unknown: it contains nothing, and nothing contains it.
///
/// A branch is a series of differences, and a full copy or a promotion begins a new one. So a disk that goes back in time
/// never counts a second round under a number that another copy has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Lineage(Vec<Branch>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Branch {
    id: String,
    rounds: u64,
}

impl Lineage {
    /// Continues it on a branch whose `id` no other branch has.
    pub fn branch(mut self, id: String) -> Self {
        self.0.push(Branch { id, rounds: 0 });
        self.0.drain(..self.0.len().saturating_sub(BRANCH_LIMIT));
        self
    }

    /// That of the round `id`, which is sent as a difference unless it `is_full`.
    pub fn next(self, id: String, is_full: bool) -> Self {
        let mut next = if is_full || self.0.is_empty() { self.branch(id) } else { self };
        if let Some(last) = next.0.last_mut() {
            last.rounds += 1;
        }
        next
    }

    /// Whether this data descends from the last round of `other`.
    pub fn contains(&self, other: &Self) -> bool {
        let Some(last) = other.0.last() else { return false };
        self.0.iter().any(|branch| branch.id == last.id && branch.rounds >= last.rounds)
    }

    /// Whether `other` descends from this data, and has rounds that it lacks.
    pub fn is_older_than(&self, other: &Self) -> bool {
        other.contains(self) && !self.contains(other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_descendant_contains_a_copy() {
        let next = |lineage: &Lineage, id: &str, is_full| lineage.clone().next(id.to_owned(), is_full);
        let created = Lineage::default().branch("image".to_owned());
        let monday = next(&created, "1", true);
        let friday = next(&monday, "2", false);
        let with_new_standby = next(&friday, "3", true);
        assert!(with_new_standby.contains(&friday) && friday.contains(&monday) && friday.contains(&friday));
        assert!(created.is_older_than(&friday) && monday.is_older_than(&with_new_standby));
        assert!(!friday.is_older_than(&friday) && !friday.is_older_than(&monday));

        let rolled_back = (0..5).fold(next(&monday, "4", true), |lineage, _| next(&lineage, "5", false));
        let restored = Lineage::default().branch("other image".to_owned());
        for other in [rolled_back, restored, Lineage::default()] {
            assert!(!other.contains(&friday) && !friday.contains(&other) && !other.is_older_than(&friday), "{other:?}");
        }
    }

    #[test]
    fn forgotten_branch_proves_nothing() {
        let first = Lineage::default().branch("first".to_owned());
        let last = (0..BRANCH_LIMIT).fold(first.clone(), |lineage, id| lineage.branch(id.to_string()));
        assert!(last.0.len() == BRANCH_LIMIT && !last.contains(&first));
    }
}
