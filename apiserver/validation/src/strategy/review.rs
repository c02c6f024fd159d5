//! Strategies of the authentication and authorization review kinds. They have only a schema and are never stored.
//! <https://kubernetes.io/docs/reference/kubernetes-api/authorization-resources/>

use super::{PLAIN, Strategy, schema_of};
use k8s_openapi::api::authentication::v1::{SelfSubjectReview, TokenReview};
use k8s_openapi::api::authorization::v1::{
    LocalSubjectAccessReview, SelfSubjectAccessReview, SelfSubjectRulesReview, SubjectAccessReview,
};
use kubus_proto::kinds::review;

/// Strategy of TokenReview.
pub static TOKEN: Strategy = Strategy { row: &review::TOKEN, schema: schema_of!(TokenReview), ..PLAIN };
/// Strategy of SelfSubjectReview.
pub static SELF: Strategy = Strategy { row: &review::SELF, schema: schema_of!(SelfSubjectReview), ..PLAIN };
/// Strategy of SubjectAccessReview.
pub static ACCESS: Strategy = Strategy { row: &review::ACCESS, schema: schema_of!(SubjectAccessReview), ..PLAIN };
/// Strategy of LocalSubjectAccessReview.
pub static LOCAL_ACCESS: Strategy =
    Strategy { row: &review::LOCAL_ACCESS, schema: schema_of!(LocalSubjectAccessReview), ..PLAIN };
/// Strategy of SelfSubjectAccessReview.
pub static SELF_ACCESS: Strategy =
    Strategy { row: &review::SELF_ACCESS, schema: schema_of!(SelfSubjectAccessReview), ..PLAIN };
/// Strategy of SelfSubjectRulesReview.
pub static SELF_RULES: Strategy =
    Strategy { row: &review::SELF_RULES, schema: schema_of!(SelfSubjectRulesReview), ..PLAIN };
