//! Pulls an image, and gives up when the daemon reports no progress.

use super::{DockerRuntime, hijack, images};
use crate::{ImageInfo, Login, PullError, RuntimeError};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE;
use bollard::auth::DockerCredentials;
use bollard::errors::Error;
use bollard::query_parameters::CreateImageOptions;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use serde_json::Value;
use std::path::Path;
use tokio::io::AsyncReadExt;
use tokio_util::codec::{FramedRead, LinesCodec};

/// The longest progress message.
const MESSAGE_LIMIT_BYTES: usize = 1 << 20;
/// Parts of the daemon's errors when it cannot connect to a registry.
const UNREACHABLE: [&str; 8] = [
    "no such host",
    "dial tcp",
    "connection refused",
    "i/o timeout",
    "network is unreachable",
    "Temporary failure in name resolution",
    "server misbehaving",
    "request canceled while waiting for connection",
];

type Progress<'a> = BoxStream<'a, Result<(), RuntimeError>>;

pub(super) async fn pull(
    runtime: &DockerRuntime,
    reference: &str,
    login: Option<&Login>,
) -> Result<ImageInfo, PullError> {
    let credentials = login.map(|login| DockerCredentials {
        username: Some(login.username.clone()),
        password: Some(login.password.clone()),
        identitytoken: login.identity_token.clone(),
        ..DockerCredentials::default()
    });
    let mut progress = match &runtime.socket {
        Some(socket) => stream::once(over_socket(runtime, socket, reference, credentials)).try_flatten().boxed(),
        None => over_tcp(runtime, reference, credentials),
    };
    let deadline = runtime.settings.pull_progress_deadline;
    let stalled = |_| {
        let seconds = deadline.as_secs();
        PullError::RegistryUnreachable(format!(
            "the pull made no progress for {seconds} s (--image-pull-progress-deadline)"
        ))
    };
    while let Some(step) = tokio::time::timeout(deadline, progress.next()).await.map_err(stalled)? {
        if let Err(text) = step.map_err(|error| error.to_string()) {
            let is_unreachable = UNREACHABLE.iter().any(|sign| text.contains(sign));
            return Err(if is_unreachable { PullError::RegistryUnreachable(text) } else { PullError::Refused(text) });
        }
    }
    match images::find(&runtime.docker, reference).await {
        Ok(Some(image)) => Ok(image),
        Ok(None) => Err(PullError::Refused(format!("the Docker daemon has no image {reference} after pulling it"))),
        Err(error) => Err(PullError::Refused(error.to_string())),
    }
}

/// The client library encodes credentials in standard base64, and the daemon drops any that are not URL-safe.
async fn over_socket(
    runtime: &DockerRuntime,
    socket: &Path,
    reference: &str,
    credentials: Option<DockerCredentials>,
) -> Result<Progress<'static>, RuntimeError> {
    let encoded =
        credentials.and_then(|credentials| serde_json::to_vec(&credentials).ok()).map(|json| URL_SAFE.encode(json));
    let header = encoded.map(|encoded| format!("X-Registry-Auth: {encoded}\r\n")).unwrap_or_default();
    let escaped: String = reference.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let path = format!("/v{}/images/create?fromImage={escaped}", runtime.docker.client_version());
    let request = format!("POST {path} HTTP/1.0\r\nHost: docker\r\nContent-Length: 0\r\n{header}\r\n");
    let (connection, start) = hijack::exchange(socket, reference, &request).await?;
    let lines = FramedRead::new(
        std::io::Cursor::new(start).chain(connection),
        LinesCodec::new_with_max_length(MESSAGE_LIMIT_BYTES),
    );
    let step = |line: Result<String, _>| {
        let line =
            line.map_err(|error: tokio_util::codec::LinesCodecError| RuntimeError::Unreachable(error.to_string()))?;
        let message: Value = serde_json::from_str(&line).unwrap_or_default();
        match message["errorDetail"]["message"].as_str().or(message["error"].as_str()) {
            Some(error) => Err(RuntimeError::Refused(error.to_owned())),
            None => Ok(()),
        }
    };
    Ok(lines.map(step).boxed())
}

fn over_tcp<'a>(
    runtime: &'a DockerRuntime,
    reference: &'a str,
    credentials: Option<DockerCredentials>,
) -> Progress<'a> {
    let options = CreateImageOptions { from_image: Some(reference.to_owned()), ..CreateImageOptions::default() };
    let failure = move |error| match error {
        Error::DockerResponseServerError { message, .. } => RuntimeError::Refused(message),
        other => super::failure(reference, other),
    };
    runtime.docker.create_image(Some(options), None, credentials).map_ok(drop).map_err(failure).boxed()
}
