//! Relates failures to a container's CPU limit, memory limit and privileges.

use super::{Clue, Settings};
use crate::phrase::{Name, Phrase, phrase};
use crate::text::has_any;
use crate::typed::{OrEmpty, Pod};
use crate::view::View;
use k8s_openapi::api::core::v1::Container;
use kubus_proto::quantity::Quantity;

/// A container is throttled if it used up its quota in half of at least this many periods, of 100 ms each.
const PERIODS_MINIMUM: u64 = 20;
/// One that is not running was throttled if a sample reached this share of its limit.
const SATURATION: f32 = 0.85;
/// Less memory, or more cores, than this is a mistake in the unit.
const MEMORY_MINIMUM_BYTES: i64 = 1 << 20;
const CORES_MAXIMUM: i64 = 99;
/// Flags that reserve memory, with the unit of a plain number.
const HEAP_FLAGS: [(&str, i64); 4] =
    [("-Xmx", 1), ("-Xms", 1), ("--max-old-space-size=", 1 << 20), ("--max_old_space_size=", 1 << 20)];
/// The words for an operation in errors, its capability, and whether containers have that by default.
const CAPABILITIES: [(&str, &str, bool); 9] = [
    ("chown|ownership", "CHOWN", true),
    ("setuid|setgid|setgroups|set groups|switching to", "SETUID", true),
    ("chmod|changing permissions", "FOWNER", true),
    ("bind|listen", "NET_BIND_SERVICE", true),
    ("ping:|raw socket", "NET_RAW", true),
    ("iptables|netlink|sioc|tunsetiff", "NET_ADMIN", false),
    ("mount:|sethostname|unshare", "SYS_ADMIN", false),
    ("rlimit|ulimit", "SYS_RESOURCE", false),
    ("mlock|lock memory", "IPC_LOCK", false),
];

fn limit<'a>(container: &'a Container, resource: &str) -> Option<&'a str> {
    Some(&container.resources.as_ref()?.limits.as_ref()?.get(resource)?.0)
}

pub fn throttling(view: &View, pod: Pod, container: &Container) -> Option<Phrase> {
    let limit = limit(container, "cpu")?;
    let name = &container.name;
    if let Some(counts) = view.throttling(pod, name).filter(|counts| counts.periods >= PERIODS_MINIMUM) {
        let percent = counts.throttled.saturating_mul(100) / counts.periods;
        return (percent >= 50).then(|| {
            phrase!("its CPU limit of {} throttles container {} {}% of the time", Name(limit), Name(name), percent)
        });
    }
    let started = pod.created().filter(|_| pod.statuses().any(|status| status.name == name && status.restarts > 0))?;
    let cores = Quantity::parse(limit).ok()?.milli_value() as f32 / 1e3;
    let is_saturated = view
        .usage(pod, name, started, view.now())
        .iter()
        .rev()
        .filter(|point| point.cpu_peak > 0.0)
        .take(3)
        .any(|point| point.cpu_peak >= cores * SATURATION);
    is_saturated
        .then(|| phrase!("its CPU limit of {} throttles container {}, which used all of it", Name(limit), Name(name)))
}

/// The settings that take up or set the memory limit of an OOM-killed container.
pub fn memory(view: &View, pod: Pod, container: &Container) -> Vec<Phrase> {
    let settings = view.optional(|| Settings::read(view, pod, container));
    let Some(bytes) = limit(container, "memory").and_then(|limit| Quantity::parse(limit).ok()).map(Quantity::value)
    else {
        return Vec::new();
    };
    let variables = settings.variables.iter().filter_map(|variable| Some((variable.to_string(), variable.value?)));
    let mut texts = variables.chain(settings.words.iter().map(|word| ("its command line".to_owned(), *word)));
    let mut lines = Vec::from_iter(texts.find_map(|(place, text)| {
        let flag = text.split_whitespace().find(|word| heap_bytes(word) >= Some(bytes))?;
        Some(phrase!("{} has {}, which does not fit into the memory limit", Name(place), Name(flag)))
    }));
    let in_memory = settings.mounts.iter().filter(|mount| {
        mount.volume.empty_dir.as_ref().is_some_and(|directory| directory.medium.or_empty() == "Memory")
    });
    lines.extend(in_memory.map(|mount| {
        phrase!(
            "the files in {} count as its memory: emptyDir {} has medium: Memory",
            Name(&mount.path),
            Name(&mount.spec.name)
        )
    }));
    let sized = settings
        .variables
        .iter()
        .filter(|variable| variable.via.as_ref().is_some_and(|via| via.starts_with("limits.")));
    lines.extend(sized.map(|variable| phrase!("possibly: it sizes itself by {}", variable)));
    let suffix = format!("limit for container {}", container.name);
    let mut defaults = pod.object.annotation("kubernetes.io/limit-ranger").unwrap_or_default().split(';');
    if defaults.any(|default| default.contains("memory") && default.ends_with(&suffix)) {
        let ranges = view
            .optional(|| view.list(("v1", "LimitRange"), pod.namespace(), crate::cache::Filter::All))
            .unwrap_or_default();
        let range = if let [range] = ranges[..] { range.reference().to_string() } else { "a LimitRange".to_owned() };
        lines.push(phrase!("it sets no memory limit itself, and got this one from {}", Name(range)));
    }
    lines
}

