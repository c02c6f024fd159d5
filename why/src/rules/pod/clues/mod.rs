//! Goes from a container's errors to the setting or object that explains them.
//!
//! Each submodule takes one kind of name from an error (a host, a variable, a path, a word of the command) and looks it up
//! in the pod's settings and in the cluster. A clue needs both the error and the setting. It names settings but never
//! quotes their values, which may be passwords.

mod command;
mod files;
mod mistakes;
mod network;
mod probes;
mod program;
pub mod resources;
mod values;
mod variables;

pub use mistakes::{of_working as mistakes, unserved_pages};
pub use values::REJECTED_LOGIN;

use super::settings::{Setting, Settings};
use super::{config, dependency, hints, host_names};
use crate::excerpt::Tail;
use crate::finding::{Finding, Log};
use crate::phrase::{Name, Phrase, phrase};
use crate::report::ObjectRef;
use crate::rules::network_policy;
use crate::text::{has_any, quoted};
use crate::typed::Pod;
use crate::view::View;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Container;

/// How far back the log of a ready container is read, by itself and when its requests fail.
pub const READY_LOG_RANGE: SignedDuration = SignedDuration::from_secs(60);
const REQUESTS_LOG_RANGE: SignedDuration = SignedDuration::from_mins(5);

/// How often a ready container must log an error about a file or a login. Many log one at their start, and go on.
const REPETITIONS_MINIMUM: usize = 3;
/// Errors in the program itself. What it logged before one is not why it ended.
const BUGS: &str = "syntaxerror|referenceerror|nameerror|importerror|modulenotfound|nil map|index out of range|by zero";

/// What explains an error.
pub struct Clue {
    text: Phrase,
    /// The object to edit, unless that is the pod's workload.
    source: Option<ObjectRef>,
}

impl Clue {
    fn in_pod(text: Phrase) -> Option<Self> {
        Some(Self { text, source: None })
    }

    fn in_setting(setting: &Setting, text: Phrase) -> Option<Self> {
        Some(Self { text, source: setting.source.clone() })
    }

    /// The reason stays, so that a problem keeps its identity while its log cannot be read.
    pub fn add_to(self, finding: Finding, pod: Pod) -> Finding {
        let summary = finding.phrase().with_clue(self.text);
        finding.restated(summary).next(self.source.map_or_else(|| pod.edit_command(), |source| source.command("edit")))
    }
}

type Matcher = fn(&View, &Settings, &str) -> Option<Clue>;

/// The more specific ones first.
const MATCHERS: [Matcher; 15] = [
    variables::unexpanded,
    variables::service_link,
    command::misread,
    program::bad_interpreter,
    program::hidden,
    network::unresolved,
    network::misdirected,
    network::closed_egress,
    variables::unset,
    values::malformed,
    files::explain,
    values::certificate,
    values::other_password,
    resources::privilege,
    resources::out_of_memory,
];
/// These only say where a name or value comes from, so they follow the search for a broken Service.
const TRACERS: [Matcher; 4] = [program::absent, command::bad_syntax, values::rejected, network::server_setting];

/// The errors of a run that may be why it failed, newest first.
fn decisive(mut errors: Vec<&str>, has_exited: bool) -> Vec<&str> {
    if let Some(bug) = errors.iter().position(|error| has_any(error, BUGS)) {
        errors.truncate(bug + 1);
    }
    let last_words = errors.first().copied().filter(|_| has_exited);
    errors.retain(|error| !host_names::is_telemetry(error) || Some(*error) == last_words);
    errors
}

/// Explains the failure of a container by its log and by `error`, which is the node's message if there is one.
pub fn explain(view: &View, pod: Pod, container: &Container, finding: Finding, error: &str) -> Finding {
    view.optional(|| {
        let settings = Settings::read(view, pod, container);
        let symptom = finding.summary.clone();
        let finding = match_errors(view, &settings, finding, error);
        let clue = finding.summary.replace(&symptom, "");
        mistakes::add(view, &settings, finding, &clue)
    })
}

