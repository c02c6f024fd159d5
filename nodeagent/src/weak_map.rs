//! Values by key that exist only while a task holds them: locks, permits and shared results.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

pub struct WeakMap<T>(Mutex<BTreeMap<String, Weak<T>>>);

impl<T> Default for WeakMap<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> WeakMap<T> {
    /// The value that other tasks hold for `key`, or a new one.
    pub fn get(&self, key: &str, new: impl FnOnce() -> T) -> Arc<T> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, value| value.strong_count() > 0);
        let value = all.get(key).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(new()));
        all.insert(key.to_owned(), Arc::downgrade(&value));
        value
    }
}
