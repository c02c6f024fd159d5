//! A typed object of any of Kubus' kinds, and its paths.

use super::{API_VERSION, GROUP, ObjectMeta, VERSION};
use k8s_openapi::api::core::v1::ObjectReference;
use serde::de::DeserializeOwned;
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};
use std::fmt::Debug;

/// Implemented by the type of a kind's `spec`.
pub trait Kind: Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned {
    const KIND: &'static str;
    const PLURAL: &'static str;
    type Scope: k8s_openapi::ResourceScope;
    type Status: Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned;
}

/// An object whose `spec` is a `K`. A missing part reads as its default.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, bound = "")]
pub struct Object<K: Kind> {
    pub metadata: ObjectMeta,
    pub spec: K,
    pub status: K::Status,
}

/// The response to a list request.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, bound = "")]
pub struct List<K: Kind> {
    pub metadata: k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta,
    pub items: Vec<Object<K>>,
}

impl<K: Kind> Object<K> {
    /// An object to create. An empty `namespace` or `name` is left out.
    pub fn new(namespace: &str, name: &str, spec: K) -> Self {
        let present = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let metadata = ObjectMeta { namespace: present(namespace), name: present(name), ..ObjectMeta::default() };
        Self { metadata, spec, status: K::Status::default() }
    }

    /// The path of the objects in `namespace`, or in the whole cluster if that is empty.
    pub fn collection_path(namespace: &str) -> String {
        match namespace {
            "" => format!("/apis/{API_VERSION}/{}", K::PLURAL),
            _ => format!("/apis/{API_VERSION}/namespaces/{namespace}/{}", K::PLURAL),
        }
    }

    pub fn path_of(namespace: &str, name: &str) -> String {
        format!("{}/{name}", Self::collection_path(namespace))
    }

    pub fn path(&self) -> String {
        Self::path_of(self.namespace(), self.name())
    }

    pub fn status_path(&self) -> String {
        format!("{}/status", self.path())
    }

    pub fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    pub fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub fn uid(&self) -> &str {
        self.metadata.uid.as_deref().unwrap_or_default()
    }

    /// Whether only finalizers keep the object.
    pub fn is_deleted(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// The `involvedObject` of an Event about this object.
    pub fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some(API_VERSION.to_owned()),
            kind: Some(K::KIND.to_owned()),
            namespace: self.metadata.namespace.clone(),
            name: self.metadata.name.clone(),
            uid: self.metadata.uid.clone(),
            ..ObjectReference::default()
        }
    }
}

impl<K: Kind> Serialize for Object<K> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(5))?;
        map.serialize_entry("apiVersion", API_VERSION)?;
        map.serialize_entry("kind", K::KIND)?;
        map.serialize_entry("metadata", &self.metadata)?;
        map.serialize_entry("spec", &self.spec)?;
        map.serialize_entry("status", &self.status)?;
        map.end()
    }
}

impl<K: Kind> k8s_openapi::Resource for Object<K> {
    const API_VERSION: &'static str = API_VERSION;
    const GROUP: &'static str = GROUP;
    const KIND: &'static str = K::KIND;
    const VERSION: &'static str = VERSION;
    const URL_PATH_SEGMENT: &'static str = K::PLURAL;
    type Scope = K::Scope;
}

impl<K: Kind> k8s_openapi::Metadata for Object<K> {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
