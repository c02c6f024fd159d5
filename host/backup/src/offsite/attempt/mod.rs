//! The work on one ClusterBackup. What another control plane would have to release is first saved in its status.

mod claims;
mod commands;
mod exec;

pub use claims::wait_for_claims;
pub use commands::is_overdue;

use crate::runner::Job;
use anyhow::Context;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use kubus_api::backups::{ClusterBackup, ClusterBackupStatus};
use kubus_client::{Patch, Unless};
use kubus_host::record::retry_conflicts;
use kubus_host::{Objects, Step, step};
use kubus_proto::Reason;
use kubus_proto::time::timestamp;
use serde_json::json;
use std::cell::RefCell;

/// The backup controller's Lease in `kube-system`.
pub const LEASE: &str = "kubus-backups";
/// Keeps a deleted ClusterBackup until its pods' second commands have run.
pub const FINALIZER: &str = "kubus.io/backup-commands";
const LOG_LIMIT_LINES: usize = 50;

pub struct Attempt<'a> {
    pub job: &'a Job,
    /// As it was when the attempt began.
    pub request: ClusterBackup,
    /// The results that the next write adds to the log.
    unsaved: RefCell<Vec<String>>,
}

impl<'a> Attempt<'a> {
    pub fn new(job: &'a Job, request: ClusterBackup) -> Self {
        Self { job, request, unsaved: RefCell::default() }
    }

    fn api(&self) -> Objects<'a, ClusterBackup> {
        self.job.controller.all()
    }

    pub fn current(&self) -> anyhow::Result<ClusterBackup> {
        let current = self.api().get_opt(self.request.name())?;
        current.filter(|current| current.uid() == self.request.uid()).context("the ClusterBackup was deleted")
    }

    pub fn save(&self, change: impl Fn(&mut ClusterBackupStatus)) -> anyhow::Result<()> {
        retry_conflicts(|| {
            let mut current = self.current()?;
            let status = &mut current.status;
            status.log.extend_from_slice(&self.unsaved.borrow());
            let excess = status.log.len().saturating_sub(LOG_LIMIT_LINES);
            status.log.drain(..excess);
            status.omitted_lines += excess;
            change(status);
            self.api().replace_status(current.name(), &current)
        })?;
        self.unsaved.borrow_mut().clear();
        Ok(())
    }

    pub fn set_finalizer(&self, is_wanted: bool) -> anyhow::Result<()> {
        retry_conflicts(|| {
            let metadata = self.current()?.metadata;
            let mut finalizers = metadata.finalizers.unwrap_or_default();
            if finalizers.iter().any(|name| name == FINALIZER) == is_wanted {
                return Ok(());
            }
            finalizers.retain(|name| name != FINALIZER);
            finalizers.extend(is_wanted.then(|| FINALIZER.to_owned()));
            let patch = json!({"metadata": {"resourceVersion": metadata.resource_version, "finalizers": finalizers}});
            self.api().patch(self.request.name(), Patch::Merge(&patch)).map(drop)
        })
    }

    /// Starts a step and releases the last one's claims. Fails once the backup is cancelled or the Lease is lost.
    pub fn begin(&self, text: &str) -> anyhow::Result<Step> {
        self.begin_holding(text, &[])
    }

    fn begin_holding(&self, text: &str, claims: &[String]) -> anyhow::Result<Step> {
        self.job.check()?;
        self.save(|status| {
            text.clone_into(&mut status.message);
            claims.clone_into(&mut status.held_claims);
        })?;
        Ok(step(text))
    }

    /// Ends a step with a line for the log and for the command.
    pub fn done(&self, step: Step, result: String) {
        step.done(&result);
        self.unsaved.borrow_mut().push(result);
    }

    /// Adds such a line without a step.
    pub fn note(&self, line: String) {
        eprintln!("{line}");
        self.unsaved.borrow_mut().push(line);
    }

    /// Records an event, unless the backup has one with this reason.
    pub fn event(&self, is_warning: bool, reason: &str, message: &str) {
        let event = json!({"metadata": {"name": format!("{}.{}", self.request.uid(), reason.to_lowercase())},
            "type": if is_warning { "Warning" } else { "Normal" }, "reason": reason, "message": message,
            "involvedObject": self.request.reference(), "source": {"component": "kubus-backup"},
            "lastTimestamp": timestamp(Timestamp::now())});
        let created = self.job.controller.namespaced::<Event>("default").create(&event);
        if let Err(error) = created.unless(Reason::AlreadyExists) {
            eprintln!("Warning: {}: {message} (no event: {error:#})", self.request.name());
        }
    }
}
