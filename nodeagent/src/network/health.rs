//! Serves `healthCheckNodePort`, where external load balancers check whether this node has endpoints of a Service with
//! `externalTrafficPolicy: Local`.
//! <https://kubernetes.io/docs/tasks/access-application-cluster/create-external-load-balancer/#preserving-the-client-source-ip>

use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::json;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

/// Timeout for reading the request headers.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Concurrent connections per port; further ones wait.
const CLIENTS_LIMIT: usize = 64;
/// Delay before retrying a port that is in use.
const RETRY: Duration = Duration::from_secs(10);

/// The health of one Service on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its ready endpoints on this node.
    pub local_endpoints: usize,
}

/// The open health check listeners. They close when this is dropped.
#[derive(Default)]
pub struct HealthPorts {
    open: BTreeMap<u16, (watch::Sender<Health>, AbortHandle)>,
    tasks: JoinSet<()>,
}

impl HealthPorts {
    /// Listens on exactly these ports.
    pub fn serve(&mut self, wanted: BTreeMap<u16, Health>) {
        self.open.retain(|port, (_, task)| {
            let stays = wanted.contains_key(port);
            if !stays {
                task.abort();
            }
            stays
        });
        for (port, health) in wanted {
            if let Some((known, _)) = self.open.get(&port) {
                known.send_replace(health);
                continue;
            }
            let (known, news) = watch::channel(health);
            self.open.insert(port, (known, self.tasks.spawn(listen(port, news))));
        }
        // Reap the tasks that were aborted above.
        while self.tasks.try_join_next().is_some() {}
    }
}

async fn listen(port: u16, health: watch::Receiver<Health>) {
    let listener = loop {
        match TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await {
            Ok(listener) => break listener,
            // Another agent on this host may have the port.
            Err(error) => tracing::debug!(%error, port, "cannot listen on a healthCheckNodePort"),
        }
        tokio::time::sleep(RETRY).await;
    };
    let mut clients = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if clients.len() < CLIENTS_LIMIT => {
                let Ok((stream, _)) = accepted else {
                    // Temporary, such as running out of file descriptors.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                };
                let health = health.clone();
                let respond = service_fn(move |_: Request<Incoming>| {
                    let respond = respond(&health.borrow());
                    async move { Ok::<_, Infallible>(respond) }
                });
                let mut server = hyper::server::conn::http1::Builder::new();
                let server = server.timer(TokioTimer::new()).header_read_timeout(TIMEOUT).keep_alive(false);
                clients.spawn(server.serve_connection(TokioIo::new(stream), respond));
            }
            Some(_) = clients.join_next() => {}
        }
    }
}

fn respond(health: &Health) -> Response<Full<Bytes>> {
    let Health { namespace, name, local_endpoints } = health;
    let text = json!({"service": {"namespace": namespace, "name": name}, "localEndpoints": local_endpoints,
        "serviceProxyHealthy": true});
    let mut response = Response::new(Full::new(Bytes::from(text.to_string())));
    if *local_endpoints == 0 {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    response.headers_mut().insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static("application/json"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    async fn ask(port: u16) -> Option<String> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.ok()?;
        stream.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.ok()?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await.ok()?;
        Some(text)
    }

    #[tokio::test]
    async fn a_port_tells_how_its_service_is() {
        let free =
            TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port").local_addr().expect("known").port();
        let health = |local_endpoints| Health { namespace: "a".into(), name: "web".into(), local_endpoints };
        let mut ports = HealthPorts::default();
        let until = async |text: Option<&str>| {
            while match (ask(free).await, text) {
                (Some(respond), Some(text)) => !respond.contains(text),
                (None, None) => false,
                _ => true,
            } {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        ports.serve([(free, health(2))].into());
        until(Some("200 OK")).await;
        ports.serve([(free, health(0))].into());
        until(Some("503 Service Unavailable")).await;
        ports.serve(BTreeMap::new());
        until(None).await;
    }
}