fn match_errors(view: &View, settings: &Settings, mut finding: Finding, error: &str) -> Finding {
    let Settings { pod, container, .. } = *settings;
    let tail = finding.log.as_ref().and_then(|log| view.log(log));
    let has_exited = matches!(finding.cause_reason(), "CrashLoopBackOff" | "ContainerFailed");
    let mut errors = decisive(tail.map(Tail::reasons).unwrap_or_default(), has_exited);
    errors.push(error);
    finding.errors = errors.join("\n");
    if let Some(clue) = probes::misconfigured(view, settings, error) {
        return clue.add_to(finding, pod);
    }
    for error in &errors {
        if let Some(clue) = MATCHERS.iter().find_map(|matcher| matcher(view, settings, error)) {
            return clue.add_to(finding, pod);
        }
        if let Some(broken) = dependency::in_error(view, settings, error, &finding.summary) {
            return dependency::as_cause(broken, finding);
        }
    }
    if let Some(clue) = command::incomplete(settings) {
        return clue.add_to(finding, pod);
    }
    if let Some(broken) = dependency::with_evidence(view, settings, &errors, &finding.summary) {
        return dependency::as_cause(broken, finding);
    }
    let mut hints = hints::matching(&hints::of(pod, container), &finding.errors);
    if let Some(clue) = errors.iter().find_map(|error| TRACERS.iter().find_map(|tracer| tracer(view, settings, error)))
    {
        return clue.add_to(finding, pod).evidence(hints);
    }
    // Nothing is certain, so show the settings that the errors touch.
    hints.extend(resources::throttling(view, pod, container));
    hints.extend(probes::limits(settings, error));
    hints.extend(values::hints(settings, &finding.errors));
    finding.hints(hints).possibly(dependency::guess(view, settings))
}

/// Explains the runtime's error for a container that has not started, and so has used no Service.
pub fn cannot_run(view: &View, pod: Pod, container: &Container, mut finding: Finding, error: &str) -> Finding {
    error.clone_into(&mut finding.errors);
    let clue = view.optional(|| {
        let settings = Settings::read(view, pod, container);
        let matchers: [Matcher; 5] =
            [command::misread, program::bad_interpreter, program::hidden, files::explain, program::absent];
        matchers.iter().find_map(|matcher| matcher(view, &settings, error))
    });
    match clue {
        Some(clue) => clue.add_to(finding, pod),
        None => {
            let finding = finding.hints(hints::matching(&hints::of(pod, container), error));
            view.optional(|| mistakes::add(view, &Settings::read(view, pod, container), finding, ""))
        }
    }
}

/// Explains a container that exits with code 0 but should keep running.
pub fn completed(view: &View, pod: Pod, container: &Container, finding: Finding) -> Finding {
    let settings = view.optional(|| Settings::read(view, pod, container));
    match command::incomplete(&settings).or_else(|| command::ends_at_once(&settings)) {
        Some(clue) => clue.add_to(finding, pod),
        // A script may end with a command that succeeds after the one that failed.
        None if finding.log.as_ref().and_then(|log| view.log(log)).is_some_and(Tail::ends_with_error) => {
            explain(view, pod, container, finding, "")
        }
        None => view.optional(|| mistakes::add(view, &settings, finding, "")),
    }
}

/// The setting that has a port on which a pod listens.
pub fn port_origin(view: &View, pod: Pod) -> Option<Phrase> {
    let open = view.sockets(pod)?.of("TCP")?;
    let origin = |container| network::listener_setting(&Settings::read(view, pod, container), &open);
    view.optional(|| pod.spec.containers.iter().find_map(origin))
}

pub fn recent_log(view: &View, pod: Pod, container: &Container, range: SignedDuration) -> Log {
    Log { is_of_ready: true, ..Log::from_container(pod, &container.name, Some(view.now() - range)) }
}

fn erring_container<'a>(view: &View, pod: Pod<'a>) -> Option<&'a Container> {
    pod.spec.containers.iter().find(|container| {
        view.log(&recent_log(view, pod, container, REQUESTS_LOG_RANGE)).is_some_and(Tail::keeps_failing)
    })
}

pub fn logs_errors(view: &View, pod: Pod) -> bool {
    erring_container(view, pod).is_some()
}

/// Explains why a ready pod fails its requests.
pub fn failing_requests(view: &View, pod: Pod, mut finding: Finding) -> Finding {
    let Some(container) = erring_container(view, pod).or(pod.spec.containers.first()) else { return finding };
    finding.log = Some(recent_log(view, pod, container, REQUESTS_LOG_RANGE));
    let next = format!("{} -c {}", pod.reference().command("logs"), quoted(&container.name));
    let mut finding = explain(view, pod, container, finding.next(next), "");
    if finding.suspects.is_empty() {
        finding.suspects = std::iter::once(pod.workload()).chain(config::references(pod)).collect();
    }
    finding
}

