//! Authorization, denied by default: a fixed table for Kubus components and RBAC for users.

pub mod access;
pub mod components;
pub mod rbac;
mod relations;

pub use access::Access;
pub use kubus_validation::authorization::{Attributes, Decision};

use crate::authenticate::Caller;
use components::{Role, Verdict};
use kubus_liveness::LIVENESS_PATH;
use kubus_proto::kinds::custom::DEFINITIONS_PATH;
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::server_status::{IDENTITY_PATH, STATUS_PATH};
use kubus_proto::user::UserInfo;
use kubus_proto::{ApiError, Reason, Verb};
use rbac::{Index, Outcome};
use std::sync::Arc;

/// The group whose members may do everything.
pub const MASTERS: &str = "system:masters";

/// The relations between components and objects in the state that a request is authorized on.
pub trait Relations {
    /// The node that a pod is bound to or that a volume is on. Empty if there is none; `None` if the object does not
    /// exist.
    fn node_of(&self, resource: &str, namespace: &str, name: &str) -> Option<String>;
    /// Whether a pod bound to `node` refers to this object, or to a claim that is bound to this volume.
    fn node_uses(&self, node: &str, resource: &str, namespace: &str, name: &str) -> bool;
    /// Whether the Ingress controller needs this Secret.
    fn ingress_uses(&self, namespace: &str, secret: &str) -> bool;
    /// Whether it needs this ConfigMap to verify backends or clients.
    fn ingress_trusts(&self, _namespace: &str, _config_map: &str) -> bool {
        false
    }
}

/// The data that authorization decides on.
pub struct Context<'a> {
    /// The relations between components and objects.
    pub relations: &'a dyn Relations,
    /// Returns the RBAC index, which is built only when it is needed.
    pub rules: &'a dyn Fn() -> Arc<Index>,
}

/// Authorizes a resource request. `component` is `None` unless a Kubus component acts as itself.
pub fn decide(
    component: Option<Role>,
    user: &UserInfo,
    attributes: &Attributes<'_>,
    context: &Context<'_>,
) -> Decision {
    if in_group(user, MASTERS) {
        return Decision { allowed: true, reason: String::new() };
    }
    let node = node_of(user);
    let role = component.or_else(|| node.map(|_| Role::Node));
    let mut reason = String::new();
    if let Some(role) = role {
        match components::verdict(role, node.unwrap_or_default(), attributes, context.relations) {
            Verdict::Allowed => return Decision { allowed: true, reason },
            Verdict::Unrelated => {
                let node = node.unwrap_or_default();
                reason = format!("no relationship found between node '{node}' and this object");
            }
            Verdict::Silent => {}
        }
    }
    if component.is_some() {
        return Decision { allowed: false, reason };
    }
    match rbac::resource(&(context.rules)(), user, attributes) {
        Outcome::Allowed(reason) => Decision { allowed: true, reason },
        Outcome::NoOpinion(why) => {
            let both = [reason, why].into_iter().filter(|text| !text.is_empty()).collect::<Vec<_>>();
            Decision { allowed: false, reason: both.join(", ") }
        }
    }
}

/// Prefix of the endpoints that are specific to Kubus.
const KUBUS_PATHS: &str = "/kubus";

/// Whether every component may read a path: all Kubernetes paths, and the Kubus endpoints that reveal no stored
/// objects. A backup, for example, contains every Secret.
fn is_readable_by_components(path: &str) -> bool {
    // Routing ignores trailing slashes, so this check must too.
    let path = path.trim_end_matches('/');
    !path.starts_with(KUBUS_PATHS)
        || [STATUS_PATH, IDENTITY_PATH, LIVENESS_PATH].contains(&path)
        || path.starts_with(DEFINITIONS_PATH)
}

/// Whether a path is `/GROUP/VERSION/RESOURCE`.
fn is_group_version_resource(path: &str) -> bool {
    path.strip_prefix('/').is_some_and(|path| path.split('/').filter(|segment| !segment.is_empty()).count() == 3)
}

