//! Converts a CRD's `openAPIV3Schema` to structured merge types.
//! <https://kubernetes.io/docs/reference/using-api/server-side-apply/#custom-resources-and-server-side-apply>

use super::types::{Field, Key, Node, Relation, Scalar, Struct, Types};
use crate::learn;
use k8s_openapi::api::core::v1::ConfigMap;
use kubus_proto::json::text;
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::sync::LazyLock;

/// Maximum schema depth. Anything deeper is untyped.
const DEPTH_LIMIT: usize = 128;
/// The field that holds `ObjectMeta`.
const METADATA: &str = "metadata";
const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";

/// ConfigMap's types, used only for `ObjectMeta`.
static METADATA_SOURCE: LazyLock<Types> =
    LazyLock::new(|| Types::of_schema(&learn::<ConfigMap>().expect("a test learns every schema")));

impl Types {
    /// The merge types of a custom resource, from its structural schema.
    pub fn of_json_schema(schema: &Value) -> Self {
        // Every kind shares `ObjectMeta`. Its structs come first so that their indices stay valid.
        let mut compiler = Compiler { structs: METADATA_SOURCE.structs.iter().map(copy).collect() };
        let root = compiler.embedded(schema, 0);
        Self { structs: compiler.structs, root }
    }
}

fn copy(from: &Struct) -> Struct {
    let field = |f: &Field| Field { name: f.name.clone(), node: f.node.clone(), present: f.present };
    Struct { fields: from.fields.iter().map(field).collect(), others: from.others.clone() }
}

fn metadata_node() -> Node {
    METADATA_SOURCE.root().declared(METADATA).map_or(Node::Any, |field| field.node.clone())
}

struct Compiler {
    structs: Vec<Struct>,
}

impl Compiler {
    fn node(&mut self, schema: &Value, depth: usize) -> Node {
        if depth > DEPTH_LIMIT {
            return Node::Any;
        }
        // Unlike validation, an apply goes by the declared type if there is one.
        if schema["x-kubernetes-int-or-string"] == true && text(&schema["type"]).is_empty() {
            return Node::Scalar(Scalar::Any);
        }
        if schema["x-kubernetes-embedded-resource"] == true {
            return self.embedded(schema, depth);
        }
        match text(&schema["type"]) {
            "object" => self.map(schema, depth),
            "array" => {
                let relation = match text(&schema["x-kubernetes-list-type"]) {
                    "set" => Relation::Set,
                    "map" => Relation::Keyed(keys(schema)),
                    _ => Relation::Atomic,
                };
                // A list that preserves unknown fields does so in its items.
                let mut item = Cow::Borrowed(&schema["items"]);
                if schema[PRESERVE] == true && item.is_object() {
                    item.to_mut()[PRESERVE] = Value::Bool(true);
                }
                Node::List { item: Box::new(self.node(&item, depth + 1)), relation }
            }
            "string" => Node::Scalar(Scalar::Text),
            "integer" | "number" => Node::Scalar(Scalar::Number),
            "boolean" => Node::Scalar(Scalar::Bool),
            _ => Node::Any,
        }
    }

    fn map(&mut self, schema: &Value, depth: usize) -> Node {
        let atomic = text(&schema["x-kubernetes-map-type"]) == "atomic";
        let open = schema[PRESERVE] == true;
        let item = match &schema["additionalProperties"] {
            Value::Object(_) => Some(self.node(&schema["additionalProperties"], depth + 1)),
            Value::Bool(true) => Some(Node::Any),
            _ if open => Some(Node::Any),
            _ => None,
        };
        match (schema["properties"].as_object().filter(|properties| !properties.is_empty()), item) {
            (Some(properties), others) => self.struct_of(properties, others, atomic, depth),
            (None, Some(item)) => Node::Map { item: Box::new(item), atomic },
            // An object that declares nothing takes any field here, and pruning then removes it.
            (None, None) if schema["additionalProperties"].is_null() => Node::Map { item: Box::new(Node::Any), atomic },
            (None, None) => self.struct_of(&Map::new(), None, atomic, depth),
        }
    }

    fn struct_of(&mut self, properties: &Map<String, Value>, others: Option<Node>, atomic: bool, depth: usize) -> Node {
        let mut fields: Vec<Field> = properties
            .iter()
            .map(|(name, schema)| Field { name: name.clone(), node: self.node(schema, depth + 1), present: false })
            .collect();
        fields.sort_by(|a, b| a.name.cmp(&b.name));
        self.structs.push(Struct { fields, others });
        Node::Struct { number: self.structs.len() - 1, atomic }
    }

    /// A root or embedded resource, which has `apiVersion`, `kind` and `metadata` even if the schema omits them.
    fn embedded(&mut self, schema: &Value, depth: usize) -> Node {
        let node = self.map(schema, depth);
        let number = match node {
            Node::Struct { number, .. } => number,
            _ => {
                self.structs.push(Struct { fields: Vec::new(), others: Some(Node::Any) });
                self.structs.len() - 1
            }
        };
        if let Some(object) = self.structs.get_mut(number) {
            object.fields.retain(|field| !matches!(field.name.as_str(), "apiVersion" | "kind" | METADATA));
            for (name, node) in [
                ("apiVersion", Node::Scalar(Scalar::Text)),
                ("kind", Node::Scalar(Scalar::Text)),
                (METADATA, metadata_node()),
            ] {
                object.fields.push(Field { name: name.to_owned(), node, present: name == METADATA });
            }
            object.fields.sort_by(|a, b| a.name.cmp(&b.name));
        }
        Node::Struct { number, atomic: false }
    }
}

fn keys(schema: &Value) -> Vec<Key> {
    let names = schema["x-kubernetes-list-map-keys"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let default = |name: &str| {
        let value = &schema["items"]["properties"][name]["default"];
        (!value.is_null()).then(|| value.clone())
    };
    let mut keys: Vec<Key> = names.map(|name| Key { name: name.to_owned(), default: default(name) }).collect();
    keys.sort_by(|a, b| a.name.cmp(&b.name));
    keys
}
