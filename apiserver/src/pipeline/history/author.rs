//! Names the author of each commit.

use crate::authenticate::Caller;
use crate::authorize::components::Role;
use crate::history::diff;
use crate::pipeline::Api;
use kubus_proto::{FEDERATION_CONTROLLER, codec};
use kubus_storage::history::{Author, Class, StatusUpdates};
use kubus_storage::state::{Action, Key, Op, State, Transaction};

/// The user name of the API server's own tasks.
const API_SERVER: &str = "system:apiserver";
/// The user in the admin's certificate. The same kubeconfig's NATS identity is `admin`, which RBAC and audit keep.
const ADMIN: &str = "kubernetes-admin";
/// The user name of a federation hub's controller.
const FEDERATION: &str = "system:federation";
/// The resources whose status changes along with a write to another object: by a charge, and by an eviction.
const SIDE_EFFECTS: [&str; 2] = ["/resourcequotas", "policy/poddisruptionbudgets"];

/// The class that a caller's changes count against.
pub(super) fn class_of(caller: &Caller) -> Class {
    if caller.part.is_some_and(|role| role != Role::Admin) || caller.node().is_some() {
        Class::Component
    } else if caller.user.name.starts_with("system:serviceaccount:") {
        Class::ServiceAccount
    } else {
        Class::User
    }
}

impl Api {
    /// A pipeline for the API server's own tasks, whose requests have the administrator's identity.
    pub(crate) fn for_own_tasks(&self) -> Self {
        Self { author: Author { user: API_SERVER.into(), ..Author::default() }, ..self.clone() }
    }

    /// A pipeline whose commits are those of `caller`. A request that serves another keeps the author of that one.
    pub(in crate::pipeline) fn acting_for(&self, caller: &Caller, user_agent: &str, subresource: &str) -> Self {
        let mut api = self.clone();
        if api.author.user.is_empty() {
            let (user, class) = match caller.part {
                Some(Role::Admin) if user_agent == FEDERATION_CONTROLLER => (FEDERATION, Class::Component),
                Some(Role::Admin) => (ADMIN, class_of(caller)),
                _ => (caller.user.name.as_str(), class_of(caller)),
            };
            api.author.user = user.into();
            api.author.class = class;
        }
        api.author.status_updates = if subresource == "status" { StatusUpdates::All } else { StatusUpdates::default() };
        api
    }

    /// The author of transactions that this pipeline proposes.
    pub(in crate::pipeline) fn author_of(&self, transactions: &[Transaction]) -> Author {
        let mut author = self.author.clone();
        let ops = transactions.iter().flat_map(|transaction| &transaction.ops);
        let ops: Vec<&Op> = ops.filter(|op| SIDE_EFFECTS.contains(&op.key.resource.as_str())).collect();
        if !ops.is_empty() && author.status_updates != StatusUpdates::All {
            author.status_updates = StatusUpdates::Of(status_updates(&ops, &self.store.state()));
        }
        author
    }
}

/// The objects of which `ops` change only the status.
fn status_updates(ops: &[&Op], state: &State) -> Vec<Key> {
    let is_status_update = |op: &Op| {
        let (Action::Put(draft), Some(stored)) = (&op.action, state.get(&op.key)) else { return false };
        matches!((stored.decode(), codec::decode(&draft.bytes)), (Ok(old), Ok(new)) if !diff::differs(&old, &new, true))
    };
    let (status, others): (Vec<&Op>, Vec<&Op>) = ops.iter().copied().partition(|op| is_status_update(op));
    status.into_iter().map(|op| op.key.clone()).filter(|key| others.iter().all(|other| other.key != *key)).collect()
}
