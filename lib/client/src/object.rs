//! What all API objects have in common.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Implemented for the kinds of Kubernetes and of Kubus. A type that decodes only some fields implements it itself.
pub trait HasMetadata {
    fn meta(&self) -> &ObjectMeta;

    fn name(&self) -> &str {
        self.meta().name.as_deref().unwrap_or_default()
    }

    /// Empty if the kind has no namespaces.
    fn namespace(&self) -> &str {
        self.meta().namespace.as_deref().unwrap_or_default()
    }

    fn uid(&self) -> &str {
        self.meta().uid.as_deref().unwrap_or_default()
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.meta().labels.as_ref()?.get(key).map(String::as_str)
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self.meta().annotations.as_ref()?.get(key).map(String::as_str)
    }
}

impl<K: k8s_openapi::Metadata<Ty = ObjectMeta>> HasMetadata for K {
    fn meta(&self) -> &ObjectMeta {
        self.metadata()
    }
}

/// An object of a kind that is known only at run time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DynamicObject {
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// All other fields, including `apiVersion` and `kind`.
    #[serde(flatten)]
    pub data: Value,
}

impl HasMetadata for DynamicObject {
    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }
}
