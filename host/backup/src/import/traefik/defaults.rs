//! The built-in controller has the defaults of ingress-nginx. These annotations give a route those of Traefik. Pure.

use super::front::Front;
use super::middleware::{Effects, FORCE_HTTPS};
use super::provider::Provider;
use super::{backend, entry};
use crate::import::ImportArgs;
use crate::import::objection::Objection;
use crate::import::selection::Selection;
use crate::mapping::Object;
use anyhow::ensure;
use k8s_openapi::api::networking::v1::Ingress;
use kubus_api::acme::REQUEST_KEY;
use kubus_client::HasMetadata;
use kubus_proto::ingress::foreign_https_only;
use kubus_proto::ingress_annotations::{Annotations, HSTS, PASS_AUTHORIZATION, PASS_UNDERSCORES, PREFIX};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Stands for no limit on the wait for a response, which `proxy-read-timeout` cannot express.
const YEAR_SECONDS: u64 = 365 * 24 * 3600;
const RESPONSE_TIMEOUT: &str = "serverstransport.forwardingtimeouts.responseheadertimeout";
/// The beginning of the annotations that make an Ingress one for HTTPS only.
const TLS: &str = "traefik.ingress.kubernetes.io/router.tls";
const RESOLVER: &str = "traefik.ingress.kubernetes.io/router.tls.certresolver";

/// A route as Traefik served it.
pub struct Served<'a> {
    pub provider: Provider,
    pub entry_points: &'a [String],
    /// The hosts of the routes that only redirect to HTTPS; the empty one stands for all.
    pub redirected: &'a BTreeSet<String>,
    pub front: &'a Front,
    pub selection: &'a Selection,
    pub args: &'a ImportArgs,
}

fn nginx(name: &str) -> String {
    format!("{PREFIX}{name}")
}

fn hosts(ingress: &Object) -> BTreeSet<&str> {
    entry::paths(ingress).map(|(host, _)| host).collect()
}

fn has_own_tls(ingress: &Object) -> bool {
    ingress
        .annotations()
        .any(|(key, value)| key.to_ascii_lowercase().starts_with(TLS) && !["", "false"].contains(&value.as_str()))
}

