//! The Pod Security checks, in the order in which violations are reported. They apply to pods and pod templates, and
//! their messages match Kubernetes.

use super::super::items;
use super::Level;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fmt::Display;

/// Capabilities that baseline lets containers add.
const BASELINE_CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];
/// The safe sysctls.
const SAFE_SYSCTLS: [&str; 12] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.ping_group_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_wmem",
];
/// Allowed SELinux types. The empty type lets the runtime choose.
const SE_LINUX_TYPES: [&str; 5] = ["", "container_t", "container_init_t", "container_kvm_t", "container_engine_t"];
/// Prefix of the legacy per-container AppArmor annotations.
const APP_ARMOR_ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";
/// Volume types that the restricted level allows.
const RESTRICTED_VOLUMES: [&str; 9] = [
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

/// Returns the violation message if a pod fails the check.
type Check = fn(&Value) -> Option<String>;

/// When a baseline check applies.
enum Applies {
    /// In both levels.
    Always,
    /// Only in baseline, because restricted has its own check that is at least as strict.
    InBaseline,
    /// In both levels, from this minor version of Kubernetes on.
    Since(u32),
}

/// Sorted by Kubernetes' check IDs.
static BASELINE: &[(Check, Applies)] = &[
    (app_armor, Applies::Always),
    (added_capabilities, Applies::InBaseline),
    (host_namespaces, Applies::Always),
    (host_paths, Applies::InBaseline),
    (host_ports, Applies::Always),
    (handler_hosts, Applies::Since(34)),
    (privileged, Applies::Always),
    (unmasked_proc, Applies::InBaseline),
    (se_linux, Applies::Always),
    (seccomp_off, Applies::InBaseline),
    (sysctls, Applies::Always),
    (host_process, Applies::Always),
];
/// The additional checks of the restricted level.
static RESTRICTED: &[Check] = &[escalation, capabilities, unmasked_proc, volumes, non_root, user_zero, seccomp];

/// Returns a pod's violations of `level`, as of Kubernetes `v1.<minor>`.
pub(super) fn violations(level: Level, minor: u32, pod: &Value) -> Vec<String> {
    if level == Level::Privileged {
        return Vec::new();
    }
    let applies = |when: &Applies| match when {
        Applies::Always => true,
        Applies::InBaseline => level == Level::Baseline,
        Applies::Since(first) => minor >= *first,
    };
    let baseline = BASELINE.iter().filter(|(_, when)| applies(when)).map(|(check, _)| check);
    let restricted = RESTRICTED.iter().filter(|_| level == Level::Restricted);
    baseline.chain(restricted).filter_map(|check| check(pod)).collect()
}

/// All containers of a pod, including init and ephemeral ones.
pub(super) fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    ["initContainers", "containers", "ephemeralContainers"].into_iter().flat_map(move |list| items(&pod["spec"], list))
}

/// The security contexts of a pod and of its containers.
fn contexts(pod: &Value) -> impl Iterator<Item = &Value> {
    std::iter::once(&pod["spec"]["securityContext"])
        .chain(containers(pod).map(|container| &container["securityContext"]))
}

fn plural_suffix(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

fn quoted<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| format!("\"{item}\"")).collect();
    items.join(", ")
}

/// `container "a"`, `containers "a", "b"`.
fn noun_list(noun: &str, names: &[&str]) -> String {
    format!("{noun}{} {}", plural_suffix(names.len()), quoted(names))
}

/// `container "a" uses …`, `containers "a", "b" use …`.
fn uses(noun: &str, names: &[&str], what: &str) -> String {
    let verb = if names.len() == 1 { "uses" } else { "use" };
    format!("{} {verb} {what}", noun_list(noun, names))
}

/// Names of the violating containers or volumes.
fn names<'a>(all: impl Iterator<Item = &'a Value>, violating: impl Fn(&Value) -> bool) -> Vec<&'a str> {
    all.filter(|one| violating(one)).map(|one| one["name"].as_str().unwrap_or_default()).collect()
}

