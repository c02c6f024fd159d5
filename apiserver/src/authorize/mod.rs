//! Who may do what, denied by default: parts of Kubus by a table over their roles, users by RBAC.

pub mod access;
pub mod components;
pub mod rbac;
mod relations;

#[doc(hidden)]
pub use crate::compat::authorize::*;
pub use access::Access;
pub use kubus_validation::authorization::{Attributes, Decision};

use crate::authenticate::Caller;
use components::{Role, Verdict};
use kubus_proto::kinds::custom::DEFINITIONS_PATH;
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::server_status::{IDENTITY_PATH, STATUS_PATH};
use kubus_proto::user::UserInfo;
use kubus_proto::{ApiError, Reason, Verb};
use rbac::{Answer, Index};
use std::sync::Arc;

/// Whoever is in this group may do everything.
pub const MASTERS: &str = "system:masters";

/// What ties parts of Kubus to objects, looked up in the state the request is decided on.
pub trait Relations {
    /// The node an object is tied to (that a pod is bound to, whose disk a volume is on), empty if to none; `None` where
    /// there is no such object.
    fn node_of(&self, resource: &str, namespace: &str, name: &str) -> Option<String>;
    /// Whether a pod bound to `node` refers to this object, or to a claim that is bound to this volume.
    fn node_uses(&self, node: &str, resource: &str, namespace: &str, name: &str) -> bool;
    /// Whether an Ingress takes a certificate from this Secret.
    fn ingress_uses(&self, namespace: &str, secret: &str) -> bool;
}

/// What a decision is made on.
pub struct Sight<'a> {
    /// What ties nodes to objects.
    pub relations: &'a dyn Relations,
    /// Roles and bindings, made only where they are asked for.
    pub rules: &'a dyn Fn() -> Arc<Index>,
}

/// Decides about a resource. `part` is the part of Kubus that asks for itself, none for a user.
pub fn decide(part: Option<Role>, user: &UserInfo, wanted: &Attributes<'_>, sight: &Sight<'_>) -> Decision {
    if in_group(user, MASTERS) {
        return Decision { allowed: true, reason: String::new() };
    }
    let node = node_of(user);
    let role = part.or_else(|| node.map(|_| Role::Node));
    let mut reason = String::new();
    if let Some(role) = role {
        match components::verdict(role, node.unwrap_or_default(), wanted, sight.relations) {
            Verdict::Allowed => return Decision { allowed: true, reason },
            Verdict::Unrelated => {
                let node = node.unwrap_or_default();
                reason = format!("no relationship found between node '{node}' and this object");
            }
            Verdict::Silent => {}
        }
    }
    if part.is_some() {
        return Decision { allowed: false, reason };
    }
    match rbac::resource(&(sight.rules)(), user, wanted) {
        Answer::Allowed(reason) => Decision { allowed: true, reason },
        Answer::NoOpinion(why) => {
            let both = [reason, why].into_iter().filter(|text| !text.is_empty()).collect::<Vec<_>>();
            Decision { allowed: false, reason: both.join(", ") }
        }
    }
}

/// Paths that Kubus has beside Kubernetes'.
const OWN_PATHS: &str = "/kubus";

/// Whether every part of Kubus may read a path: all that Kubernetes has, and of Kubus' own what tells nothing of the
/// objects that are stored. A backup holds every Secret.
fn is_common(path: &str) -> bool {
    // Requests find their way without the slash at the end, too.
    let path = path.trim_end_matches('/');
    !path.starts_with(OWN_PATHS) || [STATUS_PATH, IDENTITY_PATH].contains(&path) || path.starts_with(DEFINITIONS_PATH)
}

/// Decides about a path that is no resource (`/version`). `verb` is the HTTP method in lower case.
pub fn decide_path(part: Option<Role>, user: &UserInfo, verb: &str, path: &str, sight: &Sight<'_>) -> Decision {
    let is_known = part.is_some_and(|part| part != Role::Stranger);
    if in_group(user, MASTERS) || (is_known && verb == "get" && is_common(path)) {
        return Decision { allowed: true, reason: String::new() };
    }
    if part.is_some() {
        return Decision { allowed: false, reason: String::new() };
    }
    match rbac::path(&(sight.rules)(), user, verb, path) {
        Answer::Allowed(reason) => Decision { allowed: true, reason },
        Answer::NoOpinion(reason) => Decision { allowed: false, reason },
    }
}

/// Lets a request for a resource pass, or says 403 with Kubernetes' words.
pub fn authorize(caller: &Caller, wanted: &Attributes<'_>, sight: &Sight<'_>) -> Result<(), ApiError> {
    let decision = decide(caller.part, &caller.user, wanted, sight);
    caller.notes.decided(decision.allowed, &decision.reason);
    if decision.allowed { Ok(()) } else { Err(forbidden(&caller.user.name, wanted, &decision.reason)) }
}

/// Lets a request for a path pass, or says 403 with Kubernetes' words.
pub fn authorize_path(caller: &Caller, verb: &str, path: &str, sight: &Sight<'_>) -> Result<(), ApiError> {
    let decision = decide_path(caller.part, &caller.user, verb, path, sight);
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
pub fn forbidden(user: &str, wanted: &Attributes<'_>, reason: &str) -> ApiError {
    let resource = if wanted.subresource.is_empty() {
        wanted.resource.to_owned()
    } else {
        format!("{}/{}", wanted.resource, wanted.subresource)
    };
    let scope = if wanted.namespace.is_empty() {
        "at the cluster scope".to_owned()
    } else {
        format!("in the namespace {:?}", wanted.namespace)
    };
    let text = format!(
        "User {user:?} cannot {} resource {resource:?} in API group {:?} {scope}{}",
        wanted.verb,
        wanted.group,
        because(reason)
    );
    ApiError::forbidden(wanted.group, wanted.resource, wanted.name(), &text)
}

/// Group of nodes.
pub const NODES: &str = "system:nodes";
/// What comes before a node's name in its user name.
pub const NODE_PREFIX: &str = "system:node:";

/// Whether a user is in a group.
pub fn in_group(user: &UserInfo, group: &str) -> bool {
    user.groups.iter().any(|own| own == group)
}

/// The node's name, where the user is a node.
pub fn node_of(user: &UserInfo) -> Option<&str> {
    let node = user.name.strip_prefix(NODE_PREFIX).filter(|node| !node.is_empty())?;
    in_group(user, NODES).then_some(node)
}

/// What a method does with the objects of a path.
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
