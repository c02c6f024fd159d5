//! Derives a schema from a type's `Deserialize` implementation, by supplying dummy values and recording which types were
//! requested.

use super::{Schema, Shape};
use kubus_proto::{DecodeError, Source, Token, Wanted, decode_from};
use serde::de::value::Error;
use serde::de::{DeserializeOwned, Error as _, Expected};
use std::collections::BTreeMap;

/// A timestamp that every time type accepts.
const SOME_TIME: &str = "1970-01-01T00:00:00Z";

/// Kinds that are embedded in others, with the `apiVersion` that their deserializers require.
const EMBEDDED: [(&str, &str); 1] = [("PersistentVolumeClaim", "v1")];

/// Derives the schema of `K` from its `Deserialize` implementation. Fails only if that requests a serde type that no
/// Kubernetes type uses, which the test over all kinds would catch.
pub fn learn<K: k8s_openapi::Resource + DeserializeOwned>() -> Result<Schema, Error> {
    let mut recorder = Recorder { root: (K::KIND, K::API_VERSION), ..Recorder::default() };
    decode_from::<K>(&mut recorder).map_err(Error::custom)?;
    Ok(Schema { root: K::KIND, types: recorder.types })
}

/// Supplies every field of a struct, and one entry of a list or map.
#[derive(Default)]
struct Recorder {
    /// The kind and its `apiVersion`.
    root: (&'static str, &'static str),
    types: BTreeMap<&'static str, BTreeMap<&'static str, Shape>>,
    /// Type and name of the fields that are still to be supplied, the next one last.
    pending: Vec<(&'static str, &'static str)>,
    /// The field whose value is being supplied.
    field: (&'static str, &'static str),
    /// The lists and maps around that value, outermost first.
    containers: Vec<fn(Box<Shape>) -> Shape>,
    /// The newtype around that value.
    newtype: &'static str,
    is_at_map_key: bool,
}

impl Recorder {
    fn record(&mut self, innermost: Shape) {
        let shape = self.containers.drain(..).rfold(innermost, |inner, container| container(Box::new(inner)));
        if let Some(fields) = self.types.get_mut(self.field.0) {
            fields.insert(self.field.1, shape);
        }
    }

    /// Registers a struct type and returns how many of its fields will be supplied.
    fn enter(&mut self, name: &'static str, fields: &'static [&'static str]) -> Result<usize, DecodeError> {
        self.record(Shape::Struct(name));
        // A type seen before, perhaps one we are inside of, is not walked again: all its fields have defaults.
        if let Some(known) = self.types.get(name) {
            if !known.is_empty() && known.len() != fields.len() {
                return Err(DecodeError::custom(format!("two types are called {name}")));
            }
            return Ok(0);
        }
        self.types.insert(name, fields.iter().map(|field| (*field, Shape::Any)).collect());
        self.pending.extend(fields.iter().rev().map(|field| (name, *field)));
        Ok(fields.len())
    }

    /// A value that has no fields to record, told by how its visitor describes it.
    fn leaf(&self, expected: &dyn Expected) -> (Shape, Token<'static>) {
        match (self.newtype, expected.to_string().as_str()) {
            ("Quantity", _) => (Shape::Quantity, Token::Text("0")),
            ("Time", _) => (Shape::Time, Token::Text(SOME_TIME)),
            ("MicroTime", _) => (Shape::MicroTime, Token::Text(SOME_TIME)),
            (_, "a boolean") => (Shape::Bool, Token::Bool(false)),
            (_, "i32") => (Shape::Integer(32), Token::Signed(0)),
            (_, "i64") => (Shape::Integer(64), Token::Signed(0)),
            (_, "f64") => (Shape::Number, Token::Float(0.0)),
            (_, "IntOrString") => (Shape::IntOrString, Token::Signed(0)),
            (_, "a base64-encoded string") => (Shape::Bytes, Token::Text("")),
            (_, "a string") => (Shape::Text, Token::Text(self.text())),
            _ => (Shape::Any, Token::Map(0)),
        }
    }

    /// The dummy string. A resource's deserializer checks its own `apiVersion` and `kind`.
    fn text(&self) -> &'static str {
        let resource = [self.root].into_iter().chain(EMBEDDED).find(|(kind, _)| *kind == self.field.0);
        match (resource, self.field.1) {
            (Some((kind, _)), "kind") => kind,
            (Some((_, version)), "apiVersion") => version,
            _ => "",
        }
    }
}

