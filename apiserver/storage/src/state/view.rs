//! One resource at one revision: a consistent source for a list, unaffected by later writes.

use super::objects::{Objects, Term};
use super::{Name, Object, Stored};
use std::sync::Arc;

/// All objects of one resource at one revision. Immutable and cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct View {
    pub(super) objects: Objects,
    pub(super) revision: u64,
}

impl View {
    /// Store revision this view shows.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Number of objects in all namespaces.
    pub fn len(&self) -> usize {
        self.objects.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// One object.
    pub fn get(&self, namespace: &str, name: &str) -> Option<&Arc<Object>> {
        self.objects.get(namespace, name).map(|(_, stored)| stored.borrow())
    }

    /// Lists objects ordered by namespace and name, optionally within one namespace and starting behind `after`.
    pub fn list<'a>(
        &'a self,
        namespace: Option<&'a str>,
        after: Option<(&'a str, &'a str)>,
    ) -> impl Iterator<Item = (&'a Arc<Name>, &'a Arc<Object>)> + use<'a> {
        self.objects.list(namespace, after).map(|(name, stored)| (name, stored.borrow()))
    }

    /// Like [`View::list`], but decompresses nothing, and uses the index to skip objects that lack one of `terms`. Some
    /// of those may remain, so the caller must still apply its selectors.
    pub fn candidates<'a>(
        &'a self,
        terms: &[Term],
        namespace: Option<&'a str>,
        after: Option<(&'a str, &'a str)>,
    ) -> Box<dyn Iterator<Item = (&'a Arc<Name>, &'a Stored)> + 'a> {
        match self.objects.rarest(terms, namespace) {
            Some(term) => Box::new(self.objects.with_term(term, namespace, after)),
            None => Box::new(self.objects.list(namespace, after)),
        }
    }
}