/// The violating containers, formatted for a message.
fn named(pod: &Value, violating: impl Fn(&Value) -> bool) -> Option<String> {
    let names = names(containers(pod), violating);
    (!names.is_empty()).then(|| noun_list("container", &names))
}

/// The pod and containers with a violating security context, formatted for a message.
fn setters(pod: &Value, violating: impl Fn(&Value) -> bool) -> Option<String> {
    let whole = violating(&pod["spec"]["securityContext"]).then(|| "pod".to_owned());
    let containers = named(pod, |container| violating(&container["securityContext"]));
    let all: Vec<String> = whole.into_iter().chain(containers).collect();
    (!all.is_empty()).then(|| all.join(" and "))
}

/// The containers that lack a required setting, unless the pod sets it.
fn containers_without(pod: &Value, says: impl Fn(&Value) -> bool) -> Option<String> {
    if says(&pod["spec"]["securityContext"]) {
        return None;
    }
    named(pod, |container| !says(&container["securityContext"]))
}

/// The type of an AppArmor or seccomp profile, if it is not a confining one.
fn unconfined<'a>(context: &'a Value, profile: &str) -> Option<&'a str> {
    context[profile]["type"].as_str().filter(|kind| !matches!(*kind, "RuntimeDefault" | "Localhost"))
}

fn app_armor(pod: &Value) -> Option<String> {
    const PROFILE: &str = "appArmorProfile";
    let kinds: BTreeSet<&str> = contexts(pod).filter_map(|context| unconfined(context, PROFILE)).collect();
    let annotations = pod["metadata"]["annotations"].as_object().into_iter().flatten();
    let annotations = annotations.filter_map(|(key, profile)| {
        let profile = profile.as_str().unwrap_or_default();
        let confines = matches!(profile, "" | "runtime/default") || profile.starts_with("localhost/");
        (key.starts_with(APP_ARMOR_ANNOTATION) && !confines).then(|| format!("{key}={profile:?}"))
    });
    let annotations: BTreeSet<String> = annotations.collect();
    let noted = (!annotations.is_empty()).then(|| format!("annotation{}", plural_suffix(annotations.len())));
    let setters = setters(pod, |context| unconfined(context, PROFILE).is_some());
    let setters: Vec<String> = setters.into_iter().chain(noted).collect();
    let values: Vec<&str> = kinds.into_iter().chain(annotations.iter().map(String::as_str)).collect();
    (!setters.is_empty()).then(|| {
        format!(
            "forbidden AppArmor profile{} ({} must not set AppArmor profile type to {})",
            plural_suffix(values.len()),
            setters.join(" and "),
            quoted(&values)
        )
    })
}

fn added(container: &Value) -> impl Iterator<Item = &str> {
    items(&container["securityContext"]["capabilities"], "add").filter_map(Value::as_str)
}

/// The message for containers that add capabilities outside `allowed`.
fn adds_beyond(pod: &Value, allowed: &[&str]) -> Option<String> {
    let beyond = |name: &&str| !allowed.contains(name);
    let names = named(pod, |container| added(container).any(|name| beyond(&name)))?;
    let all: BTreeSet<&str> = containers(pod).flat_map(added).filter(beyond).collect();
    Some(format!("{names} must not include {} in securityContext.capabilities.add", quoted(all)))
}

fn added_capabilities(pod: &Value) -> Option<String> {
    let violating = adds_beyond(pod, &BASELINE_CAPABILITIES)?;
    Some(format!("non-default capabilities ({violating})"))
}

fn host_namespaces(pod: &Value) -> Option<String> {
    let set: Vec<String> = ["hostNetwork", "hostPID", "hostIPC"]
        .into_iter()
        .filter(|key| pod["spec"][*key] == true)
        .map(|key| format!("{key}=true"))
        .collect();
    (!set.is_empty()).then(|| format!("host namespaces ({})", set.join(", ")))
}

