//! The ways to an API server.

use crate::bus::api_error;
use crate::https::Https;
use crate::{Bus, BusError};
use bytes::Bytes;
use futures::future::BoxFuture;
use kubus_proto::{ApiRequest, ApiResponse};
use std::sync::Arc;

type Sender = dyn Fn(ApiRequest) -> BoxFuture<'static, Result<ApiResponse, BusError>> + Send + Sync;

/// What an [`crate::Api`] sends its requests to.
#[derive(Clone)]
pub enum Server {
    Nats(Bus),
    Https(Https),
    /// Another client sends the requests, such as the CLI's, which prints warnings. It cannot watch.
    Delegate(Arc<Sender>),
}

impl Server {
    /// Returns the complete response, whatever its status code.
    pub async fn request(&self, request: ApiRequest) -> Result<ApiResponse, BusError> {
        match self {
            Self::Nats(bus) => bus.request(request).await,
            // Boxed, so that requests over NATS do not carry its state.
            Self::Https(https) => Box::pin(https.request(request)).await,
            Self::Delegate(send) => send(request).await,
        }
    }

    /// Like [`Self::request`], but turns a status code of 400 or above into its error.
    pub async fn request_ok(&self, request: ApiRequest) -> Result<Bytes, BusError> {
        let response = self.request(request).await?;
        if response.code < 400 { Ok(response.body) } else { Err(api_error(&response).into()) }
    }
}
