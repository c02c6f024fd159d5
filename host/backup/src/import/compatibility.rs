//! What Kubus replaces, and what cannot work here, each with its remedy. Pure.

use super::selection::{DEFINITION, Selection, has_labels, is_of_imported_release};
use super::{ImportArgs, namespace};
use crate::mapping::{Mapping, builtin_kind, group, name, pod_spec};
use crate::offsite::restore::namespace::target::{NODES, Target};
use k8s_openapi::api::networking::v1::Ingress;
use kubus_client::stored::from_value;
use kubus_proto::json::{items, text};
use kubus_proto::storage::LOCAL_PROVISIONER;
use kubus_proto::{ingress, ingress_annotations, unsupported};
use serde_json::Value;

pub const INGRESS_CLASSES: &str = "/apis/networking.k8s.io/v1/ingressclasses";
pub const GATEWAY_CLASSES: &str = "/apis/gateway.networking.k8s.io/v1/gatewayclasses";
pub const CSI_DRIVERS: &str = "/apis/storage.k8s.io/v1/csidrivers";
const GATEWAY_API: &str = "gateway.networking.k8s.io";

/// The types of Traefik's middlewares, and the Ingress annotations that do their work.
const MIDDLEWARES: [(&str, &str); 12] = [
    ("basicAuth", "auth-type and auth-secret"),
    ("forwardAuth", "auth-url"),
    ("ipAllowList", "whitelist-source-range"),
    ("ipWhiteList", "whitelist-source-range"),
    ("redirectScheme", "force-ssl-redirect"),
    ("redirectRegex", "permanent-redirect"),
    ("stripPrefix", "rewrite-target"),
    ("addPrefix", "rewrite-target"),
    ("replacePathRegex", "rewrite-target"),
    ("rateLimit", "limit-rps"),
    ("inFlightReq", "limit-connections"),
    ("buffering", "proxy-body-size"),
];

/// Part of an add-on's image name, and what Kubus has in its place.
const ADD_ONS: [(&str, &str); 9] = [
    ("local-path-provisioner", "local volumes"),
    ("metrics-server", "metrics API"),
    ("metallb/", "load balancer"),
    ("klipper-lb", "load balancer"),
    ("kube-vip", "load balancer"),
    ("flannel", "pod network"),
    ("calico/node", "pod network"),
    ("tigera/operator", "pod network"),
    ("cilium/cilium", "pod network"),
];

/// Whether it only describes the source's pods.
pub fn is_runtime_state(object: &Value) -> bool {
    group(object).ends_with("metrics.k8s.io") || object["kind"] == "CiliumEndpoint"
}

pub fn reason_to_skip(object: &Value) -> Option<&'static str> {
    match group(object) {
        "helm.cattle.io" => Some("Kubus has no Helm controller; the release stays, so continue with `helm upgrade`"),
        "k3s.cattle.io" => Some("it is k3s' record of a manifest file; continue with `kubus apply`"),
        _ => None,
    }
}

/// What takes over the work of something in the source.
pub fn replacement(object: &Value, selection: &Selection) -> Option<String> {
    let kind = builtin_kind(object);
    let original = |pointer: &str| selection.find(kind, "", name(object))?.pointer(pointer)?.as_str();
    match kind {
        "StorageClass" if object["provisioner"] == LOCAL_PROVISIONER => Some(format!(
            "local volumes, each on one node, replace {}",
            original("/provisioner").unwrap_or("its provisioner")
        )),
        "IngressClass" if object["spec"]["controller"] == ingress::CONTROLLER => Some(format!(
            "the built-in controller replaces {}, at the same addresses as every other class",
            original("/spec/controller").unwrap_or("its controller")
        )),
        "Service" if object["spec"]["type"] == "LoadBalancer" => {
            Some("the built-in load balancer gives it an address; update its DNS records".to_owned())
        }
        _ => None,
    }
}

#[derive(Default)]
pub struct Verdict {
    /// Why it cannot work as it is.
    pub problems: Vec<String>,
    pub notes: Vec<String>,
}

impl Verdict {
    pub fn new(object: &Value, selection: &Selection, target: &Target, args: &ImportArgs) -> Self {
        let mut verdict = Self::default();
        match builtin_kind(object) {
            "Ingress" => verdict.check_ingress(object, selection, target),
            DEFINITION if !is_of_imported_release(object, args) && object["spec"]["group"] != GATEWAY_API => {
                verdict.notes.push(
                    "its objects have an effect only if their controller is imported or installed too".to_owned(),
                );
            }
            "Secret" if object["metadata"]["annotations"]["cert-manager.io/issuer-name"].is_string() => {
                verdict
                    .notes
                    .push("Warning: to have it renewed, run cert-manager or use automatic certificates".to_owned());
            }
            "RuntimeClass" => verdict.notes.push(format!("Warning: Docker needs the runtime {}", object["handler"])),
            _ if pod_spec(object)["containers"].is_array() => verdict.check_pods(object, target),
            _ => verdict.problems.extend(custom_problem(object, selection, target, args)),
        }
        verdict
    }

