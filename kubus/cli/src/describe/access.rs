//! Descriptions of ServiceAccount, roles and their bindings.

use super::writer::{Description, list, text};
use serde_json::Value;
use std::collections::BTreeMap;

/// Adds a ServiceAccount.
pub(super) fn describe_account(account: &Value, out: &mut Description) {
    out.head(account);
    let secrets = list(&account["imagePullSecrets"]);
    if secrets.is_empty() {
        out.field(0, "Image pull secrets", "<none>");
    }
    for (position, secret) in secrets.iter().enumerate() {
        let head = if position == 0 { "Image pull secrets:" } else { "" };
        out.line(0, &format!("{head}\t{}", text(&secret["name"])));
    }
}

fn describe_head(object: &Value, out: &mut Description) {
    let metadata = &object["metadata"];
    out.field(0, "Name", &text(&metadata["name"]));
    out.labels("Labels", &metadata["labels"]);
    out.annotations("Annotations", &metadata["annotations"]);
}

/// One row of a role's rules: verbs, group, resource, resource name and non-resource URL. Rows sort in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Line {
    verbs: String,
    group: String,
    resource: String,
    name: String,
    path: String,
}

/// Adds a Role or ClusterRole: what it allows, one resource a line.
pub(super) fn describe_role(role: &Value, out: &mut Description) {
    describe_head(role, out);
    out.line(0, "PolicyRule:");
    out.line(1, "Resources\tNon-Resource URLs\tResource Names\tVerbs");
    out.line(1, "---------\t-----------------\t--------------\t-----");
    for line in lines(list(&role["rules"])) {
        let group = line.group.trim_matches(['[', ']']);
        let resource = line.resource.trim_matches(['[', ']']);
        let (kind, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let mut shown = kind.to_owned();
        if !group.is_empty() {
            shown.push_str(&format!(".{group}"));
        }
        if !subresource.is_empty() {
            shown.push_str(&format!("/{subresource}"));
        }
        out.line(1, &format!("{shown}\t{}\t{}\t{}", line.path, line.name, line.verbs));
    }
}

/// One line per resource, with the verbs that all rules grant on it.
fn lines(rules: &[Value]) -> Vec<Line> {
    let texts = |value: &Value| list(value).iter().map(text).collect::<Vec<String>>();
    let mut resources: BTreeMap<[String; 3], Vec<String>> = BTreeMap::new();
    let mut lines = Vec::new();
    for rule in rules {
        let verbs = texts(&rule["verbs"]);
        for path in texts(&rule["nonResourceURLs"]) {
            let nothing = "[]".to_owned();
            lines.push(Line {
                verbs: format!("[{}]", verbs.join(" ")),
                group: nothing.clone(),
                resource: nothing.clone(),
                name: nothing,
                path: format!("[{path}]"),
            });
        }
        let mut names = texts(&rule["resourceNames"]);
        if names.is_empty() {
            names.push(String::new());
        }
        for group in texts(&rule["apiGroups"]) {
            for resource in texts(&rule["resources"]) {
                for name in &names {
                    let key = [group.clone(), resource.clone(), name.clone()];
                    resources.entry(key).or_default().extend(verbs.iter().cloned());
                }
            }
        }
    }
    lines.extend(resources.into_iter().map(|(key, verbs)| {
        let [group, resource, name] = key.map(|text| format!("[{text}]"));
        Line { verbs: format!("[{}]", verbs.join(" ")), group, resource, name, path: "[]".to_owned() }
    }));
    lines.sort();
    lines
}

/// Adds a RoleBinding or ClusterRoleBinding.
pub(super) fn describe_binding(binding: &Value, out: &mut Description) {
    describe_head(binding, out);
    out.line(0, "Role:");
    out.field(1, "Kind", &text(&binding["roleRef"]["kind"]));
    out.field(1, "Name", &text(&binding["roleRef"]["name"]));
    out.line(0, "Subjects:");
    out.line(1, "Kind\tName\tNamespace");
    out.line(1, "----\t----\t---------");
    for subject in list(&binding["subjects"]) {
        let of = |key: &str| text(&subject[key]);
        out.line(1, &format!("{}\t{}\t{}", of("kind"), of("name"), of("namespace")));
    }
}
