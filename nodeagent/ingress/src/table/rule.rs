//! An entry of the routing table: a destination and its filters.

use super::{Conditions, Route};
use crate::filters::{Access, Filters, Refusal};
use std::sync::Arc;

/// What happens to the requests that match a path.
#[derive(Debug)]
pub struct Rule {
    /// The destination, unless the filters choose another. It also labels metrics.
    pub route: Arc<Route>,
    /// `None` for a rule that only forwards.
    pub filters: Option<Arc<Filters>>,
    /// `None` for a rule of an Ingress.
    pub conditions: Option<Conditions>,
}

impl Rule {
    pub fn new(route: Arc<Route>, filters: Filters) -> Arc<Self> {
        Arc::new(Self { route, filters: (!filters.is_empty()).then(|| Arc::new(filters)), conditions: None })
    }

    pub fn plain(route: Arc<Route>) -> Arc<Self> {
        Arc::new(Self { route, filters: None, conditions: None })
    }

    /// Among rules with the same path, the highest wins.
    pub fn precedence(&self) -> (bool, usize, usize) {
        self.conditions.as_ref().map(Conditions::precedence).unwrap_or_default()
    }

    pub fn refusal(&self) -> Option<&Refusal> {
        self.filters.as_ref()?.refusal.as_ref()
    }

    pub fn access(&self) -> Option<&Arc<Access>> {
        self.filters.as_ref()?.access.as_ref()
    }

    /// Whether it or its canary asks clients for a password or a session.
    pub fn authenticates(&self) -> bool {
        let others = self.filters.iter().flat_map(|filters| &filters.split).flat_map(|split| split.rules());
        let mut all = others.filter_map(|rule| rule.access()).chain(self.access());
        all.any(|access| access.settings.basic.is_some() || access.settings.external.is_some())
    }

    /// Whether some clients may not use it.
    pub fn is_restricted(&self) -> bool {
        self.refusal().is_some() || self.access().is_some()
    }

    /// Whether a client that passes this rule also passes `other`.
    pub fn implies(&self, other: &Self) -> bool {
        other.access().is_none_or(|theirs| self.access().is_some_and(|own| own.is_same(theirs)))
    }

    /// The current version of `old` among this rule's destinations.
    pub fn destination(&self, old: &Route) -> Option<&Arc<Route>> {
        let others = self.filters.iter().flat_map(|filters| &filters.split).flat_map(|split| split.rules());
        let mut routes = others.map(|rule| &rule.route).chain([&self.route]);
        routes.find(|route| {
            (&route.ingress, &route.service, &route.settings) == (&old.ingress, &old.service, &old.settings)
        })
    }
}

/// The precedence of a path: as in nginx the longer one wins, and then the exact one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank(usize, u8);

impl Rank {
    /// Above every path.
    pub const HIGHEST: Self = Self(usize::MAX, 0);

    pub fn exact(path: &[u8]) -> Self {
        Self::of(path, 2)
    }

    pub fn prefix(path: &[u8]) -> Self {
        Self::of(path, 1)
    }

    /// Above shorter paths only.
    pub fn below(path: &[u8]) -> Self {
        Self::of(path, 0)
    }

    fn of(path: &[u8], kind: u8) -> Self {
        Self(crate::path::without_trailing_slashes(path).len(), kind)
    }
}
