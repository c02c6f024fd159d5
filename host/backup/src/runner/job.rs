//! A job's connections, for blocking code.

use kubus_client::controller;
use kubus_host::Admin;
use std::io;
use std::time::Duration;

/// The API server rejects the writes of all three connections once another host has the Lease.
pub struct Job {
    /// Its writes and its requests to hosts fail once the job is cancelled or the Lease is lost.
    pub admin: Admin,
    /// For cleaning up: it still works after a cancellation.
    pub releaser: Admin,
    /// For the writes that an undo must not take back.
    pub controller: Admin,
    job: controller::Job,
}

impl Job {
    pub(super) fn new(admin: &Admin, job: controller::Job) -> anyhow::Result<Self> {
        let guarded = |check: fn(&controller::Job) -> io::Result<()>| {
            let job = job.clone();
            admin.guarded(job.token.clone(), move || check(&job))
        };
        let releaser = guarded(controller::Job::check_lease);
        Ok(Self { admin: guarded(controller::Job::check), controller: releaser.as_controller()?, releaser, job })
    }

    /// Fails once the job is cancelled or the Lease is lost.
    pub fn check(&self) -> anyhow::Result<()> {
        self.admin.check_stop()
    }

    pub fn is_cancelled(&self) -> bool {
        self.job.is_cancelled()
    }

    pub fn has_lease(&self) -> bool {
        self.job.check_lease().is_ok()
    }

    /// Fails as soon as [`Self::check`] does.
    pub fn sleep(&self, duration: Duration) -> anyhow::Result<()> {
        Ok(self.admin.wait(self.job.sleep(duration))?)
    }
}