/// A ready pod that keeps logging that it cannot connect, write or log in, where the cluster's objects confirm that.
pub fn failing_connections(view: &View, pod: Pod) -> Option<Finding> {
    // That would read the log of every workload.
    if view.cache.is_routine {
        return None;
    }
    let check = |container: &Container| {
        let log = recent_log(view, pod, container, READY_LOG_RANGE);
        if let Some(finding) = endless_wait(view, pod, container, &log) {
            return Some(finding);
        }
        let tail = view.log(&log).filter(|tail| tail.keeps_failing())?;
        let errors = decisive(tail.reasons(), false);
        let settings = Settings::read(view, pod, container);
        let failing = |reason: &str, what: &'static str| {
            let mut finding =
                Finding::unhealthy(reason, phrase!("is ready, but container {} keeps {}", Name(&container.name), what));
            finding.log = Some(log.clone());
            finding.errors = errors.join("\n");
            finding
        };
        let mut finding = errors.iter().find_map(|error| {
            let first_clue = |matchers: &[Matcher]| matchers.iter().find_map(|matcher| matcher(view, &settings, error));
            if !host_names::is_network_error(error) {
                // Any client can make a web server log a missing file.
                let matchers: &[Matcher] = match has_any(error, "read-only file|permission denied|no space left") {
                    true => &[files::explain],
                    false => &[values::malformed, values::other_password, values::certificate],
                };
                let clue = first_clue(matchers).filter(|_| tail.repetitions(error) >= REPETITIONS_MINIMUM)?;
                return Some(clue.add_to(failing("ErrorsRepeat", "logging an error"), pod));
            }
            let finding = failing("ConnectionsFail", "failing to connect");
            if let Some(clue) = first_clue(&[
                variables::unexpanded,
                network::unresolved,
                network::misdirected,
                network::closed_egress,
                values::malformed,
            ]) {
                return Some(clue.add_to(finding, pod));
            }
            let without_dns = || {
                network_policy::without_dns(view, pod, &finding.summary)
                    .filter(|_| has_any(error, host_names::UNRESOLVED))
            };
            let broken = dependency::in_error(view, &settings, error, &finding.summary).or_else(without_dns)?;
            Some(dependency::as_cause(broken, finding))
        })?;
        if finding.suspects.is_empty() {
            finding.suspects = std::iter::once(pod.workload()).chain(config::references(pod)).collect();
        }
        Some(finding)
    };
    view.optional(|| pod.spec.containers.iter().find_map(check))
}

/// A container without a readiness probe is ready while it still waits for a broken Service.
fn endless_wait(view: &View, pod: Pod, container: &Container, log: &Log) -> Option<Finding> {
    let tail = view.log(log).filter(|_| container.readiness_probe.is_none())?;
    let [line] = tail.reasons()[..] else { return None };
    if !has_any(line, "waiting for|retrying") || tail.repetitions(line) < REPETITIONS_MINIMUM || !tail.ends_with(line) {
        return None;
    }
    let settings = Settings::read(view, pod, container);
    let summary = phrase!("is ready, but container {} keeps waiting", Name(&container.name));
    let mut finding = Finding::unhealthy("ConnectionsFail", summary);
    finding.log = Some(log.clone());
    // Only a Service on which the script runs a client counts: a worker also logs "waiting for jobs".
    Some(dependency::as_cause(dependency::called(view, &settings, &finding.summary)?, finding))
}

/// A running pod that a NetworkPolicy keeps from a Service that it names. Dropped packets cause no error for minutes.
pub fn blocked_connections(view: &View, pod: Pod) -> Option<Finding> {
    let mut containers = pod.spec.containers.iter().filter(|_| !view.cache.is_routine);
    view.optional(|| {
        containers.find_map(|container| dependency::blocked(view, &Settings::read(view, pod, container), "is running"))
    })
}

/// The log of a ready pod that ends with repeated errors which nothing in the cluster explains.
pub fn unexplained_errors(view: &View, pod: Pod) -> Vec<String> {
    let containers = pod.spec.containers.iter().filter(|_| !view.cache.is_routine);
    let mut tails = containers.filter_map(|container| view.log(&recent_log(view, pod, container, READY_LOG_RANGE)));
    tails.find(|tail| tail.keeps_failing()).map(Tail::excerpt).unwrap_or_default()
}
