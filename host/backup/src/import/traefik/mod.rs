//! Replaces Traefik's IngressRoutes and middlewares with Ingresses. What has no exact equivalent is not served. Pure.

mod backend;
#[cfg(test)]
mod behaviour_tests;
mod defaults;
mod entry;
mod front;
mod gateway;
mod headers;
mod middleware;
mod precedence;
mod provider;
mod route;
mod rule;
mod settings;
#[cfg(test)]
pub(super) mod tests;

pub use front::{has_label, workloads};

use super::objection::Objection;
use super::selection::{Rewrite, Selection};
use super::{ImportArgs, title};
use crate::mapping::{Mapping, Object, label};
use anyhow::{bail, ensure};
use defaults::Served;
use entry::{Entry, Router, STRING_PREFIX};
use front::{Front, Restriction, list};
use kubus_api::references;
use kubus_client::HasMetadata;
use kubus_proto::ingress::foreign_access_control;
use kubus_proto::ingress_annotations::{HSTS, PREFIX};
use middleware::{Effects, FORCE_HTTPS, Reference, is_optional, qualified_name};
use provider::Provider;
use route::{Converted, Converter, Spec};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub const GROUPS: [&str; 2] = ["traefik.io", "traefik.containo.us"];
const MIDDLEWARES: &str = "traefik.ingress.kubernetes.io/router.middlewares";
const ENTRY_POINTS: &str = "traefik.ingress.kubernetes.io/router.entrypoints";
/// The name of its class in k3s.
const CLASS: &str = "traefik";

pub fn is_class(class: &Object) -> bool {
    class.ingress_controller().is_some_and(|name| name.starts_with("traefik.io/"))
}

fn is_kind(object: &Object, kind: &str) -> bool {
    object.kind() == kind && GROUPS.contains(&object.group())
}

/// Traefik reads the names of its annotations in any letter case.
fn annotation<'a>(object: &'a Object, key: &str) -> Option<&'a str> {
    object.annotations().find(|(other, _)| other.eq_ignore_ascii_case(key)).map(|(_, value)| value.as_str())
}

fn decode<T: DeserializeOwned>(json: &Value) -> anyhow::Result<T> {
    let mut json = json.clone();
    kubus_manifest::remove_nulls(&mut json);
    Ok(serde_json::from_value(json)?)
}

/// What becomes of the source's routes.
#[derive(Default)]
pub struct Conversion {
    pub rewrite: Rewrite,
    entries: Vec<Entry>,
    /// The qualified names of the middlewares that something names.
    used: BTreeSet<String>,
    /// The hosts of the routes that only redirect to HTTPS; the empty one stands for all.
    redirected: BTreeSet<String>,
}

impl Conversion {
    /// Routes that are not imported are read too, since they may protect a path of one that is.
    pub fn new(selection: &Selection, args: &ImportArgs) -> Self {
        let front = Front::new(selection);
        let mut conversion = Self { redirected: redirected_hosts(&front, selection, args), ..Self::default() };
        conversion.used.extend(front.middlewares(&[]));
        for object in &selection.source {
            if is_kind(object, "IngressRoute") {
                conversion.add_route(object, &front, selection, args);
            } else if object.builtin_kind() == "Ingress" {
                if let Some(provider) = Provider::from_ingress(object, &front, selection) {
                    conversion.add_ingress(object, provider, &front, selection, args);
                } else if provider::may_be_nginx(object, &front, selection) {
                    conversion.add_restrictions(object, front.restrictions(&[], args), args);
                }
            } else if is_kind(object, "Middleware") {
                let members: Vec<Reference> =
                    decode(&object.json()["spec"]["chain"]["middlewares"]).unwrap_or_default();
                conversion.used.extend(members.iter().map(|member| member.qualified(object.namespace())));
            }
        }
        gateway::review(&front, selection, args, &mut conversion.rewrite);
        // A middleware that nothing names is an objection only if settings that were not read may name it.
        for object in selection.objects() {
            let is_known = front.is_known()
                || conversion.used.contains(&qualified_name(object))
                || is_optional(&object.json()["spec"]);
            if (is_kind(object, "Middleware") && is_known)
                || (is_kind(object, "ServersTransport") && backend::is_default_transport(object))
            {
                conversion.rewrite.replaced.insert(title(object));
            }
        }
        conversion
    }

    /// Needs the selection with the new Ingresses, of which some may be excluded.
    pub fn precedence_objections(&self, selection: &Selection) -> Vec<(String, Objection)> {
        let imported = selection.objects().filter(|object| object.builtin_kind() == "Ingress").map(title).collect();
        precedence::objections(&self.entries, &imported)
    }

