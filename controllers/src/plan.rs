//! Plans: the writes that a controller wants, as data. Planning does no I/O; the executor sends the requests.

use crate::object;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_proto::KindRow;
use kubus_proto::kinds::custom::DEFINITIONS_PATH;
use kubus_proto::path::ResourcePath;
use kubus_proto::rng::HashMap;
use serde_json::Value;
use std::time::Duration;

pub use kubus_client::api::Propagation;

/// The clocks, read once before planning.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Wall-clock time, for object timestamps.
    pub wall: Timestamp,
    /// Monotonic time, for heartbeats and timeouts.
    pub monotonic: Duration,
}

/// The object of an action, with its preconditions.
#[derive(Clone, Debug)]
pub struct Target {
    /// Its kind.
    pub row: &'static KindRow,
    /// Its namespace, empty for cluster-wide objects.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its uid, which protects a recreated object of the same name.
    pub uid: String,
    /// The resourceVersion from which the plan was computed; `None` for no precondition.
    pub resource_version: Option<String>,
}

impl Target {
    /// The object exactly as it was observed.
    pub fn exact(row: &'static KindRow, metadata: &ObjectMeta) -> Self {
        Self { resource_version: metadata.resource_version.clone(), ..Self::any_version(row, metadata) }
    }

    /// The object, however it has changed since.
    pub fn any_version(row: &'static KindRow, metadata: &ObjectMeta) -> Self {
        Self {
            row,
            namespace: object::namespace(metadata).to_owned(),
            name: object::name(metadata).to_owned(),
            uid: object::uid(metadata).to_owned(),
            resource_version: None,
        }
    }
}

/// One request that changes the cluster.
#[derive(Clone, Debug)]
pub enum Action {
    /// Create an object. `object` has its name in its metadata.
    Create {
        /// Kind.
        row: &'static KindRow,
        /// Namespace, empty for cluster-wide objects.
        namespace: String,
        /// Name.
        name: String,
        /// The whole object.
        object: Value,
    },
    /// Change fields by JSON merge patch (lists are replaced whole, so they need an exact target).
    Patch {
        /// Of which object.
        target: Target,
        /// `status`, or empty for the object itself.
        subresource: &'static str,
        /// The patch without preconditions.
        patch: Value,
    },
    /// Delete one object.
    Delete {
        /// Which one.
        target: Target,
        /// The grace period in seconds; `None` uses the object's own.
        grace_seconds: Option<u32>,
        /// What becomes of its dependents.
        propagation: Option<Propagation>,
    },
    /// Delete every object of a kind in a namespace.
    DeleteAll {
        /// Kind.
        row: &'static KindRow,
        /// Namespace.
        namespace: String,
    },
    /// Replace the finalizers of a Namespace's spec.
    Finalize {
        /// The namespace.
        target: Target,
        /// The whole Namespace as it should be.
        object: Value,
    },
}

impl Action {
    /// Whether the action is a status update, which is sent even if an earlier step failed.
    pub fn is_status(&self) -> bool {
        matches!(self, Action::Patch { subresource: "status", .. })
    }
}

/// The type of an Event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Severity {
    /// Expected.
    Normal,
    /// A problem that may need attention.
    Warning,
}

/// An Event before it has a name, a time and a count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventDraft {
    /// The reporting component, such as `deployment-controller`.
    pub component: &'static str,
    /// The API version of the involved object.
    pub api_version: String,
    /// The kind of the involved object.
    pub kind: &'static str,
    /// Namespace of the object.
    pub namespace: String,
    /// Name of the object.
    pub name: String,
    /// uid of the object.
    pub uid: String,
    /// The observed resourceVersion of the object.
    pub resource_version: String,
    /// The event's type.
    pub severity: Severity,
    /// The reason, in CamelCase.
    pub reason: &'static str,
    /// For humans.
    pub message: String,
}