impl Served<'_> {
    /// `effects` are in the Ingress already. What cannot be kept is added to their objections. Returns notes.
    pub fn keep_behaviour(&self, ingress: &mut Object, effects: &mut Effects) -> Vec<String> {
        let mut notes = Vec::new();
        let mut wanted = self.annotations(ingress);
        if self.provider == Provider::Ingress {
            let (protocol, objections) = backend::from_ingress(ingress, self.front, self.selection);
            wanted.extend(protocol.map(|protocol| (nginx(backend::PROTOCOL), protocol.to_owned())));
            effects.objections.extend(objections);
            effects.objections.extend(ignored_default_backend(ingress));
        }
        match self.serves_http(ingress, effects) {
            Some(false) => _ = wanted.insert(nginx(FORCE_HTTPS), "true".to_owned()),
            Some(true) => _ = wanted.insert(nginx("ssl-redirect"), "false".to_owned()),
            None => {}
        }
        if self.provider == Provider::Ingress {
            let converted =
                wanted.clone().into_iter().chain(effects.keyed().map(|(key, value)| (key, value.to_owned())));
            let ignored = ignored_annotations(ingress, &converted.collect());
            effects.objections.extend(ignored);
            match self.take_over_certificate(ingress) {
                Ok(note) => notes.extend(note),
                Err(error) => effects.objections.push(Objection::new("certificate", error.to_string())),
            }
        }
        for (key, value) in wanted {
            // Its own annotation has an objection if it changes anything, and must not open plain HTTP once that is waived.
            if ingress.annotation(&key).is_none() || key == nginx(FORCE_HTTPS) {
                ingress.annotate(&key, &value);
            }
        }
        self.check_proxies(ingress, effects, &mut notes);
        notes
    }

    fn annotations(&self, ingress: &Object) -> BTreeMap<String, String> {
        let mut wanted = BTreeMap::from([(HSTS.to_owned(), "false".to_owned())]);
        let mut all = self.front.settings.iter().flat_map(|settings| &settings.all);
        let drops_underscores = all.any(|setting| {
            ["aliasheadersstrategy", "underscoreheadersstrategy"].iter().any(|end| setting.key.ends_with(end))
                && setting.value != "keep"
        });
        if !drops_underscores {
            wanted.insert(PASS_UNDERSCORES.to_owned(), "true".to_owned());
        }
        if self.provider == Provider::Nginx && ingress.annotation(&nginx("auth-type")).is_some() {
            wanted.insert(PASS_AUTHORIZATION.to_owned(), "true".to_owned());
        }
        wanted.extend(self.response_timeout_s().map(|seconds| (nginx("proxy-read-timeout"), seconds.to_string())));
        wanted
    }

    /// `None` if it is that of ingress-nginx.
    fn response_timeout_s(&self) -> Option<u64> {
        let given = self.front.settings.iter().find_map(|settings| match self.provider {
            Provider::Nginx => self.provider.value(settings, "proxyreadtimeout"),
            _ => settings.value(RESPONSE_TIMEOUT),
        });
        if given.is_none() && self.provider == Provider::Nginx {
            return None;
        }
        let limit = given.and_then(|text| kubus_formats::parse_duration(text).ok()).filter(|limit| !limit.is_zero());
        Some(limit.map_or(YEAR_SECONDS, |limit| limit.as_secs().max(1)))
    }

    /// `None` leaves it to the annotations that it has, and to the redirect of hosts with a certificate.
    fn serves_http(&self, ingress: &Object, effects: &Effects) -> Option<bool> {
        if effects.annotations.contains_key(FORCE_HTTPS) || foreign_https_only(ingress.meta()).is_some() {
            return None;
        }
        if has_own_tls(ingress) || !self.front.serves_http(self.entry_points, self.args)? {
            return Some(false);
        }
        let is_redirected = hosts(ingress).into_iter().chain([""]).any(|host| self.redirected.contains(host));
        (self.provider != Provider::Nginx && !is_redirected).then_some(true)
    }

    /// Lets Kubus order the certificate that Traefik's resolver kept in a file. Returns a note if there was one.
    fn take_over_certificate(&self, ingress: &mut Object) -> anyhow::Result<Option<String>> {
        let own = ingress.annotations().find(|(key, value)| key.eq_ignore_ascii_case(RESOLVER) && !value.is_empty());
        let own = own.map(|(key, _)| key.clone());
        let has_resolver = own.is_some() || (!has_own_tls(ingress) && self.front.has_resolver(self.entry_points));
        let entries = ingress.typed::<Ingress>().and_then(|typed| typed.spec.as_ref()?.tls.as_ref());
        let has_secret =
            entries.into_iter().flatten().any(|entry| entry.secret_name.iter().any(|name| !name.is_empty()));
        let mut names = hosts(ingress);
        names.remove("");
        if !has_resolver || has_secret || names.is_empty() {
            return Ok(None);
        }
        let names = json!(names);
        let note = ingress.edit(|json| {
            let note = order_certificate(json, self.selection)?;
            json["spec"]["tls"][0]["hosts"] = names;
            anyhow::Ok(note)
        })?;
        ingress.remove(&["metadata", "annotations"], own.as_deref().as_slice());
        Ok(Some(note))
    }

    /// Kubus trusts proxies by a setting of its hosts, which an import does not change.
    fn check_proxies(&self, ingress: &Object, effects: &mut Effects, notes: &mut Vec<String>) {
        let has = |part: &str| {
            let mut all = self.front.settings.iter().flat_map(|settings| &settings.all);
            all.any(|setting| {
                setting.of_entry_point().is_some_and(|(_, key)| key.starts_with(part)) && setting.value != "false"
            })
        };
        if has("forwardedheaders.trustedips") || has("forwardedheaders.insecure") {
            notes.push(
                "Warning: Traefik trusted a proxy in front; list it with `kubus up --ingress-trusted-proxies`"
                    .to_owned(),
            );
        }
        if !has("proxyprotocol") {
            return;
        }
        let text =
            "Traefik got its clients' addresses by the PROXY protocol; run `kubus up --ingress-proxy-protocol-from`";
        if ingress.annotations().any(|(key, _)| key.ends_with("list-source-range")) {
            let text = format!("{text} first, or its list of addresses applies to the load balancer's");
            effects.objections.push(Objection::exposure("proxy-protocol", text));
        } else {
            notes.push(format!("Warning: {text}"));
        }
    }
}

