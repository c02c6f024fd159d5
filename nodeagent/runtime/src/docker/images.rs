//! Finds, lists and removes images, and loads the pause image.

use super::{failure, is_missing, pause};
use crate::{ImageInfo, NamedImage, RuntimeError};
use bollard::Docker;
use bollard::models::ImageInspect;
use bollard::query_parameters::{ImportImageOptions, ListContainersOptions, ListImagesOptions, RemoveImageOptions};
use futures::TryStreamExt;
use std::collections::BTreeSet;

fn info(reference: &str, details: ImageInspect) -> ImageInfo {
    let config = details.config.unwrap_or_default();
    let tags = details.repo_tags.unwrap_or_default();
    let repository = reference.split('@').next().unwrap_or(reference);
    let name = if tags.iter().any(|t| t == reference) { Some(reference.to_owned()) } else { tags.into_iter().next() };
    // Prefer the digest of the requested repository.
    let digests = details.repo_digests.unwrap_or_default();
    let base = repository.rsplit_once(':').map_or(repository, |(base, _)| base);
    let same = digests.iter().find(|d| d.split('@').next() == Some(base));
    ImageInfo {
        id: details.id.unwrap_or_default(),
        digest: same.or(digests.first()).cloned(),
        reference: name.unwrap_or_else(|| reference.to_owned()),
        size: details.size.unwrap_or(0),
        stop_signal: config.stop_signal.unwrap_or_default(),
        user: config.user.unwrap_or_default(),
    }
}

/// The image, if the daemon has it.
pub(super) async fn find(docker: &Docker, reference: &str) -> Result<Option<ImageInfo>, RuntimeError> {
    match docker.inspect_image(reference).await {
        Ok(details) => Ok(Some(info(reference, details))),
        Err(error) if is_missing(&error) => Ok(None),
        Err(error) => Err(failure(reference, error)),
    }
}

/// Every image that has a name.
pub(super) async fn all(docker: &Docker) -> Result<Vec<NamedImage>, RuntimeError> {
    let all = docker.list_images(None::<ListImagesOptions>).await.map_err(|e| failure("images", e))?;
    let named = all.into_iter().map(|image| {
        let names = image.repo_tags.into_iter().chain(image.repo_digests);
        // Docker's placeholder for a missing name.
        let names = names.filter(|name| !name.contains("<none>")).collect();
        NamedImage { names, size: image.size }
    });
    Ok(named.filter(|image| !image.names.is_empty()).collect())
}

/// Image ids of all containers on the daemon.
pub(super) async fn in_use(docker: &Docker) -> Result<BTreeSet<String>, RuntimeError> {
    let options = ListContainersOptions { all: true, ..ListContainersOptions::default() };
    let all = docker.list_containers(Some(options)).await.map_err(|e| failure("containers", e))?;
    Ok(all.into_iter().filter_map(|container| container.image_id).collect())
}

/// Removes a name, and the image with its last name. Never forced, so the daemon keeps an image that a container uses.
pub(super) async fn remove(docker: &Docker, reference: &str) -> Result<(), RuntimeError> {
    match docker.remove_image(reference, None::<RemoveImageOptions>, None).await {
        Ok(_) => Ok(()),
        Err(error) if is_missing(&error) => Ok(()),
        Err(error) => Err(failure(reference, error)),
    }
}

/// Loads the pause image if it is missing.
pub(super) async fn ensure_pause(docker: &Docker) -> Result<(), RuntimeError> {
    let (repository, tag) = pause::IMAGE;
    if find(docker, &format!("{repository}:{tag}")).await?.is_some() {
        return Ok(());
    }
    let architecture = docker.info().await.map_err(|e| failure("daemon", e))?.architecture.unwrap_or_default();
    let archive = pause::archive_for(&architecture).map_err(|e| RuntimeError::Refused(e.to_string()))?;
    let load = docker.import_image(ImportImageOptions::default(), bollard::body_full(archive.into()), None);
    load.try_for_each(|_| std::future::ready(Ok(()))).await.map_err(|e| failure(repository, e))
}
