//! Copies the files of an image into a directory, through a container that never starts.

use super::{DockerRuntime, failure, lifecycle};
use crate::{RuntimeError, label};
use bollard::models::ContainerCreateBody;
use futures::TryStreamExt;
use std::io;
use std::path::Path;
use tokio_util::io::{StreamReader, SyncIoBridge};

/// The setuid and setgid bits, which would be a way to root for users of the host.
const SPECIAL_MODES: u32 = 0o6000;

pub(super) async fn image(runtime: &DockerRuntime, image: &str, directory: &Path) -> Result<(), RuntimeError> {
    let labels = [(label::CLUSTER, &runtime.cluster), (label::NODE, &runtime.node)];
    let body = ContainerCreateBody {
        image: Some(image.to_owned()),
        // Docker requires a command, and an image of data has none.
        entrypoint: Some(vec!["/none".to_owned()]),
        labels: Some(labels.map(|(key, value)| (key.to_owned(), value.clone())).into()),
        ..ContainerCreateBody::default()
    };
    let (docker, directory) = (runtime.docker.clone(), directory.to_owned());
    // A task of its own removes the container even if the pod is deleted meanwhile.
    let copy = tokio::spawn(async move {
        let id = docker.create_container(None, body).await.map_err(|error| failure("image", error))?.id;
        let reader =
            SyncIoBridge::new(StreamReader::new(Box::pin(docker.export_container(&id).map_err(io::Error::other))));
        let unpack = move || {
            let mut archive = tar::Archive::new(reader);
            archive.set_mask(SPECIAL_MODES);
            archive.set_preserve_ownerships(nix::unistd::Uid::effective().is_root());
            archive.unpack(directory)
        };
        let unpacked = tokio::task::spawn_blocking(unpack).await.map_err(io::Error::other).flatten();
        lifecycle::remove(&docker, &id).await?;
        unpacked.map_err(|error| RuntimeError::Refused(format!("cannot unpack the image: {error}")))
    });
    copy.await.map_err(|error| RuntimeError::Unreachable(error.to_string()))?
}
