//! One piece of a controller's work: its connections, and the signals that stop it.

use kubus_host::Admin;
use kubus_proto::request::FencingToken;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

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

/// The API server rejects the writes of all three connections once another host has the Lease.
pub struct Job {
    /// Its requests to hosts fail once the job is cancelled or the Lease is lost.
    pub admin: Admin,
    /// For cleaning up: it still works after a cancellation.
    pub releaser: Admin,
    /// For the writes that an undo must not take back.
    pub controller: Admin,
    signals: Arc<Signals>,
}

impl Job {
    pub(super) fn new(admin: &Admin, token: FencingToken, signals: Arc<Signals>) -> anyhow::Result<Self> {
        let guarded = |check: fn(&Signals) -> io::Result<()>| {
            let signals = signals.clone();
            admin.guarded(token.clone(), move || check(&signals))
        };
        let releaser = guarded(Signals::check_lease);
        Ok(Self { admin: guarded(Signals::check), controller: releaser.as_controller()?, releaser, signals })
    }

    /// Fails once the job is cancelled or the Lease is lost.
    pub fn check(&self) -> anyhow::Result<()> {
        self.admin.check_stop()
    }

    pub fn is_cancelled(&self) -> bool {
        self.signals.is_cancelled.load(Ordering::Relaxed)
    }

    pub fn has_lease(&self) -> bool {
        self.signals.check_lease().is_ok()
    }

    /// Fails as soon as [`Self::check`] does.
    pub fn sleep(&self, duration: Duration) -> anyhow::Result<()> {
        let began = Instant::now();
        while let Some(left) = duration.checked_sub(began.elapsed()) {
            self.check()?;
            std::thread::sleep(left.min(CHECK_INTERVAL));
        }
        self.check()
    }
}
