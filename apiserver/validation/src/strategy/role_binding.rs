//! The RoleBinding strategy.
//! <https://kubernetes.io/docs/reference/access-authn-authz/rbac/>

use super::metadata::check;
use super::rbac::{default_binding, validate_binding, validate_role_ref_unchanged};
use super::{NameRule, PLAIN, Strategy, schema_of};
use k8s_openapi::api::rbac::v1::RoleBinding;

/// Strategy of RoleBinding.
pub static STRATEGY: Strategy = Strategy {
    row: &kubus_proto::kinds::role_binding::ROW,
    schema: schema_of!(RoleBinding),
    name: NameRule::PathSegment,
    defaults: default_binding,
    rules: |binding, causes| {
        check(binding, causes, |binding: &RoleBinding, causes| {
            validate_binding(&binding.role_ref, binding.subjects.as_deref(), true, causes);
        });
    },
    update_rules: validate_role_ref_unchanged,
    ..PLAIN
};
