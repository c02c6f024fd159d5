//! A field set, kept in its stored `FieldsV1` form to avoid conversions.
//!
//! The set is a tree of path elements: `f:` selects a field, `k:` a list item by its keys, and `v:` a list item by
//! value. A leaf is a member of the set, and an inner node is a member if it has a `.` entry. The root is never a
//! member.
//! <https://kubernetes.io/docs/reference/using-api/server-side-apply/#field-management>

use super::step::Step;
use super::types::{Node, Type};
use crate::causes::short_path;
use kubus_proto::status::CAUSES_LIMIT;
use serde_json::{Map, Value};

/// Marks an inner node as a member.
const SELF: &str = ".";
/// How deep a set may be nested.
const DEPTH_LIMIT: usize = 256;

/// A node and its subtree.
pub(super) type Tree = Map<String, Value>;

/// A set of fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FieldSet(Tree);

/// Why a field set is malformed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum SetError {
    #[error("a field set node is not a map")]
    NotAMap,
    #[error("the field set is nested too deeply")]
    TooDeep,
    #[error("invalid path element {0:?} in a field set")]
    Step(String),
}

/// A node under construction: its membership and its children.
#[derive(Debug, Default)]
pub(super) struct Mark {
    pub member: bool,
    pub children: Tree,
}

impl Mark {
    /// A member without children.
    pub fn leaf() -> Self {
        Self { member: true, children: Tree::new() }
    }

    /// Adds a child, unless it is empty.
    pub fn put(&mut self, step: impl FnOnce() -> String, mark: Mark) {
        if let Some(node) = mark.seal() {
            self.children.insert(step(), node);
        }
    }

    /// Encodes the node, or returns `None` if it is empty.
    fn seal(mut self) -> Option<Value> {
        match (self.member, self.children.is_empty()) {
            (false, true) => return None,
            (true, false) => {
                self.children.insert(SELF.to_owned(), leaf());
            }
            _ => {}
        }
        Some(Value::Object(self.children))
    }
}

fn leaf() -> Value {
    Value::Object(Tree::new())
}

fn is_member(node: &Tree) -> bool {
    node.is_empty() || node.contains_key(SELF)
}

/// Iterates over a node's children.
fn children(node: &Tree) -> impl Iterator<Item = (&String, &Tree)> {
    node.iter().filter(|(step, _)| *step != SELF).filter_map(|(step, child)| Some((step, child.as_object()?)))
}

fn has_children(node: &Tree) -> bool {
    node.keys().any(|step| step != SELF)
}

impl FieldSet {
    /// The set below a root.
    pub fn of(root: Mark) -> Self {
        Self(root.children)
    }

    /// Decodes a client's field set and normalizes its path elements.
    pub fn read(value: &Value) -> Result<Self, SetError> {
        let Value::Object(tree) = value else { return Err(SetError::NotAMap) };
        let mut set = canonical(tree, 0)?;
        set.remove(SELF);
        Ok(Self(set))
    }

    /// Wraps a stored field set without validating it.
    pub fn trusted(value: Value) -> Self {
        match value {
            Value::Object(tree) => Self(tree),
            _ => Self::default(),
        }
    }

    /// Returns the `FieldsV1` value.
    pub fn into_value(self) -> Value {
        Value::Object(self.0)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn tree(&self) -> &Tree {
        &self.0
    }

    /// Adds all of `other`.
    pub fn union_with(&mut self, other: &FieldSet) {
        union_children(&mut self.0, &other.0);
    }

    /// Removes all members of `other`.
    pub fn subtract(&mut self, other: &FieldSet) {
        subtract_children(&mut self.0, &other.0);
    }

    /// Returns the members of both sets.
    pub fn intersection(&self, other: &FieldSet) -> FieldSet {
        Self(common_children(&self.0, &other.0))
    }

    /// Adds every declared field that has a member below it, so that owning part of a struct owns the struct. The
    /// top-level `metadata` is exempt: owning a label must not own the name.
    pub fn with_named(mut self, root: Type<'_>) -> Self {
        name_children(&mut self.0, root, true);
        self
    }

    /// Reconciles the set with the schema: members below an atomic field are replaced by that field.
    pub fn fit(&mut self, root: Type<'_>) {
        fit_children(&mut self.0, root);
    }

    /// The number of members.
    pub fn count(&self) -> usize {
        count_members(&self.0)
    }

    /// The paths in the set, as errors name them: `.spec.containers[name="web"].image`. At most [`CAUSES_LIMIT`].
    pub fn paths(&self) -> Vec<String> {
        let mut all = Vec::new();
        collect(&self.0, &mut String::new(), &mut all);
        all
    }
}

/// Looks up the child at `step`. Returns its membership and its subtree.
pub(super) fn at<'a>(node: &'a Tree, step: &str) -> Option<(bool, &'a Tree)> {
    let child = node.get(step)?.as_object()?;
    Some((is_member(child), child))
}

