//! Selects the requests that a webhook or policy applies to.

use super::{Objects, Operation, Write};
use crate::crd::{convert, registry};
use crate::webhook::cache::{ResponseCache, Stop};
use kubus_proto::json::texts;
use kubus_proto::kinds::namespace;
use kubus_proto::kinds::versions::{SERVED_VERSIONS, ServedVersion};
use kubus_proto::selector::Selector;
use kubus_schema::managed_fields::Types;
use kubus_storage::state::{Key, State};
use kubus_validation::custom::CustomKind;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// One rule: operations on resources.
#[derive(Clone, Debug, Default)]
struct Rule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    resources: Vec<String>,
    names: Vec<String>,
    scope: String,
}

/// The rules and selectors of a webhook, policy or binding.
#[derive(Clone, Debug, Default)]
pub struct Matcher {
    rules: Vec<Rule>,
    excluded: Vec<Rule>,
    namespaces: Selector,
    objects: Selector,
    /// `matchPolicy: Equivalent`: a rule for one version of a resource matches all of them.
    equivalent: bool,
}

/// The API version in which a request matched.
#[derive(Debug)]
pub struct Version<'a> {
    /// Its group.
    pub group: &'a str,
    /// Its version.
    pub version: &'a str,
    form: Form,
}

#[derive(Debug)]
enum Form {
    /// The version that the pipeline works in.
    Unconverted,
    /// Another version of a built-in kind.
    Served(&'static ServedVersion),
    /// Another version of a custom resource, which may need a conversion webhook.
    Custom(Arc<CustomKind>),
}

fn selector(value: &Value) -> Selector {
    let parsed = serde_json::from_value(value.clone()).ok();
    parsed.and_then(|selector| Selector::from_label_selector(&selector).ok()).unwrap_or_else(Selector::everything)
}

fn contains(list: &[String], wanted: &str) -> bool {
    list.iter().any(|item| item == "*" || item == wanted)
}

impl Rule {
    fn read(rule: &Value) -> Self {
        Self {
            operations: texts(&rule["operations"]),
            groups: texts(&rule["apiGroups"]),
            versions: texts(&rule["apiVersions"]),
            resources: texts(&rule["resources"]),
            names: texts(&rule["resourceNames"]),
            scope: rule["scope"].as_str().unwrap_or("*").to_owned(),
        }
    }

    fn matches(&self, write: &Write<'_>, group: &str, version: &str) -> bool {
        let path = write.path;
        let resource = |pattern: &String| {
            let (resource, subresource) = pattern.split_once('/').unwrap_or((pattern, ""));
            (resource == "*" || resource == path.row.plural) && (subresource == "*" || subresource == path.subresource)
        };
        let scope = match self.scope.as_str() {
            "Namespaced" => path.row.namespaced,
            "Cluster" => !path.row.namespaced,
            _ => true,
        };
        scope
            && contains(&self.operations, write.operation.name())
            && contains(&self.groups, group)
            && contains(&self.versions, version)
            && self.resources.iter().any(resource)
            && (self.names.is_empty() || self.names.iter().any(|name| name == write.name))
    }
}

impl Matcher {
    /// Reads the matching fields of a webhook (`rules`) or of a policy's constraints (`resourceRules`).
    pub fn read(holder: &Value) -> Self {
        let rules = |key: &str| holder[key].as_array().into_iter().flatten().map(Rule::read).collect::<Vec<_>>();
        Self {
            rules: [rules("rules"), rules("resourceRules")].concat(),
            excluded: rules("excludeResourceRules"),
            namespaces: selector(&holder["namespaceSelector"]),
            objects: selector(&holder["objectSelector"]),
            equivalent: holder["matchPolicy"] != "Exact",
        }
    }

    /// The version in which the request matches, if it does.
    pub fn matches<'a>(&self, write: &Write<'a>, objects: Objects<'_>, state: &'a State) -> Option<Version<'a>> {
        if !self.selects(write, objects, state) {
            return None;
        }
        let versions = versions(write, self.equivalent, state);
        let excluded = |version: &Version<'_>| {
            self.excluded.iter().any(|rule| rule.matches(write, version.group, version.version))
        };
        if versions.iter().any(excluded) {
            return None;
        }
        // A binding's constraints may have no rules, and then restrict nothing.
        if self.rules.is_empty() {
            return versions.into_iter().next();
        }
        let matched =
            |version: &Version<'_>| self.rules.iter().any(|rule| rule.matches(write, version.group, version.version));
        versions.into_iter().find(matched)
    }

    fn selects(&self, write: &Write<'_>, objects: Objects<'_>, state: &State) -> bool {
        let labels = |object: &Value| -> BTreeMap<String, String> {
            let labels = object["metadata"]["labels"].as_object().into_iter().flatten();
            labels.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
        };
        let by_object = self.objects.is_empty()
            || [objects.new, objects.old].iter().any(|o| o.is_object() && self.objects.matches(&labels(o)));
        by_object && (self.namespaces.is_empty() || self.selects_namespace(write, objects, state, labels))
    }

    fn selects_namespace(
        &self,
        write: &Write<'_>,
        objects: Objects<'_>,
        state: &State,
        labels: impl Fn(&Value) -> BTreeMap<String, String>,
    ) -> bool {
        let row = write.path.row;
        if row.group.is_empty() && row.plural == "namespaces" {
            let object = if write.operation == Operation::Delete { objects.old } else { objects.new };
            return self.namespaces.matches(&labels(object));
        }
        if !row.namespaced {
            return true;
        }
        let key = Key::new(namespace::ROW.resource_key(), "", write.path.namespace.as_str());
        let known = state.get(&key).map(|namespace| namespace.selectable().labels).unwrap_or_default();
        self.namespaces.matches(&known)
    }
}

