//! What CEL's `authorizer` needs from authorization. The API server implements [`Permissions`].

use kubus_proto::user::UserInfo;
use std::sync::Arc;

/// What a request wants, in the words of authorization.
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
    /// Namespace, empty for cluster-wide objects and over all namespaces.
    pub namespace: &'a str,
    /// Name in the path, empty for collections.
    pub name: &'a str,
    /// Name in the body, of an object that is to be created. Rules about names do not see it, as in Kubernetes.
    pub new_name: Option<&'a str>,
    /// What a list's or watch's field selector demands of `spec.nodeName`.
    pub selected_node: Option<&'a str>,
    /// What a list's or watch's field selector demands of `metadata.name`.
    pub selected_name: Option<&'a str>,
}

impl Attributes<'_> {
    /// The one object that a request is about, empty where it is about several or a new one.
    pub fn name(&self) -> &str {
        if self.name.is_empty() { self.selected_name.unwrap_or_default() } else { self.name }
    }
}

/// Whether something may be done, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Whether.
    pub allowed: bool,
    /// Why, or why not; often empty.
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
