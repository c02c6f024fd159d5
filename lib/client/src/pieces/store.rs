//! The messages that a server is receiving or handing out in pieces.

use super::Piece;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The default for the maximum size of all messages, in bytes.
const LIMIT_BYTES: usize = 128 << 20;
/// The default for the maximum size of one owner's messages, in bytes.
const OWNER_LIMIT_BYTES: usize = 32 << 20;
/// What a message counts at least, which limits their number.
const ENTRY_BYTES: usize = 16 << 10;
/// Maximum number of a message's pieces that wait for an earlier one.
const EARLY_LIMIT: usize = 256;
/// How long a message is kept without being used.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval between removals of unused messages, while there are any messages.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Messages by owner and id. Clones share them.
#[derive(Clone, Default)]
pub struct Store(Arc<Mutex<Entries>>);

struct Entries {
    by_key: BTreeMap<(String, u64), Entry>,
    is_swept: bool,
    limit_bytes: usize,
    owner_limit_bytes: usize,
}

impl Default for Entries {
    fn default() -> Self {
        Self {
            by_key: BTreeMap::new(),
            is_swept: false,
            limit_bytes: LIMIT_BYTES,
            owner_limit_bytes: OWNER_LIMIT_BYTES,
        }
    }
}

struct Entry {
    total: usize,
    content: Content,
    used: Instant,
}

enum Content {
    /// Everything before `filled` has arrived, and so has each range in `early`, which maps its start to its end.
    Arriving {
        buffer: Vec<u8>,
        filled: usize,
        early: BTreeMap<usize, usize>,
    },
    Complete {
        message: Bytes,
        fetched: usize,
    },
}

impl Entries {
    fn has_room(&self, owner: &str, total: usize) -> bool {
        let used = |only_owner: bool| -> usize {
            let counted = self.by_key.iter().filter(|((other, _), _)| !only_owner || other == owner);
            counted.map(|(_, entry)| entry.total.max(ENTRY_BYTES)).sum()
        };
        used(true).saturating_add(total) <= self.owner_limit_bytes && used(false) + total <= self.limit_bytes
    }

    fn touch(&mut self, owner: &str, id: u64) -> Option<&mut Entry> {
        let entry = self.by_key.get_mut(&(owner.to_owned(), id))?;
        entry.used = Instant::now();
        Some(entry)
    }
}

impl Store {
    /// A store for trusted senders, any of which may use all of `limit_bytes`.
    pub fn with_limit(limit_bytes: usize) -> Self {
        Self(Arc::new(Mutex::new(Entries { limit_bytes, owner_limit_bytes: limit_bytes, ..Entries::default() })))
    }

    /// Adds a piece. Pieces may repeat, overlap and come in any order. `None` if it is invalid or there is no room.
    pub fn put(&self, owner: &str, piece: &Piece) -> Option<()> {
        let Piece { id, total, offset, .. } = *piece;
        let end = offset.checked_add(piece.data.len()).filter(|end| *end <= total)?;
        let mut entries = self.lock();
        if entries.touch(owner, id).is_none() {
            let empty = || Content::Arriving { buffer: vec![0; total], filled: 0, early: BTreeMap::new() };
            self.insert(&mut entries, owner, id, total, empty)?;
        }
        let entry = entries.touch(owner, id).filter(|entry| entry.total == total)?;
        let Content::Arriving { buffer, filled, early } = &mut entry.content else { return Some(()) };
        if offset > *filled && early.len() >= EARLY_LIMIT {
            return None;
        }
        buffer[offset..end].copy_from_slice(&piece.data);
        early.entry(offset).and_modify(|known| *known = end.max(*known)).or_insert(end);
        while let Some(next) = early.first_entry().filter(|next| *next.key() <= *filled) {
            *filled = next.remove().max(*filled);
        }
        if *filled == total {
            entry.content = Content::Complete { message: std::mem::take(buffer).into(), fetched: 0 };
        }
        Some(())
    }

    /// The message, if all of it has arrived.
    pub fn complete(&self, owner: &str, id: u64) -> Option<Bytes> {
        match &self.lock().touch(owner, id)?.content {
            Content::Complete { message, .. } => Some(message.clone()),
            Content::Arriving { .. } => None,
        }
    }

    /// Keeps `message` for [`Store::fetch`] and returns its id; `None` if there is no room.
    pub fn hold(&self, owner: &str, message: Bytes) -> Option<u64> {
        let id = kubus_proto::rng::random();
        self.insert(&mut self.lock(), owner, id, message.len(), || Content::Complete { message, fetched: 0 })?;
        Some(id)
    }

    /// Returns a piece of a message, which is removed once its whole length has been fetched.
    pub fn fetch(&self, owner: &str, id: u64, range: Range<usize>) -> Option<Bytes> {
        let mut entries = self.lock();
        let Content::Complete { message, fetched } = &mut entries.touch(owner, id)?.content else { return None };
        let piece = message.slice_ref(message.get(range)?);
        *fetched += piece.len();
        if *fetched >= message.len() {
            entries.by_key.remove(&(owner.to_owned(), id));
        }
        Some(piece)
    }

    /// Removes a message.
    pub fn remove(&self, owner: &str, id: u64) {
        self.lock().by_key.remove(&(owner.to_owned(), id));
    }

    fn insert(
        &self,
        entries: &mut Entries,
        owner: &str,
        id: u64,
        total: usize,
        content: impl FnOnce() -> Content,
    ) -> Option<()> {
        if !entries.has_room(owner, total) {
            return None;
        }
        entries.by_key.insert((owner.to_owned(), id), Entry { total, content: content(), used: Instant::now() });
        if !std::mem::replace(&mut entries.is_swept, true) {
            tokio::spawn(self.clone().sweep());
        }
        Some(())
    }

    async fn sweep(self) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let mut entries = self.lock();
            entries.by_key.retain(|_, entry| entry.used.elapsed() < IDLE_TIMEOUT);
            if entries.by_key.is_empty() {
                entries.is_swept = false;
                return;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn message_is_complete_only_without_gaps_and_only_for_its_owner() {
        let store = Store::default();
        let message = Bytes::from_static(b"0123456789");
        for range in [6..10, 6..8, 0..3, 0..3, 4..7, 2..5] {
            assert_eq!(store.complete("a", 1), None);
            store.put("a", &Piece::new(1, &message, range)).expect("is stored");
        }
        assert_eq!(store.complete("a", 1), Some(message));
        assert_eq!(store.complete("b", 1), None);
        assert_eq!(store.fetch("a", 1, 5..11), None);
        assert_eq!(store.fetch("a", 1, 5..10), Some("56789".into()));
        assert_eq!(store.fetch("a", 1, 0..5), Some("01234".into()));
        assert_eq!(store.complete("a", 1), None);
    }

    #[tokio::test(start_paused = true)]
    async fn invalid_pieces_are_refused_and_abandoned_messages_expire() {
        let store = Store::default();
        let put = |owner, id, total, offset| store.put(owner, &Piece { id, total, offset, data: "x".into() }).is_some();
        assert!(!put("a", 1, 5, 5) && !put("a", 1, 5, usize::MAX) && !put("a", 1, usize::MAX, 0));
        assert!(put("a", 1, OWNER_LIMIT_BYTES, 0) && !put("a", 1, 5, 0));
        assert!(!put("a", 2, 5, 0) && put("b", 2, 5, 0));
        tokio::time::sleep(IDLE_TIMEOUT + SWEEP_INTERVAL).await;
        assert!(put("a", 2, 5, 0));
    }
}
