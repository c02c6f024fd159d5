//! Reaches the nodes' stores of chunks, with the requests that `kubus image load` and the nodes themselves use.

use anyhow::{anyhow, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Node;
use kubus_api::image::{ClusterImage, ClusterImageSpec, ImageNode, Platform};
use kubus_client::Unless;
use kubus_host::{Admin, summary};
use kubus_images::loaded::{Manifest, unpack};
use kubus_proto::Reason;
use kubus_telemetry::{IMAGES_PATH, ImageQuery, ImageRequest, ImageResponse};
use std::collections::BTreeSet;

pub fn loaded_images(admin: &Admin) -> anyhow::Result<Vec<ClusterImageSpec>> {
    let images = admin.all::<ClusterImage>().list().unless(Reason::NotFound)?.unwrap_or_default();
    Ok(images.into_iter().map(|image| image.spec).collect())
}

pub fn image_nodes(admin: &Admin) -> anyhow::Result<Vec<ImageNode>> {
    Ok(ImageNode::select(admin.all::<Node>().list()?))
}

/// Sends any query but [`ImageQuery::Get`].
pub fn send(admin: &Admin, node: &str, query: ImageQuery) -> anyhow::Result<ImageResponse> {
    checked(admin.at::<ImageResponse>(IMAGES_PATH).create(&ImageRequest { node: node.to_owned(), query })?)
}

fn checked(mut response: ImageResponse) -> anyhow::Result<ImageResponse> {
    match response.error.take() {
        Some(error) => Err(anyhow!(error)),
        None => Ok(response),
    }
}

/// A chunk that matches its digest.
pub struct Chunk {
    pub packed: Vec<u8>,
    plain: Vec<u8>,
}

/// Reads chunks from the first of some nodes, and turns to the next when one fails.
pub struct ChunkReader<'a> {
    pub admin: &'a Admin,
    pub nodes: Vec<&'a str>,
}

impl ChunkReader<'_> {
    /// The digests of all chunks of an image, including those of its manifest.
    pub fn digests(&mut self, platform: &Platform) -> anyhow::Result<BTreeSet<String>> {
        let mut text = Vec::new();
        for digest in &platform.manifest {
            text.extend(self.read(digest)?.plain);
        }
        let manifest: Manifest = serde_json::from_slice(&text)?;
        Ok(manifest.chunks().chain(&platform.manifest).cloned().collect())
    }

    pub fn read(&mut self, digest: &str) -> anyhow::Result<Chunk> {
        self.admin.check_stop()?;
        let mut failures = Vec::new();
        while failures.len() < self.nodes.len() {
            let node = self.nodes[0];
            match self.read_from(node, digest) {
                Ok(chunk) => return Ok(chunk),
                Err(error) => failures.push(format!("{node}: {error:#}")),
            }
            self.nodes.rotate_left(1);
        }
        bail!(
            "no node provides its data ({}); repeat `kubus image load`, or run `kubus image remove`",
            summary(&failures)
        )
    }

    fn read_from(&self, node: &str, digest: &str) -> anyhow::Result<Chunk> {
        let response = self.admin.at::<ImageResponse>(format!("{IMAGES_PATH}/{node}/{digest}")).document()?;
        let packed = STANDARD.decode(checked(response)?.data)?;
        let plain = unpack(digest, &packed)?;
        Ok(Chunk { packed, plain })
    }
}
