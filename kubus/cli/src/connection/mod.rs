//! Chooses the cluster, the user and the transport of a command, from its flags, `KUBECONFIG` and the home directory.
//!
//! `files` merges kubeconfigs, `entries` applies flags to the context's cluster and user, and `select` decides. The
//! home's own cluster is reached over NATS whenever that gives the same identity; everything else goes over HTTPS.

mod entries;
mod files;
mod flags;
mod local;
mod select;
#[cfg(test)]
mod tests;

pub(crate) use entries::{Cluster, Endpoint, Exec, User};
pub(crate) use files::KubeconfigFiles;
pub(crate) use flags::{ConnectionFlags, definitions};
pub(crate) use select::{Environment, Selector, Transport};

use crate::console::Console;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use crate::grammar::{GlobalArgs, Grammar, Operation};
use crate::https::HttpsServer;
use crate::known_kinds::KnownKinds;
use crate::server::{BusServer, Caller, Duplex, Server, Watched};
use futures::future::BoxFuture;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use kubus_proto::request::Method;
use kubus_proto::stream::StreamTicket;
use kubus_proto::{ApiRequest, ApiResponse, VERSION, codec};
use serde_json::Value;
use std::path::Path;
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::sync::OnceCell;

/// An import starts all workloads at once, which slows a small host. To give up then would prolong their downtime.
const IMPORT_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The connection that the flags selected, for the few commands that need more than [`Server`].
pub struct Connection {
    /// The kubeconfig's entry for the cluster; `None` if only NATS credentials name it.
    pub(crate) cluster: Option<Cluster>,
    pub(crate) client: Client,
}

/// The client of one transport.
#[allow(clippy::large_enum_variant)]
pub(crate) enum Client {
    Nats { caller: Caller, server: BusServer },
    Https(HttpsServer),
}

impl Connection {
    fn server(&self) -> &dyn Server {
        match &self.client {
            Client::Nats { server, .. } => server,
            Client::Https(server) => server,
        }
    }
}

/// The client of the context's transport, if it has a real one.
pub(crate) fn client(context: &Context) -> Result<Option<&Client>> {
    Ok(context.server.connection()?.map(|connection| &connection.client))
}

/// The server that the flags selected. A failed selection is reported by the first request, so that commands that send
/// none still work.
struct SelectedServer {
    connection: Result<Connection, String>,
    console: Arc<Console>,
    /// Printed before the first request.
    notice: Option<String>,
    noticed: Once,
    /// Set once the server's version is known to match; `None` without `--match-server-version`.
    version_check: Option<OnceCell<()>>,
}

impl SelectedServer {
    fn get(&self) -> Result<&Connection> {
        if let Some(notice) = &self.notice {
            self.noticed.call_once(|| self.console.error_line(notice));
        }
        self.connection.as_ref().map_err(|text| CliError::Connection(text.clone()))
    }

    async fn checked(&self) -> Result<&dyn Server> {
        let server = self.get()?.server();
        if let Some(check) = &self.version_check {
            check.get_or_try_init(|| match_version(server)).await?;
        }
        Ok(server)
    }
}

async fn match_version(server: &dyn Server) -> Result<()> {
    let response = server.request(ApiRequest::new(Method::Get, "/version")).await?;
    let version: Value = codec::decode(&response.body).unwrap_or_default();
    if response.code >= 400 {
        return Err(kubus_proto::ApiError::from_status(&version).into());
    }
    if version["gitVersion"] != VERSION {
        fail!("server version ({}) differs from client version ({VERSION:?})", version["gitVersion"]);
    }
    Ok(())
}

impl Server for SelectedServer {
    fn request(&self, request: ApiRequest) -> BoxFuture<'_, Result<ApiResponse>> {
        Box::pin(async move { self.checked().await?.request(request).await })
    }

    fn watch(&self, path: String, query: String) -> BoxFuture<'_, Result<Watched>> {
        Box::pin(async move { self.checked().await?.watch(path, query).await })
    }

    fn stream(&self, ticket: StreamTicket) -> BoxFuture<'_, Result<Duplex>> {
        Box::pin(async move { self.checked().await?.stream(ticket).await })
    }

    fn connection(&self) -> Result<Option<&Connection>> {
        self.get().map(Some)
    }
}

/// The server and user of a context in one file, whatever the command's flags and variables are.
pub(crate) fn endpoint_in(kubeconfig: &Path, context: Option<String>) -> Result<Endpoint> {
    let mut flags = ConnectionFlags::default();
    flags.kubectl.kubeconfig = Some(kubeconfig.display().to_string());
    let selected = GlobalArgs { context, ..GlobalArgs::default() };
    match Selector::new(&selected, &flags, &Environment::default()).select()?.transport {
        Transport::Https(endpoint) => Ok(endpoint),
        Transport::Nats(_) => Err(CliError::message(format!("{} names no API server", kubeconfig.display()))),
    }
}

/// A context for a second cluster. No credential of the command's flags or variables is sent to it.
pub(crate) fn other_cluster(
    kubeconfig: &Path,
    name: Option<String>,
    global: &GlobalArgs,
    context: &Context,
) -> Result<Context> {
    let endpoint = endpoint_in(kubeconfig, name)?;
    let server = HttpsServer::new(endpoint, global.request_timeout.filter(|timeout| !timeout.is_zero()));
    Ok(Context { server: Arc::new(server), kinds: Arc::default(), ..context.clone() })
}

/// The context of a command. Nothing is connected until its first request.
pub(crate) fn context(
    cli: &Grammar,
    flags: &ConnectionFlags,
    environment: &Environment,
    console: Arc<Console>,
) -> Context {
    let global = &cli.global;
    let timeout = global.request_timeout.filter(|timeout| !timeout.is_zero());
    let timeout = timeout.or(matches!(cli.command, Operation::Import(_)).then_some(IMPORT_REQUEST_TIMEOUT));
    // `config` reads the files itself, and a pipe can be read only once.
    let selection = if cli.command.manages_host() || matches!(cli.command, Operation::Config(_)) {
        Err(CliError::message("this command does not select a cluster"))
    } else {
        Selector::new(global, flags, environment).for_command(&cli.command).select()
    };
    let selected = selection.as_ref().ok();
    let kinds = selected.and_then(|selected| selected.cache.clone()).map(KnownKinds::cached_in).unwrap_or_default();
    let configured_namespace = selected.and_then(|selected| selected.namespace.clone());
    let notice = selected.and_then(|selected| selected.notice.clone());
    let connection = selection.map_err(|error| error.to_string()).map(|selection| Connection {
        cluster: selection.cluster,
        client: match selection.transport {
            Transport::Nats(caller) => {
                let source = caller.clone();
                Client::Nats { caller, server: BusServer::new(move || Ok(source.clone()), timeout) }
            }
            Transport::Https(endpoint) => Client::Https(HttpsServer::new(endpoint, timeout)),
        },
    });
    let version_check = flags.kubectl.match_server_version.unwrap_or(false).then(OnceCell::new);
    let server = SelectedServer { connection, console: console.clone(), notice, noticed: Once::new(), version_check };
    Context {
        server: Arc::new(server),
        console,
        kinds: Arc::new(kinds),
        verbosity: 0,
        explicit_namespace: None,
        configured_namespace,
        clock: Timestamp::now,
        zone: TimeZone::system(),
    }
}
