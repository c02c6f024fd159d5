//! The generated table of Go types covers the schemas that are learnt from the Rust types.

use kubus_proto::KIND_TABLE;
use kubus_proto::go_types::{Form, Table};
use kubus_schema::{Schema, Shape};
use std::collections::BTreeSet;

fn form_of(message: &str, name: &str) -> Option<&'static Form> {
    Table::whole().fields(message).iter().find_map(|field| match field.form {
        Form::Inline(inner) => form_of(inner, name),
        _ => (field.name == name).then_some(&field.form),
    })
}

fn check(schema: &Schema, shape: &Shape, form: &Form, place: &str, seen: &mut BTreeSet<&'static str>) {
    match (shape, form) {
        (Shape::Struct(name), Form::Message(message)) if seen.insert(message) => {
            // An object's own apiVersion and kind travel in the envelope.
            let is_object = form_of(message, "metadata").is_some();
            for (field, shape) in
                schema.types[name].iter().filter(|(field, _)| !(is_object && matches!(**field, "apiVersion" | "kind")))
            {
                let place = format!("{message}.{field}");
                check(
                    schema,
                    shape,
                    form_of(message, field).unwrap_or_else(|| panic!("{place} is missing")),
                    &place,
                    seen,
                );
            }
        }
        (Shape::List(shape), Form::List(form)) | (Shape::Map(shape), Form::Map(form)) => {
            check(schema, shape, form, place, seen)
        }
        (Shape::Struct(_), Form::Message(_))
        | (Shape::Any, _)
        | (Shape::List(_), Form::Wrapped)
        | (Shape::Text, Form::Text)
        | (Shape::Integer(_), Form::Integer)
        | (Shape::Number, Form::Double)
        | (Shape::Bool, Form::Bool)
        | (Shape::Bytes, Form::Bytes)
        | (Shape::IntOrString, Form::IntOrString)
        | (Shape::Quantity, Form::Quantity)
        | (Shape::Time | Shape::MicroTime, Form::Time) => {}
        _ => panic!("{place} is {shape:?} in Rust and {form:?} in the table"),
    }
}

#[test]
fn every_field_of_every_kind_has_a_protobuf_number() {
    let mut seen = BTreeSet::new();
    for row in KIND_TABLE.iter().filter(|row| row.verbs.contains(&kubus_proto::Verb::Create)) {
        let schema = (kubus_validation::strategy::of(row).schema)();
        let message = Table::whole().of_kind(&row.api_version(), row.kind).expect(row.kind);
        check(schema, &Shape::Struct(schema.root), &Form::Message(message), row.kind, &mut seen);
    }
    assert!(seen.len() > 400, "{} messages", seen.len());
}
