//! Puts what other servers serve into the documents of discovery.

use super::Known;
use crate::discovery::Document;
use serde_json::{Value, json};

/// Removes the verb `watch` from an `APIResourceList`.
pub fn without_watch(list: &mut Value) {
    if list["kind"] != "APIResourceList" {
        return;
    }
    let resources = list.get_mut("resources").and_then(Value::as_array_mut);
    for resource in resources.into_iter().flatten() {
        if let Some(verbs) = resource.get_mut("verbs").and_then(Value::as_array_mut) {
            verbs.retain(|verb| verb != "watch");
        }
    }
}

/// The document at `path`, with the versions of `known` in it; `own` is what is served here.
pub fn extend(path: &str, own: Option<Document>, known: &[Known]) -> Option<Document> {
    let Some(rest) = path.strip_prefix("/apis") else { return own };
    let mut own = own;
    if rest.is_empty() {
        let document = own.as_mut()?;
        let aggregated = document.value["kind"] == "APIGroupDiscoveryList";
        let name = |group: &Value| if aggregated { group["metadata"]["name"].clone() } else { group["name"].clone() };
        let groups = document.value[if aggregated { "items" } else { "groups" }].as_array_mut()?;
        for one in known {
            let group = one.remote.group.as_str();
            let place = groups.iter().position(|found| name(found) == group).unwrap_or_else(|| {
                groups.push(if aggregated {
                    json!({"metadata": {"name": group, "creationTimestamp": null}, "versions": []})
                } else {
                    json!({"name": group, "versions": [], "preferredVersion": listed(one)})
                });
                groups.len() - 1
            });
            if group == super::METRICS_GROUP
                && let Some(versions) = groups[place]["versions"].as_array_mut()
            {
                versions.retain(|built_in| built_in["version"] != one.remote.version.as_str());
            }
            add(&mut groups[place]["versions"], if aggregated { discovered(one) } else { listed(one) });
        }
        return own;
    }
    let group = rest.trim_start_matches('/');
    for one in known.iter().filter(|one| one.remote.group == group) {
        let document = own.get_or_insert_with(|| Document {
            value: json!({"kind": "APIGroup", "apiVersion": "v1", "name": group, "versions": [],
                "preferredVersion": listed(one)}),
            content_type: "",
        });
        add(&mut document.value["versions"], listed(one));
    }
    own
}

/// A version that is served here is not another server's.
fn add(versions: &mut Value, version: Value) {
    let Some(versions) = versions.as_array_mut() else { return };
    if !versions.iter().any(|known| known["version"] == version["version"]) {
        versions.push(version);
    }
}

fn listed(one: &Known) -> Value {
    let version = &one.remote.version;
    json!({"groupVersion": format!("{}/{version}", one.remote.group), "version": version})
}

/// `APIVersionDiscovery`: a server that does not answer has no resources, and clients are told that this is old.
fn discovered(one: &Known) -> Value {
    let (group, version) = (&one.remote.group, &one.remote.version);
    let Some(list) = &one.resources else {
        return json!({"version": version, "freshness": "Stale"});
    };
    let mut resources: Vec<Value> = Vec::new();
    for resource in list["resources"].as_array().into_iter().flatten() {
        let (plural, part) = resource["name"].as_str().unwrap_or_default().split_once('/').map_or_else(
            || (resource["name"].as_str().unwrap_or_default(), None),
            |(plural, part)| (plural, Some(part)),
        );
        let own = |key: &str, inherited: &str| resource[key].as_str().unwrap_or(inherited).to_owned();
        let kind = json!({"group": own("group", group), "version": own("version", version), "kind": resource["kind"]});
        let place = resources.iter().position(|known| known["resource"] == plural).unwrap_or_else(|| {
            let scope = if resource["namespaced"] == true { "Namespaced" } else { "Cluster" };
            // A part may come without what it is a part of.
            resources.push(
                json!({"resource": plural, "scope": scope, "responseKind": {"group": "", "version": "", "kind": ""},
                "singularResource": "", "verbs": []}),
            );
            resources.len() - 1
        });
        let found = &mut resources[place];
        match part {
            Some(part) => {
                let part = json!({"subresource": part, "responseKind": kind, "verbs": resource["verbs"]});
                match found["subresources"].as_array_mut() {
                    Some(parts) => parts.push(part),
                    None => found["subresources"] = json!([part]),
                }
            }
            None => {
                found["responseKind"] = kind;
                found["singularResource"] = json!(own("singularName", ""));
                found["verbs"] = resource["verbs"].clone();
                for key in ["shortNames", "categories"] {
                    if resource[key].is_array() {
                        found[key] = resource[key].clone();
                    }
                }
            }
        }
    }
    json!({"version": version, "resources": resources, "freshness": "Current"})
}

