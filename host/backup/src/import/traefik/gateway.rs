//! The routes of Gateway API that Traefik served. They stay routes, which can have none of its middlewares. Pure.

use super::front::{Front, Restriction};
use super::provider::Provider;
use super::{GROUPS, middleware};
use crate::import::compatibility::GATEWAY_API;
use crate::import::exposure::{gateway_class, gateway_controller};
use crate::import::objection::Objection;
use crate::import::selection::{Rewrite, Selection};
use crate::import::{ImportArgs, title};
use crate::mapping::Object;
use kubus_client::HasMetadata;
use kubus_proto::json::items;
use serde_json::{Value, json};

const CONTROLLER: &str = "traefik.io/gateway-controller";

pub fn review(front: &Front, selection: &Selection, args: &ImportArgs, rewrite: &mut Rewrite) {
    let is_route = |object: &&Object| object.group() == GATEWAY_API && object.kind().ends_with("Route");
    for route in selection.objects().filter(is_route).filter(|route| was_served(route, front, selection)) {
        for objection in objections(route, front, selection, args) {
            rewrite.add_objection(title(route), objection);
        }
        if let Some(route) = without_timeouts(route) {
            rewrite.add(
                route,
                vec!["its rules get no time limit, as in Traefik; change its manifest likewise".to_owned()],
            );
        }
    }
}

/// The import may not have read a parent in another namespace, which may then be Traefik's.
fn was_served(route: &Object, front: &Front, selection: &Selection) -> bool {
    let may_be_on = front.settings.iter().any(|settings| settings.is_partial || Provider::Gateway.is_on(settings));
    let controller = |parent: &Value| {
        let namespace = parent["namespace"].as_str().unwrap_or(route.namespace());
        let gateway =
            selection.find(parent["kind"].as_str().unwrap_or("Gateway"), namespace, parent["name"].as_str()?)?;
        selection.find("GatewayClass", "", gateway_class(gateway)?).map(gateway_controller)
    };
    items(&route.json()["spec"]["parentRefs"])
        .any(|parent| controller(parent).map_or(may_be_on, |name| name == CONTROLLER))
}

fn objections(route: &Object, front: &Front, selection: &Selection, args: &ImportArgs) -> Vec<Objection> {
    let mut objections = Vec::new();
    for Restriction::Network(cause) | Restriction::Other(cause) in front.restrictions(&[], args) {
        objections.push(Objection::exposure("traefik", format!("it may have been private, because {cause}")));
    }
    // A listener's port chooses the entry point, so any may have been the route's.
    let names = front.all_middlewares();
    if matches!(route.kind(), "HTTPRoute" | "GRPCRoute") && !names.is_empty() {
        let text = format!(
            "it would be served without the middlewares of Traefik's entry points, {}; an Ingress can have them",
            names.join(", ")
        );
        objections.push(if middleware::guards(&names, route.namespace(), selection).is_empty() {
            Objection::new("entry-point", text)
        } else {
            Objection::exposure("entry-point", text)
        });
    }
    let mut filters = items(&route.json()["spec"]["rules"]).flat_map(|rule| items(&rule["filters"]));
    if filters.any(|filter| GROUPS.iter().any(|group| filter["extensionRef"]["group"] == *group)) {
        objections.push(Objection::new(
            "filter",
            "its rules with a middleware of Traefik would fail; write an Ingress for them",
        ));
    }
    objections
}

/// `None` if no rule would get the built-in controller's time limit.
fn without_timeouts(original: &Object) -> Option<Object> {
    if original.kind() != "HTTPRoute" {
        return None;
    }
    let mut route = original.clone();
    route.edit(|json| {
        let rules = json.pointer_mut("/spec/rules").and_then(Value::as_array_mut).into_iter().flatten();
        for rule in rules.filter(|rule| rule["backendRefs"].is_array() && rule["timeouts"].is_null()) {
            rule["timeouts"] = json!({"request": "0s"});
        }
    });
    (route != *original).then_some(route)
}
