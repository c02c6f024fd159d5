//! log, exec, attach, portforward and proxy. The API server authorizes and admits the request, notifies the node and
//! returns a ticket. The stream itself bypasses the API server.

mod log;
mod options;
mod proxy;

use super::Api;
use super::call::{Call, decode};
use super::options::{Freshness, Query};
use super::response::{self, Accept};
use crate::admission::{self, dynamic};
use crate::authorize::{self, Attributes};
use futures::future::BoxFuture;
use kubus_proto::stream::{OpenStream, Operation, STREAM_ACCEPT, StreamTicket};
use kubus_proto::{ApiError, ApiResponse, Reason, Verb, rng};
use kubus_storage::state::{Object, State};
use serde_json::Value;

/// The subresources that require the `create` permission for every HTTP method.
const UPGRADES: [&str; 3] = ["exec", "attach", "portforward"];

/// Delivers stream requests to nodes.
pub trait OpenStreams: Send + Sync + 'static {
    /// Notifies the node. There is no acknowledgement; the client notices if the node does not respond.
    fn open(&self, stream: OpenStream) -> BoxFuture<'_, Result<(), ApiError>>;
}

/// A stream request for a pod's node.
struct Request {
    /// Namespace, name and uid of the pod.
    namespace: String,
    name: String,
    uid: String,
    /// Empty if the pod is not scheduled.
    node: String,
    /// `None` if the request only checks authorization, or if the node's response needs no stream.
    operation: Option<Operation>,
}

impl Api {
    /// Opens a stream to a pod and responds with its ticket.
    pub(super) async fn connect(&self, call: &Call) -> Result<ApiResponse, ApiError> {
        let state = self.state(Freshness::Newest).await?;
        call.authorize(&state)?;
        if call.verb == Verb::Get && UPGRADES.contains(&call.path.subresource.as_str()) {
            // A WebSocket always starts with GET, but read permission must not allow running commands.
            let create = Attributes { verb: Verb::Create.as_str(), ..call.attributes() };
            call.access.with_context(&state, |context| authorize::authorize(&call.caller, &create, context))?;
        }
        let warnings = self.review_stream(call).await?;
        if call.accept != Accept::Stream {
            return Err(match call.path.subresource.as_str() {
                "log" => {
                    let message = format!("only the following media types are accepted: {STREAM_ACCEPT}");
                    ApiError::new(Reason::NotAcceptable, message)
                }
                _ => bad("Upgrade request required".to_owned()),
            });
        }
        let request = match (call.row().plural, call.path.subresource.as_str()) {
            ("nodes", _) => Request {
                operation: port_forward(&call.query)?,
                uid: String::new(),
                ..proxy::node(&state, &call.path)?
            },
            ("services", _) => proxy::service(&state, &call.path, rng::random())?,
            (_, "proxy") => proxy::pod(&state, &call.path)?,
            _ => pod_request(&state, call)?,
        };
        if request.node.is_empty() {
            return Err(bad(format!("pod {} does not have a host assigned", request.name)));
        }
        // A retried request opens the same session, not a second one; its id is random and known to its sender only.
        let session = request.operation.as_ref().map(|_| call.id.simple().to_string()).unwrap_or_default();
        let ticket = StreamTicket { node: request.node, identity: call.caller.identity.clone(), session };
        if let Some(operation) = request.operation {
            let Request { namespace, name, uid, .. } = request;
            let stream = OpenStream { ticket: ticket.clone(), namespace, pod: name, uid, operation };
            self.streams.open(stream).await?;
        }
        Ok(ApiResponse { warnings, ..response::value(200, &ticket)? })
    }

    /// Runs admission for a CONNECT. Returns the warnings.
    async fn review_stream(&self, call: &Call) -> Result<Vec<String>, ApiError> {
        let part = call.path.subresource.as_str();
        let kind = call.row().subresource(part).map_or("", |subresource| subresource.kind);
        let Some(options) = options::for_admission(part, kind, &call.query) else { return Ok(Vec::new()) };
        self.with_webhooks(|state| {
            admission::review_subresource(
                &call.admission(dynamic::Operation::Connect, &Value::Null, false, state),
                &options,
            )
        })
        .await
    }
}

/// The request for a subresource of a pod other than `proxy`.
fn pod_request(state: &State, call: &Call) -> Result<Request, ApiError> {
    let object = state.get(&call.key()).ok_or_else(|| call.not_found())?;
    let pod: Value = decode(&object.bytes)?;
    let operation = match call.path.subresource.as_str() {
        "log" => Some(log::logs(&pod, &call.query)?),
        "exec" => Some(exec(&pod, &call.query)?),
        "portforward" => port_forward(&call.query)?,
        _ => Some(attach(&pod, &call.query)?),
    };
    Ok(Request::of(object, call.path.namespace.clone(), call.path.name.clone(), operation))
}

impl Request {
    fn of(object: &Object, namespace: String, name: String, operation: Option<Operation>) -> Self {
        Self { namespace, name, uid: object.uid.clone(), node: object.scope.clone(), operation }
    }
}

