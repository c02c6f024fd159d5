//! `kubus cp`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_cp/>. Files are streamed as a tar
//! archive to or from the container's `tar`.

mod location;
mod pack;
mod unpack;

use super::pod_of;
use crate::context::{Context, Query};
use crate::error::{CliError, Result};
use crate::server::Duplex;
use crate::{fail, session};
use bytes::Bytes;
use clap::Args;
use kubus_client::stream::Received;
use kubus_proto::ApiRequest;
use kubus_proto::kinds::pod;
use kubus_proto::path::ResourcePath;
use kubus_proto::pod::is_terminal;
use kubus_proto::request::Method;
use kubus_proto::stream::channel;
use location::{Location, Remote};
use std::path::Path;
use tokio::sync::mpsc;

/// Capacity of the queue of archive chunks.
const PIECES_LIMIT: usize = 8;
/// Maximum captured stderr of the container's `tar`, in bytes.
const STDERR_BYTES: usize = 8 * 1024;

/// Copy files and directories between this machine and a container; the image must contain tar
#[derive(Args, Clone, Debug)]
pub struct CpArgs {
    /// Source: a local path, POD:PATH or NAMESPACE/POD:PATH
    #[arg(value_name = "SOURCE")]
    source: String,
    /// Destination: a local path, POD:PATH or NAMESPACE/POD:PATH
    #[arg(value_name = "DESTINATION")]
    destination: String,
    /// Container name [default: the pod's default container]
    #[arg(short = 'c', long, value_name = "CONTAINER")]
    container: Option<String>,
    /// Do not preserve ownership and permissions in the container
    #[arg(long)]
    no_preserve: bool,
    /// Number of times to retry an interrupted copy from a container; -1 retries forever
    #[arg(long, value_name = "N", default_value_t = 0, allow_negative_numbers = true)]
    retries: i32,
}

/// Runs the command.
pub async fn run(args: CpArgs, context: &Context) -> Result<()> {
    match (Location::parse(&args.source)?, Location::parse(&args.destination)?) {
        (Location::Remote(_), Location::Remote(_)) => fail!("one of src or dest must be a local file specification"),
        (Location::Local(_), Location::Local(_)) => fail!("one of src or dest must be a remote file specification"),
        (Location::Local(from), Location::Remote(to)) => {
            let container = Container::of(&to, &args, context).await?;
            upload(&from, &to.path, args.no_preserve, &container).await
        }
        (Location::Remote(from), Location::Local(to)) => {
            let container = Container::of(&from, &args, context).await?;
            download(&from.path, &to, args.retries, &container).await
        }
    }
}

/// The container that commands run in.
struct Container<'a> {
    context: &'a Context,
    namespace: String,
    pod: String,
    name: String,
}

impl<'a> Container<'a> {
    async fn of(place: &Remote, args: &CpArgs, context: &'a Context) -> Result<Self> {
        let namespace = place.namespace.clone().unwrap_or_else(|| context.namespace().to_owned());
        let pod = context.get(&pod::ROW, &namespace, &place.pod).await?;
        let phase = pod["status"]["phase"].as_str().unwrap_or_default();
        if is_terminal(phase) {
            fail!("cannot exec into a container in a completed pod; current phase is {phase}");
        }
        let name = pod_of::container(&pod, args.container.as_deref(), false, context)?;
        Ok(Self { context, namespace, pod: place.pod.clone(), name })
    }

    async fn exec(&self, command: &[&str], stdin: bool) -> Result<Duplex> {
        let mut query = Query::new()
            .with("container", &self.name)
            .with("stdin", if stdin { "true" } else { "" })
            .with("stdout", "true")
            .with("stderr", "true");
        for word in command {
            query = query.with("command", word);
        }
        let mut request =
            ApiRequest::new(Method::Post, ResourcePath::of(&pod::ROW, &self.namespace, &self.pod, "exec"));
        request.query = query.into_string();
        session::open(request, self.context).await
    }

    /// Runs a command and returns whether it succeeded, discarding its output.
    async fn succeeds(&self, command: &[&str]) -> Result<bool> {
        let (_writer, mut reader) = self.exec(command, false).await?;
        loop {
            if let Received::End { exit_code } = reader.next().await? {
                return Ok(exit_code.unwrap_or(0) == 0);
            }
        }
    }
}

/// The captured stderr of the container's `tar`.
#[derive(Default)]
struct Stderr(Vec<u8>);

impl Stderr {
    fn add(&mut self, data: &[u8]) {
        let room = STDERR_BYTES.saturating_sub(self.0.len()).min(data.len());
        self.0.extend_from_slice(&data[..room]);
    }

    /// Fails unless the exit code is 0.
    fn check(self, exit_code: Option<i32>, context: &Context) -> Result<()> {
        match exit_code.unwrap_or(0) {
            0 => Ok(()),
            code => {
                context.console.write_error(&self.0);
                Err(CliError::message(format!("command terminated with exit code {code}")))
            }
        }
    }
}

