//! The Binding strategy. A Binding assigns a pod to a node and is not stored.
//! <https://kubernetes.io/docs/reference/kubernetes-api/cluster-resources/binding-v1/>

use super::{PLAIN, Strategy, schema_of};
use k8s_openapi::api::core::v1::Binding;

/// Strategy of Binding.
pub static STRATEGY: Strategy =
    Strategy { row: &kubus_proto::kinds::binding::ROW, schema: schema_of!(Binding), ..PLAIN };