fn host_paths(pod: &Value) -> Option<String> {
    let names = names(items(&pod["spec"], "volumes"), |volume| !volume["hostPath"].is_null());
    (!names.is_empty()).then(|| format!("hostPath volumes ({})", noun_list("volume", &names)))
}

fn ports_of_host(container: &Value) -> impl Iterator<Item = i64> {
    items(container, "ports").filter_map(|port| port["hostPort"].as_i64()).filter(|port| *port != 0)
}

fn host_ports(pod: &Value) -> Option<String> {
    let names = names(containers(pod), |container| ports_of_host(container).next().is_some());
    let ports: BTreeSet<String> = containers(pod).flat_map(ports_of_host).map(|port| port.to_string()).collect();
    let ports: Vec<String> = ports.into_iter().collect();
    let what = format!("hostPort{} {}", plural_suffix(ports.len()), ports.join(", "));
    (!names.is_empty()).then(|| format!("hostPort ({})", uses("container", &names, &what)))
}

/// The hosts in a container's probes and lifecycle hooks. The node would connect to them from its own network.
fn target_hosts(container: &Value) -> impl Iterator<Item = &str> {
    let probes = ["livenessProbe", "readinessProbe", "startupProbe"].into_iter().map(move |probe| &container[probe]);
    let hooks = ["postStart", "preStop"].into_iter().map(move |hook| &container["lifecycle"][hook]);
    let targets = probes.chain(hooks).flat_map(|handler| [&handler["httpGet"], &handler["tcpSocket"]]);
    targets.filter_map(|target| target["host"].as_str()).filter(|host| !host.is_empty())
}

fn handler_hosts(pod: &Value) -> Option<String> {
    let names = names(containers(pod), |container| target_hosts(container).next().is_some());
    let hosts: BTreeSet<&str> = containers(pod).flat_map(target_hosts).collect();
    let hosts: Vec<&str> = hosts.into_iter().collect();
    let what = noun_list("probe or lifecycle host", &hosts);
    (!names.is_empty()).then(|| format!("probe or lifecycle host ({})", uses("container", &names, &what)))
}

fn privileged(pod: &Value) -> Option<String> {
    let names = named(pod, |container| container["securityContext"]["privileged"] == true)?;
    Some(format!("privileged ({names} must not set securityContext.privileged=true)"))
}

fn unmasked_proc(pod: &Value) -> Option<String> {
    let names = named(pod, |container| {
        container["securityContext"]["procMount"].as_str().is_some_and(|mount| mount != "Default")
    })?;
    Some(format!("procMount ({names} must not set securityContext.procMount to \"Unmasked\")"))
}

/// The SELinux type of a security context, if it is not allowed.
fn foreign_type(context: &Value) -> Option<&str> {
    context["seLinuxOptions"]["type"].as_str().filter(|kind| !SE_LINUX_TYPES.contains(kind))
}

fn se_linux(pod: &Value) -> Option<String> {
    let sets =
        |context: &Value, key: &str| context["seLinuxOptions"][key].as_str().is_some_and(|text| !text.is_empty());
    let is_wrong = |context: &Value| foreign_type(context).is_some() || sets(context, "user") || sets(context, "role");
    let setters = setters(pod, is_wrong)?;
    let types: BTreeSet<&str> = contexts(pod).filter_map(foreign_type).collect();
    let types: Vec<&str> = types.into_iter().collect();
    let mut violating = Vec::new();
    if !types.is_empty() {
        violating.push(noun_list("type", &types));
    }
    for key in ["user", "role"] {
        if contexts(pod).any(|context| sets(context, key)) {
            violating.push(format!("{key} may not be set"));
        }
    }
    Some(format!("seLinuxOptions ({setters} set forbidden securityContext.seLinuxOptions: {})", violating.join("; ")))
}

