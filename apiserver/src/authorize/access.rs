//! The RBAC index that all requests share, rebuilt when roles or bindings change.

use super::Context;
use super::rbac::Index;
use arc_swap::ArcSwap;
use kubus_storage::state::State;
use std::sync::Arc;

/// The RBAC index of the newest state seen so far.
#[derive(Default)]
pub struct Access {
    index: ArcSwap<Index>,
}

impl Access {
    /// The index of `state` or of a newer one, so that a revoked permission stays revoked.
    pub fn index(&self, state: &State) -> Arc<Index> {
        let known = self.index.load_full();
        if known.is_current(state) {
            return known;
        }
        // Concurrent rebuilds are harmless: they are cheap and have the same result.
        let fresh = Arc::new(Index::of(state, &known));
        self.index.store(fresh.clone());
        fresh
    }

    /// A copy for a forked state, whose roles must not reach the shared index.
    pub(crate) fn fork(&self) -> Self {
        Self { index: ArcSwap::new(self.index.load_full()) }
    }

    /// Calls `with` with the authorization context of `state`.
    pub fn with_context<T>(&self, state: &State, with: impl FnOnce(&Context<'_>) -> T) -> T {
        let rules = || self.index(state);
        with(&Context { relations: state, rules: &rules })
    }
}
