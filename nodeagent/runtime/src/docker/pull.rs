//! Pulls an image, and gives up when the daemon reports no progress. Also checks credentials with the registry.

use super::pull_progress::PullProgress;
use super::{DockerRuntime, hijack, images, pause, pins, unpack};
use crate::{ImageInfo, Login, PullError, RuntimeError};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE;
use bollard::auth::DockerCredentials;
use bollard::errors::Error;
use bollard::models::CreateImageInfo;
use bollard::query_parameters::CreateImageOptions;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use serde_json::Value;
use std::path::Path;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::time::Instant;
use tokio_util::codec::{FramedRead, LinesCodec};

/// The longest progress message.
const MESSAGE_LIMIT_BYTES: usize = 1 << 20;
/// How many progress deadlines a pull may wait for a download slot. There must be a limit, because the daemon does not
/// report getting one: a registry that then sends nothing looks the same.
const QUEUE_DEADLINES: u32 = 30;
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
/// A registry's error code for a rate limit.
const RATE_LIMITED: &str = "toomanyrequests";
/// The containerd image store's error for a layer with the wrong content.
const DAMAGED: &str = "unexpected commit";

type Messages<'a> = BoxStream<'a, Result<CreateImageInfo, RuntimeError>>;

pub(super) async fn pull(
    runtime: &DockerRuntime,
    reference: &str,
    login: Option<&Login>,
) -> Result<ImageInfo, PullError> {
    refuse_pin(reference)?;
    let credentials = login.map(credentials);
    let messages = match &runtime.socket {
        Some(socket) => stream::once(over_socket(runtime, socket, reference, credentials)).try_flatten().boxed(),
        None => over_tcp(runtime, reference, credentials),
    };
    follow(messages, runtime.settings.pull_progress_deadline).await?;
    pulled(runtime, reference).await
}

pub(super) async fn pull_as(runtime: &DockerRuntime, source: &str, reference: &str) -> Result<ImageInfo, PullError> {
    refuse_pin(reference)?;
    let result = pull(runtime, source, None).await;
    if result.as_ref().is_err_and(|error| error.to_string().contains(DAMAGED)) {
        discard_downloads(runtime).await;
    }
    if result.is_err() {
        // The containerd image store names an image before it has read it.
        _ = images::untag(&runtime.docker, source).await;
    }
    let image = result?;
    let renamed = images::rename(&runtime.docker, &image, source, reference).await;
    renamed.map_err(|error| PullError::Refused(format!("cannot give the image its name: {error}")))?;
    pulled(runtime, reference).await
}

/// containerd keeps a damaged layer until its next garbage collection, and would take it for that of the next source.
/// Removing a container makes it collect.
async fn discard_downloads(runtime: &DockerRuntime) {
    let (repository, tag) = pause::IMAGE;
    if let Err(error) = unpack::with_container(runtime, &format!("{repository}:{tag}"), |_, _| async { Ok(()) }).await {
        tracing::warn!(%error, "cannot make the Docker daemon discard a damaged layer");
    }
}

fn refuse_pin(reference: &str) -> Result<(), PullError> {
    if pins::is_pin(reference) { Err(PullError::Refused("this registry name is reserved".to_owned())) } else { Ok(()) }
}

async fn pulled(runtime: &DockerRuntime, reference: &str) -> Result<ImageInfo, PullError> {
    match images::find(&runtime.docker, reference).await {
        Ok(Some(image)) => Ok(image),
        Ok(None) => Err(PullError::Refused(format!("the Docker daemon has no image {reference} after pulling it"))),
        Err(error) => Err(PullError::Refused(error.to_string())),
    }
}