    fn add_route(&mut self, object: &Object, front: &Front, selection: &Selection, args: &ImportArgs) {
        let decoded = decode::<Spec>(&object.json()["spec"]);
        let absent = Spec::default();
        let spec = decoded.as_ref().unwrap_or(&absent);
        let classes = Vec::from_iter(selection.of_kind("IngressClass").filter(|class| is_class(class)));
        let usual = if let [only] = classes.as_slice() { only.name() } else { CLASS };
        let converter =
            Converter { object, spec, class: own_class(object, spec).unwrap_or(usual), front, selection, args };

        let mut routes = Vec::new();
        let mut names = Vec::new();
        for route in &spec.routes {
            self.used.extend(route.middlewares.iter().map(|reference| reference.qualified(object.namespace())));
            if !converter.only_redirects(route) {
                let name = self.free_name(object, &names, selection);
                routes.push((route, converter.convert(route, &name)));
                names.push(name);
            }
        }
        // The routes of one object often protect each other, so all or none are converted.
        let failure = decoded.as_ref().err().or(routes.iter().find_map(|(_, result)| result.as_ref().err()));
        let failure = failure.map(|error| format!("it cannot become an Ingress, and so is not served: {error:#}"));
        let is_imported =
            selection.objects().any(|other| other.group() == object.group() && title(other) == title(object));
        if decoded.is_err() {
            // It may protect any request.
            let router = Router::new(object, BTreeSet::from([title(object)]), false);
            self.entries.push(Entry::from_match(&router, &rule::Match::default(), i64::MAX));
        }
        for (route, result) in routes {
            let converted = result.ok().filter(|_| failure.is_none());
            if !converter.public_entry_points().is_empty() {
                self.add_entries(&converter, route, converted.as_ref());
            }
            match converted {
                Some(converted) if is_imported => self.add_converted(&converter, converted),
                // Its class counts among the source's.
                Some(converted) => self.rewrite.unimported.push(converted.ingress),
                None => {}
            }
        }
        match failure {
            Some(text) => self.rewrite.add_objection(title(object), Objection::new("route", text)),
            None => _ = self.rewrite.replaced.insert(title(object)),
        }
    }

    /// The route's own name, or that with a number.
    fn free_name(&self, route: &Object, taken: &[String], selection: &Selection) -> String {
        let is_free = |name: &String| {
            let others = selection.source.iter().chain(&self.rewrite.objects);
            let mut ingresses = others.filter(|other| other.builtin_kind() == "Ingress");
            !taken.contains(name)
                && !ingresses.any(|other| other.namespace() == route.namespace() && other.name() == name)
        };
        let mut name = route.name().to_owned();
        let mut number = 1;
        while !is_free(&name) {
            number += 1;
            name = format!("{}-{number}", route.name());
        }
        name
    }

    fn add_entries(&mut self, converter: &Converter<'_>, route: &route::Route, converted: Option<&Converted>) {
        let mut router = Router::new(converter.object, converter.guards(route), converter.is_http_only());
        if let Some(Converted { ingress, effects, .. }) = converted {
            let annotations =
                Vec::from_iter(effects.annotations.iter().filter(|(key, _)| ![FORCE_HTTPS, HSTS].contains(*key)));
            let backend = ingress.json().pointer("/spec/rules/0/http/paths/0/backend");
            router.treatment = json!([ingress.namespace(), annotations, backend]).to_string();
            router.ingress = Some(title(ingress));
        }
        let matches = rule::parse(&route.rule);
        self.entries.extend(matches.iter().map(|found| Entry::from_match(&router, found, route.priority())));
    }

    fn add_converted(&mut self, converter: &Converter<'_>, converted: Converted) {
        let Converter { object, spec, front, selection, args, .. } = *converter;
        let Converted { mut ingress, mut effects, mut notes } = converted;
        notes.insert(0, format!("it replaces {}", label(object)));
        let provider = Provider::Crd;
        let class = own_class(object, spec).unwrap_or_default();
        effects.objections.extend(provider.exclusion(object, class, &ingress, front, selection).map(unserved));
        self.add_restrictions(&ingress, front.restrictions(&spec.entry_points, args), args);
        let served =
            Served { provider, entry_points: &spec.entry_points, redirected: &self.redirected, front, selection, args };
        notes.extend(served.keep_behaviour(&mut ingress, &mut effects));
        self.add_effects(ingress, effects, notes, args);
    }

