//! Probe and lifecycle hook handlers: HTTP, TCP, gRPC, exec and sleep.

use super::context::Context;
use super::expansion::expand;
use super::hook::Hook;
use super::probe::{Kind, Outcome};
use super::simulation;
use super::state::{containers, spec};
use crate::runtime::{Connection, SandboxInfo};
use exec::ExecError;
use k8s_openapi::api::core::v1::{Container, LifecycleHandler, Pod, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

mod exec;
mod grpc;
mod http;
mod url;

/// Seconds a probe may take where it does not say.
const DEFAULT_TIMEOUT_S: u64 = 1;
/// The most probe output that is reported, in bytes.
const OUTPUT_LIMIT: usize = 10 * 1024;
/// Longest time a hook may take, in seconds.
const HOOK_LIMIT_S: u64 = 86_400;
/// Port of a hook that names none.
const DEFAULT_PORT: u16 = 80;

/// The running container that a handler acts on.
pub(super) struct Target<'a> {
    /// What the pod's node has.
    pub context: &'a Context,
    /// Its pod.
    pub pod: &'a Pod,
    /// Which of the pod's containers.
    pub index: usize,
    /// Container id.
    pub id: &'a str,
    /// The pod's network.
    pub network: &'a SandboxInfo,
}

impl Target<'_> {
    fn container(&self) -> Result<&Container, String> {
        containers(self.pod).nth(self.index).map(|(c, _)| c).ok_or_else(|| "the container is gone".to_owned())
    }

    /// The pod's address, the node's for a pod on the host's network.
    fn address(&self) -> Result<IpAddr, String> {
        let on_host = spec(self.pod).host_network == Some(true) || self.network.ip.is_empty();
        let text = if on_host { &self.context.node.host_ip } else { &self.network.ip };
        text.parse().map_err(|_| format!("the pod has no address yet: {text:?}"))
    }

    /// A port by its number or by the name the container gives it.
    fn port(&self, port: &IntOrString) -> Result<u16, String> {
        let number = match port {
            IntOrString::Int(number) => Some(*number),
            IntOrString::String(name) => {
                let ports = self.container()?.ports.iter().flatten();
                let named = ports.filter(|p| p.name.as_ref() == Some(name)).map(|p| p.container_port).next();
                named.or_else(|| name.parse().ok())
            }
        };
        let text = match port {
            IntOrString::Int(number) => number.to_string(),
            IntOrString::String(name) => name.clone(),
        };
        let number = number.ok_or_else(|| format!("couldn't find port: {text}"))?;
        u16::try_from(number).ok().filter(|n| *n > 0).ok_or_else(|| format!("invalid port number: {text}"))
    }

    /// Connects to a port of the pod or, as the node sees it, of another host.
    async fn connect(&self, host: &str, port: u16) -> io::Result<Box<dyn Connection>> {
        let runtime = &self.context.runtime;
        if let Some(address) = self.address().ok().filter(|address| host.parse() == Ok(*address)) {
            return runtime.reach(self.network, SocketAddr::new(address, port)).await;
        }
        let mut first_error = None;
        for address in tokio::net::lookup_host((host, port)).await? {
            match runtime.connect_from_node(address).await {
                Ok(connection) => return Ok(connection),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or_else(|| io::Error::other("no such host")))
    }

    /// Host of a request: the one that is given or the pod.
    fn host(&self, given: Option<&String>) -> Result<String, String> {
        match given.filter(|host| !host.is_empty()) {
            Some(host) => Ok(host.clone()),
            None => Ok(self.address()?.to_string()),
        }
    }

    /// Runs a process in the container and returns its truncated output and exit code.
    async fn run(&self, command: &[String], limit: Duration) -> Result<(String, Option<i32>), ExecError> {
        let simulated = self.context.is_simulated.then(|| simulation::task_command(command, &[]));
        exec::run(self.context.runtime.as_ref(), self.id, simulated.as_deref().unwrap_or(command), limit).await
    }
}

/// An I/O error as Go's network library, and with it every guide to Kubernetes, words it.
fn dial_text(address: &str, error: &io::Error) -> String {
    let reason = match error.kind() {
        io::ErrorKind::ConnectionRefused => "connect: connection refused".to_owned(),
        io::ErrorKind::HostUnreachable => "connect: no route to host".to_owned(),
        io::ErrorKind::NetworkUnreachable => "connect: network is unreachable".to_owned(),
        io::ErrorKind::TimedOut => "i/o timeout".to_owned(),
        _ => error.to_string(),
    };
    format!("dial tcp {address}: {reason}")
}