impl Source for Recorder {
    fn next(&mut self, wanted: Wanted<'_>) -> Result<Token<'_>, DecodeError> {
        if std::mem::take(&mut self.is_at_map_key) {
            return Ok(Token::Text(""));
        }
        let token = match wanted {
            Wanted::Struct(name, fields) => Token::Map(self.enter(name, fields)?),
            Wanted::FieldName => {
                self.field = self.pending.pop().ok_or_else(|| DecodeError::custom("a field outside a struct"))?;
                Token::Text(self.field.1)
            }
            Wanted::List => {
                self.containers.push(Shape::List);
                Token::List(1)
            }
            Wanted::Map => {
                self.containers.push(Shape::Map);
                self.is_at_map_key = true;
                Token::Map(1)
            }
            Wanted::Other(expected) => {
                let (shape, token) = self.leaf(expected);
                self.record(shape);
                token
            }
        };
        self.newtype = "";
        Ok(token)
    }

    fn skip_null(&mut self) -> bool {
        false
    }

    fn enter_newtype(&mut self, name: &'static str) {
        self.newtype = name;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::apps::v1::Deployment;
    use k8s_openapi::api::core::v1::{Event, Pod, Secret};
    use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;

    #[test]
    fn nested_types_are_derived() {
        let pod = learn::<Pod>().expect("a schema");
        let list = |shape| Some(Shape::List(Box::new(shape)));
        for (type_name, field, shape) in [
            ("Pod", "spec", Some(Shape::Struct("PodSpec"))),
            ("Pod", "kind", Some(Shape::Text)),
            ("PodSpec", "containers", list(Shape::Struct("Container"))),
            ("PodSpec", "initContainers", list(Shape::Struct("Container"))),
            ("PodSpec", "terminationGracePeriodSeconds", Some(Shape::Integer(64))),
            ("PodSpec", "hostNetwork", Some(Shape::Bool)),
            ("PodSpec", "overhead", Some(Shape::Map(Box::new(Shape::Quantity)))),
            ("ContainerPort", "containerPort", Some(Shape::Integer(32))),
            ("HTTPGetAction", "port", Some(Shape::IntOrString)),
            ("ObjectMeta", "creationTimestamp", Some(Shape::Time)),
            ("ObjectMeta", "labels", Some(Shape::Map(Box::new(Shape::Text)))),
            ("ManagedFieldsEntry", "fieldsV1", Some(Shape::Any)),
            ("CSIVolumeSource", "volumeAttributes", Some(Shape::Map(Box::new(Shape::Text)))),
            ("PersistentVolumeClaimSpec", "accessModes", list(Shape::Text)),
            ("PodSpec", "contaners", None),
        ] {
            assert_eq!(pod.field(type_name, field).cloned(), shape, "{type_name}.{field}");
        }
        let event = learn::<Event>().expect("a schema");
        assert_eq!(event.field("Event", "eventTime"), Some(&Shape::MicroTime));
        let secret = learn::<Secret>().expect("a schema");
        assert_eq!(secret.field("Secret", "data"), Some(&Shape::Map(Box::new(Shape::Bytes))));
        let deployment = learn::<Deployment>().expect("a schema");
        assert_eq!(deployment.field("RollingUpdateDeployment", "maxSurge"), Some(&Shape::IntOrString));
        // A type that holds itself ends.
        let definition = learn::<CustomResourceDefinition>().expect("a schema");
        assert_eq!(definition.field("JSONSchemaProps", "maximum"), Some(&Shape::Number));
        assert_eq!(definition.field("JSONSchemaProps", "items"), Some(&Shape::Any));
        assert_eq!(definition.field("JSONSchemaProps", "not"), Some(&Shape::Struct("JSONSchemaProps")));
    }
}
