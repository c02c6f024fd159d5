//! An index of roles and bindings by user and group. It is rebuilt only when a role or binding changes, and then only
//! the changed objects are decoded.

use super::{GROUP, PolicyRule};
use kubus_proto::typed;
use kubus_proto::user::UserInfo;
use kubus_storage::state::{Object, State};
use serde::Deserialize;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

/// User name prefix of service accounts.
pub const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";
/// Resources the index is made of, in the order of [`Index::revisions`].
const RESOURCES: [&str; 4] = ["clusterroles", "roles", "clusterrolebindings", "rolebindings"];
/// Their keys in the store, which every request looks up.
static RESOURCE_KEYS: LazyLock<[String; 4]> = LazyLock::new(|| RESOURCES.map(key));

/// Namespace (empty for cluster-wide objects) and name.
type ObjectKey = (String, String);

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Role {
    #[serde(default)]
    pub rules: Option<Vec<PolicyRule>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Binding {
    #[serde(default)]
    subjects: Option<Vec<Subject>>,
    pub role_ref: RoleRef,
}

impl Binding {
    /// The users and groups that it names. `namespace` is the binding's own.
    pub fn holders(&self, namespace: &str) -> Vec<Holder> {
        self.subjects.iter().flatten().filter_map(|subject| subject.holder(namespace)).collect()
    }
}

/// The name that a subject has in requests.
#[derive(PartialEq, Eq)]
pub(crate) enum Holder {
    User(String),
    Group(String),
}

/// A subject of a binding.
#[derive(Debug, Default, Deserialize)]
struct Subject {
    kind: String,
    name: String,
    #[serde(default)]
    namespace: Option<String>,
}

impl Subject {
    fn holder(&self, namespace: &str) -> Option<Holder> {
        match self.kind.as_str() {
            "User" => Some(Holder::User(self.name.clone())),
            "Group" => Some(Holder::Group(self.name.clone())),
            "ServiceAccount" => {
                let home = self.namespace.as_deref().unwrap_or(namespace);
                Some(Holder::User(format!("{SERVICE_ACCOUNT_PREFIX}{home}:{}", self.name)))
            }
            _ => None,
        }
    }
}

/// The role that a binding grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct RoleRef {
    /// `Role` or `ClusterRole`.
    pub kind: String,
    /// Its name.
    pub name: String,
}

/// What a binding grants to one of its subjects.
#[derive(Clone, Debug)]
pub struct Grant {
    /// The role's rules; `None` if the role does not exist.
    pub rules: Option<Arc<[PolicyRule]>>,
    /// The role.
    role: RoleRef,
    /// The binding, as reviews name it.
    pub origin: Arc<str>,
}

impl Grant {
    /// The error message for a role that does not exist.
    pub fn missing(&self) -> String {
        format!("{}.{GROUP} {:?} not found", self.role.kind.to_lowercase(), self.role.name)
    }
}

/// Grants of one user or group.
#[derive(Debug, Default)]
struct Grants {
    everywhere: Vec<Grant>,
    namespaces: HashMap<String, Vec<Grant>>,
}

/// A decoded object and the revision it had.
struct Cached<T>(u64, Arc<T>);

/// The grants of every user and group.
#[derive(Default)]
pub struct Index {
    revisions: [u64; 4],
    roles: HashMap<ObjectKey, Cached<Rules>>,
    bindings: HashMap<ObjectKey, Cached<Binding>>,
    users: HashMap<String, Grants>,
    groups: HashMap<String, Grants>,
}

struct Rules(Arc<[PolicyRule]>);

impl Index {
    /// The last revision of each indexed resource in `state`.
    fn revisions_of(state: &State) -> [u64; 4] {
        RESOURCE_KEYS.each_ref().map(|key| state.resource_revision(key))
    }

    /// Whether the index is at least as new as `state`.
    pub fn is_current(&self, state: &State) -> bool {
        let wanted = Self::revisions_of(state);
        self.revisions.iter().zip(wanted).all(|(own, wanted)| *own >= wanted)
    }

    /// Builds the index of `state`, reusing unchanged objects from `old`.
    pub fn of(state: &State, old: &Index) -> Self {
        let mut index = Self { revisions: Self::revisions_of(state), ..Self::default() };
        for plural in &RESOURCES[..2] {
            index
                .roles
                .extend(decoded(state, plural, &old.roles, |role: Role| Rules(role.rules.unwrap_or_default().into())));
        }
        for plural in &RESOURCES[2..] {
            index.bindings.extend(decoded(state, plural, &old.bindings, |binding: Binding| binding));
        }
        index.arrange();
        index
    }

