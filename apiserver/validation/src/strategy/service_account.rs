//! The ServiceAccount strategy.
//! <https://kubernetes.io/docs/concepts/security/service-accounts/>

use super::{PLAIN, Strategy, schema_of};
use k8s_openapi::api::core::v1::ServiceAccount;

/// Strategy of ServiceAccount.
pub static STRATEGY: Strategy =
    Strategy { row: &kubus_proto::kinds::service_account::ROW, schema: schema_of!(ServiceAccount), ..PLAIN };