/// The versions of the requested resource, starting with that of the request.
fn versions<'a>(write: &Write<'a>, equivalent: bool, state: &'a State) -> Vec<Version<'a>> {
    let path = write.path;
    let own = Version { group: path.group(), version: path.version.as_str(), form: Form::Unconverted };
    let mut found = match path.served {
        Some(served) => vec![Version { form: Form::Served(served), ..own }],
        None => vec![own],
    };
    if !equivalent {
        return found;
    }
    let row = path.row;
    if path.served.is_some() {
        found.push(Version { group: row.group, version: row.version, form: Form::Unconverted });
    }
    let others = SERVED_VERSIONS.iter().filter(|served| std::ptr::eq(served.row, row));
    found.extend(others.map(|served| Version {
        group: served.group,
        version: served.version,
        form: Form::Served(served),
    }));
    if let Some(kind) = registry::named(state, &format!("{}.{}", row.plural, row.group)) {
        let others = kind.versions.iter().filter(|v| v.served && v.row.version != path.version);
        found.extend(others.map(|v| Version {
            group: v.row.group,
            version: v.row.version,
            form: Form::Custom(kind.clone()),
        }));
    }
    found
}

impl Version<'_> {
    /// Converts the new and the old object to this version. Stops if a conversion webhook must be called first.
    pub fn convert(&self, objects: Objects<'_>, memo: &ResponseCache) -> Result<(Value, Value), Stop> {
        let both = [objects.new, objects.old];
        let mut present: Vec<Value> = both.into_iter().filter(|object| object.is_object()).cloned().collect();
        match &self.form {
            Form::Unconverted => {}
            Form::Served(served) => present.iter_mut().for_each(|object| served.from_stored(object)),
            Form::Custom(kind) => present = convert(kind, present, self.version, memo)?,
        }
        let mut converted = present.into_iter();
        let mut take = |object: &Value| object.is_object().then(|| converted.next()).flatten().unwrap_or_default();
        Ok((take(objects.new), take(objects.old)))
    }

    /// Converts an object from this version back to `own`, the pipeline's version.
    pub fn convert_back(&self, mut object: Value, own: &str, memo: &ResponseCache) -> Result<Value, Stop> {
        match &self.form {
            Form::Unconverted => {}
            Form::Served(served) => served.to_stored(&mut object),
            Form::Custom(kind) => {
                let version = own.rsplit('/').next().unwrap_or_default();
                return Ok(convert(kind, vec![object], version, memo)?.remove(0));
            }
        }
        Ok(object)
    }

    /// The merge types of this version. `own` are those of the pipeline's version, whose fields may differ.
    pub fn types<'t>(&'t self, own: &'t Types) -> &'t Types {
        match &self.form {
            Form::Custom(kind) => kind.version(self.version).map_or(own, |converted| converted.types.as_ref()),
            Form::Unconverted | Form::Served(_) => own,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_schema::managed_fields::merged;
    use serde_json::json;

    #[test]
    fn objects_merge_as_the_version_they_are_shown_in_has_it() {
        let ports = json!({"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
            "items": {"type": "object", "properties": {"name": {"type": "string"}}}});
        let schema = |properties: Value| json!({"openAPIV3Schema": {"type": "object", "properties": properties}});
        let definition = json!({
            "metadata": {"name": "gates.example.com"},
            "spec": {"group": "example.com", "scope": "Namespaced",
                "names": {"plural": "gates", "singular": "gate", "kind": "Gate", "listKind": "GateList"},
                "versions": [
                    {"name": "v1", "served": true, "storage": true, "schema": schema(json!({}))},
                    {"name": "v2", "served": true, "storage": false, "schema": schema(json!({"ports": ports}))},
                ]},
        });
        let kind = Arc::new(CustomKind::read(&definition, 1).expect("kind"));
        let own = kind.version("v1").expect("version").types.clone();
        let converted = Version { group: "example.com", version: "v2", form: Form::Custom(kind) };
        let (live, config) = (json!({"ports": [{"name": "a"}]}), json!({"ports": [{"name": "b"}]}));
        assert_eq!(merged(converted.types(&own), &live, &config), Ok(json!({"ports": [{"name": "a"}, {"name": "b"}]})));
    }
}
