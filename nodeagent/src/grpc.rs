//! A gRPC client for the Unix sockets of CSI drivers and device plugins.

use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use prost::Message;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

/// The timeout of a call that only asks for information.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a call that mounts a volume or prepares a device.
pub const OPERATION_TIMEOUT: Duration = Duration::from_secs(120);

/// A plugin's socket. Each call has its own connection, so a plugin may restart between calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Socket(pub PathBuf);

/// A failed call.
#[derive(Debug, thiserror::Error)]
#[error("{}: rpc error: code = {:?} desc = {}", method.rsplit('/').next().unwrap_or_default(), status.code(), status.message())]
pub struct CallError {
    method: &'static str,
    status: Box<Status>,
}

impl From<CallError> for String {
    fn from(error: CallError) -> Self {
        error.to_string()
    }
}

async fn connect(path: &Path) -> Result<tonic::client::Grpc<Channel>, Status> {
    let unavailable = |error: &dyn std::fmt::Display| Status::unavailable(format!("{}: {error}", path.display()));
    let mut connection = Some(TokioIo::new(UnixStream::connect(path).await.map_err(|error| unavailable(&error))?));
    let connector = tower::service_fn(move |_| {
        std::future::ready(connection.take().ok_or(std::io::Error::from(std::io::ErrorKind::ConnectionReset)))
    });
    let channel = Endpoint::from_static("http://localhost").connect_with_connector(connector).await;
    let mut client = tonic::client::Grpc::new(channel.map_err(|error| unavailable(&error))?);
    client.ready().await.map_err(|error| unavailable(&error))?;
    Ok(client)
}

impl Socket {
    /// Makes a unary call.
    pub async fn call<R: Message + Default + 'static>(
        &self,
        method: &'static str,
        request: impl Message + 'static,
        timeout: Duration,
    ) -> Result<R, CallError> {
        let call = async {
            connect(&self.0)
                .await?
                .unary(Request::new(request), PathAndQuery::from_static(method), ProstCodec::default())
                .await
        };
        let late = |_| Status::deadline_exceeded(format!("no response within {} s", timeout.as_secs()));
        let response = tokio::time::timeout(timeout, call).await.map_err(late).flatten();
        response.map(tonic::Response::into_inner).map_err(|status| CallError { method, status: Box::new(status) })
    }

    /// Makes a call without arguments whose response is a stream.
    pub async fn watch<R: Message + Default + 'static>(
        &self,
        method: &'static str,
    ) -> Result<BoxStream<'static, Result<R, CallError>>, CallError> {
        let failed = move |status| CallError { method, status: Box::new(status) };
        let mut client = connect(&self.0).await.map_err(failed)?;
        let response =
            client.server_streaming(Request::new(()), PathAndQuery::from_static(method), ProstCodec::default()).await;
        Ok(response.map_err(failed)?.into_inner().map_err(failed).boxed())
    }
}
