//! Stages and publishes a volume for a pod, and undoes both.

use super::block::{self, Device};
use super::error::{CsiError, cannot};
use super::messages::{PublishRequest, StageRequest, Strings, UnmountRequest, capability};
use super::records::{self, Mounted, PodIdentity, Publication, Record};
use super::{Csi, Driver, plan};
use crate::directories::unless_missing;
use crate::grpc::OPERATION_TIMEOUT;
use crate::pod::tokens::TokenNeed;
use crate::pod::volumes::{self, Claimed};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, Pod, SecretReference, Volume};
use k8s_openapi::api::storage::v1::CSIDriverSpec;
use kubus_proto::storage::{attachment_name, unique_volume_name};
use kubus_proto::time::timestamp;
use serde_json::json;
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

/// How long one attempt waits for the driver's attacher.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(10);
const ATTACH_POLL_INTERVAL: Duration = Duration::from_millis(250);
const TOKENS: &str = "csi.storage.k8s.io/serviceAccount.tokens";
const DEFAULT_TOKEN_SECONDS: i64 = 3_600;

/// A CSI volume of a pod: inline, or behind a claim.
pub struct Request<'a> {
    pub pod: &'a Pod,
    pub volume: &'a Volume,
    pub claimed: Option<&'a Claimed>,
    /// The directory for its record and, unless it is a raw block volume, its mount point.
    pub directory: PathBuf,
    pub is_read_only: bool,
}

pub(super) fn text(path: &Path) -> String {
    path.display().to_string()
}

pub(super) fn boot_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

/// Removes an unmounted mount point. One that still has files is an error, never a reason to delete them.
fn remove_mount_point(path: &Path) -> Result<(), CsiError> {
    unless_missing(std::fs::remove_dir(path)).map_err(|error| CsiError::InUse { path: path.to_owned(), error })
}

impl Csi {
    /// Makes the volume available, and returns the path of its directory or device. It may be repeated.
    pub async fn set_up(
        &self,
        Request { pod, volume: in_pod, claimed, directory, is_read_only }: Request<'_>,
    ) -> Result<PathBuf, CsiError> {
        let inline = in_pod.csi.as_ref().map(|source| plan::inline(pod, &in_pod.name, source));
        let is_inline = inline.is_some();
        let persistent = claimed.and_then(|claimed| claimed.volume.as_ref());
        let volume = inline.as_ref().or(persistent.and_then(|volume| volume.spec.as_ref())).ok_or(CsiError::NotCsi)?;
        let source = volume.csi.as_ref().ok_or(CsiError::NotCsi)?;
        let name = persistent.and_then(|volume| volume.metadata.name.as_ref()).unwrap_or(&in_pod.name);
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let driver = self.driver(&source.driver).await?;
        let policy = self.policy(&source.driver).await?;
        plan::check_mode(&policy, is_inline)?;

        let lock = self.operations.get(&unique_volume_name(&source.driver, &source.volume_handle), Default::default);
        let _operation = lock.lock().await;
        let device = plan::is_block(volume).then(|| Device::new(&self.directory, name, &uid));
        let staging = if device.is_some() {
            block::staging_path(&self.directory, name)
        } else {
            let of_driver = self.directory.root().join("plugins/kubernetes.io/csi").join(&source.driver);
            of_driver.join(format!("{}/globalmount", hex::encode(Sha256::digest(&source.volume_handle))))
        };
        let earlier = records::read(&directory)?;
        let record = Record {
            driver_name: source.driver.clone(),
            volume_handle: source.volume_handle.clone(),
            staging_path: (!is_inline && driver.can(capability::STAGE)).then_some(staging),
            claim: claimed
                .and_then(|claimed| claimed.claim.metadata.namespace.clone().zip(claimed.claim.metadata.name.clone())),
            published_in_boot: earlier.as_ref().and_then(|record| record.published_in_boot.clone()),
            device,
            publication: earlier.and_then(|record| record.publication),
        };
        let mut mounted = Mounted { uid, directory, record };
        mounted.save()?;
        let needs_attachment = !is_inline && policy.attach_required != Some(false);
        let publish_context = if needs_attachment { self.wait_for_attachment(source).await? } else { Strings::new() };

        let ownership = volumes::ownership(pod);
        let group = ownership.map(|ownership| ownership.group);
        let request = PublishRequest {
            volume_id: source.volume_handle.clone(),
            publish_context,
            staging_target_path: mounted.record.staging_path.as_deref().map(text).unwrap_or_default(),
            target_path: text(&mounted.target()),
            volume_capability: Some(plan::volume_capability(volume, &driver, group)),
            readonly: is_read_only || source.read_only == Some(true),
            secrets: Strings::new(),
            volume_context: source.volume_attributes.clone().unwrap_or_default(),
        };
        if let Some(path) = &mounted.record.staging_path {
            self.stage(&driver, path, source, request.clone()).await?;
        }
        mounted.record.device.as_ref().map(Device::prepare).transpose()?;
        let is_writable = !request.readonly;
        let publication = Publication {
            pod: PodIdentity::from_pod(pod),
            volume_name: name.clone(),
            is_inline,
            secret: source.node_publish_secret_ref.clone(),
            request,
        };
        self.publish(&driver, &policy, &publication).await?;

        // After a restart of the agent, the pod is using its files.
        if mounted.record.published_in_boot != Some(boot_id()) {
            let applies = is_writable && !driver.can(capability::MOUNT_GROUP) && plan::applies_group(&policy, volume);
            if let Some(ownership) = ownership.filter(|_| applies) {
                let target = mounted.target();
                let applied = tokio::task::spawn_blocking(move || volumes::apply_ownership(&target, ownership)).await;
                applied.map_err(std::io::Error::other).flatten().map_err(CsiError::FsGroup)?;
            }
        }
        mounted.record.published_in_boot = Some(boot_id());
        mounted.record.publication = Some(publication);
        mounted.save()?;
        Ok(mounted.target())
    }

