//! The connection to the cluster, which the caller provides.

use futures::future::BoxFuture;
use kubus_client::stream::{self, Received, StreamError};
use kubus_client::{Bus, BusError};
use kubus_proto::stream::StreamTicket;
use kubus_proto::{ApiRequest, ApiResponse};

/// Sends requests with the permissions of the user who asks.
pub trait Source: Send + Sync {
    /// Sends one request and returns its response, whatever the status code.
    fn request(&self, request: ApiRequest) -> BoxFuture<'_, Result<ApiResponse, BusError>>;

    /// Connects to a stream, reads it until it ends or has delivered `limit` bytes, and closes it; see
    /// [`read_stream`]. Without streams, reports have no log lines and ports are judged by their declarations.
    fn read_stream(&self, _ticket: StreamTicket, _limit: usize) -> BoxFuture<'_, Result<Vec<u8>, StreamError>> {
        Box::pin(async { Err(StreamError::Bus(BusError::Delegate("this client cannot open streams".into()))) })
    }

    /// Whether software acts on the reports. Checks that are costly, or that any outside client can trigger, are then
    /// left out. Not API.
    fn is_unattended(&self) -> bool {
        false
    }
}

/// Implements [`Source::read_stream`] on a NATS connection.
pub async fn read_stream(bus: &Bus, ticket: StreamTicket, limit: usize) -> Result<Vec<u8>, StreamError> {
    let (sender, mut receiver) = stream::connect(bus, &ticket).await?;
    let mut bytes = Vec::new();
    while bytes.len() < limit {
        match receiver.next().await? {
            Received::Data { data, .. } => bytes.extend_from_slice(&data),
            Received::Close { .. } | Received::End { .. } => break,
        }
    }
    // This fails harmlessly if the node has already ended the stream.
    let _ = sender.end(None, "").await;
    Ok(bytes)
}
