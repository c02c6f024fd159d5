//! The ComponentStatus strategy. The kind is computed on request and never stored.
//! <https://kubernetes.io/docs/reference/kubernetes-api/cluster-resources/component-status-v1/>

use super::{PLAIN, Strategy, schema_of};
use k8s_openapi::api::core::v1::ComponentStatus;

/// Strategy of ComponentStatus.
pub static STRATEGY: Strategy =
    Strategy { row: &kubus_proto::kinds::component_status::ROW, schema: schema_of!(ComponentStatus), ..PLAIN };