/// Authorizes a non-resource request such as `/version`. `verb` is the HTTP method in lower case.
pub fn decide_path(
    component: Option<Role>,
    user: &UserInfo,
    verb: &str,
    path: &str,
    context: &Context<'_>,
) -> Decision {
    let is_component = component.is_some_and(|component| component != Role::Stranger);
    if in_group(user, MASTERS) || (is_component && verb == "get" && is_readable_by_components(path)) {
        return Decision { allowed: true, reason: String::new() };
    }
    if component.is_some() {
        return Decision { allowed: false, reason: String::new() };
    }
    // The names and printer columns of one custom resource are part of discovery. `kubus get --watch` needs them.
    let is_definition = verb == "get" && path.strip_prefix(DEFINITIONS_PATH).is_some_and(is_group_version_resource);
    let path = if is_definition { "/apis" } else { path };
    match rbac::path(&(context.rules)(), user, verb, path) {
        Outcome::Allowed(reason) => Decision { allowed: true, reason },
        Outcome::NoOpinion(reason) => Decision { allowed: false, reason },
    }
}

/// Authorizes a resource request and audits the decision. Fails with Kubernetes' 403 message.
pub fn authorize(caller: &Caller, attributes: &Attributes<'_>, context: &Context<'_>) -> Result<(), ApiError> {
    let decision = decide(caller.part, &caller.user, attributes, context);
    caller.notes.decided(decision.allowed, &decision.reason);
    if decision.allowed { Ok(()) } else { Err(forbidden(&caller.user.name, attributes, &decision.reason)) }
}

/// Authorizes a non-resource request and audits the decision. Fails with Kubernetes' 403 message.
pub fn authorize_path(caller: &Caller, verb: &str, path: &str, context: &Context<'_>) -> Result<(), ApiError> {
    let decision = decide_path(caller.part, &caller.user, verb, path, context);
    caller.notes.decided(decision.allowed, &decision.reason);
    if decision.allowed {
        return Ok(());
    }
    let why = because(&decision.reason);
    let text = format!("forbidden: User {:?} cannot {verb} path {path:?}{why}", caller.user.name);
    Err(ApiError::new(Reason::Forbidden, text))
}

fn because(reason: &str) -> String {
    if reason.is_empty() { String::new() } else { format!(": {reason}") }
}

/// 403 for a request for a resource.
pub fn forbidden(user: &str, attributes: &Attributes<'_>, reason: &str) -> ApiError {
    let resource = if attributes.subresource.is_empty() {
        attributes.resource.to_owned()
    } else {
        format!("{}/{}", attributes.resource, attributes.subresource)
    };
    let scope = if attributes.namespace.is_empty() {
        "at the cluster scope".to_owned()
    } else {
        format!("in the namespace {:?}", attributes.namespace)
    };
    let text = format!(
        "User {user:?} cannot {} resource {resource:?} in API group {:?} {scope}{}",
        attributes.verb,
        attributes.group,
        because(reason)
    );
    ApiError::forbidden(attributes.group, attributes.resource, attributes.name(), &text)
}

/// Group of nodes.
pub const NODES: &str = "system:nodes";
/// Prefix of a node's user name.
pub const NODE_PREFIX: &str = "system:node:";

/// Whether a user is in a group.
pub fn in_group(user: &UserInfo, group: &str) -> bool {
    user.groups.iter().any(|own| own == group)
}

/// The node's name, if the user is a node.
pub fn node_of(user: &UserInfo) -> Option<&str> {
    let node = user.name.strip_prefix(NODE_PREFIX).filter(|node| !node.is_empty())?;
    in_group(user, NODES).then_some(node)
}

/// The API verb of an HTTP method on a resource path.
pub fn verb_of(method: Method, path: &ResourcePath, watches: bool) -> Verb {
    match (method, path.name.is_empty()) {
        (Method::Get, false) => Verb::Get,
        (Method::Get, true) if watches => Verb::Watch,
        (Method::Get, true) => Verb::List,
        (Method::Post, _) => Verb::Create,
        (Method::Put, _) => Verb::Update,
        (Method::Patch, _) => Verb::Patch,
        (Method::Delete, false) => Verb::Delete,
        (Method::Delete, true) => Verb::DeleteCollection,
    }
}