impl EventDraft {
    /// An event of `component` about the object with this metadata.
    pub fn new(
        component: &'static str,
        (row, metadata): (&'static KindRow, &ObjectMeta),
        severity: Severity,
        reason: &'static str,
        message: impl Into<String>,
    ) -> Self {
        Self {
            component,
            api_version: row.api_version(),
            kind: row.kind,
            namespace: object::namespace(metadata).to_owned(),
            name: object::name(metadata).to_owned(),
            uid: object::uid(metadata).to_owned(),
            resource_version: metadata.resource_version.clone().unwrap_or_default(),
            severity,
            reason,
            message: message.into(),
        }
    }
}

/// An action and its events.
#[derive(Clone, Debug)]
pub struct Step {
    /// What to do.
    pub action: Action,
    /// Recorded on success.
    pub then: Option<EventDraft>,
    /// Recorded on failure, with the error appended to its message.
    pub otherwise: Option<EventDraft>,
}

/// A live read from the API, for when a cache is not reliable enough.
#[derive(Clone, Debug)]
pub enum Lookup {
    /// One object.
    Object {
        /// Kind.
        row: &'static KindRow,
        /// Namespace, empty for cluster-wide objects.
        namespace: String,
        /// Name.
        name: String,
    },
    /// Everything of a kind in a namespace.
    Content {
        /// Kind.
        row: &'static KindRow,
        /// Namespace.
        namespace: String,
    },
    /// All served custom resources.
    CustomKinds,
    /// Any path, such as a metrics API or a `scale` subresource. An error response is a result too.
    Served {
        /// The path.
        path: String,
        /// Query parameters, not yet encoded.
        query: Vec<(&'static str, String)>,
    },
}

impl Lookup {
    /// All objects of a kind in one unpaginated list, returned as [`Found::Object`]. For kinds with few objects.
    pub fn list(row: &'static KindRow) -> Self {
        Lookup::Object { row, namespace: String::new(), name: String::new() }
    }

    /// The `scale` subresource of an object.
    pub fn scale(row: &'static KindRow, namespace: &str, name: &str) -> Self {
        Lookup::Served { path: ResourcePath::of(row, namespace, name, "scale"), query: Vec::new() }
    }

    /// The path to read, which also identifies the lookup.
    pub fn path(&self) -> String {
        match self {
            Lookup::Object { row, namespace, name } => ResourcePath::of(row, namespace, name, ""),
            Lookup::Content { row, namespace } => ResourcePath::of(row, namespace, "", ""),
            Lookup::CustomKinds => DEFINITIONS_PATH.to_owned(),
            Lookup::Served { path, query } if query.is_empty() => path.clone(),
            Lookup::Served { path, query } => {
                let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
                format!("{path}?{query}")
            }
        }
    }
}

/// What a [`Lookup`] found.
#[derive(Clone, Debug)]
pub enum Found {
    /// Nothing of that name.
    Missing,
    /// The object.
    Object(Value),
    /// Metadata of what a namespace holds of a kind (at most one page) and how many more there are.
    Content {
        /// Metadata of the first page.
        items: Vec<ObjectMeta>,
        /// How many are not on it.
        more: usize,
    },
    /// The rows of custom resources.
    Kinds(Vec<&'static KindRow>),
    /// The API server's error message.
    Refused(String),
}

/// The results of one reconciliation's lookups, by path.
#[derive(Clone, Debug, Default)]
pub struct Live(HashMap<String, Found>);

impl Live {
    /// Stores a result.
    pub fn insert(&mut self, lookup: &Lookup, found: Found) {
        self.0.insert(lookup.path(), found);
    }

    /// The result; `None` if the lookup has not been performed.
    pub fn get(&self, lookup: &Lookup) -> Option<&Found> {
        self.0.get(&lookup.path())
    }
}

/// How the last attempt at the same key failed, so that a plan can report or avoid the failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// What was tried.
    pub verb: FailedVerb,
    /// Name of the object it was tried on.
    pub name: String,
    /// The API server's reason; `None` if there was no response.
    pub reason: Option<kubus_proto::Reason>,
    /// For humans.
    pub message: String,
}

/// The verb of a failed action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailedVerb {
    /// A create.
    Create,
    /// A delete.
    Delete,
    /// A patch or update.
    Change,
}

/// Everything a controller wants done for one key.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// Executed in order. Consecutive creates run in slow-start batches, and consecutive deletes in parallel.
    pub steps: Vec<Step>,
    /// Recorded regardless of the steps' outcome.
    pub events: Vec<EventDraft>,
    /// Performed first, after which the plan is computed again.
    pub lookups: Vec<Lookup>,
    /// When to reconcile the key again without a change.
    pub requeue_after: Option<Duration>,
}

impl Plan {
    /// Nothing to do.
    pub fn nothing() -> Self {
        Self::default()
    }

    /// Adds an action without events.
    pub fn act(&mut self, action: Action) {
        self.steps.push(Step { action, then: None, otherwise: None });
    }

    /// Adds an action and the event to record on success.
    pub fn act_with_event(&mut self, action: Action, then: EventDraft) {
        self.steps.push(Step { action, then: Some(then), otherwise: None });
    }

    /// Requeues the key after `delay`, unless an earlier requeue is set.
    pub fn again_after(&mut self, delay: Duration) {
        self.requeue_after = Some(self.requeue_after.map_or(delay, |d| d.min(delay)));
    }
}
