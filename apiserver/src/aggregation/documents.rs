//! Adds aggregated API servers to the discovery documents.

use super::DiscoveredServer;
use crate::discovery::Document;
use serde_json::{Value, json};

/// Adds the group versions of `known` to `own`, the local discovery document at `path`.
pub fn extend(path: &str, own: Option<Document>, known: &[DiscoveredServer]) -> Option<Document> {
    let Some(rest) = path.strip_prefix("/apis") else { return own };
    let mut own = own;
    if rest.is_empty() {
        let document = own.as_mut()?;
        let aggregated = document.value["kind"] == "APIGroupDiscoveryList";
        let name = |group: &Value| if aggregated { group["metadata"]["name"].clone() } else { group["name"].clone() };
        let groups = document.value[if aggregated { "items" } else { "groups" }].as_array_mut()?;
        for server in known {
            let group = server.remote.group.as_str();
            let index = groups.iter().position(|found| name(found) == group).unwrap_or_else(|| {
                groups.push(if aggregated {
                    json!({"metadata": {"name": group, "creationTimestamp": null}, "versions": []})
                } else {
                    json!({"name": group, "versions": [], "preferredVersion": legacy_version(server)})
                });
                groups.len() - 1
            });
            if group == super::METRICS_GROUP
                && let Some(versions) = groups[index]["versions"].as_array_mut()
            {
                versions.retain(|built_in| built_in["version"] != server.remote.version.as_str());
            }
            add(
                &mut groups[index]["versions"],
                if aggregated { aggregated_version(server) } else { legacy_version(server) },
            );
        }
        return own;
    }
    let group = rest.trim_start_matches('/');
    for server in known.iter().filter(|server| server.remote.group == group) {
        let document = own.get_or_insert_with(|| Document {
            value: json!({"kind": "APIGroup", "apiVersion": "v1", "name": group, "versions": [],
                "preferredVersion": legacy_version(server)}),
            content_type: "",
        });
        add(&mut document.value["versions"], legacy_version(server));
    }
    own
}

/// Adds a version unless it is served locally.
fn add(versions: &mut Value, version: Value) {
    let Some(versions) = versions.as_array_mut() else { return };
    if !versions.iter().any(|known| known["version"] == version["version"]) {
        versions.push(version);
    }
}

fn legacy_version(server: &DiscoveredServer) -> Value {
    let version = &server.remote.version;
    json!({"groupVersion": format!("{}/{version}", server.remote.group), "version": version})
}

/// An `APIVersionDiscovery`. An unavailable server has no resources and is marked stale.
fn aggregated_version(server: &DiscoveredServer) -> Value {
    let (group, version) = (&server.remote.group, &server.remote.version);
    let Some(list) = &server.resources else {
        return json!({"version": version, "freshness": "Stale"});
    };
    let mut resources: Vec<Value> = Vec::new();
    for resource in list["resources"].as_array().into_iter().flatten() {
        let (plural, subresource) = resource["name"].as_str().unwrap_or_default().split_once('/').map_or_else(
            || (resource["name"].as_str().unwrap_or_default(), None),
            |(plural, subresource)| (plural, Some(subresource)),
        );
        let own = |key: &str, inherited: &str| resource[key].as_str().unwrap_or(inherited).to_owned();
        let kind = json!({"group": own("group", group), "version": own("version", version), "kind": resource["kind"]});
        let index = resources.iter().position(|known| known["resource"] == plural).unwrap_or_else(|| {
            let scope = if resource["namespaced"] == true { "Namespaced" } else { "Cluster" };
            // A subresource may be listed without its parent resource.
            resources.push(
                json!({"resource": plural, "scope": scope, "responseKind": {"group": "", "version": "", "kind": ""},
                "singularResource": "", "verbs": []}),
            );
            resources.len() - 1
        });
        let found = &mut resources[index];
        match subresource {
            Some(subresource) => {
                let subresource = json!({"subresource": subresource, "responseKind": kind, "verbs": resource["verbs"]});
                match found["subresources"].as_array_mut() {
                    Some(subresources) => subresources.push(subresource),
                    None => found["subresources"] = json!([subresource]),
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

    fn known(group: &str, version: &str, resources: Option<Value>) -> DiscoveredServer {
        let (group, version) = (group.to_owned(), version.to_owned());
        let (namespace, service) = ("default".to_owned(), "s".to_owned());
        DiscoveredServer {
            remote: Remote { group, version, namespace, service, port: 443, authorities: None },
            resources,
        }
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