/// Has the daemon fetch the image's manifest from the registry. Unlike a pull, this never uses the daemon's cache.
pub(super) async fn confirm_access(
    runtime: &DockerRuntime,
    reference: &str,
    login: Option<&Login>,
) -> Result<(), PullError> {
    let credentials = login.map(credentials);
    let request = async {
        let Some(socket) = &runtime.socket else {
            let response = runtime.docker.inspect_registry_image(reference, credentials).await;
            return response.map(drop).map_err(|error| error.to_string());
        };
        let path = format!("/v{}/distribution/{}/json", runtime.docker.client_version(), escape(reference));
        let request = format!("GET {path} HTTP/1.0\r\nHost: docker\r\n{}\r\n", authorization(credentials));
        hijack::exchange(socket, reference, &request).await.map(drop).map_err(|error| error.to_string())
    };
    let deadline = runtime.settings.pull_progress_deadline;
    match tokio::time::timeout(deadline, request).await {
        Ok(Ok(())) => Ok(()),
        // A rate limit is no verdict on the credentials.
        Ok(Err(text)) if is_unreachable(&text) || text.contains(RATE_LIMITED) => {
            Err(PullError::RegistryUnreachable(text))
        }
        Ok(Err(text)) => Err(PullError::Refused(format!("the registry did not confirm access to the image: {text}"))),
        Err(_) => Err(PullError::RegistryUnreachable(format!(
            "the registry did not respond for {} s (--image-pull-progress-deadline)",
            deadline.as_secs()
        ))),
    }
}

fn credentials(login: &Login) -> DockerCredentials {
    DockerCredentials {
        username: Some(login.username.clone()),
        password: Some(login.password.clone()),
        identitytoken: login.identity_token.clone(),
        ..DockerCredentials::default()
    }
}

/// The client library encodes credentials in standard base64, and the daemon drops any that are not URL-safe.
fn authorization(credentials: Option<DockerCredentials>) -> String {
    let json = credentials.and_then(|credentials| serde_json::to_vec(&credentials).ok());
    json.map(|json| format!("X-Registry-Auth: {}\r\n", URL_SAFE.encode(json))).unwrap_or_default()
}

fn escape(reference: &str) -> String {
    reference.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

fn is_unreachable(error: &str) -> bool {
    UNREACHABLE.iter().any(|sign| error.contains(sign))
}

/// Reads the daemon's messages until the pull ends, fails or stalls.
async fn follow(mut messages: Messages<'_>, deadline: Duration) -> Result<(), PullError> {
    let (mut progress, mut advanced_at) = (PullProgress::default(), Instant::now());
    loop {
        let limit = deadline.saturating_mul(if progress.is_queued() { QUEUE_DEADLINES } else { 1 });
        let Ok(message) = tokio::time::timeout(limit.saturating_sub(advanced_at.elapsed()), messages.next()).await
        else {
            let cause = if progress.is_queued() {
                "while it waited for a download slot (max-concurrent-downloads of the Docker daemon)"
            } else {
                "(--image-pull-progress-deadline)"
            };
            let text = format!("the pull made no progress for {} s {cause}", limit.as_secs());
            return Err(PullError::RegistryUnreachable(text));
        };
        match message.transpose().map_err(|error| error.to_string()) {
            Ok(None) => return Ok(()),
            Ok(Some(message)) => {
                if progress.advances(message) {
                    advanced_at = Instant::now();
                }
            }
            Err(text) if is_unreachable(&text) => {
                return Err(PullError::RegistryUnreachable(text));
            }
            Err(text) => return Err(PullError::Refused(text)),
        }
    }
}

async fn over_socket(
    runtime: &DockerRuntime,
    socket: &Path,
    reference: &str,
    credentials: Option<DockerCredentials>,
) -> Result<Messages<'static>, RuntimeError> {
    let header = authorization(credentials);
    let path = format!("/v{}/images/create?fromImage={}", runtime.docker.client_version(), escape(reference));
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
            None => Ok(serde_json::from_value(message).unwrap_or_default()),
        }
    };
    Ok(lines.map(step).boxed())
}

fn over_tcp<'a>(
    runtime: &'a DockerRuntime,
    reference: &'a str,
    credentials: Option<DockerCredentials>,
) -> Messages<'a> {
    let options = CreateImageOptions { from_image: Some(reference.to_owned()), ..CreateImageOptions::default() };
    let failure = move |error| match error {
        Error::DockerResponseServerError { message, .. } => RuntimeError::Refused(message),
        other => super::failure(reference, other),
    };
    runtime.docker.create_image(Some(options), None, credentials).map_err(failure).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repeated_messages_time_out_and_a_queued_pull_waits_longer() {
        for (status, expected) in [("Downloading", "no progress for 10 s"), ("Waiting", "no progress for 300 s")] {
            let messages = stream::repeat(()).then(|()| async {
                tokio::time::sleep(Duration::from_millis(700)).await;
                Ok(CreateImageInfo { status: Some(status.to_owned()), ..CreateImageInfo::default() })
            });
            let error = follow(messages.boxed(), Duration::from_secs(10)).await.expect_err("it stalls").to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