    fn add_restrictions(&mut self, ingress: &Object, restrictions: Vec<Restriction>, args: &ImportArgs) {
        let class = Mapping::classes(ingress).first().copied().unwrap_or_default();
        for restriction in restrictions {
            let cause = match restriction {
                Restriction::Network(_) if args.ingress_clients.iter().any(|clients| clients.applies_to(ingress)) => {
                    continue;
                }
                Restriction::Network(cause) => {
                    format!("{cause}; to keep it private, pass --ingress-clients {class}=CIDR")
                }
                Restriction::Other(cause) => cause,
            };
            let text = format!("it may have been private, because {cause}");
            self.rewrite.add_objection(title(ingress), Objection::exposure("traefik", text));
        }
    }

    fn add_effects(&mut self, ingress: Object, effects: Effects, mut notes: Vec<String>, args: &ImportArgs) {
        for objection in effects.objections {
            self.rewrite.add_objection(title(&ingress), objection);
        }
        for (companion, note) in effects.companions {
            self.rewrite.add(companion, vec![note.to_owned()]);
        }
        for (namespace, name) in effects.services.iter().filter(|(namespace, _)| !args.includes(namespace)) {
            notes.push(format!("Warning: it fails until service/{name} in {namespace} is here too"));
        }
        self.rewrite.add(ingress, notes);
    }

    fn add_ingress(
        &mut self,
        original: &Object,
        provider: Provider,
        front: &Front,
        selection: &Selection,
        args: &ImportArgs,
    ) {
        // The provider for ingress-nginx reads none of Traefik's own annotations, and matches a prefix by segments.
        let is_nginx = provider == Provider::Nginx;
        let mut entry_points = list(annotation(original, ENTRY_POINTS).unwrap_or_default());
        if is_nginx {
            entry_points = Provider::nginx_entry_points(front);
        }
        let has_strict_prefixes = is_nginx || front.has_strict_prefixes;
        let inherited = front.middlewares(&entry_points);
        let names = [inherited, list(original.annotation(MIDDLEWARES).unwrap_or_default())].concat();
        self.used.extend(names.iter().cloned());
        let guards = ingress_guards(original, &names, selection);
        let mut here = None;
        if let Some(imported) = selection.item("Ingress", original.namespace(), original.name()) {
            let restrictions = [front.restrictions(&entry_points, args), provider.restrictions(front)].concat();
            self.add_restrictions(original, restrictions, args);
            let note = "annotations keep what Traefik did; change its manifest or its chart's values likewise";
            let mut notes = vec![note.to_owned()];
            let (mut ingress, mut effects) = match annotate(imported, provider, &names, &entry_points, selection) {
                Ok((mut ingress, effects)) => {
                    let widens = !names.is_empty() && !guards.is_empty() && !has_strict_prefixes;
                    if widens && widen_prefixes(&mut ingress) {
                        notes.push(format!(
                            "its Prefix paths become {STRING_PREFIX}, to protect all that they did in Traefik"
                        ));
                    }
                    (ingress, effects)
                }
                Err(error) => (imported.clone(), unconverted(original, &error, &mut notes)),
            };
            let class = Mapping::classes(original).first().copied().unwrap_or_default();
            effects.objections.extend(provider.exclusion(original, class, original, front, selection).map(unserved));
            let served =
                Served { provider, entry_points: &entry_points, redirected: &self.redirected, front, selection, args };
            notes.extend(served.keep_behaviour(&mut ingress, &mut effects));
            self.add_effects(ingress.clone(), effects, notes, args);
            here = Some(ingress);
        }
        if entry_points.is_empty() || entry_points.iter().any(|name| front::is_usual(name)) {
            let router = Router::new(original, guards, front::is_http_only(&entry_points));
            let here = here.as_ref().unwrap_or(original);
            self.entries.extend(Entry::from_ingress(&router, original, here, has_strict_prefixes));
        }
    }
}

fn own_class<'a>(route: &'a Object, spec: &'a Spec) -> Option<&'a str> {
    spec.ingress_class_name.as_deref().or(route.annotation("kubernetes.io/ingress.class"))
}

fn unserved(cause: String) -> Objection {
    Objection::exposure("unserved", format!("Traefik did not serve it, because {cause}"))
}

/// What follows for an Ingress whose middlewares cannot be converted.
fn unconverted(original: &Object, error: &anyhow::Error, notes: &mut Vec<String>) -> Effects {
    let mut effects = Effects::default();
    if original.annotation(MIDDLEWARES).is_some_and(|own| !own.trim().is_empty()) {
        // That annotation is an objection already, and blocks its paths.
        notes.push(format!("Warning: {error:#}"));
    } else {
        let text = format!("it would be served without the middlewares of its entry point: {error:#}");
        effects.objections.push(Objection::exposure("entry-point", text));
    }
    effects
}

