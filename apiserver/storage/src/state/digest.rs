//! A checksum over all objects. It is a sum, so a change updates it without reading the others. It detects accidents, not forgery.

use super::{Entry, Object, State};

/// The encoded object contains its kind, name and revision, so the key adds nothing.
fn summand(revision: u64, checksum: u32) -> u64 {
    (revision << 32) | u64::from(checksum)
}

impl Object {
    /// What this object adds to the digest, with wrapping.
    pub(crate) fn digest(&self) -> u64 {
        summand(self.revision, self.checksum())
    }
}

impl Entry {
    /// What this change adds to the digest, with wrapping.
    pub(crate) fn digest_delta(&self) -> u64 {
        self.after.as_deref().map_or(0, Object::digest).wrapping_sub(self.before.as_deref().map_or(0, Object::digest))
    }
}

impl State {
    /// Reads every object.
    pub(crate) fn digest(&self) -> u64 {
        let objects = self.resources.values().flat_map(|rows| rows.objects.list(None, None));
        objects.map(|(_, stored)| summand(stored.revision(), stored.checksum())).fold(0, u64::wrapping_add)
    }

    /// The digest at `revision`, unless that is in the future or older than the change log.
    pub(crate) fn digest_at(&self, revision: u64) -> Option<u64> {
        if revision > self.revision {
            return None;
        }
        (revision + 1..=self.revision)
            .try_fold(self.digest(), |sum, later| Some(sum.wrapping_sub(self.entry(later)?.digest_delta())))
    }
}