fn canonical(node: &Tree, depth: usize) -> Result<Tree, SetError> {
    if depth > DEPTH_LIMIT {
        return Err(SetError::TooDeep);
    }
    let mut normalized = Tree::new();
    for (step, child) in node {
        let Value::Object(child) = child else { return Err(SetError::NotAMap) };
        if step == SELF {
            normalized.insert(step.clone(), leaf());
            continue;
        }
        let step = Step::parse(step).ok_or_else(|| SetError::Step(step.clone()))?.canonical();
        normalized.insert(step, Value::Object(canonical(child, depth + 1)?));
    }
    if !has_children(&normalized) {
        normalized.remove(SELF);
    }
    Ok(normalized)
}

fn union_nodes(node: &mut Tree, other: &Tree) {
    if node.is_empty() && !other.is_empty() {
        node.insert(SELF.to_owned(), leaf());
    } else if other.is_empty() && !node.is_empty() {
        node.entry(SELF).or_insert_with(leaf);
    }
    union_children(node, other);
}

fn union_children(node: &mut Tree, other: &Tree) {
    for (step, theirs) in other {
        match (node.get_mut(step), theirs) {
            (Some(Value::Object(mine)), Value::Object(theirs)) => union_nodes(mine, theirs),
            (Some(_), _) => {}
            (None, theirs) => {
                node.insert(step.clone(), theirs.clone());
            }
        }
    }
}

/// Returns whether the node is still non-empty.
fn subtract_nodes(node: &mut Tree, other: &Tree) -> bool {
    let member = is_member(node) && !is_member(other);
    subtract_children(node, other);
    match (has_children(node), member) {
        (true, true) => {
            node.entry(SELF).or_insert_with(leaf);
            true
        }
        (true, false) => {
            node.remove(SELF);
            true
        }
        (false, member) => {
            node.clear();
            member
        }
    }
}

fn subtract_children(node: &mut Tree, other: &Tree) {
    // Go through the smaller set: one large change is subtracted from every manager.
    if node.len() < other.len() {
        node.retain(|step, mine| match (mine, other.get(step)) {
            (Value::Object(mine), Some(Value::Object(theirs))) if step != SELF => subtract_nodes(mine, theirs),
            _ => true,
        });
        return;
    }
    for (step, theirs) in children(other) {
        let left = match node.get_mut(step) {
            Some(Value::Object(mine)) => subtract_nodes(mine, theirs),
            _ => continue,
        };
        if !left {
            node.remove(step);
        }
    }
}

fn common_children(a: &Tree, b: &Tree) -> Tree {
    let mut common = Tree::new();
    for (step, mine) in children(a) {
        let Some(theirs) = b.get(step).and_then(Value::as_object) else { continue };
        let mark = Mark { member: is_member(mine) && is_member(theirs), children: common_children(mine, theirs) };
        if let Some(node) = mark.seal() {
            common.insert(step.clone(), node);
        }
    }
    common
}

fn name_children(node: &mut Tree, of: Type<'_>, root: bool) {
    for (step, child) in node.iter_mut().filter(|(step, _)| *step != SELF) {
        let (Value::Object(child), Some(step)) = (child, Step::parse(step)) else { continue };
        let (inner, declared) = match step {
            Step::Field("metadata") if root => (of.field_or_any("metadata"), false),
            Step::Field(name) => (of.field_or_any(name), of.declared(name).is_some()),
            Step::Key(_) | Step::Value(_) | Step::Index(_) => (of.item(), false),
        };
        if declared && !child.is_empty() {
            child.entry(SELF).or_insert_with(leaf);
        }
        name_children(child, inner, false);
    }
}

fn fit_children(node: &mut Tree, of: Type<'_>) {
    for (step, child) in node.iter_mut().filter(|(step, _)| *step != SELF) {
        let (Value::Object(child), Some(step)) = (child, Step::parse(step)) else { continue };
        let inner = match step {
            Step::Field(name) => of.field_or_any(name),
            Step::Key(_) | Step::Value(_) | Step::Index(_) => of.item(),
        };
        if is_whole(inner.node()) {
            child.clear();
        } else {
            fit_children(child, inner);
        }
    }
}

fn is_whole(node: &Node) -> bool {
    use super::types::Relation;
    match node {
        Node::Struct { atomic, .. } | Node::Map { atomic, .. } => *atomic,
        Node::List { relation, .. } => matches!(relation, Relation::Atomic),
        Node::Scalar(_) => true,
        Node::Any => false,
    }
}

