//! An object being built, with the IDs that it had before.

use super::file::Strings;
use super::node::{self, Node};
use super::origin::Origin;
use super::schema::Schema;
use super::{KustomizeError, Outcome, Warnings};
use std::collections::{HashSet, VecDeque};
use std::fmt;
use std::rc::Rc;

/// The scope of cluster-scoped objects, as kustomize's selectors see it.
pub(super) const CLUSTER_SCOPE: &str = "_non_namespaceable_";
/// kustomize keeps an object's [`History`] in annotations, and patches depend on that: a JSON patch can add an
/// annotation to an object that has none, and a patch that removes all annotations erases the history. This annotation
/// stands in for them until the build ends.
const HISTORY_MARKER: &str = "internal.config.kubernetes.io/history";
/// With this annotation, a ConfigMap or Secret from a file gets a hash suffix.
const HASH_ANNOTATION: &str = "internal.config.kubernetes.io/needsHashSuffix";
/// Annotations that kustomize removes from its output, besides the two above.
const BUILD_ANNOTATIONS: [&str; 8] = [
    "internal.config.kubernetes.io/generatorBehavior",
    "internal.config.kubernetes.io/path",
    "internal.config.kubernetes.io/index",
    "internal.config.kubernetes.io/seqindent",
    "internal.config.kubernetes.io/id",
    "config.kubernetes.io/path",
    "config.kubernetes.io/index",
    "config.k8s.io/id",
];

/// A group, version and kind. In a selector, an empty part matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Gvk {
    pub(super) group: String,
    pub(super) version: String,
    pub(super) kind: String,
}

impl Gvk {
    pub(super) fn new(group: &str, version: &str, kind: &str) -> Self {
        Self { group: group.to_owned(), version: version.to_owned(), kind: kind.to_owned() }
    }

    pub(super) fn of(api_version: &str, kind: &str) -> Self {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        Self::new(group, version, kind)
    }

    /// Whether a selector with the given parts matches.
    pub(super) fn is(&self, group: &str, version: &str, kind: &str) -> bool {
        let matches = |own: &str, wanted: &str| wanted.is_empty() || own == wanted;
        matches(&self.kind, kind) && matches(&self.group, group) && matches(&self.version, version)
    }

    pub(super) fn is_selected_by(&self, selector: &Self) -> bool {
        self.is(&selector.group, &selector.version, &selector.kind)
    }
}

/// Identifies an object.
#[derive(Clone, Debug)]
pub(super) struct Id {
    pub(super) gvk: Gvk,
    pub(super) name: String,
    /// Empty where none is given.
    pub(super) namespace: String,
    /// The namespace that it ends up in: its own, `default` or [`CLUSTER_SCOPE`].
    pub(super) scope: String,
}

impl Id {
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.name == other.name && self.scope == other.scope && self.gvk == other.gvk
    }
}

/// `text`, or `fallback` if it is empty.
pub(super) fn or<'a>(text: &'a str, fallback: &'a str) -> &'a str {
    if text.is_empty() { fallback } else { text }
}

/// `Deployment.v1.apps/web.[noNs]`, as kustomize prints it.
impl fmt::Display for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Gvk { group, version, kind } = &self.gvk;
        let (kind, version, group) = (or(kind, "[noKind]"), or(version, "[noVer]"), or(group, "[noGrp]"));
        write!(formatter, "{kind}.{version}.{group}/{}.{}", or(&self.name, "[noName]"), or(&self.namespace, "[noNs]"))
    }
}

/// What the build has recorded about an object.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// Its IDs before each transformer that could change them, oldest first.
    former: Vec<Id>,
    pub(super) prefixes: Vec<String>,
    pub(super) suffixes: Vec<String>,
    /// Whether its name gets a hash of its content.
    pub(super) needs_hash: bool,
}

/// One object.
#[derive(Clone, Debug)]
pub(super) struct Resource {
    pub(super) object: Node,
    pub(super) history: History,
    /// Where it comes from, if `buildMetadata` is set.
    pub(super) origin: Option<Origin>,
    /// The `vars` that read from it.
    pub(super) vars: Vec<String>,
    pub(super) schema: Rc<Schema>,
}

impl Resource {
    pub(super) fn new(object: Node, schema: &Rc<Schema>) -> Self {
        let needs_hash = object.text_at(&["metadata", "annotations", HASH_ANNOTATION]) == "enabled";
        let mut resource =
            Self { object, history: History::default(), origin: None, vars: Vec::new(), schema: schema.clone() };
        if needs_hash {
            resource.record().needs_hash = true;
        }
        resource
    }

    pub(super) fn api_version(&self) -> &str {
        self.object.text_at(&["apiVersion"])
    }

    pub(super) fn kind(&self) -> &str {
        self.object.text_at(&["kind"])
    }

    pub(super) fn name(&self) -> &str {
        self.object.text_at(&["metadata", "name"])
    }

    pub(super) fn namespace(&self) -> &str {
        self.object.text_at(&["metadata", "namespace"])
    }

    pub(super) fn gvk(&self) -> Gvk {
        Gvk::of(self.api_version(), self.kind())
    }

    pub(super) fn is_cluster_scoped(&self) -> bool {
        self.schema.is_cluster_scoped(self.api_version(), self.kind())
    }

    pub(super) fn id(&self) -> Id {
        let scope = if self.is_cluster_scoped() { CLUSTER_SCOPE } else { or(self.namespace(), "default") };
        Id {
            gvk: self.gvk(),
            name: self.name().to_owned(),
            namespace: self.namespace().to_owned(),
            scope: scope.to_owned(),
        }
    }

