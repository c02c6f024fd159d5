//! Reads the files of an image, through a container that never starts.

use super::{DockerRuntime, failure, is_missing, lifecycle};
use crate::{RuntimeError, label};
use bollard::Docker;
use bollard::models::ContainerCreateBody;
use bollard::query_parameters::DownloadFromContainerOptions;
use futures::TryStreamExt;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use tokio_util::io::{StreamReader, SyncIoBridge};

/// The setuid and setgid bits, which would be a way to root for users of the host.
const SPECIAL_MODES: u32 = 0o6000;
/// The largest `/etc/passwd` or `/etc/group`, as an archive.
const ACCOUNTS_LIMIT_BYTES: usize = 4 << 20;
/// Symbolic links that are followed to such a file.
const LINKS_LIMIT: usize = 8;

/// Runs `work` with the id of a new container of `image`.
pub(super) async fn with_container<T, Work>(
    runtime: &DockerRuntime,
    image: &str,
    work: impl FnOnce(Docker, String) -> Work + Send + 'static,
) -> Result<T, RuntimeError>
where
    T: Send + 'static,
    Work: Future<Output = Result<T, RuntimeError>> + Send,
{
    let labels = [(label::CLUSTER, &runtime.cluster), (label::NODE, &runtime.node)];
    let body = ContainerCreateBody {
        image: Some(image.to_owned()),
        // Docker requires a command, and an image of data has none.
        entrypoint: Some(vec!["/none".to_owned()]),
        labels: Some(labels.map(|(key, value)| (key.to_owned(), value.clone())).into()),
        ..ContainerCreateBody::default()
    };
    let docker = runtime.docker.clone();
    // A task of its own removes the container even if the pod is deleted meanwhile.
    let task = tokio::spawn(async move {
        let id = docker.create_container(None, body).await.map_err(|error| failure("image", error))?.id;
        let result = work(docker.clone(), id.clone()).await;
        lifecycle::remove(&docker, &id).await?;
        result
    });
    task.await.map_err(|error| RuntimeError::Unreachable(error.to_string()))?
}

/// Copies all files into a directory.
pub(super) async fn image(runtime: &DockerRuntime, image: &str, directory: &Path) -> Result<(), RuntimeError> {
    let directory = directory.to_owned();
    let copy = |docker: Docker, id: String| async move {
        let reader =
            SyncIoBridge::new(StreamReader::new(Box::pin(docker.export_container(&id).map_err(io::Error::other))));
        let unpack = move || {
            let mut archive = tar::Archive::new(reader);
            archive.set_mask(SPECIAL_MODES);
            archive.set_preserve_ownerships(nix::unistd::Uid::effective().is_root());
            archive.unpack(directory)
        };
        let unpacked = tokio::task::spawn_blocking(unpack).await.map_err(io::Error::other).flatten();
        unpacked.map_err(|error| RuntimeError::Refused(format!("cannot unpack the image: {error}")))
    };
    with_container(runtime, image, copy).await
}

/// The contents of `/etc/passwd` and `/etc/group`.
pub(super) async fn accounts(runtime: &DockerRuntime, image: &str) -> Result<[String; 2], RuntimeError> {
    let read = |docker: Docker, id: String| async move {
        Ok([text(&docker, &id, "/etc/passwd").await?, text(&docker, &id, "/etc/group").await?])
    };
    with_container(runtime, image, read).await
}

/// A file of a container; empty if there is none. The daemon resolves the path inside the container.
async fn text(docker: &Docker, id: &str, file: &str) -> Result<String, RuntimeError> {
    let unreadable = |why: String| RuntimeError::Refused(format!("cannot read {file} of the image: {why}"));
    let mut path = PathBuf::from(file);
    for _ in 0..LINKS_LIMIT {
        let options = DownloadFromContainerOptions { path: path.display().to_string() };
        let mut chunks = Box::pin(docker.download_from_container(id, Some(options)));
        let mut archive = Vec::new();
        while archive.len() <= ACCOUNTS_LIMIT_BYTES {
            match chunks.try_next().await {
                Ok(Some(chunk)) => archive.extend_from_slice(&chunk),
                Ok(None) => break,
                Err(error) if is_missing(&error) => return Ok(String::new()),
                Err(error) => return Err(unreadable(error.to_string())),
            }
        }
        if archive.len() > ACCOUNTS_LIMIT_BYTES {
            return Err(unreadable(format!("it is larger than {ACCOUNTS_LIMIT_BYTES} bytes")));
        }
        match first_entry(&archive).map_err(|error| unreadable(error.to_string()))? {
            (Some(link), _) => path = path.with_file_name("").join(link),
            (None, content) => return Ok(String::from_utf8_lossy(&content).into_owned()),
        }
    }
    Err(unreadable("too many levels of symbolic links".to_owned()))
}

/// The link target and the content of an archive's first entry.
fn first_entry(archive: &[u8]) -> io::Result<(Option<PathBuf>, Vec<u8>)> {
    let mut archive = tar::Archive::new(archive);
    let mut entry = archive.entries()?.next().ok_or(io::ErrorKind::UnexpectedEof)??;
    let mut content = Vec::new();
    entry.read_to_end(&mut content)?;
    Ok((entry.link_name()?.map(|link| link.into_owned()), content))
}
