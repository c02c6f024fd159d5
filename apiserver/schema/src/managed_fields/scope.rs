//! Fields that are never owned: the object's identity, server-set metadata, and whatever the request's subresource
//! cannot write.

/// Top-level fields that are never owned.
const OF_ROOT: [&str; 2] = ["apiVersion", "kind"];
/// Fields of `metadata` that are never owned.
const OF_METADATA: [&str; 9] = [
    "clusterName",
    "creationTimestamp",
    "generation",
    "managedFields",
    "name",
    "namespace",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// The part of an object whose fields a request may come to own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The whole object: the kind has no status subresource, or read-only fields are reset before ownership is
    /// computed.
    All,
    /// Everything but the status, which is a subresource.
    NotStatus,
    /// The status only.
    Status,
    /// The status, and the metadata that is written with it.
    NotSpec,
}

impl Scope {
    /// Whether a field of the root can be owned.
    pub(super) fn of_root(self, name: &str) -> bool {
        let in_scope = match self {
            Scope::All => true,
            Scope::NotStatus => name != "status",
            Scope::Status => name == "status",
            Scope::NotSpec => name != "spec",
        };
        in_scope && !OF_ROOT.contains(&name)
    }

    /// Whether a field of `metadata` can be owned.
    pub(super) fn of_metadata(name: &str) -> bool {
        !OF_METADATA.contains(&name)
    }
}
