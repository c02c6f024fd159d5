//! RBAC: evaluates the roles that are bound to a user. No I/O; the rules come from the state.
//! <https://kubernetes.io/docs/reference/access-authn-authz/rbac/>

pub mod cover;
pub mod index;
pub mod rule;

pub use index::Index;
pub use kubus_proto::policy_rule::PolicyRule;

use super::Attributes;
use kubus_proto::user::UserInfo;

/// API group of roles and bindings.
pub const GROUP: &str = "rbac.authorization.k8s.io";

/// The RBAC decision on a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Allowed, with the binding that allows it.
    Allowed(String),
    /// No binding allows it. Lists the bound roles that do not exist, if any.
    NoOpinion(String),
}

/// Evaluates a resource request.
pub fn resource(index: &Index, user: &UserInfo, attributes: &Attributes<'_>) -> Outcome {
    evaluate(index, user, attributes.namespace, |rule| rule::allows(rule, attributes))
}

/// Evaluates a non-resource request.
pub fn path(index: &Index, user: &UserInfo, verb: &str, path: &str) -> Outcome {
    evaluate(index, user, "", |rule| rule::allows_path(rule, verb, path))
}

fn evaluate(index: &Index, user: &UserInfo, namespace: &str, allows: impl Fn(&PolicyRule) -> bool) -> Outcome {
    let mut missing: Vec<String> = Vec::new();
    for grant in index.grants(user, namespace) {
        match &grant.rules {
            Some(rules) if rules.iter().any(&allows) => {
                return Outcome::Allowed(["RBAC: allowed by ", &grant.origin].concat());
            }
            Some(_) => {}
            None => missing.push(grant.missing()),
        }
    }
    missing.sort();
    missing.dedup();
    Outcome::NoOpinion(match missing.as_slice() {
        [] => String::new(),
        [one] => format!("RBAC: {one}"),
        many => format!("RBAC: [{}]", many.join(", ")),
    })
}
