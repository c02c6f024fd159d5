//! What Kubus replaces, and what cannot work here, each with its remedy. Pure.

use super::exposure::{controller_objection, gateway_class};
use super::objection::Objection;
use super::selection::{DEFINITION, Selection, is_of_imported_release};
use super::{ImportArgs, certificates, policies, title};
use crate::mapping::{Mapping, Object};
use crate::offsite::restore::namespace::target::{NODES, Target};
use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::api::node::v1::RuntimeClass;
use k8s_openapi::api::storage::v1::StorageClass;
use kubus_client::HasMetadata;
use kubus_proto::node_affinity::NodeAffinity;
use kubus_proto::pod::containers;
use kubus_proto::storage::LOCAL_PROVISIONER;
use kubus_proto::{ingress, ingress_annotations, unsupported};

pub const INGRESS_CLASSES: &str = "/apis/networking.k8s.io/v1/ingressclasses";
pub const GATEWAY_CLASSES: &str = "/apis/gateway.networking.k8s.io/v1/gatewayclasses";
pub const CSI_DRIVERS: &str = "/apis/storage.k8s.io/v1/csidrivers";
pub const GATEWAY_API: &str = "gateway.networking.k8s.io";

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
pub fn is_runtime_state(object: &Object) -> bool {
    object.group().ends_with("metrics.k8s.io") || object.kind() == "CiliumEndpoint"
}

pub fn reason_to_skip(object: &Object) -> Option<&'static str> {
    match object.group() {
        "helm.cattle.io" => Some("Kubus has no Helm controller; the release stays, so continue with `helm upgrade`"),
        "k3s.cattle.io" => Some("it is k3s' record of a manifest file; continue with `kubus apply`"),
        _ => None,
    }
}

fn provisioner(class: &Object) -> Option<&str> {
    class.typed::<StorageClass>().map(|class| class.provisioner.as_str())
}

/// What takes over the work of something in the source.
pub fn replacement(object: &Object, selection: &Selection) -> Option<String> {
    let kind = object.builtin_kind();
    let original = || selection.find(kind, "", object.name());
    match kind {
        "StorageClass" if provisioner(object) == Some(LOCAL_PROVISIONER) => Some(format!(
            "local volumes, each on one node, replace {}",
            original().and_then(provisioner).unwrap_or("its provisioner")
        )),
        "IngressClass" if object.ingress_controller() == Some(ingress::CONTROLLER) => Some(format!(
            "the built-in controller replaces {}, at the same addresses as every other class",
            original().and_then(Object::ingress_controller).unwrap_or("its controller")
        )),
        "Service" if object.is_load_balancer() => {
            Some("the built-in load balancer gives it an address; update its DNS records".to_owned())
        }
        _ => None,
    }
}

#[derive(Default)]
pub struct Verdict {
    /// Why it cannot work as it is.
    pub objections: Vec<Objection>,
    pub notes: Vec<String>,
}

impl Verdict {
    pub fn new(object: &Object, selection: &Selection, target: &Target, args: &ImportArgs) -> Self {
        let mut verdict = Self {
            objections: selection.objections.get(&title(object)).cloned().unwrap_or_default(),
            notes: selection.notes.get(&title(object)).cloned().unwrap_or_default(),
        };
        match object.builtin_kind() {
            "Ingress" => verdict.check_ingress(object, selection, target),
            DEFINITION
                if !is_of_imported_release(object, args)
                    && object.definition().is_some_and(|spec| spec.group != GATEWAY_API) =>
            {
                verdict.notes.push(
                    "its objects have an effect only if their controller is imported or installed too".to_owned(),
                );
            }
            "Secret" if object.annotation(certificates::ISSUER_NAME).is_some() && !selection.installed.cert_manager => {
                verdict
                    .notes
                    .push("Warning: to have it renewed, run cert-manager or use automatic certificates".to_owned());
            }
            "RuntimeClass" => {
                let class = object.typed::<RuntimeClass>();
                verdict
                    .notes
                    .extend(class.map(|class| format!("Warning: Docker needs the runtime {:?}", class.handler)));
            }
            _ => match object.pod_spec().filter(|pod| !pod.containers.is_empty()) {
                Some(pod) => verdict.check_pods(object, pod, target),
                None => {
                    let problem = custom_problem(object, selection, target, args);
                    verdict.objections.extend(problem.map(|text| Objection::new("controller", text)));
                }
            },
        }
        verdict
    }

    fn check_ingress(&mut self, object: &Object, selection: &Selection, target: &Target) {
        self.objections.extend(controller_objection(object, selection, target));
        let mut classes = Mapping::classes(object).into_iter();
        let class =
            classes.find_map(|class| target.get(INGRESS_CLASSES, class).or(selection.item("IngressClass", "", class)));
        if class.is_some_and(|class| class.ingress_controller() != Some(ingress::CONTROLLER)) {
            return;
        }
        self.objections.extend(policies::objection(object, selection, target));
        let Some(decoded) = object.typed::<Ingress>() else { return };
        for annotation in ingress_annotations::unsupported(decoded) {
            match annotation.effect {
                ingress_annotations::Effect::Ignored => self.notes.push(format!("Warning: {annotation}")),
                _ => {
                    let text = format!("{annotation}; first add its {} equivalent", ingress_annotations::PREFIX);
                    self.objections.push(Objection::new(annotation.key, text));
                }
            }
        }
    }

    fn check_pods(&mut self, workload: &Object, pod: &PodSpec, target: &Target) {
        // The table of unsupported fields has JSON paths, and the types may lack such a field.
        let template = workload.row().and_then(|row| row.pod_template_in(workload.json()));
        for found in unsupported::in_pod(&template.unwrap_or(&workload.json()["spec"]["template"])["spec"]) {
            match found.field.effect {
                unsupported::Effect::Refused => {
                    self.objections.push(Objection::new(found.field.path, found.to_string()))
                }
                unsupported::Effect::Ignored => self.notes.push(format!("Warning: {found}")),
            }
        }
        if workload.kind() != "DaemonSet" && !target.list(NODES).any(|node| fits(workload, node)) {
            let text = "no node matches its nodeName, nodeSelector or node affinity; label a node, or change it";
            self.objections.push(Objection::new("nodes", text));
        }
        let is_run = |part: &str| {
            containers(pod).filter_map(|container| container.image.as_ref()).any(|image| image.contains(part))
        };
        if let Some((_, built_in)) = ADD_ONS.iter().find(|(image, _)| is_run(image)) {
            let text = format!("it would compete with Kubus' own {built_in}; leave out {}", workload.namespace());
            self.objections.push(Objection::new("add-on", text));
        }
    }
}

/// Whether a workload's pods allow the node by its name and labels.
pub fn fits(workload: &Object, node: &Object) -> bool {
    let Some(pod) = workload.pod_spec() else { return true };
    let labels = node.meta().labels.clone().unwrap_or_default();
    ["", node.name()].contains(&pod.node_name.as_deref().unwrap_or_default())
        && NodeAffinity::read(pod).allows(node.name(), &labels)
}

fn custom_problem(object: &Object, selection: &Selection, target: &Target, args: &ImportArgs) -> Option<String> {
    let kind = object.kind();

    let remedy = match object.group() {
        "traefik.io" | "traefik.containo.us" => {
            if selection.installed.traefik || selection.reviewed.contains(&title(object)) {
                return None;
            }
            let spec = &object.json()["spec"];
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
            let class = gateway_class(object)?;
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