    fn arrange(&mut self) {
        let (mut users, mut groups): (HashMap<String, Grants>, HashMap<String, Grants>) = Default::default();
        for ((namespace, name), Cached(_, binding)) in &self.bindings {
            let rules = self.rules(&binding.role_ref, namespace);
            for subject in binding.subjects.iter().flatten() {
                let (holders, holder) = match subject.holder(namespace) {
                    Some(Holder::User(name)) => (&mut users, name),
                    Some(Holder::Group(name)) => (&mut groups, name),
                    None => continue,
                };
                let grant = Grant {
                    rules: rules.clone(),
                    role: binding.role_ref.clone(),
                    origin: describe(namespace, name, &binding.role_ref, subject).into(),
                };
                let grants = holders.entry(holder).or_default();
                if namespace.is_empty() {
                    grants.everywhere.push(grant);
                } else {
                    grants.namespaces.entry(namespace.clone()).or_default().push(grant);
                }
            }
        }
        (self.users, self.groups) = (users, groups);
    }

    /// The rules of the role that a binding in `namespace` refers to; `None` if the role does not exist.
    pub fn rules(&self, role: &RoleRef, namespace: &str) -> Option<Arc<[PolicyRule]>> {
        let home = if role.kind == "Role" { namespace } else { "" };
        self.roles.get(&(home.to_owned(), role.name.clone())).map(|cached| cached.1.0.clone())
    }

    /// A user's cluster-wide grants, and those in `namespace` unless it is empty.
    pub fn grants<'a>(&'a self, user: &'a UserInfo, namespace: &'a str) -> impl Iterator<Item = &'a Grant> {
        let groups = user.groups.iter().filter_map(|group| self.groups.get(group));
        self.users.get(&user.name).into_iter().chain(groups).flat_map(move |grants| {
            let local = if namespace.is_empty() { None } else { grants.namespaces.get(namespace) };
            grants.everywhere.iter().chain(local.into_iter().flatten())
        })
    }

    /// All rules a user holds in a namespace.
    pub fn rules_of<'a>(&'a self, user: &'a UserInfo, namespace: &'a str) -> Vec<&'a PolicyRule> {
        self.grants(user, namespace).flat_map(|grant| grant.rules.iter().flat_map(|rules| rules.iter())).collect()
    }
}

fn key(plural: &str) -> String {
    format!("{GROUP}/{plural}")
}

fn decoded<D: serde::de::DeserializeOwned, T>(
    state: &State,
    plural: &str,
    old: &HashMap<ObjectKey, Cached<T>>,
    make: impl Fn(D) -> T,
) -> Vec<(ObjectKey, Cached<T>)> {
    let mut all = Vec::new();
    for (name, object) in state.list(&key(plural), None, None) {
        let object_key = (name.namespace.to_string(), name.name.to_string());
        let cached = match old.get(&object_key) {
            Some(Cached(revision, value)) if *revision == object.revision => Cached(*revision, value.clone()),
            _ => match decode(object) {
                Some(value) => Cached(object.revision, Arc::new(make(value))),
                None => continue,
            },
        };
        all.push((object_key, cached));
    }
    all
}

fn decode<D: serde::de::DeserializeOwned>(object: &Object) -> Option<D> {
    // Deny by default: an object that cannot be decoded grants nothing.
    typed::decode(&object.bytes).inspect_err(|error| tracing::error!(%error, "failed to decode a role or binding")).ok()
}

/// Describes a binding for the reason of an access review.
fn describe(namespace: &str, name: &str, role: &RoleRef, subject: &Subject) -> String {
    let binding = match namespace {
        "" => format!("ClusterRoleBinding {name:?}"),
        namespace => format!("RoleBinding {:?}", format!("{name}/{namespace}")),
    };
    let holder = match subject.kind.as_str() {
        "ServiceAccount" => format!("{}/{}", subject.name, subject.namespace.as_deref().unwrap_or(namespace)),
        _ => subject.name.clone(),
    };
    format!("{binding} of {} {:?} to {} {holder:?}", role.kind, role.name, subject.kind)
}

#[cfg(test)]
mod tests;
