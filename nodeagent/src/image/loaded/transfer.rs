//! Moves chunks: from other nodes to this node's disk, and from there into the Docker daemon.

use super::LoadedImages;
use crate::api::ApiFailure;
use crate::telemetry::blocking;
use anyhow::{Context as _, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use kubus_api::image::{ImageNode, Platform};
use kubus_images::loaded::{ChunkStore, Manifest, Part};
use kubus_proto::request::Method;
use kubus_telemetry::{IMAGES_PATH, ImageResponse};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io;

const CHUNKS_IN_FLIGHT: usize = 4;
/// Nodes whose errors a message quotes.
const QUOTED_LIMIT: usize = 3;
/// Chunks leave this much of the disk free, since the cluster's store may be on it.
const RESERVE_BYTES: u64 = 1 << 30;

impl LoadedImages {
    pub(super) async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(ChunkStore) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let store = self.store.clone();
        blocking(move || work(store)).await
    }

    fn check_space(&self) -> anyhow::Result<()> {
        let disk = nix::sys::statvfs::statvfs(&self.data_dir)?;
        let free_bytes = disk.blocks_available().saturating_mul(disk.fragment_size());
        ensure!(
            free_bytes >= RESERVE_BYTES,
            "{} has under {} GiB free; make room there",
            self.data_dir.display(),
            RESERVE_BYTES >> 30
        );
        Ok(())
    }

    pub(super) async fn put(&self, digest: String, base64: String) -> anyhow::Result<()> {
        self.check_space()?;
        Ok(self.on_disk(move |store| store.put(&digest, &STANDARD.decode(base64).map_err(io::Error::other)?)).await?)
    }

    /// Completes this node's copy of an image, from the node `origin` if possible.
    pub(super) async fn copy(&self, origin: &str, platform: &Platform) -> anyhow::Result<Manifest> {
        let digests = platform.manifest.clone();
        self.copy_chunks(origin, digests.iter().cloned().collect()).await?;
        let manifest = self.on_disk(move |store| store.manifest(&digests)).await?;
        let chunks = manifest.chunks().cloned().collect();
        self.copy_chunks(origin, chunks).await?;
        Ok(manifest)
    }

    async fn copy_chunks(&self, origin: &str, digests: BTreeSet<String>) -> anyhow::Result<()> {
        let mut missing = self.on_disk(move |store| store.missing(digests)).await?;
        if missing.is_empty() {
            return Ok(());
        }
        let mut failures = Vec::new();
        for peer in self.peers(origin).await? {
            let copies = stream::iter(missing.clone()).map(|digest| self.copy_chunk(&peer.name, digest));
            let Err(error) = copies.buffer_unordered(CHUNKS_IN_FLIGHT).try_collect::<()>().await else { return Ok(()) };
            // No other node would help with that.
            self.check_space()?;
            failures.push(format!(" ({}: {error:#})", peer.name));
            missing = self.on_disk(move |store| store.missing(missing)).await?;
        }
        failures.truncate(QUOTED_LIMIT);
        bail!(
            "no other node provides its data{}; repeat `kubus image load`, or return to the registry with `kubus image remove`",
            failures.concat()
        )
    }

    async fn peers(&self, origin: &str) -> anyhow::Result<Vec<ImageNode>> {
        let list = self.api.request(Method::Get, "/api/v1/nodes".to_owned(), Value::Null).await;
        let mut peers =
            ImageNode::select(serde_json::from_value(list.context("cannot list the nodes")?["items"].take())?);
        peers.retain(|peer| peer.name != self.node);
        peers.sort_by_key(|peer| (!peer.is_ready, peer.name != origin));
        Ok(peers)
    }

    async fn copy_chunk(&self, peer: &str, digest: String) -> anyhow::Result<()> {
        let response = self.api.request(Method::Get, format!("{IMAGES_PATH}/{peer}/{digest}"), Value::Null).await;
        let response: ImageResponse = match response {
            Err(ApiFailure::Gone) => bail!("it cannot be reached"),
            response => serde_json::from_value(response?)?,
        };
        match response.error {
            Some(error) => bail!(error),
            None => self.put(digest, response.data).await,
        }
    }

    pub(super) async fn load(&self, name: &str, manifest: &Manifest) -> anyhow::Result<()> {
        let store = self.store.clone();
        let read = move |part: Part| {
            let store = store.clone();
            blocking(move || match part {
                Part::Literal(data) => Ok(Bytes::from(data)),
                Part::Chunk(digest) => Ok(Bytes::from(store.read(&digest)?.1)),
            })
        };
        let archive = stream::iter(manifest.archive(name)?).map(read).buffered(CHUNKS_IN_FLIGHT).boxed();
        self.runtime.load_image(archive).await.context("Docker cannot load it")
    }
}
