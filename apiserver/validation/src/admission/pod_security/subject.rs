//! A pod as the checks see it: one shape for the three kinds of containers, and one for both kinds of security context.

use k8s_openapi::api::core::v1::{ContainerPort, PodSpec, PodTemplateSpec, SELinuxOptions, SecurityContext};
use kubus_proto::json::{entries, items, text};
use serde_json::Value;
use std::collections::BTreeMap;

pub struct Pod<'a> {
    pub annotations: Option<&'a BTreeMap<String, String>>,
    pub spec: &'a PodSpec,
    pub context: Context<'a>,
    /// Including init and ephemeral containers.
    pub containers: Vec<Container<'a>>,
    /// The name and the types of source of each volume.
    pub volumes: Vec<(&'a str, Vec<&'a str>)>,
}

pub struct Container<'a> {
    pub name: &'a str,
    pub context: Context<'a>,
    /// The settings that only a container has.
    pub own: Option<&'a SecurityContext>,
    pub ports: &'a [ContainerPort],
    /// The hosts in its probes and lifecycle hooks. The node would connect to them from its own network.
    pub hosts: Vec<&'a str>,
}

/// The settings that a pod and a container both have.
#[derive(Default)]
pub struct Context<'a> {
    /// The type of the profile.
    pub app_armor: Option<&'a str>,
    pub seccomp: Option<&'a str>,
    pub se_linux: Option<&'a SELinuxOptions>,
    pub is_host_process: bool,
    pub run_as_non_root: Option<bool>,
    pub run_as_user: Option<i64>,
}

macro_rules! context {
    ($holder:expr) => {
        $holder.security_context.as_ref().map_or_else(Context::default, |own| Context {
            app_armor: own.app_armor_profile.as_ref().map(|profile| profile.type_.as_str()),
            seccomp: own.seccomp_profile.as_ref().map(|profile| profile.type_.as_str()),
            se_linux: own.se_linux_options.as_ref(),
            is_host_process: own.windows_options.as_ref().is_some_and(|options| options.host_process == Some(true)),
            run_as_non_root: own.run_as_non_root,
            run_as_user: own.run_as_user,
        })
    };
}

macro_rules! container {
    ($own:ident) => {{
        let probes = [&$own.liveness_probe, &$own.readiness_probe, &$own.startup_probe].into_iter().flatten();
        let hooks = $own.lifecycle.iter().flat_map(|hooks| [&hooks.post_start, &hooks.pre_stop]).flatten();
        let targets = probes.map(|p| (&p.http_get, &p.tcp_socket)).chain(hooks.map(|h| (&h.http_get, &h.tcp_socket)));
        let hosts =
            targets.flat_map(|(get, tcp)| get.iter().map(|get| &get.host).chain(tcp.iter().map(|tcp| &tcp.host)));
        Container {
            name: &$own.name,
            context: context!($own),
            own: $own.security_context.as_ref(),
            ports: $own.ports.as_deref().unwrap_or_default(),
            hosts: hosts.flatten().map(String::as_str).filter(|host| !host.is_empty()).collect(),
        }
    }};
}

impl<'a> Pod<'a> {
    /// `json` is the same pod. Its keys name the volume sources, so a type that is added later is not overlooked.
    pub fn of(pod: &'a PodTemplateSpec, json: &'a Value) -> Option<Self> {
        let spec = pod.spec.as_ref()?;
        let regular = kubus_proto::pod::containers(spec).map(|own| container!(own));
        let ephemeral = spec.ephemeral_containers.iter().flatten().map(|own| container!(own));
        let volumes = items(&json["spec"]["volumes"]).map(|volume| {
            let sources = entries(volume).filter(|(key, source)| *key != "name" && !source.is_null());
            (text(&volume["name"]), sources.map(|(key, _)| key.as_str()).collect())
        });
        Some(Self {
            annotations: pod.metadata.as_ref().and_then(|metadata| metadata.annotations.as_ref()),
            spec,
            context: context!(spec),
            containers: regular.chain(ephemeral).collect(),
            volumes: volumes.collect(),
        })
    }

    /// The security contexts of the pod and of its containers.
    pub fn contexts(&self) -> impl Iterator<Item = &Context<'a>> {
        std::iter::once(&self.context).chain(self.containers.iter().map(|container| &container.context))
    }
}