/// Such a route may have taken the HTTP requests of any other route for its hosts.
fn redirected_hosts(front: &Front, selection: &Selection, args: &ImportArgs) -> BTreeSet<String> {
    let mut hosts = BTreeSet::new();
    for object in selection.source.iter().filter(|object| is_kind(object, "IngressRoute")) {
        let Ok(spec) = decode::<Spec>(&object.json()["spec"]) else { continue };
        let converter = Converter { object, spec: &spec, class: CLASS, front, selection, args };
        let routes = spec.routes.iter().filter(|route| converter.only_redirects(route));
        hosts.extend(routes.flat_map(|route| rule::parse(&route.rule)).map(|found| found.host.unwrap_or_default()));
    }
    hosts
}

/// What may have refused a client of an Ingress with these middlewares.
fn ingress_guards(ingress: &Object, names: &[String], selection: &Selection) -> BTreeSet<String> {
    let mut guards = middleware::guards(names, ingress.namespace(), selection);
    let mut rest = ingress.clone();
    rest.remove(&["metadata", "annotations"], &[MIDDLEWARES]);
    let named = references::find("Ingress", ingress.namespace(), ingress.json());
    let services = named.iter().filter(|found| found.kind == "Service");
    let services = services.filter_map(|found| selection.find("Service", &found.namespace, &found.name));
    for object in services.chain([&rest]) {
        let key = foreign_access_control(object.meta()).filter(|key| key.contains(CLASS));
        guards.extend(key.map(|key| format!("{key}={}", object.annotation(key).unwrap_or_default())));
    }
    guards
}

/// In Traefik the prefix `/admin` protected `/admin.php` too. Returns whether a path has changed.
fn widen_prefixes(ingress: &mut Object) -> bool {
    ingress.edit(|json| {
        let mut has_changed = false;
        let rules = json.pointer_mut("/spec/rules").and_then(Value::as_array_mut).into_iter().flatten();
        for path in rules.filter_map(|rule| rule.pointer_mut("/http/paths")?.as_array_mut()).flatten() {
            if path["pathType"] == "Prefix" && path["path"] != "/" {
                path["pathType"] = json!(STRING_PREFIX);
                has_changed = true;
            }
        }
        has_changed
    })
}

/// The titles of the Ingresses that Traefik may have served.
pub fn served_ingresses(selection: &Selection) -> BTreeSet<String> {
    let front = Front::new(selection);
    let ingresses = selection.of_kind("Ingress");
    ingresses.filter(|ingress| Provider::from_ingress(ingress, &front, selection).is_some()).map(title).collect()
}

/// The Ingress with annotations in place of these middlewares.
fn annotate(
    ingress: &Object,
    provider: Provider,
    names: &[String],
    entry_points: &[String],
    selection: &Selection,
) -> anyhow::Result<(Object, Effects)> {
    let mut effects = Effects::new(names, ingress.namespace(), selection)?;
    let mut paths = Vec::from_iter(entry::paths(ingress).map(|(_, path)| rule::Path {
        text: path.path.clone().unwrap_or("/".to_owned()),
        is_exact: path.path_type == "Exact",
    }));
    if paths.is_empty() {
        paths.push(rule::Match::default().path_or_root());
    }
    paths.iter().try_for_each(|path| effects.change_path(path))?;
    ensure!(
        !front::is_http_only(entry_points) || !effects.annotations.contains_key(FORCE_HTTPS),
        "it only redirects to HTTPS, which Kubus does by itself; --exclude it"
    );
    let mut ingress = ingress.clone();
    let conflict = ingress.annotations().find(|(key, value)| {
        let name = key.strip_prefix(PREFIX).unwrap_or_default();
        // These could waive or replace the new ones.
        let is_access = name.starts_with("auth-") || name.ends_with("list-source-range") || name == "satisfy";
        let is_replaced = name != FORCE_HTTPS && effects.annotations.get(name).is_some_and(|new| new != *value);
        (is_access && effects.restricts_access()) || (is_replaced && provider == Provider::Nginx)
    });
    if let Some((key, _)) = conflict {
        bail!("it has {key} too");
    }
    ingress.remove(&["metadata", "annotations"], &[MIDDLEWARES]);
    effects.keyed().for_each(|(key, value)| ingress.annotate(&key, value));
    Ok((ingress, effects))
}