#[cfg(test)]
mod tests {
    use super::super::Remote;
    use super::*;

    fn known(group: &str, version: &str, resources: Option<Value>) -> Known {
        let (group, version) = (group.to_owned(), version.to_owned());
        let (namespace, service) = ("default".to_owned(), "s".to_owned());
        Known { remote: Remote { group, version, namespace, service, port: 443, authorities: None }, resources }
    }

    fn document(value: Value) -> Option<Document> {
        Some(Document { value, content_type: "" })
    }

    #[test]
    fn versions_of_others_stand_beside_ours() {
        let resources = json!({"resources": [
            {"name": "pods/hits", "singularName": "", "namespaced": true, "kind": "MetricValueList", "verbs": ["get"]},
            {"name": "flunders", "singularName": "flunder", "namespaced": true, "kind": "Flunder", "verbs": ["list"],
                "shortNames": ["fl"]},
            {"name": "flunders/status", "singularName": "", "namespaced": true, "kind": "Flunder", "verbs": ["get"]},
        ]});
        let others =
            [known("wardle.example.com", "v1", Some(resources)), known("apps", "v9", None), known("apps", "v1", None)];
        let own = json!({"kind": "APIGroupDiscoveryList", "items": [
            {"metadata": {"name": "apps"}, "versions": [{"version": "v1", "freshness": "Current"}]}]});
        let all = extend("/apis", document(own), &others).expect("a document").value;
        assert_eq!(
            all["items"][0]["versions"],
            json!([{"version": "v1", "freshness": "Current"},
            {"version": "v9", "freshness": "Stale"}])
        );
        let found = &all["items"][1];
        assert_eq!(found["metadata"]["name"], "wardle.example.com");
        let kind = |kind: &str| json!({"group": "wardle.example.com", "version": "v1", "kind": kind});
        assert_eq!(
            found["versions"][0]["resources"],
            json!([
                {"resource": "pods", "scope": "Namespaced", "responseKind": {"group": "", "version": "", "kind": ""},
                    "singularResource": "", "verbs": [], "subresources": [
                        {"subresource": "hits", "responseKind": kind("MetricValueList"), "verbs": ["get"]}]},
                {"resource": "flunders", "scope": "Namespaced", "responseKind": kind("Flunder"),
                    "singularResource": "flunder", "verbs": ["list"], "shortNames": ["fl"], "subresources": [
                        {"subresource": "status", "responseKind": kind("Flunder"), "verbs": ["get"]}]},
            ])
        );
        let own = json!({"kind": "APIGroupList", "groups": [{"name": "apps", "versions": [{"version": "v1"}]}]});
        let all = extend("/apis", document(own), &others).expect("a document").value;
        let version = json!({"groupVersion": "wardle.example.com/v1", "version": "v1"});
        let wardle = json!({"name": "wardle.example.com", "versions": [version], "preferredVersion": version});
        assert_eq!(all["groups"][1], wardle);
        let alone = extend("/apis/wardle.example.com", None, &others).expect("a document").value;
        assert_eq!((&alone["kind"], &alone["versions"]), (&json!("APIGroup"), &json!([version])));
        assert!(extend("/apis/nobody.example.com", None, &others).is_none());
    }
}
