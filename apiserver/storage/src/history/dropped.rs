//! What a queue has dropped: everything up to its horizon, and later segments of busy writers, which leave gaps.
//!
//! A gap may cover more than was dropped, but never less.

use super::segment::{FEW_TERMS, Filter, Horizon, Record, Summary, term};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of gaps in a queue. They are stored with every write of the state.
const GAPS_LIMIT: usize = 64;

/// Changes in one namespace may be missing, up to `last`.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Gap {
    last: Horizon,
    /// The hash of the namespace, which is empty for cluster-scoped objects.
    namespace: u32,
    /// The terms of their objects; `None` for any object.
    terms: Option<Box<[u32]>>,
    /// The hashes of their users; `None` for any user.
    users: Option<Box<[u32]>>,
}

impl Gap {
    fn applies_to(&self, namespace: Option<u32>, terms: &[u32]) -> bool {
        namespace.is_none_or(|namespace| namespace == self.namespace)
            && self.terms.as_ref().is_none_or(|known| terms.iter().all(|term| known.contains(term)))
    }

    /// Widens this gap to cover `other`, which is in the same namespace.
    fn absorb(&mut self, other: &Gap) {
        self.last = self.last.max(other.last);
        if self.terms != other.terms {
            self.terms = None;
        }
        if self.users != other.users {
            self.users = None;
        }
    }
}

/// The changes that are missing from a queue.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Dropped {
    /// No change up to this is in the queue.
    pub horizon: Horizon,
    /// All end after `horizon`. Ordered by their end.
    gaps: Arc<[Gap]>,
}

impl Dropped {
    pub fn up_to(horizon: Horizon) -> Self {
        Self { horizon, ..Self::default() }
    }

    /// Notes that everything up to `horizon` is dropped.
    pub fn advance(&mut self, horizon: Horizon) {
        self.horizon = self.horizon.max(horizon);
        if !self.gaps.is_empty() {
            self.gaps = self.gaps.iter().filter(|gap| gap.last.revision > horizon.revision).cloned().collect();
        }
    }

    /// Notes that one segment is dropped. If the gaps cannot describe that, the horizon advances.
    pub fn add(&mut self, summary: &Summary) {
        let Some(sources) = &summary.sources else { return self.advance(summary.last) };
        if summary.last.revision <= self.horizon.revision {
            return;
        }
        let few = |hashes: &[u32]| (hashes.len() <= FEW_TERMS).then(|| Box::<[u32]>::from(hashes));
        let mut gaps = self.gaps.to_vec();
        for &namespace in &sources.namespaces {
            let new = Gap { last: summary.last, namespace, terms: few(&summary.terms), users: few(&sources.users) };
            let is_same = |gap: &Gap| gap.namespace == namespace && gap.terms == new.terms && gap.users == new.users;
            match gaps.iter().position(is_same) {
                Some(position) => gaps[position].absorb(&new),
                None => gaps.push(new),
            }
        }
        gaps.sort_by_key(|gap| gap.last);
        let mut horizon = self.horizon;
        while gaps.len() > GAPS_LIMIT {
            match oldest_pair(&gaps) {
                Some((older, newer)) => {
                    let absorbed = gaps.remove(older);
                    gaps[newer - 1].absorb(&absorbed);
                }
                None => horizon = gaps.remove(0).last,
            }
        }
        self.gaps = gaps.into();
        self.advance(horizon);
    }

    /// The moment after which no change that `filter` selects is missing.
    pub fn horizon_for(&self, filter: &Filter) -> Horizon {
        // With a name, an empty namespace selects a cluster-scoped object.
        let has_namespace = !filter.namespace.is_empty() || !filter.name.is_empty();
        let namespace = has_namespace.then(|| term(&filter.namespace));
        let terms = filter.terms();
        self.newest(|gap| gap.applies_to(namespace, &terms))
    }

    /// The moment after which no change by `user` is missing.
    pub fn horizon_for_user(&self, user: &str) -> Horizon {
        let user = term(user);
        self.newest(|gap| gap.users.as_ref().is_none_or(|users| users.contains(&user)))
    }

    /// Whether a later change to the object of `record` may be missing.
    pub fn supersedes(&self, record: &Record) -> bool {
        if self.gaps.is_empty() {
            return false;
        }
        let namespace = Some(term(&record.name.namespace));
        let terms = [term(&record.resource), term(&record.name.name)];
        record.revision <= self.newest(|gap| gap.applies_to(namespace, &terms)).revision
    }

    fn newest(&self, applies: impl Fn(&Gap) -> bool) -> Horizon {
        self.gaps.iter().rfind(|gap| applies(gap)).map_or(self.horizon, |gap| gap.last)
    }
}

/// The positions of the two gaps in one namespace whose union ends first.
fn oldest_pair(gaps: &[Gap]) -> Option<(usize, usize)> {
    let mut seen = BTreeMap::new();
    gaps.iter().enumerate().find_map(|(newer, gap)| Some((seen.insert(gap.namespace, newer)?, newer)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Class;
    use crate::history::segment::Segment;
    use crate::state::{Key, Name};
    use proptest::prelude::*;

    fn record(revision: u64, namespace: u8, name: u8) -> Arc<Record> {
        Arc::new(Record {
            revision,
            at_ms: 0,
            user: format!("user-{}", name % 3).into(),
            resource: "/pods".into(),
            name: Arc::new(Name { namespace: namespace.to_string().into(), name: format!("pod-{name}").into() }),
            before: None,
            after: None,
        })
    }

    proptest! {
        #[test]
        fn gaps_are_limited_and_cover_every_dropped_change(
            objects in prop::collection::vec((0_u8..80, 0_u8..40), 1..200),
            segment_length in 1_usize..12,
        ) {
            let records: Vec<_> =
                (1_u64..).zip(objects).map(|(revision, (namespace, name))| record(revision, namespace, name)).collect();
            let mut dropped = Dropped::default();
            for segment in records.chunks(segment_length) {
                dropped.add(&Segment::of(Class::User, segment.to_vec()).expect("a segment").summary);
                prop_assert!(dropped.gaps.len() <= GAPS_LIMIT);
            }
            for record in records {
                let object = Filter::from(&Key::new("/pods", &*record.name.namespace, &*record.name.name));
                let namespace = Filter { namespace: object.namespace.clone(), ..Filter::default() };
                for filter in [object, namespace, Filter::default()] {
                    prop_assert!(dropped.horizon_for(&filter).revision >= record.revision);
                }
                prop_assert!(dropped.horizon_for_user(&record.user).revision >= record.revision);
                prop_assert!(dropped.supersedes(&record) || dropped.horizon.revision >= record.revision);
            }
        }
    }
}
