//! Has drivers grow the file systems of mounted volumes, after their resizers have grown the volumes.

use super::error::{CsiError, cannot};
use super::messages::{CapacityRange, ExpandRequest, capability};
use super::publish::text;
use super::records::{self, Mounted};
use super::{Csi, plan};
use crate::event::{About, News, Recorder};
use crate::grpc::OPERATION_TIMEOUT;
use crate::pod::volumes::bound;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kubus_proto::quantity::Quantity;
use kubus_proto::request::Method;
use serde_json::json;

/// The condition with which a resizer hands a claim over to the node.
const PENDING: &str = "FileSystemResizePending";

impl Csi {
    pub(super) async fn expand_all(&self, recorder: &Recorder) {
        if !self.drivers.borrow().values().any(|driver| driver.can(capability::EXPAND)) {
            return;
        }
        let own: Vec<Mounted> = records::all(&self.directory)
            .filter(|one| one.record.published_in_boot.is_some() && self.directory.owns(&one.uid))
            .collect();
        for mounted in own {
            let Some((namespace, name)) = mounted.record.claim.clone() else { continue };
            let Ok(Some(claim)) = self.api.claim(&namespace, &name).await else { continue };
            if !claim
                .status
                .iter()
                .flat_map(|status| status.conditions.iter().flatten())
                .any(|condition| condition.type_ == PENDING)
            {
                continue;
            }
            let (warning, reason, message) = match self.expand(&mounted, &claim).await {
                Ok(()) => {
                    (false, "FileSystemResizeSuccessful", format!("The file system was expanded on {}", self.node))
                }
                Err(error) => (true, "FileSystemResizeFailed", error.to_string()),
            };
            let about = About {
                kind: "PersistentVolumeClaim".to_owned(),
                namespace,
                name,
                uid: claim.metadata.uid.unwrap_or_default(),
                ..About::default()
            };
            recorder.record(News { about, warning, reason: reason.to_owned(), message });
        }
    }

    async fn expand(&self, mounted: &Mounted, claim: &PersistentVolumeClaim) -> Result<(), CsiError> {
        let volume = self.api.volume(bound(claim).unwrap_or_default()).await.map_err(cannot("read the volume"))?;
        let volume = volume.and_then(|volume| volume.spec).ok_or(CsiError::NoVolume)?;
        let size = volume.capacity.as_ref().and_then(|capacity| Quantity::parse(&capacity.get("storage")?.0).ok());
        let driver = self.driver(&mounted.record.driver_name).await?;
        let request = ExpandRequest {
            volume_id: mounted.record.volume_handle.clone(),
            volume_path: text(&mounted.target()),
            capacity_range: size.map(|size| CapacityRange { required_bytes: size.value() }),
            staging_target_path: mounted.record.staging_path.as_deref().map(text).unwrap_or_default(),
            volume_capability: Some(plan::volume_capability(&volume, &driver, None)),
            secrets: self.secrets(volume.csi.as_ref().and_then(|csi| csi.node_expand_secret_ref.as_ref())).await?,
        };
        let lock = self.operations.get(&mounted.record.unique_name(), Default::default);
        let _operation = lock.lock().await;
        driver.socket.call::<()>("/csi.v1.Node/NodeExpandVolume", request, OPERATION_TIMEOUT).await?;
        let conditions = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let conditions: Vec<_> =
            conditions.filter(|condition| ![PENDING, "Resizing"].contains(&condition.type_.as_str())).collect();
        let patch = json!({
            "metadata": {"resourceVersion": claim.metadata.resource_version},
            "status": {"capacity": volume.capacity, "conditions": conditions, "allocatedResourceStatuses": null},
        });
        let (namespace, name) = mounted.record.claim.clone().unwrap_or_default();
        let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}/status");
        self.api.request(Method::Patch, path, patch).await.map(drop).map_err(cannot("update the claim"))
    }
}