fn count_members(node: &Tree) -> usize {
    children(node).map(|(_, child)| usize::from(is_member(child)) + count_members(child)).sum()
}

/// Lists a level's members before deeper ones, as Kubernetes does.
fn collect(node: &Tree, path: &mut String, all: &mut Vec<String>) {
    let length = path.len();
    for wanted_members in [true, false] {
        for (step, child) in children(node) {
            if all.len() == CAUSES_LIMIT {
                return;
            }
            let text = Step::parse(step).map_or_else(|| step.clone(), |step| step.to_string());
            path.push_str(&text);
            if !wanted_members {
                collect(child, path, all);
            } else if is_member(child) {
                all.push(short_path(path.clone()));
            }
            path.truncate(length);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;
    use std::collections::BTreeSet;

    type Plain = BTreeSet<Vec<String>>;

    /// The set as a plain set of paths, which is what it means.
    fn plain(set: &FieldSet) -> Plain {
        fn walk(node: &Tree, path: &[String], all: &mut Plain) {
            for (step, child) in children(node) {
                let path: Vec<String> = path.iter().cloned().chain([step.clone()]).collect();
                walk(child, &path, all);
                if is_member(child) {
                    all.insert(path);
                }
            }
        }
        let mut all = Plain::new();
        walk(&set.0, &[], &mut all);
        all
    }

    fn built(paths: &Plain) -> FieldSet {
        let mut set = FieldSet::default();
        for path in paths {
            let node = path.iter().rev().fold(leaf(), |below, step| json!({step.as_str(): below}));
            set.union_with(&FieldSet::trusted(node));
        }
        set
    }

    fn any_paths() -> impl Strategy<Value = Plain> {
        let step = prop_oneof![Just("f:a"), Just("f:b"), Just("k:{\"name\":\"x\"}"), Just("v:1")];
        let path = prop::collection::vec(step.prop_map(str::to_owned), 1..4);
        prop::collection::btree_set(path, 0..8)
    }

    /// Whether every node is in canonical form.
    fn is_canonical(set: &FieldSet) -> bool {
        FieldSet::read(&set.clone().into_value()).as_ref() == Ok(set)
    }

    proptest! {
        #[test]
        fn set_operations_match_a_set_of_paths(a in any_paths(), b in any_paths()) {
            let (left, right) = (built(&a), built(&b));
            prop_assert_eq!(&plain(&left), &a);
            let (mut united, mut less) = (left.clone(), left.clone());
            united.union_with(&right);
            less.subtract(&right);
            let common = left.intersection(&right);
            prop_assert_eq!(plain(&united), a.union(&b).cloned().collect::<Plain>());
            prop_assert_eq!(plain(&less), a.difference(&b).cloned().collect::<Plain>());
            prop_assert_eq!(plain(&common), a.intersection(&b).cloned().collect::<Plain>());
            for set in [&left, &united, &less, &common] {
                prop_assert!(is_canonical(set), "{set:?}");
            }
        }
    }

    #[test]
    fn client_field_sets_are_normalized() {
        let sent = json!({"f:spec": {"f:ports": {"k:{ \"protocol\":\"TCP\", \"port\": 80 }": {".": {}}}}});
        let read = FieldSet::read(&sent).expect("a set");
        assert_eq!(read.into_value(), json!({"f:spec": {"f:ports": {"k:{\"port\":80,\"protocol\":\"TCP\"}": {}}}}));
        for (wrong, error) in [
            (json!([]), SetError::NotAMap),
            (json!({"f:a": 1}), SetError::NotAMap),
            (json!({"spec": {}}), SetError::Step("spec".into())),
            (json!({"k:[1]": {}}), SetError::Step("k:[1]".into())),
        ] {
            assert_eq!(FieldSet::read(&wrong), Err(error), "{wrong}");
        }
        let deep = (0..=DEPTH_LIMIT + 1).fold(json!({}), |below, _| json!({"f:a": below}));
        assert_eq!(FieldSet::read(&deep), Err(SetError::TooDeep));
    }

    #[test]
    fn paths_read_as_kubernetes_writes_them() {
        let set = FieldSet::trusted(json!({
            "f:metadata": {"f:labels": {".": {}, "f:app": {}}, "f:finalizers": {"v:\"a/b\"": {}}},
            "f:spec": {"f:replicas": {}, "f:containers": {"k:{\"name\":\"c\"}": {".": {}, "f:image": {}}}},
        }));
        assert_eq!(
            set.paths(),
            [
                ".metadata.labels",
                ".metadata.finalizers[=\"a/b\"]",
                ".metadata.labels.app",
                ".spec.replicas",
                ".spec.containers[name=\"c\"]",
                ".spec.containers[name=\"c\"].image",
            ]
        );
    }
}