fn seccomp_off(pod: &Value) -> Option<String> {
    const PROFILE: &str = "seccompProfile";
    let setters = setters(pod, |context| unconfined(context, PROFILE).is_some())?;
    let kinds: BTreeSet<&str> = contexts(pod).filter_map(|context| unconfined(context, PROFILE)).collect();
    Some(format!("seccompProfile ({setters} must not set securityContext.seccompProfile.type to {})", quoted(kinds)))
}

fn sysctls(pod: &Value) -> Option<String> {
    let set = items(&pod["spec"]["securityContext"], "sysctls").filter_map(|sysctl| sysctl["name"].as_str());
    let violating: Vec<&str> = set.filter(|name| !SAFE_SYSCTLS.contains(name)).collect();
    (!violating.is_empty()).then(|| format!("forbidden sysctls ({})", violating.join(", ")))
}

fn host_process(pod: &Value) -> Option<String> {
    let setters = setters(pod, |context| context["windowsOptions"]["hostProcess"] == true)?;
    Some(format!("hostProcess ({setters} must not set securityContext.windowsOptions.hostProcess=true)"))
}

fn escalation(pod: &Value) -> Option<String> {
    let names = named(pod, |container| container["securityContext"]["allowPrivilegeEscalation"] != false)?;
    Some(format!("allowPrivilegeEscalation != false ({names} must set securityContext.allowPrivilegeEscalation=false)"))
}

fn capabilities(pod: &Value) -> Option<String> {
    let keeps = |container: &Value| {
        !items(&container["securityContext"]["capabilities"], "drop").any(|dropped| dropped == "ALL")
    };
    let keeps = named(pod, keeps).map(|names| format!("{names} must set securityContext.capabilities.drop=[\"ALL\"]"));
    let violating: Vec<String> = keeps.into_iter().chain(adds_beyond(pod, &["NET_BIND_SERVICE"])).collect();
    (!violating.is_empty()).then(|| format!("unrestricted capabilities ({})", violating.join("; ")))
}

/// The source types of a volume that restricted does not allow.
fn foreign_sources(volume: &Value) -> impl Iterator<Item = &str> {
    let sources = volume.as_object().into_iter().flatten().filter(|(_, source)| !source.is_null());
    sources.map(|(key, _)| key.as_str()).filter(|key| *key != "name" && !RESTRICTED_VOLUMES.contains(key))
}

fn volumes(pod: &Value) -> Option<String> {
    let all = || items(&pod["spec"], "volumes");
    let names = names(all(), |volume| foreign_sources(volume).next().is_some());
    let kinds: BTreeSet<&str> = all().flat_map(foreign_sources).collect();
    let kinds: Vec<&str> = kinds.into_iter().collect();
    let what = noun_list("restricted volume type", &kinds);
    (!names.is_empty()).then(|| format!("restricted volume types ({})", uses("volume", &names, &what)))
}

fn non_root(pod: &Value) -> Option<String> {
    if let Some(setters) = setters(pod, |context| context["runAsNonRoot"] == false) {
        return Some(format!("runAsNonRoot != true ({setters} must not set securityContext.runAsNonRoot=false)"));
    }
    let names = containers_without(pod, |context| context["runAsNonRoot"] == true)?;
    Some(format!("runAsNonRoot != true (pod or {names} must set securityContext.runAsNonRoot=true)"))
}

fn user_zero(pod: &Value) -> Option<String> {
    let setters = setters(pod, |context| context["runAsUser"] == 0)?;
    Some(format!("runAsUser=0 ({setters} must not set runAsUser=0)"))
}

fn seccomp(pod: &Value) -> Option<String> {
    if let Some(off) = seccomp_off(pod) {
        return Some(off);
    }
    let names = containers_without(pod, |context| context["seccompProfile"]["type"].is_string())?;
    Some(format!(
        "seccompProfile (pod or {names} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \
         \"Localhost\")"
    ))
}
