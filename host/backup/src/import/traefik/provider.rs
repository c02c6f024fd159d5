//! Which of Traefik's providers has read an object, by the providers' settings. Pure.

use super::front::{Front, Restriction, list};
use super::settings::Settings;
use super::{CLASS, is_class};
use crate::import::selection::Selection;
use crate::mapping::{Mapping, Object};
use kubus_api::references;
use kubus_client::HasMetadata;
use kubus_proto::selector::Selector;

/// What [`Provider::Nginx`] serves by default.
const NGINX_CLASS: &str = "nginx";
const NGINX_CONTROLLER: &str = "k8s.io/ingress-nginx";
/// Beginnings of that provider's settings which the import reads, or which refuse no client.
const KNOWN_NGINX_SETTINGS: [&str; 20] = [
    "allow",
    "certauthfilepath",
    "clientbodybuffersize",
    "controllerclass",
    "disablesvcexternalname",
    "endpoint",
    "httpentrypoint",
    "httpsentrypoint",
    "ingressclass",
    "proxybuffer",
    "proxyconnecttimeout",
    "proxynextupstream",
    "proxyreadtimeout",
    "proxysendtimeout",
    "publish",
    "strictvalidatepathtype",
    "throttleduration",
    "token",
    "upstreamkeepalivetimeout",
    "watch",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    /// Reads IngressRoutes.
    Crd,
    /// Reads Ingresses, with Traefik's own annotations.
    Ingress,
    /// Reads the Ingresses of ingress-nginx, with its annotations.
    Nginx,
    Gateway,
}

/// Empty if it has none.
fn class_of(ingress: &Object) -> &str {
    Mapping::classes(ingress).first().copied().unwrap_or_default()
}

fn is_selected(selector: Option<&str>, object: &Object) -> bool {
    let matches = |selector: Selector| selector.matches_with(|key| object.label_value(key));
    selector.is_none_or(|text| Selector::parse(text).is_ok_and(matches))
}

/// Whether Traefik would have served an Ingress if its unread settings turn on [`Provider::Nginx`].
pub fn may_be_nginx(ingress: &Object, front: &Front, selection: &Selection) -> bool {
    front.settings.iter().any(|settings| settings.is_partial && has_nginx_class(ingress, settings, selection))
}

fn has_nginx_class(ingress: &Object, settings: &Settings, selection: &Selection) -> bool {
    let class = class_of(ingress);
    if class.is_empty() {
        return settings.is_on(&Provider::Nginx.key("watchingresswithoutclass"));
    }
    let value = |name: &str| Provider::Nginx.value(settings, name);
    let controller = selection.find("IngressClass", "", class).and_then(Object::ingress_controller);
    class == value("ingressclass").unwrap_or(NGINX_CLASS)
        || controller == Some(value("controllerclass").unwrap_or(NGINX_CONTROLLER))
}