fn bad(message: String) -> ApiError {
    ApiError::new(Reason::BadRequest, message)
}

fn names<'a>(pod: &'a Value, list: &str) -> Vec<&'a str> {
    pod["spec"][list].as_array().into_iter().flatten().filter_map(|c| c["name"].as_str()).collect()
}

/// The requested container, or the pod's only one.
fn container(pod: &Value, requested: &str) -> Result<String, ApiError> {
    let pod_name = pod["metadata"]["name"].as_str().unwrap_or_default();
    let (main, init) = (names(pod, "containers"), names(pod, "initContainers"));
    let ephemeral = names(pod, "ephemeralContainers");
    if !requested.is_empty() {
        let known = main.iter().chain(&init).chain(&ephemeral).any(|name| *name == requested);
        return if known {
            Ok(requested.to_owned())
        } else {
            Err(bad(format!("container {requested} is not valid for pod {pod_name}")))
        };
    }
    match main.as_slice() {
        [only] => Ok((*only).to_owned()),
        many => {
            let mut message =
                format!("a container name must be specified for pod {pod_name}, choose one of: [{}]", many.join(" "));
            for (what, names) in [("init", init), ("ephemeral", ephemeral)] {
                if !names.is_empty() {
                    message.push_str(&format!(" or one of the {what} containers: [{}]", names.join(" ")));
                }
            }
            Err(bad(message))
        }
    }
}

fn exec(pod: &Value, query: &Query) -> Result<Operation, ApiError> {
    let command: Vec<String> = query.all("command").map(str::to_owned).collect();
    if command.is_empty() {
        return Err(bad("you must specify at least one command for the container".to_owned()));
    }
    let container = container(pod, query.text("container"))?;
    let Stdio { stdin, stdout, stderr, tty } = stdio(query)?;
    Ok(Operation::Exec { container, command, stdin, stdout, stderr, tty })
}

fn attach(pod: &Value, query: &Query) -> Result<Operation, ApiError> {
    let container = container(pod, query.text("container"))?;
    let Stdio { stdin, stdout, stderr, tty } = stdio(query)?;
    Ok(Operation::Attach { container, stdin, stdout, stderr, tty })
}

/// The operation for a single port. A client that names none or several requests each port when it needs it.
fn port_forward(query: &Query) -> Result<Option<Operation>, ApiError> {
    let ports = query.all("ports").flat_map(|ports| ports.split(',')).map(port).collect::<Result<Vec<_>, _>>()?;
    Ok(match ports.as_slice() {
        [port] => Some(Operation::PortForward { port: *port }),
        _ => None,
    })
}

/// Parses a port number.
fn port(text: &str) -> Result<u16, ApiError> {
    let number = text.parse().ok().filter(|port: &u16| *port > 0);
    number.ok_or_else(|| bad(format!("{text:?} is not a valid port number: must be between 1 and 65535, inclusive")))
}

struct Stdio {
    stdin: bool,
    stdout: bool,
    stderr: bool,
    tty: bool,
}

/// The standard streams that the client requests. A TTY has no separate stderr.
fn stdio(query: &Query) -> Result<Stdio, ApiError> {
    let tty = query.flag("tty");
    let (stdin, stdout, stderr) = (query.flag("stdin"), query.flag("stdout"), query.flag("stderr") && !tty);
    if !stdin && !stdout && !stderr {
        return Err(bad("you must specify at least one of stdin, stdout, stderr".to_owned()));
    }
    Ok(Stdio { stdin, stdout, stderr, tty })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn ports_are_forwarded_one_at_a_time() {
        for (query, expected) in [
            ("", Ok(None)),
            ("ports=80", Ok(Some(80))),
            ("ports=80&ports=81", Ok(None)),
            ("ports=80,81", Ok(None)),
            ("ports=0", Err("\"0\" is not a valid port number: must be between 1 and 65535, inclusive")),
            ("ports=x", Err("\"x\" is not a valid port number: must be between 1 and 65535, inclusive")),
        ] {
            let got = port_forward(&Query::parse(query)).map(|operation| match operation {
                Some(Operation::PortForward { port }) => Some(port),
                _ => None,
            });
            assert_eq!(got.as_ref().map_err(|e| e.message.as_str()), expected.as_ref().map_err(|e| *e), "{query}");
        }
    }

    #[test]
    fn containers_are_found_or_asked_for() {
        let one = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "a"}]}});
        let two = json!({"metadata": {"name": "p"},
            "spec": {"containers": [{"name": "a"}, {"name": "b"}], "initContainers": [{"name": "i"}]}});
        for (pod, requested, expected) in [
            (&one, "", Ok("a")),
            (&two, "b", Ok("b")),
            (&two, "i", Ok("i")),
            (&one, "x", Err("container x is not valid for pod p")),
            (
                &two,
                "",
                Err(
                    "a container name must be specified for pod p, choose one of: [a b] or one of the init containers: [i]",
                ),
            ),
        ] {
            let result = container(pod, requested);
            assert_eq!(result.as_deref().map_err(|e| e.message.as_str()), expected, "{requested}");
        }
    }
}
