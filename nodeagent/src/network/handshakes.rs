//! Deletes the conntrack entries of handshakes that a removed backend never replied to. The kernel keeps each for two
//! minutes, and sends its retransmissions, and every new connection from the same port, to that backend. A busy client
//! leaves thousands of them while a failed host is still an endpoint.

use super::cache::Key;
use super::conntrack::Handshakes;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

/// How long a removed backend may still reply, because deleting a replied entry would break its connection. It also
/// spaces the searches of the kernel's table.
const GRACE: Duration = Duration::from_secs(1);

/// The TCP and SCTP backends of each Service, all of one IP family. Pure.
#[derive(Default)]
pub struct StreamBackends {
    known: BTreeMap<Key, BTreeSet<SocketAddr>>,
    removed: BTreeSet<SocketAddr>,
}

impl StreamBackends {
    /// Replaces a Service's backends.
    pub fn set(&mut self, service: &Key, now: BTreeSet<SocketAddr>) {
        let before = self.known.remove(service).unwrap_or_default();
        self.removed.extend(before.difference(&now));
        if !now.is_empty() {
            self.known.insert(service.clone(), now);
        }
    }

    /// Returns the backends that were removed since the last call.
    pub fn take_removed(&mut self) -> BTreeSet<SocketAddr> {
        std::mem::take(&mut self.removed)
    }
}

/// Deletes entries in the background, until it is dropped. Backends that are removed during one search share the next.
pub struct Sweeper {
    pending: Arc<Mutex<BTreeSet<SocketAddr>>>,
    wake: mpsc::Sender<()>,
}

impl Sweeper {
    pub fn start() -> Self {
        let (wake, mut woken) = mpsc::channel(1);
        let sweeper = Self { pending: Arc::default(), wake };
        let pending = sweeper.pending.clone();
        tokio::spawn(async move {
            while woken.recv().await.is_some() {
                let removed = std::mem::take(&mut *pending.lock().unwrap_or_else(PoisonError::into_inner));
                if let Err(error) = sweep(removed).await {
                    tracing::warn!(%error, "cannot delete stale conntrack entries; traffic may go to removed endpoints");
                }
            }
        });
        sweeper
    }

    /// Call it once the kernel's rules no longer have these backends.
    pub fn add(&self, removed: BTreeSet<SocketAddr>) {
        if !removed.is_empty() {
            self.pending.lock().unwrap_or_else(PoisonError::into_inner).extend(removed);
            // A full channel will wake the task anyway.
            _ = self.wake.try_send(());
        }
    }
}

async fn sweep(removed: BTreeSet<SocketAddr>) -> io::Result<()> {
    let handshakes = spawn_blocking(move || Handshakes::find(&removed)).await??;
    tokio::time::sleep(GRACE).await;
    let count = spawn_blocking(move || handshakes.delete_unreplied()).await??;
    tracing::debug!(count, "deleted the conntrack entries of unreplied handshakes");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_removed_backends_are_reported_and_only_once() {
        let backends = |hosts: &[u8]| hosts.iter().map(|host| SocketAddr::from(([10, 0, 0, *host], 80))).collect();
        let service = Key::default();
        let mut all = StreamBackends::default();
        for (now, removed) in [(&[1][..], &[][..]), (&[1, 2], &[]), (&[2, 3], &[1]), (&[2, 3], &[]), (&[], &[2, 3])] {
            all.set(&service, backends(now));
            assert_eq!(all.take_removed(), backends(removed));
        }
        assert!(all.known.is_empty());
    }
}
