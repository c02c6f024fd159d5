//! An object being built, with the names that it had in lower layers.

use super::path;
use serde_json::{Value, json};

/// Identifies an object among those of its kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Id {
    pub(super) name: String,
    /// Empty where none is given.
    pub(super) namespace: String,
}

impl Id {
    /// Whether it is in `namespace`; an empty namespace means `default`.
    pub(super) fn is_beside(&self, namespace: &str) -> bool {
        let effective =
            |namespace: &str| if namespace.is_empty() { "default".to_owned() } else { namespace.to_owned() };
        effective(&self.namespace) == effective(namespace)
    }
}

/// One object.
#[derive(Clone, Debug)]
pub(super) struct Resource {
    pub(super) object: Value,
    /// Its former IDs, oldest first.
    pub(super) former: Vec<Id>,
    /// Its ID when the current layer started renaming.
    pub(super) entered: Id,
    /// Whether its name ends in a hash of its content.
    pub(super) is_hashed: bool,
}

impl Resource {
    pub(super) fn new(object: Value) -> Self {
        let mut resource = Self { object, former: Vec::new(), entered: Id::default(), is_hashed: false };
        resource.entered = resource.id();
        resource
    }

    pub(super) fn kind(&self) -> &str {
        self.object["kind"].as_str().unwrap_or_default()
    }

    fn api_version(&self) -> (&str, &str) {
        let text = self.object["apiVersion"].as_str().unwrap_or_default();
        text.split_once('/').unwrap_or(("", text))
    }

    pub(super) fn group(&self) -> &str {
        self.api_version().0
    }

    pub(super) fn version(&self) -> &str {
        self.api_version().1
    }

    pub(super) fn id(&self) -> Id {
        let text = |key: &str| self.object["metadata"][key].as_str().unwrap_or_default().to_owned();
        Id { name: text("name"), namespace: text("namespace") }
    }

    /// Its current and former IDs.
    pub(super) fn ids(&self) -> impl Iterator<Item = Id> {
        std::iter::once(self.id()).chain(self.former.iter().rev().cloned())
    }

    /// Whether it has the kind and group of `object`, and has or had the same name.
    pub(super) fn is_meant_by(&self, object: &Value) -> bool {
        let other = Resource::new(object.clone());
        self.kind() == other.kind()
            && self.group() == other.group()
            && self.ids().any(|id| id.name == other.entered.name && id.is_beside(&other.entered.namespace))
    }

    /// Changes the object, and records its former ID if that changes.
    pub(super) fn change(&mut self, act: impl FnOnce(&mut Value)) {
        let before = self.id();
        act(&mut self.object);
        if self.id() != before {
            self.former.push(before);
        }
    }

    pub(super) fn set_name(&mut self, name: String) {
        self.change(|object| path::set(object, "metadata/name", &json!(name)));
    }

    /// `Deployment.v1.apps/web.[noNs]`, as kustomize names it.
    pub(super) fn shown(&self) -> String {
        let or = |text: &str, none: &str| if text.is_empty() { none.to_owned() } else { text.to_owned() };
        let Id { name, namespace } = self.id();
        let (group, version) = (or(self.group(), "[noGrp]"), or(self.version(), "[noVer]"));
        format!("{}.{version}.{group}/{name}.{}", self.kind(), or(&namespace, "[noNs]"))
    }
}