fn heap_bytes(word: &str) -> Option<i64> {
    let (size, plain) =
        HEAP_FLAGS.iter().find_map(|(flag, unit)| Some((word.strip_prefix(flag)?.to_lowercase(), *unit)))?;
    let units = [("k", 1 << 10), ("m", 1 << 20), ("g", 1 << 30), ("", plain)];
    units.iter().find_map(|(suffix, unit)| size.strip_suffix(suffix)?.parse::<i64>().ok()?.checked_mul(*unit))
}

/// An operation for which the container lacks the capability.
pub fn privilege(_: &View, settings: &Settings, error: &str) -> Option<Clue> {
    let context = settings.container.security_context.as_ref();
    let is_privileged = context.is_some_and(|context| context.privileged == Some(true));
    if !is_privileged && has_any(error, "sysctl|/proc/sys/") && has_any(error, "read-only|denied") {
        return Clue::in_pod(phrase!(
            "only a privileged container can write sysctls; see also securityContext.sysctls"
        ));
    }
    if !has_any(error, "not permitted|permission denied|eperm|eacces") {
        return None;
    }
    let (_, capability, is_default) = CAPABILITIES.iter().find(|(signs, ..)| has_any(error, signs))?;
    let capabilities = context.and_then(|context| context.capabilities.as_ref());
    let is_in = |list: &Option<Vec<String>>| {
        list.or_empty().iter().any(|name| name.eq_ignore_ascii_case("all") || name.ends_with(capability))
    };
    let reason = match settings.user() {
        Some(user) => phrase!("it lacks with runAsUser {}", user),
        None if is_privileged || capabilities.is_some_and(|capabilities| is_in(&capabilities.add)) => return None,
        None if !is_default => phrase!("is not in securityContext.capabilities.add"),
        None if is_in(&capabilities?.drop) => phrase!("securityContext.capabilities.drop removes"),
        None => return None,
    };
    let operation = if *capability == "NET_BIND_SERVICE" { "a port below 1024" } else { "that operation" };
    Clue::in_pod(phrase!("{} needs the capability {}, which {}", operation, capability, reason))
}

/// A runtime that has run out of heap, or a child process that the kernel has killed.
pub fn out_of_memory(_: &View, settings: &Settings, error: &str) -> Option<Clue> {
    if !has_any(error, "outofmemory|out of memory|memoryerror|cannot allocate memory") && !error.ends_with("Killed") {
        return None;
    }
    match settings.variables.iter().find(|variable| variable.text().split(' ').any(|word| heap_bytes(word).is_some())) {
        Some(variable) => Clue::in_setting(variable, phrase!("it runs out of memory, and {} sets its heap", variable)),
        None => Clue::in_pod(phrase!(
            "it runs out of memory, and its limit is {}",
            Name(limit(settings.container, "memory")?)
        )),
    }
}

/// A quantity whose unit is probably not the one that was meant.
pub fn wrong_unit(container: &Container) -> Option<Phrase> {
    let resources = container.resources.as_ref()?;
    let lists = [("limit", &resources.limits), ("request", &resources.requests)];
    lists.into_iter().find_map(|(kind, list)| {
        list.iter().flatten().find_map(|(resource, amount)| {
            let meaning = match (resource.as_str(), Quantity::parse(&amount.0).ok()?.value()) {
                ("memory" | "ephemeral-storage", 1..MEMORY_MINIMUM_BYTES) if kind == "limit" => {
                    "is less than 1Mi: a plain number means bytes, and m thousandths"
                }
                ("cpu", cores) if cores > CORES_MAXIMUM && kind == "request" => {
                    "means whole cores: thousandths end in m"
                }
                _ => return None,
            };
            Some(phrase!(
                "the {} {} {} of container {} {}",
                Name(resource),
                kind,
                Name(&amount.0),
                Name(&container.name),
                meaning
            ))
        })
    })
}
