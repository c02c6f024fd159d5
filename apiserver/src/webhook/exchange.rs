//! One HTTPS request to a webhook or an aggregated API server, with a limit on the response size.

use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper_util::rt::TokioIo;
use kubus_storage::state::{Key, State};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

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

/// Sends a request over a new connection and reads the whole response, of at most `limit_bytes`.
pub async fn exchange(
    server: &Server,
    tls: Arc<ClientConfig>,
    request: Request<Full<Bytes>>,
    limit_bytes: usize,
) -> Result<Response<Bytes>, ExchangeError> {
    collect(send(server, tls, request).await?, limit_bytes, |_| Ok(())).await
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

pub(super) fn broken(error: &dyn std::fmt::Display) -> ExchangeError {
    ExchangeError::Broken(error.to_string())
}

/// Sends a request over a connection of its own and returns as soon as the response begins.
pub(crate) async fn send(
    server: &Server,
    tls: Arc<ClientConfig>,
    request: Request<Full<Bytes>>,
) -> Result<Response<Incoming>, ExchangeError> {
    let (host, port) = (server.host.as_str(), server.port);
    let name = ServerName::try_from(server.name.clone()).map_err(|error| broken(&error))?;
    let stream = TcpStream::connect((host, port)).await.map_err(|error| broken(&dial_failure(host, port, &error)))?;
    let stream = TlsConnector::from(tls).connect(name, stream).await.map_err(|error| broken(&tls_failure(&error)))?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(|error| broken(&error))?;
    // It ends when the request or the response is dropped, and its errors reach them.
    kubus_client::internal::task::spawn(connection);
    sender.send_request(request).await.map_err(|error| broken(&error))
}

pub(super) fn dial_failure(host: &str, port: u16, error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::ConnectionRefused => format!("dial tcp {host}:{port}: connect: connection refused"),
        _ => format!("dial tcp {host}:{port}: {error}"),
    }
}

pub(super) fn tls_failure(error: &std::io::Error) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match inner {
        Some(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)) => {
            "tls: failed to verify certificate: x509: certificate signed by unknown authority".to_owned()
        }
        Some(rustls::Error::InvalidCertificate(why)) => format!("tls: failed to verify certificate: x509: {why}"),
        _ => error.to_string(),
    }
}
