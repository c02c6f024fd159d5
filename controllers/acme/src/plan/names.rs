//! Chooses the names of the next order, so that a name that fails delays no other. Pure.

use crate::hash;
use kubus_api::acme::Record;
use std::collections::BTreeSet;

/// One failure may be a lost packet, and removes no name from a certificate.
const FAILURES_BEFORE_DROP: u32 = 2;

pub type Names = BTreeSet<String>;

fn has_wildcard_for(names: &Names, name: &str) -> bool {
    name.split_once('.').is_some_and(|(label, parent)| label != "*" && names.contains(&format!("*.{parent}")))
}

/// Whether a certificate for `names` is valid for `name`.
pub fn covers(names: &Names, name: &str) -> bool {
    names.contains(name) || has_wildcard_for(names, name)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    NotDue,
    /// There is still time to wait for all names.
    Due,
    Urgent,
}

/// How a certificate differs from what it should be.
pub struct Need {
    /// The admitted names that it is valid for.
    pub served: Names,
    /// The other admitted names.
    pub missing: Names,
    /// Whether it has a name that is no longer requested.
    pub has_surplus: bool,
    pub renewal: Renewal,
}

impl Need {
    pub fn is_met(&self) -> bool {
        self.missing.is_empty() && !self.has_surplus && self.renewal == Renewal::NotDue
    }

    /// The names to order, of those that are `ready`. `None` if their certificate would be no improvement.
    pub fn choose(&self, ready: &Names, record: &Record) -> Option<Names> {
        let kept = ready & &self.served;
        let lost = Vec::from_iter(self.served.iter().filter(|name| !covers(ready, name)));
        let keeps_failing = |name: &&String| {
            let failing = record.failing.get(&hash(name));
            failing.is_none_or(|failing| failing.checks.saturating_add(failing.orders) >= FAILURES_BEFORE_DROP)
        };
        let renews = match self.renewal {
            Renewal::NotDue => false,
            Renewal::Due => self.served.iter().all(|name| covers(&kept, name)),
            Renewal::Urgent => true,
        };
        let adds = !ready.is_disjoint(&self.missing) && lost.iter().all(keeps_failing);
        // The CA validates every name, so a renewal goes first, and without new names and their rate limits.
        let names = if renews && !kept.is_empty() {
            &kept
        } else if adds || self.has_surplus && lost.is_empty() && !ready.is_empty() {
            ready
        } else {
            return None;
        };
        // Let's Encrypt refuses an order with both a wildcard and a name that it covers.
        Some(names.iter().filter(|name| !has_wildcard_for(names, name)).cloned().collect())
    }
}
