//! The ClusterRoleBinding strategy.
//! <https://kubernetes.io/docs/reference/access-authn-authz/rbac/>

use super::metadata::check;
use super::rbac::{default_binding, validate_binding, validate_role_ref_unchanged};
use super::{NameRule, PLAIN, Strategy, schema_of};
use k8s_openapi::api::rbac::v1::ClusterRoleBinding;

/// Strategy of ClusterRoleBinding.
pub static STRATEGY: Strategy = Strategy {
    row: &kubus_proto::kinds::cluster_role_binding::ROW,
    schema: schema_of!(ClusterRoleBinding),
    name: NameRule::PathSegment,
    defaults: default_binding,
    rules: |binding, causes| {
        check(binding, causes, |binding: &ClusterRoleBinding, causes| {
            validate_binding(&binding.role_ref, binding.subjects.as_deref(), false, causes);
        });
    },
    update_rules: validate_role_ref_unchanged,
    ..PLAIN
};
