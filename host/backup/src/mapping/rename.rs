//! Points an object's references to its own namespace at the namespace's new name.

use super::{Mapping, Object};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kubus_proto::json::text;
use serde_json::Value;
use std::collections::BTreeSet;

const NAME_LABEL: &str = "kubernetes.io/metadata.name";
const HELM_NAMESPACE: &str = "meta.helm.sh/release-namespace";
const LAST_APPLIED: &str = "/metadata/annotations/kubectl.kubernetes.io~1last-applied-configuration";
/// Users choose the keys of these maps, so `namespace` can mean anything there.
const FREE_MAPS: [&str; 7] = ["labels", "matchLabels", "selector", "nodeSelector", "annotations", "data", "stringData"];

pub struct Rename<'a> {
    from: &'a str,
    to: &'a str,
    /// `SERVICE.NAMESPACE` for each Service. Such a text may also be a public domain or a file's name.
    short_names: Vec<String>,
}

impl<'a> Rename<'a> {
    pub fn new(mapping: &'a Mapping) -> Self {
        let services = mapping.contents.iter().filter(|(kind, _)| kind == "Service");
        let short_names = services.map(|(_, name)| format!("{name}.{}", mapping.from)).collect();
        Self { from: &mapping.from, to: &mapping.to, short_names }
    }

    /// Returns notes, which quote no Secret.
    pub fn apply(&self, object: &mut Object) -> BTreeSet<String> {
        let kind = object.builtin_kind();
        object.edit(|json| self.apply_to_json(kind, json))
    }

    /// `kind` is empty unless `object` is of a built-in kind.
    pub fn apply_to_json(&self, kind: &str, object: &mut Value) -> BTreeSet<String> {
        let mut notes = BTreeSet::new();
        if let Some(applied) = object.pointer_mut(LAST_APPLIED)
            && let Ok(mut manifest) = text(applied).parse::<Value>()
        {
            self.visit(&mut manifest, "", "", &mut BTreeSet::new());
            *applied = format!("{manifest}\n").into();
        }
        self.visit(object, "", "", &mut notes);
        match (kind, object.get_mut("data")) {
            ("Namespace", _) => object["metadata"]["name"] = self.to.into(),
            ("Secret", Some(Value::Object(data))) => {
                for value in data.values_mut() {
                    if let Ok(Ok(plain)) = STANDARD.decode(text(value)).map(String::from_utf8) {
                        *value = STANDARD.encode(self.in_text(&plain, &mut notes)).into();
                    }
                }
            }
            _ => {}
        }
        notes
    }

    /// `value` is the field `key`, or an item of it, in the field `parent`.
    fn visit(&self, value: &mut Value, key: &str, parent: &str, notes: &mut BTreeSet<String>) {
        match value {
            Value::Object(fields) => {
                let selects_by_name = fields.get("key").is_some_and(|label| label == NAME_LABEL);
                for (name, field) in fields {
                    self.visit(field, if selects_by_name { NAME_LABEL } else { name }, key, notes);
                }
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.visit(item, key, parent, notes)),
            Value::String(content) if content == self.from => {
                let is_field = matches!(key, "namespace" | "namespaces" | "matchNames") && !FREE_MAPS.contains(&parent);
                if is_field || key == NAME_LABEL || key == HELM_NAMESPACE {
                    self.to.clone_into(content);
                }
            }
            // An object keeps its name, even one such as `db.shop.svc`.
            Value::String(_) if matches!(key, "name" | "secretName") && parent != "subjects" => {}
            Value::String(content) if content.contains(self.from) => *content = self.in_text(content, notes),
            _ => {}
        }
    }

    fn in_text(&self, content: &str, notes: &mut BTreeSet<String>) -> String {
        let Self { from, to, .. } = self;
        if content.strip_prefix("system:serviceaccounts:") == Some(from) {
            return format!("system:serviceaccounts:{to}");
        }
        let mut content = content.to_owned();
        for (prefix, suffix) in [(".", ".svc"), ("system:serviceaccount:", ":")] {
            let earlier = format!("{prefix}{from}{suffix}");
            if content.contains(&earlier) {
                let renamed = format!("{prefix}{to}{suffix}");
                content = content.replace(&earlier, &renamed);
                notes.insert(format!("{earlier} becomes {renamed}"));
            }
        }
        let continues_name = |next: char| next.is_ascii_alphanumeric() || next == '-' || next == '.';
        for name in &self.short_names {
            if content.split(name.as_str()).skip(1).any(|rest| !rest.starts_with(continues_name)) {
                notes.insert(format!("Warning: it still has {name}, which is the original's Service"));
            }
        }
        content
    }
}
