//! The type model of structured merge: which values are atomic, and which are owned per field or per item. Built-in
//! kinds and CRD schemas are both converted to it.
//! <https://kubernetes.io/docs/reference/using-api/server-side-apply/#merge-strategy>

use serde_json::Value;

/// A kind's type and every type it is made of.
#[derive(Debug)]
pub struct Types {
    /// The structs, indexed by `Node::Struct::number`.
    pub(super) structs: Vec<Struct>,
    /// The type of whole objects.
    pub(super) root: Node,
}

/// A map whose fields are declared.
#[derive(Debug, Default)]
pub(super) struct Struct {
    /// Sorted by name.
    pub fields: Vec<Field>,
    /// The type of undeclared fields, or `None` if they are not allowed.
    pub others: Option<Node>,
}

/// One declared field.
#[derive(Debug)]
pub(super) struct Field {
    pub name: String,
    pub node: Node,
    /// Whether the zero value of the Go struct has this field.
    pub present: bool,
}

/// One type.
#[derive(Clone, Debug)]
pub(super) enum Node {
    /// A scalar.
    Scalar(Scalar),
    /// A map whose fields are declared, by the number of the struct.
    Struct { number: usize, atomic: bool },
    /// A map with string keys.
    Map { item: Box<Node>, atomic: bool },
    /// A list.
    List { item: Box<Node>, relation: Relation },
    /// Untyped: maps are granular and lists are atomic.
    Any,
}

/// How the items of a list are owned.
#[derive(Clone, Debug)]
pub(super) enum Relation {
    Atomic,
    Set,
    Keyed(Vec<Key>),
}

/// A key field of a keyed list.
#[derive(Clone, Debug)]
pub(super) struct Key {
    pub name: String,
    /// The value used for an item that lacks the key.
    pub default: Option<Value>,
}

/// The type of a scalar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scalar {
    Text,
    Number,
    Bool,
    Any,
}

/// A type with those it refers to.
#[derive(Clone, Copy)]
pub(super) struct Type<'t> {
    types: &'t Types,
    node: &'t Node,
}

/// How a value is owned.
pub(super) enum View<'t> {
    /// Atomically.
    Leaf,
    /// Per field.
    Map,
    /// Per item, identified by its scalar value.
    Set,
    /// Per item, identified by these keys. Also holds the item type.
    Keyed(&'t [Key], Type<'t>),
}

static ANY: Node = Node::Any;

impl Types {
    /// The types of an object without a schema.
    pub fn untyped() -> Self {
        Self { structs: Vec::new(), root: Node::Any }
    }

    /// The type of whole objects.
    pub(super) fn root(&self) -> Type<'_> {
        Type { types: self, node: &self.root }
    }
}

impl<'t> Type<'t> {
    fn with(self, node: &'t Node) -> Self {
        Self { node, ..self }
    }

    /// The type itself.
    pub fn node(self) -> &'t Node {
        self.node
    }

    /// Returns how `value` is owned.
    pub fn view(self, value: &Value) -> View<'t> {
        match self.node {
            Node::Scalar(_) => View::Leaf,
            Node::Struct { atomic, .. } | Node::Map { atomic, .. } => match value {
                Value::Object(_) | Value::Null if !atomic => View::Map,
                _ => View::Leaf,
            },
            Node::List { item, relation } => match (relation, value) {
                (Relation::Set, Value::Array(_) | Value::Null) => View::Set,
                (Relation::Keyed(keys), Value::Array(_) | Value::Null) => View::Keyed(keys, self.with(item)),
                _ => View::Leaf,
            },
            Node::Any if value.is_object() => View::Map,
            Node::Any => View::Leaf,
        }
    }

    /// The declared field of that name.
    pub fn declared(self, name: &str) -> Option<&'t Field> {
        let Node::Struct { number, .. } = self.node else { return None };
        let fields = &self.types.structs.get(*number)?.fields;
        let at = fields.binary_search_by(|field| field.name.as_str().cmp(name)).ok()?;
        fields.get(at)
    }

    /// The type of a field, or `None` if the field is not allowed.
    pub fn field(self, name: &str) -> Option<Type<'t>> {
        let node = match self.node {
            Node::Struct { number, .. } => match self.declared(name) {
                Some(field) => &field.node,
                None => self.types.structs.get(*number)?.others.as_ref()?,
            },
            Node::Map { item, .. } => item,
            Node::Scalar(_) | Node::List { .. } | Node::Any => &ANY,
        };
        Some(self.with(node))
    }

    /// The type of a field. Unknown fields are untyped.
    pub fn field_or_any(self, name: &str) -> Type<'t> {
        self.field(name).unwrap_or(self.with(&ANY))
    }

    /// The item type of a list.
    pub fn item(self) -> Type<'t> {
        match self.node {
            Node::List { item, .. } => self.with(item),
            _ => self.with(&ANY),
        }
    }
}
