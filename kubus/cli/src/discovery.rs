//! API discovery: the groups, versions and resources that the API server serves, including custom resources.

use crate::context::{Context, Query};
use crate::error::Result;
use kubus_proto::json::{items, text, texts};
use kubus_proto::kinds::custom::{self, Definition, ScalePaths, TooManyKinds};
use kubus_proto::{KindRow, kinds};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// `Accept` header for aggregated discovery, which returns all groups in one response.
const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";

/// One resource in one version of its group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resource {
    /// API group, empty for core.
    pub group: String,
    /// Version.
    pub version: String,
    /// Whether it is the first version of its group that has the resource.
    pub preferred: bool,
    /// Plural name, as used in paths.
    pub plural: String,
    /// Singular name.
    pub singular: String,
    /// CamelCase name.
    pub kind: String,
    /// Whether the resource is namespaced.
    pub namespaced: bool,
    /// Supported verbs.
    pub verbs: Vec<String>,
    /// Short names, such as `po`.
    pub short_names: Vec<String>,
    /// Categories, such as `all`.
    pub categories: Vec<String>,
    /// Names of its subresources.
    pub subresources: Vec<String>,
}

impl Resource {
    /// The resources that a CRD defines, with the names that are needed to address their objects.
    pub(crate) fn defined_by(crd: &Value) -> Vec<Self> {
        let spec = &crd["spec"];
        let resource = |version: &Value| Self {
            group: text(&spec["group"]).to_owned(),
            version: text(&version["name"]).to_owned(),
            plural: text(&spec["names"]["plural"]).to_owned(),
            singular: text(&spec["names"]["kind"]).to_lowercase(),
            kind: text(&spec["names"]["kind"]).to_owned(),
            namespaced: spec["scope"] == "Namespaced",
            ..Self::default()
        };
        spec["versions"].as_array().into_iter().flatten().map(resource).collect()
    }

    /// `apps/v1`, or `v1` in the core group.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.clone() } else { format!("{}/{}", self.group, self.version) }
    }

    /// `deployments.apps`.
    pub fn qualified(&self) -> String {
        kubus_proto::status::qualified(&self.plural, &self.group)
    }

    /// Whether `name` refers to this resource: `pods`, `po`, `pod`, `Pod`, `deployments.apps` or `deploy.v1.apps`.
    pub fn matches_name(&self, name: &str) -> bool {
        let name = name.to_lowercase();
        let (head, tail) = name.split_once('.').map_or((name.as_str(), None), |(head, tail)| (head, Some(tail)));
        let named = self.plural == head
            || self.singular == head
            || self.kind.to_lowercase() == head
            || self.short_names.iter().any(|short| short == head);
        let grouped = tail.is_none_or(|tail| {
            tail == self.group || tail == self.version || tail == format!("{}.{}", self.version, self.group)
        });
        named && grouped
    }

    /// Its row in the kind table, or a row interned for this process if it is not built in.
    pub fn row(&self) -> Result<&'static KindRow, TooManyKinds> {
        if let Some(row) = kinds::by_kind(&self.api_version(), &self.kind).filter(|row| row.plural == self.plural) {
            return Ok(row);
        }
        let has = |name: &str| self.subresources.iter().any(|part| part == name);
        custom::intern(&Definition {
            group: self.group.clone(),
            version: self.version.clone(),
            kind: self.kind.clone(),
            list_kind: format!("{}List", self.kind),
            plural: self.plural.clone(),
            singular: self.singular.clone(),
            short_names: self.short_names.clone(),
            categories: self.categories.clone(),
            namespaced: self.namespaced,
            has_status: has("status"),
            // Only the API server uses the paths of the scale subresource.
            scale: has("scale").then(|| ScalePaths {
                spec: String::new(),
                status: String::new(),
                selector: String::new(),
            }),
            ..Definition::default()
        })
    }
}

/// Fetches all served resources, in name lookup order.
pub async fn fetch(context: &Context) -> Result<Vec<Resource>> {
    let mut resources = Vec::new();
    for path in ["/api", "/apis"] {
        let list = context.get_path(path, Query::new(), AGGREGATED).await?;
        for group in items(&list["items"]) {
            read_group(group, &mut resources);
        }
    }
    Ok(resources)
}

fn read_group(group: &Value, resources: &mut Vec<Resource>) {
    let first = resources.len();
    for version in items(&group["versions"]) {
        for resource in items(&version["resources"]) {
            let plural = text(&resource["resource"]).to_owned();
            let preferred = !resources[first..].iter().any(|known| known.plural == plural);
            resources.push(Resource {
                group: text(&group["metadata"]["name"]).to_owned(),
                version: text(&version["version"]).to_owned(),
                preferred,
                singular: text(&resource["singularResource"]).to_owned(),
                kind: text(&resource["responseKind"]["kind"]).to_owned(),
                namespaced: resource["scope"] == "Namespaced",
                verbs: texts(&resource["verbs"]),
                short_names: texts(&resource["shortNames"]),
                categories: texts(&resource["categories"]),
                subresources: items(&resource["subresources"])
                    .map(|part| text(&part["subresource"]).to_owned())
                    .collect(),
                plural,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn resources_are_read_and_found() {
        let group = json!({"metadata": {"name": "stable.example.com"}, "versions": [
            {"version": "v2", "resources": [{"resource": "crontabs", "singularResource": "crontab",
                "responseKind": {"group": "stable.example.com", "version": "v2", "kind": "CronTab"},
                "scope": "Namespaced", "verbs": ["get", "list"], "shortNames": ["ct"], "categories": ["all"],
                "subresources": [{"subresource": "status"}]}]},
            {"version": "v1", "resources": [{"resource": "crontabs", "singularResource": "crontab",
                "responseKind": {"kind": "CronTab"}, "scope": "Namespaced", "verbs": ["get"]}]},
        ]});
        let mut resources = Vec::new();
        read_group(&group, &mut resources);
        assert_eq!(resources.iter().map(|r| r.preferred).collect::<Vec<_>>(), [true, false]);
        let found = |name: &str| resources.iter().find(|r| r.matches_name(name)).map(|r| r.version.as_str());
        for (name, version) in [
            ("crontabs", Some("v2")),
            ("CronTab", Some("v2")),
            ("ct", Some("v2")),
            ("crontab.stable.example.com", Some("v2")),
            ("crontabs.v1.stable.example.com", Some("v1")),
            ("crontabs.v1", Some("v1")),
            ("crontabs.example.com", None),
            ("tabs", None),
        ] {
            assert_eq!(found(name), version, "{name}");
        }
        let row = resources[0].row().expect("a row");
        assert_eq!((row.plural, row.kind, row.namespaced, row.version), ("crontabs", "CronTab", true, "v2"));
        assert!(row.subresource("status").is_some() && row.subresource("scale").is_none());
        assert!(std::ptr::eq(row, resources[0].row().expect("a row")), "made once");
    }
}