    /// The spec of a CSIDriver; the defaults if there is none.
    pub(super) async fn policy(&self, driver: &str) -> Result<CSIDriverSpec, CsiError> {
        let object = self.storage_object("csidrivers", driver).await.map_err(cannot("read the CSIDriver"))?;
        Ok(serde_json::from_value(object["spec"].clone()).unwrap_or_default())
    }

    async fn stage(
        &self,
        driver: &Driver,
        path: &Path,
        source: &CSIPersistentVolumeSource,
        request: PublishRequest,
    ) -> Result<(), CsiError> {
        std::fs::create_dir_all(path)
            .or_else(|error| if error.kind() == std::io::ErrorKind::AlreadyExists { Ok(()) } else { Err(error) })?;
        let stage = StageRequest {
            volume_id: request.volume_id,
            publish_context: request.publish_context,
            staging_target_path: request.staging_target_path,
            volume_capability: request.volume_capability,
            secrets: self.secrets(source.node_stage_secret_ref.as_ref()).await?,
            volume_context: request.volume_context,
        };
        Ok(driver.socket.call("/csi.v1.Node/NodeStageVolume", stage, OPERATION_TIMEOUT).await?)
    }

    /// Calls NodePublishVolume with the current secrets and new tokens. The caller holds the volume's lock.
    pub(super) async fn publish(
        &self,
        driver: &Driver,
        policy: &CSIDriverSpec,
        publication: &Publication,
    ) -> Result<(), CsiError> {
        let mut request = publication.request.clone();
        request.secrets = self.secrets(publication.secret.as_ref()).await?;
        if policy.pod_info_on_mount == Some(true) {
            request.volume_context.extend(plan::pod_info(&publication.pod, publication.is_inline));
        }
        let tokens = self.tokens(&publication.pod.to_pod(), policy).await?.map(|tokens| (TOKENS.to_owned(), tokens));
        if policy.service_account_token_in_secrets == Some(true) {
            request.secrets.extend(tokens);
        } else {
            request.volume_context.extend(tokens);
        }
        Ok(driver.socket.call("/csi.v1.Node/NodePublishVolume", request, OPERATION_TIMEOUT).await?)
    }

