//! The audit log, in Kubernetes' format: one `audit.k8s.io/v1` Event as JSON per line.
//! <https://kubernetes.io/docs/tasks/debug/debug-cluster/audit/>
//!
//! A request only fills in a record; a separate thread serializes and writes it. If that thread falls behind, events
//! are dropped, counted and reported, because a slow disk must not stop the cluster.

mod annotations;
mod event;
pub mod policy;
mod trail;
mod writer;

pub use annotations::SharedAnnotations;
pub use kubus_os::log_file::{FileLimits, OpenError};
pub use trail::Trail;

use event::Record;
use kubus_client::metrics::Registry;
use policy::Policy;
use std::path::Path;
use std::sync::Arc;
use writer::Writer;

/// The audit log of one API server: its policy and its writer.
pub struct Auditor {
    policy: Policy,
    writer: Writer,
}

impl Auditor {
    /// Logs what `policy` selects to `path`, or to standard output if that is `-`. Adds metrics to `registry`.
    pub fn start(
        policy: Policy,
        path: &Path,
        limits: FileLimits,
        registry: &mut Registry,
    ) -> Result<Arc<Self>, OpenError> {
        let writer = Writer::start(path, limits, registry)?;
        Ok(Arc::new(Self { policy, writer }))
    }

    /// Waits until all earlier events are written.
    pub async fn flush(&self) {
        self.writer.flush().await;
    }

    fn log(&self, record: Record) {
        self.writer.send(record);
    }
}