/// Gives an Ingress one TLS entry, without hosts, and an automatic certificate for it. Returns a note.
pub fn order_certificate(ingress: &mut Value, selection: &Selection) -> anyhow::Result<String> {
    let text = |field: &str| ingress["metadata"][field].as_str().unwrap_or_default();
    let secret = format!("{}-tls", text("name"));
    ensure!(
        selection.find("Secret", text("namespace"), &secret).is_none(),
        "Traefik ordered its certificate, and the Secret {secret} for that exists; name a Secret in its TLS settings"
    );
    ingress["spec"]["tls"] = json!([{"secretName": secret}]);
    ingress["metadata"]["annotations"][REQUEST_KEY] = json!("true");
    Ok("Kubus orders its certificate, once you have run `kubus up --acme-email`".to_owned())
}

/// Traefik ignores the default backend of an Ingress with rules.
fn ignored_default_backend(ingress: &Object) -> Option<Objection> {
    let spec = ingress.typed::<Ingress>()?.spec.as_ref()?;
    spec.default_backend.as_ref()?;
    let has_root = |host: &str| {
        let mut paths = entry::paths(ingress).filter(|(other, path)| *other == host && path.path_type != "Exact");
        paths.any(|(_, path)| matches!(path.path.as_deref(), None | Some("" | "/")))
    };
    let is_reached = spec.rules.iter().flatten().any(|rule| !has_root(rule.host.as_deref().unwrap_or_default()));
    is_reached
        .then(|| Objection::exposure("default-backend", "Traefik ignored its defaultBackend, which Kubus would serve"))
}

/// The objection to annotations of ingress-nginx that Traefik ignored, and that would change the route here. They may be left
/// over, or have been added for Kubus, so only the user can decide. Access control is not among them, since it publishes nothing.
fn ignored_annotations(ingress: &Object, converted: &BTreeMap<String, String>) -> Option<Objection> {
    let own = Vec::from_iter(ingress.annotations().filter(|(key, _)| key.starts_with(PREFIX)));
    let mut expected = ingress.clone();
    expected.remove(&["metadata", "annotations"], &Vec::from_iter(own.iter().map(|(key, _)| key.as_str())));
    converted.iter().for_each(|(key, value)| expected.annotate(key, value));
    let usual = Annotations::of(expected.typed::<Ingress>()?);
    let has_only_root =
        entry::paths(ingress).all(|(_, path)| path.path.as_deref() == Some("/") && path.path_type != "Exact");
    let mut keys = Vec::new();
    for (key, value) in own {
        let is_moot = match key.trim_start_matches(PREFIX) {
            "ssl-redirect" | FORCE_HTTPS => usual.routing.forces_tls,
            "rewrite-target" => has_only_root && value == "/",
            _ => false,
        };
        let mut changed = expected.clone();
        changed.annotate(key, value);
        if !is_moot && differ_in_routing(&usual, &Annotations::of(changed.typed::<Ingress>()?)) {
            keys.push(key.as_str());
        }
    }
    let text = format!("Traefik ignored {}, which Kubus would apply; remove what you do not want", keys.join(", "));
    (!keys.is_empty()).then(|| Objection::new("annotations", text))
}

fn differ_in_routing(one: &Annotations<'_>, other: &Annotations<'_>) -> bool {
    one.routing != other.routing
        || one.backend != other.backend
        || one.canary != other.canary
        || one.cors != other.cors
        || one.affinity != other.affinity
        || one.limits != other.limits
        || one.body_limit != other.body_limit
}