impl Provider {
    fn name(self) -> &'static str {
        match self {
            Self::Crd => "kubernetescrd",
            Self::Ingress => "kubernetesingress",
            Self::Nginx => "kubernetesingressnginx",
            Self::Gateway => "kubernetesgateway",
        }
    }

    fn key(self, setting: &str) -> String {
        format!("providers.{}.{setting}", self.name())
    }

    pub fn value<'a>(self, settings: &'a Settings, name: &str) -> Option<&'a str> {
        settings.value(&self.key(name))
    }

    pub fn is_on(self, settings: &Settings) -> bool {
        settings.has_section(&format!("providers.{}", self.name()))
    }

    /// The one that may have served an Ingress.
    pub fn from_ingress(ingress: &Object, front: &Front, selection: &Selection) -> Option<Self> {
        let class = class_of(ingress);
        let is_own = if class.is_empty() {
            front.is_found()
                || selection.source.iter().any(is_class)
                || ingress.annotations().any(|(key, _)| key.starts_with("traefik."))
        } else {
            selection.find("IngressClass", "", class).map_or(class.contains(CLASS), is_class)
                || front.settings.iter().any(|settings| Self::Ingress.value(settings, "ingressclass") == Some(class))
        };
        let is_nginx =
            |settings: &Settings| Self::Nginx.is_on(settings) && has_nginx_class(ingress, settings, selection);
        let is_read_as_own = is_own && front.settings.iter().any(|settings| Self::Ingress.is_on(settings));
        if !is_read_as_own && front.settings.iter().any(is_nginx) {
            return Some(Self::Nginx);
        }
        is_own.then_some(Self::Ingress)
    }

    /// The entry points of all routes of [`Self::Nginx`]. As with any route, none stands for the default ones.
    pub fn nginx_entry_points(front: &Front) -> Vec<String> {
        let mut names = Vec::new();
        for settings in front.settings.iter().filter(|settings| Self::Nginx.is_on(settings)) {
            for (setting, usual) in [("httpentrypoint", "web"), ("httpsentrypoint", "websecure")] {
                names.push((Self::Nginx.value(settings, setting), usual));
            }
        }
        if names.iter().all(|(given, _)| given.is_none()) {
            return Vec::new();
        }
        names.into_iter().map(|(given, usual)| given.unwrap_or(usual).to_owned()).collect()
    }

    /// What the provider's own settings may have done to protect all of its routes, such as `globalAuthURL`.
    pub fn restrictions(self, front: &Front) -> Vec<Restriction> {
        if self != Self::Nginx {
            return Vec::new();
        }
        let prefix = self.key("");
        let is_unknown = |name: &str| !KNOWN_NGINX_SETTINGS.iter().any(|known| name.starts_with(known));
        let all = front.settings.iter().flat_map(|settings| &settings.all);
        all.filter(|setting| setting.key.strip_prefix(&prefix).is_some_and(is_unknown))
            .map(|setting| Restriction::Other(format!("Traefik runs with {}, which is not converted", setting.origin)))
            .collect()
    }

    /// Why none of Traefik's workloads has served `original`, which has this `class` or none, and becomes `ingress`.
    pub fn exclusion(
        self,
        original: &Object,
        class: &str,
        ingress: &Object,
        front: &Front,
        selection: &Selection,
    ) -> Option<String> {
        let named = references::find("Ingress", ingress.namespace(), ingress.json());
        let services = named.iter().filter(|found| found.kind == "Service");
        let mut specs =
            services.filter_map(|found| selection.find("Service", &found.namespace, &found.name)?.service_spec());
        let has_external_name = specs.any(|spec| spec.external_name.is_some());
        let cause = |settings: &Settings| {
            if settings.is_partial {
                return None;
            }
            if !self.is_on(settings) {
                return Some(format!("its provider {} is off", self.name()));
            }
            let setting = self.excluding_setting(settings, original, class, has_external_name, selection)?;
            Some(format!("of its setting {}", self.key(setting)))
        };
        let causes: Option<Vec<String>> = front.settings.iter().map(cause).collect();
        causes?.pop()
    }

    fn excluding_setting(
        self,
        settings: &Settings,
        object: &Object,
        class: &str,
        has_external_name: bool,
        selection: &Selection,
    ) -> Option<&'static str> {
        let value = |name: &str| self.value(settings, name);
        let key = self.key("namespaces");
        let lists = settings.all.iter().filter(|setting| setting.key.starts_with(&key));
        let namespaces = Vec::from_iter(lists.flat_map(|setting| list(&setting.value)));
        let home = selection.find("Namespace", "", object.namespace());
        let checks = match self {
            Self::Nginx => vec![
                ("watchnamespace", value("watchnamespace").is_none_or(|only| only == object.namespace())),
                ("watchnamespaceselector", home.is_none_or(|home| is_selected(value("watchnamespaceselector"), home))),
                ("disablesvcexternalname", !has_external_name || !settings.is_on(&self.key("disablesvcexternalname"))),
            ],
            _ => vec![
                ("namespaces", namespaces.is_empty() || namespaces.iter().any(|name| name == object.namespace())),
                ("labelselector", is_selected(value("labelselector"), object)),
                ("ingressclass", value("ingressclass").is_none_or(|only| only == class)),
                (
                    "allowexternalnameservices",
                    !has_external_name || settings.is_on(&self.key("allowexternalnameservices")),
                ),
            ],
        };
        checks.into_iter().find(|(_, passes)| !passes).map(|(setting, _)| setting)
    }
}
