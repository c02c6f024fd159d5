//! The audit annotations that authorization and admission add to a request.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// Maximum number of annotations for one request.
const ANNOTATION_LIMIT: usize = 64;
/// Whether a request was allowed.
const DECISION: &str = "authorization.k8s.io/decision";
/// The reason for the decision.
const REASON: &str = "authorization.k8s.io/reason";

/// Annotations by key.
pub(super) type Annotations = BTreeMap<Cow<'static, str>, String>;

/// The annotations of one request. Clones share them; the default discards them.
#[derive(Clone, Debug, Default)]
pub struct SharedAnnotations(Option<Arc<Mutex<Annotations>>>);

impl SharedAnnotations {
    /// Annotations that are recorded.
    pub(super) fn enabled() -> Self {
        Self(Some(Arc::default()))
    }

    /// Adds an annotation, or replaces the one with that key.
    pub fn add(&self, key: &str, text: &str) {
        self.insert(key.to_owned().into(), text);
    }

    fn insert(&self, key: Cow<'static, str>, text: &str) {
        let Some(notes) = &self.0 else { return };
        let mut notes = notes.lock().unwrap_or_else(PoisonError::into_inner);
        // A request is authorized several times, mostly with the same result.
        if notes.get(&key).is_some_and(|known| known == text) {
            return;
        }
        if notes.len() < ANNOTATION_LIMIT || notes.contains_key(&key) {
            notes.insert(key, text.to_owned());
        }
    }

    /// Adds the authorization decision.
    pub fn decided(&self, allowed: bool, reason: &str) {
        self.insert(DECISION.into(), if allowed { "allow" } else { "forbid" });
        self.insert(REASON.into(), reason);
    }

    /// Removes the annotations, for the request's last event.
    pub(super) fn take(self) -> Annotations {
        let Some(notes) = self.0 else { return Annotations::new() };
        std::mem::take(&mut *notes.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The annotations added so far.
    pub(super) fn read(&self) -> Annotations {
        let notes = self.0.as_ref().map(|notes| notes.lock().unwrap_or_else(PoisonError::into_inner).clone());
        notes.unwrap_or_default()
    }
}