async fn upload(from: &Path, to: &str, no_preserve: bool, container: &Container<'_>) -> Result<()> {
    if from.symlink_metadata().is_err() {
        fail!("{} doesn't exist in local filesystem", from.display());
    }
    let mut to = to.to_owned();
    if container.succeeds(&["test", "-d", &to]).await? {
        to = location::join(&to, &location::base_name(&from.to_string_lossy()));
    }
    let (directory, name) = location::split(&to);
    let mut command = vec!["tar", "-xmf", "-"];
    if no_preserve {
        command.splice(1..2, ["--no-same-permissions", "--no-same-owner", "-xmf"]);
    }
    command.extend(["-C", directory.as_str()]);
    let (mut writer, mut reader) = container.exec(&command, true).await?;
    let (pieces, mut queue) = mpsc::channel::<Bytes>(PIECES_LIMIT);
    let source = from.to_owned();
    let packing = tokio::task::spawn_blocking(move || pack::pack(&source, &name, pieces));
    let sending = async {
        while let Some(piece) = queue.recv().await {
            if writer.send(channel::STDIN, piece).await.is_err() {
                // The receiving half reports the cause. Dropping the queue stops the archiver.
                drop(queue);
                return std::future::pending().await;
            }
        }
        // A truncated archive must not look complete.
        match packing.await {
            Ok(Ok(())) => match writer.close(channel::STDIN).await {
                Ok(()) | Err(_) => std::future::pending().await,
            },
            Ok(Err(error)) => CliError::message(format!("cannot read {}: {error}", from.display())),
            Err(error) => CliError::message(format!("cannot pack {}: {error}", from.display())),
        }
    };
    let mut stderr = Stderr::default();
    let receiving = async {
        loop {
            match reader.next().await? {
                Received::Data { data, .. } => stderr.add(&data),
                Received::Close { .. } => {}
                Received::End { exit_code } => return Ok(exit_code),
            }
        }
    };
    let exit_code = tokio::select! {
        ended = receiving => ended,
        error = sending => Err(error),
    };
    stderr.check(exit_code?, container.context)
}

async fn download(from: &str, to: &Path, retries: i32, container: &Container<'_>) -> Result<()> {
    let mut retry = 0;
    loop {
        let stream = container.exec(&["tar", "cf", "-", from], false).await?;
        match receive(stream, from, to).await {
            Ok(copied) => return copied.finish(container.context),
            Err(error) if retry == retries => return Err(error),
            Err(error) => {
                retry += 1;
                container.context.console.error_line(&format!("{error}\nRestarting the copy, retry {retry}/{retries}"));
            }
        }
    }
}

/// The outcome of a download whose stream ended.
struct Copied {
    exit_code: Option<i32>,
    stderr: Stderr,
    /// The extraction's warnings or error.
    unpacked: std::io::Result<Vec<String>>,
}

impl Copied {
    fn finish(self, context: &Context) -> Result<()> {
        if self.exit_code.unwrap_or(0) == 0 {
            // Like kubectl, pass on tar's notice that it removes leading slashes.
            context.console.write_error(&self.stderr.0);
            for warning in self.unpacked.map_err(|error| CliError::message(error.to_string()))? {
                context.console.error_line(&warning);
            }
        }
        self.stderr.check(self.exit_code, context)
    }
}

/// Extracts an archive as it arrives. Only stream failures are returned as errors.
async fn receive((_writer, mut reader): Duplex, from: &str, to: &Path) -> Result<Copied> {
    let to = to.to_owned();
    let (pieces, queue) = mpsc::channel::<Bytes>(PIECES_LIMIT);
    // Members of archives have no leading slash.
    let prefix = from.trim_start_matches('/').trim_end_matches('/').to_owned();
    let unpacking = tokio::task::spawn_blocking(move || unpack::unpack(queue, &prefix, &to));
    let mut stderr = Stderr::default();
    let ended = loop {
        match reader.next().await {
            Ok(Received::Data { channel: channel::STDERR, data }) => stderr.add(&data),
            Ok(Received::Data { data, .. }) => {
                if pieces.send(data).await.is_err() {
                    // The extraction failed, which is reported below.
                    break Ok(Some(0));
                }
            }
            Ok(Received::Close { .. }) => {}
            Ok(Received::End { exit_code }) => break Ok(exit_code),
            Err(error) => break Err(error),
        }
    };
    drop(pieces);
    // Wait for the extraction, so that it cannot write during a retry.
    let unpacked = unpacking.await.map_err(|error| CliError::message(format!("cannot unpack: {error}")))?;
    Ok(Copied { exit_code: ended?, stderr, unpacked })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::FakeServer;
    use serde_json::json;

    #[tokio::test]
    async fn a_copy_that_breaks_off_is_begun_anew() {
        let directory = tempfile::tempdir().expect("a directory");
        let target = directory.path().join("notes");
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "namespace": "default"},
            "spec": {"containers": [{"name": "c"}]}, "status": {"phase": "Running"}});
        let mut header = tar::Header::new_gnu();
        header.set_size(5);
        header.set_mode(0o644);
        let mut archive = tar::Builder::new(Vec::new());
        archive.append_data(&mut header, "notes", b"hello".as_slice()).expect("a member");
        let data = Bytes::from(archive.into_inner().expect("an archive"));
        for (broken, retries, code) in [(0, 0, 0), (1, 0, 1), (2, 1, 1), (2, 2, 0), (2, -1, 0)] {
            let server = FakeServer::with(std::slice::from_ref(&pod));
            *server.broken_streams.lock().expect("broken") = broken;
            *server.received.lock().expect("received") = vec![
                Received::Data { channel: channel::STDOUT, data: data.clone() },
                Received::End { exit_code: Some(0) },
            ];
            let line = format!("cp web:/notes {} --retries={retries}", target.display());
            let outcome = server.run(&line).await;
            assert_eq!((outcome.code, target.exists()), (code, code == 0), "{line}: {outcome:?}");
            let _ = std::fs::remove_file(&target);
        }
    }
}