    fn check_ingress(&mut self, object: &Value, selection: &Selection, target: &Target) {
        let mut classes = Mapping::classes(object).into_iter();
        let class =
            classes.find_map(|class| target.get(INGRESS_CLASSES, class).or(selection.item("IngressClass", "", class)));
        if class.is_some_and(|class| class["spec"]["controller"] != ingress::CONTROLLER) {
            return;
        }
        // The API server's dry run reports one that cannot be decoded.
        let Ok(decoded): Result<Ingress, _> = from_value(object) else { return };
        for annotation in ingress_annotations::unsupported(&decoded) {
            match annotation.effect {
                ingress_annotations::Effect::Ignored => self.notes.push(format!("Warning: {annotation}")),
                _ => self
                    .problems
                    .push(format!("{annotation}; first add its {} equivalent", ingress_annotations::PREFIX)),
            }
        }
    }

    fn check_pods(&mut self, workload: &Value, target: &Target) {
        let pod = pod_spec(workload);
        for found in unsupported::in_pod(pod) {
            match found.field.effect {
                unsupported::Effect::Refused => self.problems.push(found.to_string()),
                unsupported::Effect::Ignored => self.notes.push(format!("Warning: {found}")),
            }
        }
        if workload["kind"] != "DaemonSet" && !target.list(NODES).any(|node| fits(pod, node)) {
            self.problems.push(
                "no node matches its nodeName, nodeSelector or node affinity; label a node, or change it".to_owned(),
            );
        }
        let containers = || items(&pod["containers"]).chain(items(&pod["initContainers"]));
        for volume in items(&pod["volumes"]) {
            let mut mounts = containers().flat_map(|container| items(&container["volumeMounts"]));
            if let Some(path) = volume["hostPath"]["path"].as_str()
                && mounts.any(|mount| mount["name"] == volume["name"] && mount["readOnly"] != true)
            {
                self.problems.push(format!("its hostPath {path} is not copied; put it on the nodes first"));
            }
        }
        let is_run = |image: &str| containers().any(|container| text(&container["image"]).contains(image));
        if let Some((_, built_in)) = ADD_ONS.iter().find(|(image, _)| is_run(image)) {
            self.problems
                .push(format!("it would compete with Kubus' own {built_in}; leave out {}", namespace(workload)));
        }
    }
}

/// Whether a pod's spec allows the node by its name and labels.
pub fn fits(pod: &Value, node: &Value) -> bool {
    let holds = |requirement: &Value, actual: &Value| match text(&requirement["operator"]) {
        "In" => items(&requirement["values"]).any(|value| value == actual),
        "NotIn" => items(&requirement["values"]).all(|value| value != actual),
        "DoesNotExist" => actual.is_null(),
        _ => !actual.is_null(),
    };
    let matches = |term: &Value| {
        items(&term["matchExpressions"]).all(|label| holds(label, &node["metadata"]["labels"][text(&label["key"])]))
            && items(&term["matchFields"]).all(|field| holds(field, &node["metadata"]["name"]))
    };
    let terms = &pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"];
    ["", name(node)].contains(&text(&pod["nodeName"]))
        && has_labels(node, &pod["nodeSelector"])
        && (terms.is_null() || items(terms).any(matches))
}

fn custom_problem(object: &Value, selection: &Selection, target: &Target, args: &ImportArgs) -> Option<String> {
    let kind = text(&object["kind"]);
    let spec = &object["spec"];
    let remedy = match group(object) {
        "traefik.io" | "traefik.containo.us" => {
            let is_traefik = |class: &Value| text(&class["spec"]["controller"]).starts_with("traefik.io/");
            if target.list(INGRESS_CLASSES).chain(selection.objects()).any(is_traefik) {
                return None;
            }
            let remedy = match MIDDLEWARES.iter().find(|(field, _)| spec.get(field).is_some()) {
                Some((_, annotations)) => {
                    format!("annotate its Ingresses with {}{annotations}", ingress_annotations::PREFIX)
                }
                None if matches!(kind, "IngressRouteTCP" | "IngressRouteUDP") => {
                    "use a LoadBalancer Service".to_owned()
                }
                None => "use an Ingress or an HTTPRoute".to_owned(),
            };
            return Some(format!("only Traefik reads it; {remedy}, or install Traefik first"));
        }
        "cilium.io" | "projectcalico.org" | "crd.projectcalico.org" => {
            "nothing enforces it; write a NetworkPolicy instead"
        }
        "metallb.io" => "only MetalLB reads it; give its addresses to Kubus' own pool, see `kubus up --help`",
        "route.openshift.io" => "only OpenShift reads it; use an Ingress or an HTTPRoute",
        GATEWAY_API if kind == "Gateway" => {
            let class = text(&spec["gatewayClassName"]);
            let is_imported =
                selection.item("GatewayClass", "", class).is_some_and(|class| is_of_imported_release(class, args));
            if class == ingress::OWN_CLASS || is_imported || target.get(GATEWAY_CLASSES, class).is_some() {
                return None;
            }
            "its class has no controller here; install that, or set gatewayClassName to kubus"
        }
        _ => return None,
    };
    Some(remedy.to_owned())
}
