//! Derives the verb and resource of an aggregated API request from its URL alone, like Kubernetes' `RequestInfo`.

use crate::authorize::Attributes;
use kubus_proto::path::{asks_to_watch, decode};
use kubus_proto::request::Method;

/// The verb and target of a resource request.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RequestInfo {
    verb: &'static str,
    group: String,
    namespace: String,
    resource: String,
    name: String,
    subresource: String,
}

impl RequestInfo {
    /// Parses a request; `None` if the path ends at the group version.
    pub fn of(method: Method, path: &str, query: &str) -> Option<Self> {
        let mut parts = path.strip_prefix("/apis/")?.trim_end_matches('/').split('/').map(decode);
        let (group, _version) = (parts.next()?, parts.next()?);
        let rest: Vec<String> = parts.collect();
        let (namespace, rest) = match rest.as_slice() {
            [first, namespace, tail @ ..] if first == "namespaces" && !tail.is_empty() => (namespace.clone(), tail),
            // A Namespace counts as being in itself.
            [first, namespace] if first == "namespaces" => (namespace.clone(), rest.as_slice()),
            _ => (String::new(), rest.as_slice()),
        };
        let at = |i: usize| rest.get(i).cloned().unwrap_or_default();
        let (resource, name, subresource) = (rest.first()?.clone(), at(1), at(2));
        let verb = match (method, name.is_empty()) {
            (Method::Get, true) if asks_to_watch(query) => "watch",
            (Method::Get, true) => "list",
            (Method::Get, false) => "get",
            (Method::Post, _) => "create",
            (Method::Put, _) => "update",
            (Method::Patch, _) => "patch",
            (Method::Delete, false) => "delete",
            (Method::Delete, true) => "deletecollection",
        };
        Some(Self { verb, group, namespace, resource, name, subresource })
    }

    /// The attributes to authorize.
    pub fn attributes(&self) -> Attributes<'_> {
        Attributes {
            verb: self.verb,
            group: &self.group,
            resource: &self.resource,
            subresource: &self.subresource,
            namespace: &self.namespace,
            name: &self.name,
            ..Attributes::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_read_as_authorization_sees_them() {
        let metrics = "/apis/custom.metrics.k8s.io/v1beta1";
        for (method, path, query, expected) in [
            (Method::Get, "", "", None),
            (Method::Get, "/", "", None),
            (Method::Get, "/namespaces/a/pods/*/hits", "", Some(("get", "a", "pods", "*", "hits"))),
            (Method::Get, "/namespaces/a/hits", "labelSelector=x", Some(("list", "a", "hits", "", ""))),
            (Method::Get, "/namespaces/a/hits", "watch=1", Some(("watch", "a", "hits", "", ""))),
            (Method::Get, "/nodes/n1/load", "", Some(("get", "", "nodes", "n1", "load"))),
            (Method::Get, "/namespaces/a", "", Some(("get", "a", "namespaces", "a", ""))),
            (Method::Post, "/things", "", Some(("create", "", "things", "", ""))),
            (Method::Delete, "/things", "", Some(("deletecollection", "", "things", "", ""))),
            (Method::Delete, "/things/x%20y", "", Some(("delete", "", "things", "x y", ""))),
        ] {
            let found = RequestInfo::of(method, &format!("{metrics}{path}"), query);
            let parts = found.as_ref().map(|wanted| {
                let Attributes { verb, namespace, resource, name, subresource, .. } = wanted.attributes();
                (verb, namespace, resource, name, subresource)
            });
            assert_eq!(parts, expected, "{method:?} {path}");
        }
    }
}
