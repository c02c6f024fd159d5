//! The Role strategy.
//! <https://kubernetes.io/docs/reference/access-authn-authz/rbac/>

use super::metadata::check;
use super::rbac::validate_rules;
use super::{NameRule, PLAIN, Strategy, schema_of};
use k8s_openapi::api::rbac::v1::Role;

/// Strategy of Role.
pub static STRATEGY: Strategy = Strategy {
    row: &kubus_proto::kinds::role::ROW,
    schema: schema_of!(Role),
    name: NameRule::PathSegment,
    rules: |role, causes| {
        check(role, causes, |role: &Role, causes| validate_rules(role.rules.as_deref(), true, causes))
    },
    ..PLAIN
};
