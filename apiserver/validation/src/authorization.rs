//! What CEL's `authorizer` needs from authorization. The API server implements [`Permissions`].

use kubus_proto::user::UserInfo;
use std::sync::Arc;

/// The attributes of a request that authorization decides on.
#[derive(Clone, Copy, Debug, Default)]
pub struct Attributes<'a> {
    /// `get`, `list`, `create`, …
    pub verb: &'a str,
    /// API group, empty for core.
    pub group: &'a str,
    /// Plural of the kind.
    pub resource: &'a str,
    /// Subresource, empty for the object itself.
    pub subresource: &'a str,
    /// Namespace, empty for cluster-scoped objects and requests across all namespaces.
    pub namespace: &'a str,
    /// Name in the path, empty for collections.
    pub name: &'a str,
    /// The name in the body of a create request. `resourceNames` rules ignore it, as in Kubernetes.
    pub new_name: Option<&'a str>,
    /// The `spec.nodeName` in the field selector of a list or watch.
    pub selected_node: Option<&'a str>,
    /// The `metadata.name` in the field selector of a list or watch.
    pub selected_name: Option<&'a str>,
}

impl Attributes<'_> {
    /// The name of the requested object. Empty for a collection or a create.
    pub fn name(&self) -> &str {
        if self.name.is_empty() { self.selected_name.unwrap_or_default() } else { self.name }
    }
}

/// An authorization decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Whether the request is allowed.
    pub allowed: bool,
    /// The reason, often empty.
    pub reason: String,
}

/// The permissions of one user.
pub trait Permissions: Send + Sync {
    /// The user.
    fn user(&self) -> &UserInfo;
    /// Decides a request for a resource.
    fn check(&self, attributes: &Attributes<'_>) -> Decision;
    /// Decides a request for a non-resource URL. `verb` is the HTTP method in lower case.
    fn check_path(&self, verb: &str, path: &str) -> Decision;
    /// The permissions of a service account, under the same roles and bindings.
    fn of_service_account(&self, namespace: &str, name: &str) -> Arc<dyn Permissions>;
}
