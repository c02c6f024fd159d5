//! Marks a problem that ends without a recovery. Pure.
//!
//! The mark is the end of the finding's summary, so every release stores it and every view of the problem shows it.

use kubus_api::problems::Finding;
use serde::Serialize;

/// How a failing object stopped failing without working again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Withdrawal {
    Deleted,
    ScaledToZero,
    Suspended,
}

impl Withdrawal {
    pub fn predicate(self) -> &'static str {
        match self {
            Self::Deleted => "was deleted",
            Self::ScaledToZero => "was scaled to zero",
            Self::Suspended => "was suspended",
        }
    }

    fn suffix(self) -> String {
        format!("; then it {}", self.predicate())
    }

    pub fn from_finding(finding: &Finding) -> Option<Self> {
        [Self::Deleted, Self::ScaledToZero, Self::Suspended]
            .into_iter()
            .find(|kind| finding.summary.ends_with(&kind.suffix()))
    }

    /// Replaces or removes the mark.
    pub fn mark(finding: &mut Finding, withdrawal: Option<Self>) {
        let marked_bytes = Self::from_finding(finding).map_or(0, |old| old.suffix().len());
        finding.summary.truncate(finding.summary.len() - marked_bytes);
        finding.summary.extend(withdrawal.map(Self::suffix));
    }
}
