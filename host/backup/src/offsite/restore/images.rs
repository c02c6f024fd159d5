//! Returns a backup's loaded images to one node of the restored cluster. The other nodes copy them from there.

use super::choice::Candidate;
use super::source::Source;
use crate::offsite::images::nodes::{ChunkReader, image_nodes, loaded_images, send};
use crate::offsite::images::plan;
use anyhow::ensure;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kubus_api::image::{ClusterImageSpec, Platform};
use kubus_host::{Admin, ClusterSpec, Step, step, summary};
use kubus_telemetry::ImageQuery;
use std::io::Read;

/// More than any compressed chunk has.
const ENTRY_LIMIT_BYTES: u64 = 1 << 20;
const DIGESTS_PER_QUERY: usize = 512;

/// It changes no ClusterImage, so a repeated restore undoes no later `kubus image load`.
pub fn run(admin: &Admin, source: &Source, from: &Candidate) -> anyhow::Result<()> {
    let images = loaded_images(admin)?;
    if images.is_empty() {
        return Ok(());
    }
    let own_nodes = ClusterSpec::existing(&admin.home)?.nodes;
    let nodes = image_nodes(admin)?;
    // A lost host's node can still count as ready.
    let own = nodes.iter().find(|node| own_nodes.iter().any(|own| own.name == node.name));
    let Some(node) = own.or_else(|| nodes.iter().find(|node| node.is_ready)) else {
        if !nodes.is_empty() {
            eprintln!("Warning: the loaded images wait for a node that runs containers; join one and run this again");
        }
        return Ok(());
    };
    let mut absent = Vec::new();
    let mut failures = Vec::new();
    for image in &images {
        for (architecture, platform) in &image.platforms {
            if has_chunks(admin, &node.name, platform).unwrap_or(false) {
                continue;
            }
            let label = format!("{} for {architecture}", image.image);
            let Some(stored) = from.manifest().and_then(|manifest| manifest.images.get(&plan::id(platform))) else {
                absent.push(label);
                continue;
            };
            let progress = step(format!("Restoring the image {label}"));
            if let Err(error) = put_chunks(admin, &node.name, source, from, &stored.object, &progress) {
                failures.push(format!("cannot restore the image {label}: {error:#}"));
                continue;
            }
            progress.done(format!("Restored the image {label}"));
            if *architecture == node.architecture
                && let Err(error) = load(admin, &node.name, image)
            {
                eprintln!("Warning: {} has not loaded {label}, and tries again once a minute: {error:#}", node.name);
            }
        }
    }
    if !absent.is_empty() {
        eprintln!("Warning: the backup lacks these images: {}", summary(&absent));
        eprintln!("Next:  kubus image load IMAGE, unless another node has them");
    }
    ensure!(failures.is_empty(), "{}\nThe cluster runs; run this again, or `kubus image load`", failures.join("\n"));
    Ok(())
}

fn has_chunks(admin: &Admin, node: &str, platform: &Platform) -> anyhow::Result<bool> {
    let digests = Vec::from_iter(ChunkReader { admin, nodes: vec![node] }.digests(platform)?);
    for batch in digests.chunks(DIGESTS_PER_QUERY) {
        if !send(admin, node, ImageQuery::Missing { digests: batch.to_vec() })?.missing.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The chunks can precede the check of the archive's signature: a node takes none that differs from its digest, and uses
/// only those that a ClusterImage names.
fn put_chunks(
    admin: &Admin,
    node: &str,
    source: &Source,
    from: &Candidate,
    object: &str,
    progress: &Step,
) -> anyhow::Result<()> {
    let mut archive = tar::Archive::new(source.archive(from, object, progress)?);
    for entry in archive.entries()? {
        let entry = entry?;
        let digest = entry.path()?.to_string_lossy().into_owned();
        let mut packed = Vec::new();
        entry.take(ENTRY_LIMIT_BYTES).read_to_end(&mut packed)?;
        send(admin, node, ImageQuery::Put { digest, data: STANDARD.encode(packed) })?;
    }
    std::io::copy(&mut archive.into_inner(), &mut std::io::sink())?;
    Ok(())
}

fn load(admin: &Admin, node: &str, image: &ClusterImageSpec) -> anyhow::Result<()> {
    let _progress = step(format!("Loading {}", image.image));
    let query = ImageQuery::Load { image: image.image.clone(), loaded_at: image.loaded_at.clone() };
    // The node delays each response, and has deadlines for its transfers and for Docker.
    while send(admin, node, query.clone())?.is_loading {}
    Ok(())
}