    /// Its former IDs, oldest first. They have today's group and version, and their scope as their namespace.
    pub(super) fn former_ids(&self) -> impl Iterator<Item = Id> {
        self.history.former.iter().map(|id| Id {
            gvk: Gvk::of(self.api_version(), &id.gvk.kind),
            namespace: id.scope.clone(),
            ..id.clone()
        })
    }

    /// Its former IDs, then its current one.
    pub(super) fn ids(&self) -> impl Iterator<Item = Id> {
        self.former_ids().chain(std::iter::once_with(|| self.id()))
    }

    pub(super) fn original_id(&self) -> Id {
        self.former_ids().next().unwrap_or_else(|| self.id())
    }

    /// Whether it has or had an ID.
    pub(super) fn has_had(&self, id: &Id) -> bool {
        let has_had_name = self.name() == id.name || self.history.former.iter().any(|former| former.name == id.name);
        has_had_name && self.ids().any(|own| own.is_same(id))
    }

    /// Its history, for adding to it.
    pub(super) fn record(&mut self) -> &mut History {
        self.annotate(HISTORY_MARKER, "kept");
        &mut self.history
    }

    /// Records its ID, so that patches and references still find it after a change.
    pub(super) fn record_id(&mut self) {
        let id = self.id();
        self.record().former.push(id);
    }

    pub(super) fn has_history(&self) -> bool {
        self.annotation(HISTORY_MARKER).is_some()
    }

    /// Erases its history if a transformer has removed its annotations.
    pub(super) fn settle_history(&mut self) {
        if !self.has_history() {
            self.history = History::default();
        }
    }

    /// Sets a field of its metadata to a string.
    pub(super) fn set_metadata(&mut self, field: &str, text: &str) {
        self.object.entry("metadata", Node::map).set(field, Node::string(text));
    }

    pub(super) fn annotation(&self, key: &str) -> Option<&str> {
        self.object.at(&["metadata", "annotations", key]).map(Node::text)
    }

    pub(super) fn annotate(&mut self, key: &str, text: &str) {
        self.object.entry("metadata", Node::map).entry("annotations", Node::map).set(key, Node::string(text));
    }

    /// Its `labels` or `annotations`, each value as it is written.
    pub(super) fn strings(&self, field: &str) -> Strings {
        let entries = self.object.at(&["metadata", field]).map_or(&[][..], Node::entries);
        entries.iter().map(|(key, value)| (key.clone(), value.spelling().to_owned())).collect()
    }

    /// Replaces its `labels` or `annotations`, or removes the field if there are none.
    pub(super) fn set_strings(&mut self, field: &str, strings: &Strings) {
        let metadata = self.object.entry("metadata", Node::map);
        metadata.remove(field);
        if !strings.is_empty() {
            metadata
                .set(field, Node::Map(strings.iter().map(|(key, text)| (key.clone(), Node::string(text))).collect()));
        }
    }

    /// Turns the values of its `labels` or `annotations` into strings.
    pub(super) fn normalize(&mut self, field: &str) {
        self.set_strings(field, &self.strings(field));
    }

    /// Removes the annotations that only the build needs, and the given ones.
    pub(super) fn remove_build_annotations(&mut self, others: &[&str]) {
        let mut annotations = self.strings("annotations");
        for key in [HISTORY_MARKER, HASH_ANNOTATION].iter().chain(&BUILD_ANNOTATIONS).chain(others) {
            annotations.remove(*key);
        }
        self.set_strings("annotations", &annotations);
    }

    /// Checks that it has a kind and a name.
    pub(super) fn check_metadata(&self, warnings: &Warnings) -> Outcome {
        if self.kind().is_empty() {
            return Err(format!("missing Resource metadata: no kind in object {}", self.id()));
        }
        if self.name().is_empty() && !self.kind().ends_with("List") {
            if self.object.text_at(&["metadata", "generateName"]).is_empty() {
                return Err(format!("missing metadata.name in object {}", self.id()));
            }
            warnings.kubectl_refuses("objects that have a generateName but no name");
        }
        Ok(())
    }
}

/// Reads the objects of a manifest, with the items of lists in place of the lists.
pub(super) fn read(text: &str, schema: &Rc<Schema>, warnings: &Warnings) -> Outcome<Vec<Resource>> {
    let mut queue = VecDeque::from(node::documents(text)?);
    let mut resources = Vec::new();
    while let Some(object) = queue.pop_front() {
        if object.is_empty() {
            continue;
        }
        let resource = Resource::new(object, schema);
        resource.check_metadata(warnings)?;
        if has_null_item(&resource.object) {
            warnings.kubectl_refuses(&format!("the empty list item in {}", resource.id()));
        }
        match resource.object.get("items").filter(|_| resource.kind().ends_with("List")) {
            Some(Node::List(items)) => queue.extend(items.iter().cloned()),
            Some(items) if items.is_null() => {}
            Some(items) => return Err(format!("{}/items: {}", resource.kind(), items.mismatch("a list"))),
            None => resources.push(resource),
        }
    }
    Ok(resources)
}

fn has_null_item(node: &Node) -> bool {
    node.items().iter().any(|item| item.is_null() || has_null_item(item))
        || node.entries().iter().any(|(_, value)| has_null_item(value))
}

/// Fails if two objects have the same ID.
pub(super) fn check_unique(resources: &[Resource]) -> Result<(), KustomizeError> {
    let mut seen = HashSet::new();
    for resource in resources {
        let Id { gvk, name, scope, .. } = resource.id();
        if !name.is_empty() && !seen.insert((gvk, name, scope)) {
            return Err(KustomizeError::Twice(resource.id().to_string()));
        }
    }
    Ok(())
}
