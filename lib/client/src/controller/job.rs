//! One piece of a controller's work: its connection, and the signals that stop it.

use crate::Bus;
use kubus_proto::request::FencingToken;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// How soon a sleeping job notices a signal.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Neither signal is ever taken back.
#[derive(Default)]
pub struct Signals {
    is_cancelled: AtomicBool,
    is_lease_lost: AtomicBool,
}

impl Signals {
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    pub fn lose_lease(&self) {
        self.is_lease_lost.store(true, Ordering::Relaxed);
    }

    fn check_lease(&self) -> io::Result<()> {
        let is_lost = self.is_lease_lost.load(Ordering::Relaxed);
        if is_lost { Err(io::Error::other("this control plane has lost the Lease")) } else { Ok(()) }
    }

    fn check(&self) -> io::Result<()> {
        if self.is_cancelled.load(Ordering::Relaxed) {
            Err(io::Error::other("it was cancelled"))
        } else {
            self.check_lease()
        }
    }
}

/// A job is never aborted while its controller runs. A long one calls [`Self::check`] or [`Self::sleep`].
#[derive(Clone)]
pub struct Job {
    /// The API server rejects its writes once another replica has the Lease.
    pub bus: Bus,
    /// Fences other connections in the same way.
    pub token: FencingToken,
    signals: Arc<Signals>,
}

impl Job {
    pub(super) fn new(bus: &Bus, token: FencingToken, signals: Arc<Signals>) -> Self {
        Self { bus: bus.with_fencing_token(token.clone()), token, signals }
    }

    /// Fails once the job is cancelled or the Lease is lost.
    pub fn check(&self) -> io::Result<()> {
        self.signals.check()
    }

    /// Fails once the Lease is lost.
    pub fn check_lease(&self) -> io::Result<()> {
        self.signals.check_lease()
    }

    pub fn is_cancelled(&self) -> bool {
        self.signals.is_cancelled.load(Ordering::Relaxed)
    }

    /// Fails as soon as [`Self::check`] does.
    pub async fn sleep(&self, duration: Duration) -> io::Result<()> {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            self.check()?;
            tokio::time::sleep_until(end.min(Instant::now() + CHECK_INTERVAL)).await;
        }
        self.check()
    }
}
