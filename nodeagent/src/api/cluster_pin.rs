//! Ties a node to its cluster. The pod list of another cluster, or of an empty one, would remove every container.

use super::Change;
use futures::stream::{self, BoxStream, StreamExt};
use k8s_openapi::api::core::v1::Pod;
use kubus_client::{Bus, BusError};
use kubus_os::files::write_private;
use kubus_proto::request::Method;
use kubus_proto::server_status::{ClusterIdentity, IDENTITY_PATH};
use kubus_proto::{ApiRequest, Reason, typed};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Delay before the pods are listed again after a refusal.
const RETRY: Duration = Duration::from_secs(5);

type Changes = BoxStream<'static, Change<Pod>>;

/// Whether a node that is pinned to `known` may obey `found`. Releases without identities report none.
fn accepts(known: &ClusterIdentity, found: Option<&ClusterIdentity>) -> bool {
    found.map_or(known.epoch == 0, |found| found.uid == known.uid && found.epoch >= known.epoch)
}

/// The identity of the first cluster that the node saw, kept in a file.
pub(super) struct ClusterPin {
    bus: Bus,
    file: PathBuf,
    is_refusing: AtomicBool,
}

impl ClusterPin {
    pub fn new(bus: Bus, file: PathBuf) -> Arc<Self> {
        Arc::new(Self { bus, file, is_refusing: AtomicBool::new(false) })
    }

    /// Whether the API servers were last found to be another cluster's.
    pub fn is_refusing(&self) -> bool {
        self.is_refusing.load(Ordering::Relaxed)
    }

    /// The changes from `watch`, which is restarted for as long as its lists come from another cluster.
    pub fn guard(self: Arc<Self>, watch: impl Fn() -> Changes + Send + 'static) -> Changes {
        let next = |(pin, mut changes, watch): (Arc<Self>, Changes, Box<dyn Fn() -> Changes + Send>)| async move {
            loop {
                let change = changes.next().await?;
                match if matches!(change, Change::All(_)) { pin.check().await } else { Ok(()) } {
                    Ok(()) => return Some((change, (pin, changes, watch))),
                    Err(error) => {
                        tracing::error!(%error, file = %pin.file.display(), "ignoring the pod list; containers keep running")
                    }
                }
                tokio::time::sleep(RETRY).await;
                changes = watch();
            }
        };
        stream::unfold((self, watch(), Box::new(watch) as _), next).boxed()
    }

    async fn check(&self) -> anyhow::Result<()> {
        let found: Option<ClusterIdentity> =
            match self.bus.request_ok(ApiRequest::new(Method::Get, IDENTITY_PATH)).await {
                Err(BusError::Api(error)) if matches!(error.reason, Reason::Forbidden | Reason::NotFound) => None,
                response => Some(typed::decode(&response?)?),
            };
        let known: Option<ClusterIdentity> = match std::fs::read(&self.file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            text => Some(serde_json::from_slice(&text?)?),
        };
        let is_refusing = known.as_ref().is_some_and(|known| !accepts(known, found.as_ref()));
        self.is_refusing.store(is_refusing, Ordering::Relaxed);
        anyhow::ensure!(
            !is_refusing,
            "the API servers belong to another cluster or an older epoch; restore this node's cluster, \
             or delete the file to give the node to this one"
        );
        if found.is_some() && found != known {
            write_private(&self.file, &serde_json::to_vec(&found)?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_cluster_or_its_restore_is_obeyed() {
        let identity = |uid: &str, epoch| ClusterIdentity { uid: uid.to_owned(), epoch };
        for (uid, epoch, expected) in [("a", 5, true), ("a", 6, true), ("a", 4, false), ("b", 6, false)] {
            assert_eq!(accepts(&identity("a", 5), Some(&identity(uid, epoch))), expected, "{uid} {epoch}");
        }
        assert!(accepts(&identity("a", 0), None) && !accepts(&identity("a", 5), None));
    }
}
