//! One HTTPS request to a webhook or an aggregated API server, with a limit on the response size.

use http::{Request, Response, Uri};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use kubus_http::client::{Client, ClientBuilder, Idle, RequestError};
use kubus_storage::state::{Key, State};
use rustls::ClientConfig;
use std::sync::Arc;

/// The resource key of Services.
const SERVICES: &str = "/services";

/// The server to connect to.
#[derive(Clone, Debug, PartialEq)]
pub struct Server {
    /// Host to dial.
    pub host: String,
    /// Port to dial.
    pub port: u16,
    /// The name that its certificate must have, and the `Host` header.
    pub name: String,
}

/// Where a server is, which decides whether a proxy applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Location {
    /// Behind a Service, and so reached directly.
    Cluster,
    /// At a URL.
    External,
}

/// No complete response was received.
#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    /// The connection failed or broke.
    #[error("{0}")]
    Broken(String),
    /// The response exceeds the limit.
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
}

/// The host of a Service: its cluster IP or its external name.
pub fn service_host(state: &State, namespace: &str, name: &str) -> Result<String, String> {
    let service = state.get(&Key::new(SERVICES, namespace, name));
    let service = service.ok_or_else(|| format!("service {name:?} not found"))?;
    let spec = service.decode().map_err(|error| error.to_string())?["spec"].take();
    let host = if spec["type"] == "ExternalName" { &spec["externalName"] } else { &spec["clusterIP"] };
    let host = host.as_str().filter(|host| !host.is_empty() && *host != "None");
    host.map(str::to_owned).ok_or_else(|| format!("no endpoints available for service {name:?}"))
}

/// Reads a response's whole body, of at most `limit_bytes`. `charge` gets the size of each chunk, and may refuse it.
pub(crate) async fn collect(
    response: Response<Incoming>,
    limit_bytes: usize,
    mut charge: impl FnMut(usize) -> Result<(), ExchangeError>,
) -> Result<Response<Bytes>, ExchangeError> {
    let ((head, mut body), mut whole) = (response.into_parts(), Vec::new());
    while let Some(frame) = body.frame().await {
        let chunk = frame.map_err(|error| broken(&error))?.into_data().unwrap_or_default();
        if whole.len() + chunk.len() > limit_bytes {
            return Err(ExchangeError::TooLarge(limit_bytes));
        }
        charge(chunk.len())?;
        whole.extend_from_slice(&chunk);
    }
    Ok(Response::from_parts(head, whole.into()))
}

fn broken(error: &dyn std::fmt::Display) -> ExchangeError {
    ExchangeError::Broken(error.to_string())
}

/// Sends a request over a connection of its own and returns as soon as the response begins.
pub(crate) async fn send(
    server: &Server,
    location: Location,
    tls: Arc<ClientConfig>,
    request: Request<Full<Bytes>>,
) -> Result<Response<Incoming>, ExchangeError> {
    let client = client(server, location, tls, Idle { limit: 0, ..Idle::default() })?;
    client.request(addressed(server, request)?).await.map_err(|error| failure(server, &error))
}

pub(super) fn client(
    server: &Server,
    location: Location,
    tls: Arc<ClientConfig>,
    idle: Idle,
) -> Result<Client<Full<Bytes>>, ExchangeError> {
    let builder = match location {
        Location::Cluster => ClientBuilder::direct(),
        Location::External => ClientBuilder::external(),
    };
    Ok(builder.tls(tls).server_name(&server.name).map_err(|error| broken(&error))?.pooled(idle))
}

/// Puts the server's address before the request's path.
pub(super) fn addressed<B>(server: &Server, mut request: Request<B>) -> Result<Request<B>, ExchangeError> {
    let Server { host, port, .. } = server;
    let authority = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let url = Uri::builder().scheme("https").authority(authority).path_and_query(path).build();
    *request.uri_mut() = url.map_err(|error| broken(&error))?;
    Ok(request)
}

/// With Kubernetes' message.
pub(super) fn failure(server: &Server, error: &RequestError) -> ExchangeError {
    ExchangeError::Broken(match error {
        RequestError::Connect(error) => dial_failure(&server.host, server.port, error),
        RequestError::Handshake(error) => tls_failure(error),
        RequestError::Proxy(_) | RequestError::Broken(_) => error.to_string(),
    })
}

fn dial_failure(host: &str, port: u16, error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::ConnectionRefused => format!("dial tcp {host}:{port}: connect: connection refused"),
        _ => format!("dial tcp {host}:{port}: {error}"),
    }
}

fn tls_failure(error: &std::io::Error) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match inner {
        Some(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)) => {
            "tls: failed to verify certificate: x509: certificate signed by unknown authority".to_owned()
        }
        Some(rustls::Error::InvalidCertificate(why)) => format!("tls: failed to verify certificate: x509: {why}"),
        _ => error.to_string(),
    }
}