    /// Returns what the attacher passes on to the node.
    async fn wait_for_attachment(&self, source: &CSIPersistentVolumeSource) -> Result<Strings, CsiError> {
        // First, so that the controller does not detach the volume after the check.
        self.report_volumes_in_use().await.map_err(cannot("report the volume as in use"))?;
        let (name, deadline) =
            (attachment_name(&source.driver, &source.volume_handle, &self.node), Instant::now() + ATTACH_TIMEOUT);
        loop {
            // The node may not read an attachment that does not exist yet.
            let attachment = self.storage_object("volumeattachments", &name).await.unwrap_or_default();
            let status = &attachment["status"];
            if status["attached"] == true && attachment["metadata"]["deletionTimestamp"].is_null() {
                return Ok(serde_json::from_value(status["attachmentMetadata"].clone()).unwrap_or_default());
            }
            if Instant::now() >= deadline {
                let cause = status["attachError"]["message"]
                    .as_str()
                    .unwrap_or("check the driver's attacher, and whether another node uses the volume");
                return Err(CsiError::NotAttached { name, cause: cause.to_owned() });
            }
            tokio::time::sleep(ATTACH_POLL_INTERVAL).await;
        }
    }

    pub(super) async fn secrets(&self, reference: Option<&SecretReference>) -> Result<Strings, CsiError> {
        let Some(SecretReference { name: Some(name), namespace }) = reference else { return Ok(Strings::new()) };
        let namespace = namespace.as_deref().unwrap_or_default();
        let secret =
            self.api.secret(namespace, name).await.and_then(|secret| secret.ok_or(crate::api::ApiFailure::Gone));
        let data = secret.map_err(cannot(format!("read the secret {namespace}/{name}")))?.data.unwrap_or_default();
        Ok(data.into_iter().map(|(key, value)| (key, String::from_utf8_lossy(&value.0).into_owned())).collect())
    }

    /// The pod's tokens by audience, as JSON, for a driver that asks for any.
    async fn tokens(&self, pod: &Pod, policy: &CSIDriverSpec) -> Result<Option<String>, CsiError> {
        let mut tokens = serde_json::Map::new();
        for request in policy.token_requests.iter().flatten() {
            let need = TokenNeed {
                audience: request.audience.clone(),
                seconds: request.expiration_seconds.unwrap_or(DEFAULT_TOKEN_SECONDS),
            };
            let expiry = Timestamp::now() + SignedDuration::from_secs(need.seconds.min(i32::MAX.into()));
            let token =
                self.api.service_account_token(pod, &need).await.map_err(cannot("get a token for the driver"))?;
            tokens.insert(need.audience, json!({"token": token, "expirationTimestamp": timestamp(expiry)}));
        }
        Ok((!tokens.is_empty()).then(|| json!(tokens).to_string()))
    }

    /// Unpublishes a pod's volumes, and unstages those that no other pod uses.
    pub async fn tear_down(&self, uid: &str) -> Result<(), CsiError> {
        let mut result = Ok(());
        for mounted in records::of_pod(&self.directory, uid)? {
            result = result.and(self.unmount(mounted).await);
        }
        result
    }

    async fn unmount(&self, mut mounted: Mounted) -> Result<(), CsiError> {
        let driver = self.driver(&mounted.record.driver_name).await?;
        let lock = self.operations.get(&mounted.record.unique_name(), Default::default);
        let _operation = lock.lock().await;
        if mounted.record.publication.take().is_some() {
            // Ends the republishing, even if a call below fails. A full disk must not prevent the teardown.
            let _ = mounted.save();
        }
        let request =
            |path: &Path| UnmountRequest { volume_id: mounted.record.volume_handle.clone(), path: text(path) };
        driver
            .socket
            .call::<()>("/csi.v1.Node/NodeUnpublishVolume", request(&mounted.target()), OPERATION_TIMEOUT)
            .await?;
        match &mounted.record.device {
            Some(device) => device.remove().map_err(|error| CsiError::InUse { path: mounted.target(), error })?,
            None => remove_mount_point(&mounted.target())?,
        }
        if let Some(path) = mounted.unshared_staging_path(&self.directory) {
            driver.socket.call::<()>("/csi.v1.Node/NodeUnstageVolume", request(path), OPERATION_TIMEOUT).await?;
            remove_mount_point(path)?;
            // The parent of a block volume's staging path is shared, and another volume may be about to use it.
            let _ = path.parent().filter(|_| mounted.record.device.is_none()).map(std::fs::remove_dir);
        }
        mounted.remove();
        if let Err(error) = self.report_volumes_in_use().await {
            tracing::warn!(%error, "cannot report an unmounted volume; will retry");
        }
        Ok(())
    }
}