/// `host:port`, with brackets where the host is an IPv6 address.
fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Makes one probe.
pub(super) async fn probe(target: Target<'_>, kind: Kind) -> Outcome {
    let probe = match target.container() {
        Ok(container) => kind.of(container).cloned().unwrap_or_default(),
        Err(error) => return Outcome::Error(error),
    };
    let seconds = probe.timeout_seconds.and_then(|s| u64::try_from(s).ok()).filter(|s| *s > 0);
    let limit = Duration::from_secs(seconds.unwrap_or(DEFAULT_TIMEOUT_S));
    let is_paused = || target.context.runtime.is_pod_paused(super::state::uid(target.pod));
    match try_probe(&target, &probe, limit).await {
        // A backup must neither restart a container nor take it out of its Services.
        Ok(Outcome::Failure(_)) if is_paused() => Outcome::Error("the pod is paused for a backup".to_owned()),
        outcome => outcome.unwrap_or_else(Outcome::Error),
    }
}

/// Expands `$(NAME)` in a probe's command. As in the kubelet, only literal values count: one from `valueFrom` is empty.
fn probe_command(container: &Container, command: &[String]) -> Vec<String> {
    let lookup = |name: &str| {
        let variable = container.env.iter().flatten().rfind(|variable| variable.name == name)?;
        Some(variable.value.clone().unwrap_or_default())
    };
    command.iter().map(|word| expand(word, lookup)).collect()
}

async fn try_probe(target: &Target<'_>, probe: &Probe, limit: Duration) -> Result<Outcome, String> {
    if let Some(action) = &probe.exec {
        let command = probe_command(target.container()?, action.command.as_deref().unwrap_or_default());
        return Ok(match target.run(&command, limit).await {
            Ok((_, Some(0) | None)) => Outcome::Success,
            Ok((output, Some(_))) => Outcome::Failure(output),
            Err(ExecError::TimedOut) => Outcome::Failure(format!(
                "command timed out: {:?} timed out after {}s",
                command.join(" "),
                limit.as_secs()
            )),
            Err(ExecError::Runtime(error)) => return Err(error),
        });
    }
    // The simulator serves neither TLS nor gRPC, and a probe's `host` would be a real one.
    if target.context.is_simulated {
        let http_port = probe.http_get.as_ref().map(|action| &action.port);
        if let Some(port) = http_port.or(probe.tcp_socket.as_ref().map(|action| &action.port)) {
            target.port(port)?;
        }
        return Ok(Outcome::Success);
    }
    if let Some(action) = &probe.http_get {
        return http::probe(target, action, limit).await;
    }
    if let Some(action) = &probe.tcp_socket {
        let (host, port) = (target.host(action.host.as_ref())?, target.port(&action.port)?);
        let connected = tokio::time::timeout(limit, target.connect(&host, port)).await;
        return Ok(match connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(_) => Outcome::Success,
            Err(error) => Outcome::Failure(dial_text(&authority(&host, port), &error)),
        });
    }
    if let Some(action) = &probe.grpc {
        let port = u16::try_from(action.port).map_err(|_| format!("invalid port number: {}", action.port))?;
        let service = action.service.as_deref().unwrap_or_default();
        return Ok(grpc::check(target, port, service, limit).await);
    }
    Err("missing probe handler".to_owned())
}

/// Runs a hook.
pub(super) async fn hook(target: Target<'_>, hook: Hook) -> Result<(), String> {
    let Some(handler) = hook.of(target.container()?).cloned() else { return Ok(()) };
    let result = try_hook(&target, &handler).await;
    if let Err(error) = &result {
        tracing::warn!(container = target.id, ?hook, %error, "a hook failed");
    }
    result
}

async fn try_hook(target: &Target<'_>, handler: &LifecycleHandler) -> Result<(), String> {
    let limit = Duration::from_secs(HOOK_LIMIT_S);
    if let Some(action) = &handler.exec {
        let command = action.command.clone().unwrap_or_default();
        return match target.run(&command, limit).await {
            Ok((_, Some(0) | None)) => Ok(()),
            Ok((output, Some(code))) => Err(format!("command {command:?} exited with {code}: {output}")),
            Err(ExecError::TimedOut) => Err("the command timed out".to_owned()),
            Err(ExecError::Runtime(error)) => Err(error),
        };
    }
    if let Some(action) = &handler.http_get {
        if target.context.is_simulated {
            return Ok(());
        }
        return http::hook(target, action, limit).await;
    }
    if let Some(action) = &handler.sleep {
        let seconds = u64::try_from(action.seconds).unwrap_or(0);
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        return Ok(());
    }
    Err("invalid handler".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn probe_commands_expand_literal_variables() {
        let env = json!([{"name": "A", "value": "a"}, {"name": "B", "value": "$(A)"}, {"name": "N", "valueFrom": {}}]);
        let container = serde_json::from_value(json!({"name": "c", "env": env})).expect("a container");
        assert_eq!(probe_command(&container, &["$(A) $(B) [$(N)] $(X) $$(A)".to_owned()]), ["a $(A) [] $(X) $(A)"]);
    }
}
