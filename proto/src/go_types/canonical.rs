//! One spelling for each object: what a round trip through its Go type gives, without nulls. Unknown fields stay.

use super::{Form, JSON_SCHEMA, Presence, Table};
use serde_json::{Map, Value, json};

/// Drops the empty values that Go cannot tell from unset ones. Zero values of pointers stay.
pub fn drop_empty(message: &str, object: &mut Value) {
    if let Value::Object(fields) = object {
        Walk { fills: false }.message(message, fields);
    }
}

/// The same, and adds the zero values and empty structs that Go always writes. Objects that Go considers equal become equal.
pub fn canonicalize(message: &str, object: &mut Value) {
    if let Value::Object(fields) = object {
        Walk { fills: true }.message(message, fields);
    }
}

/// Whether Go considers two pod templates equal.
pub fn same_pod_template(a: Value, b: Value) -> bool {
    let canonical = |mut template| {
        canonicalize("api.core.v1.PodTemplateSpec", &mut template);
        template
    };
    a == b || canonical(a) == canonical(b)
}

#[derive(Clone, Copy)]
struct Walk {
    fills: bool,
}

impl Walk {
    fn message(self, message: &str, object: &mut Map<String, Value>) {
        for field in Table::whole().fields(message) {
            if let Form::Inline(inner) = field.form {
                self.message(inner, object);
                continue;
            }
            match object.get_mut(field.name) {
                Some(value) if is_unset(&field.form, field.presence, value) => drop(object.remove(field.name)),
                Some(value) => {
                    self.value(&field.form, value);
                    continue;
                }
                None => {}
            }
            if self.fills
                && let Some(mut zero) = written_zero(&field.form, field.presence)
            {
                self.value(&field.form, &mut zero);
                object.insert(field.name.to_owned(), zero);
            }
        }
    }

    fn value(self, form: &Form, value: &mut Value) {
        match (form, value) {
            (Form::Message(message), Value::Object(fields)) => self.message(message, fields),
            (Form::SchemaOrList | Form::SchemaOrBool, Value::Object(fields)) => self.message(JSON_SCHEMA, fields),
            (Form::List(form), Value::Array(items)) => items.iter_mut().for_each(|item| self.value(form, item)),
            (Form::Map(form), Value::Object(entries)) => entries.values_mut().for_each(|entry| self.value(form, entry)),
            _ => {}
        }
    }
}

fn is_unset(form: &Form, presence: Presence, value: &Value) -> bool {
    match (form, value) {
        (_, Value::Null) => true,
        (Form::List(_), Value::Array(items)) => items.is_empty(),
        (Form::Map(_), Value::Object(entries)) => entries.is_empty(),
        _ if presence != Presence::OmitEmpty => false,
        (Form::Text | Form::Bytes, Value::String(text)) => text.is_empty(),
        (Form::Integer, Value::Number(number)) => number.as_i64() == Some(0),
        (Form::Bool, Value::Bool(flag)) => !flag,
        _ => false,
    }
}

/// What Go writes for a field that was never set, unless that is nothing or null.
fn written_zero(form: &Form, presence: Presence) -> Option<Value> {
    match (form, presence) {
        (_, Presence::Pointer) => None,
        // `omitempty` has no effect on structs, and these three are structs.
        (Form::Message(_), _) => Some(json!({})),
        (Form::Quantity, _) => Some(json!("0")),
        (Form::IntOrString, _) | (Form::Integer, Presence::Always) => Some(json!(0)),
        // The one null that is kept: every new HPA shows it.
        (Form::List(item), _) if matches!(**item, Form::Message("api.autoscaling.v2.MetricStatus")) => {
            Some(Value::Null)
        }
        (Form::Text, Presence::Always) => Some(json!("")),
        (Form::Bool, Presence::Always) => Some(json!(false)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pointers_tell_zero_from_unset() {
        for (spec, is_empty) in [
            (
                json!({"hostNetwork": false, "tolerations": [], "nodeSelector": {}, "nodeName": "", "affinity": null}),
                true,
            ),
            (json!({"automountServiceAccountToken": false}), false),
            (json!({"terminationGracePeriodSeconds": 0}), false),
            (json!({"affinity": {}}), false),
            (json!({"nodeSelector": {"role": ""}}), false),
            (json!({"unknown": ""}), false),
        ] {
            assert_eq!(same_pod_template(json!({"spec": spec}), json!({"metadata": {}})), is_empty, "{spec}");
        }
    }
}
