//! An object as a watch delivers it. kube's `DynamicObject` would be decoded twice and then encoded again.

use kube::api::{ApiResource, ObjectMeta};
use kube::core::DynamicResourceScope;
use serde::Deserialize;
use serde_json::Value;
use std::borrow::Cow;

#[derive(Clone, Debug, Deserialize)]
#[serde(from = "Value")]
pub struct Watched {
    pub json: Value,
    /// Only the resource version, from which the watcher resumes.
    metadata: ObjectMeta,
}

impl From<Value> for Watched {
    fn from(json: Value) -> Self {
        let resource_version = json["metadata"]["resourceVersion"].as_str().map(str::to_owned);
        Self { json, metadata: ObjectMeta { resource_version, ..ObjectMeta::default() } }
    }
}

impl kube::Resource for Watched {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        resource.kind.as_str().into()
    }

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        resource.group.as_str().into()
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        resource.version.as_str().into()
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        resource.plural.as_str().into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
