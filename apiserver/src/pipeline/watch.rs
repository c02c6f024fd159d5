//! watch: responds at once with the changes since a revision. The watcher receives later changes from the bus.

use super::blocking::run_blocking;
use super::call::Call;
use super::options::{Freshness, ListOptions};
use super::parts::Items;
use super::{Api, response};
use futures::FutureExt;
use kubus_proto::event::{Change, ChangeType, Changes};
use kubus_proto::parts::PART_BYTES;
use kubus_proto::{ApiError, ApiResponse, KindRow, Reason};
use kubus_storage::state::{Name, State, Stored, Term};
use std::sync::Arc;

/// Maximum size of one response. A watcher that is further behind sends another request.
const CATCH_UP_BYTES: usize = PART_BYTES;

impl Api {
    /// Responds with the [`Changes`] after `resourceVersion` or, without one, with an ADDED event for every object.
    pub(super) async fn watch(&self, call: &Call) -> Result<ApiResponse, ApiError> {
        let options = ListOptions::parse(call.row(), &call.query)?;
        let state = self.state(options.freshness).await?;
        call.authorize(&state)?;
        let row = call.row();
        let filter = Filter::of(call, &options);
        let scope = row.scope_field().and_then(|field| options.fields.required(field)).map(str::to_owned);
        if let Freshness::NotOlderThan(after @ 1..) | Freshness::Exact(after @ 1..) = options.freshness {
            let work = move || {
                let changes = state.changes(&row.resource_key(), scope.as_deref(), after, CATCH_UP_BYTES);
                changes.map_err(|_| too_old(after, &state)).map(|changes| (changes, state))
            };
            let (mut changes, state) = run_blocking("a watch failed", work).await??;
            changes.changes.retain(|change| filter.matches(&change.namespace, &change.name));
            // A watch may start at an object's own resourceVersion, however old, if that shows nothing of the past.
            if let Some(first) = changes.changes.first()
                && self.precedes_grant(call, first.revision - 1).await?
            {
                return Err(too_old(after, &state));
            }
            let mut changes = self.convert_changes(call, changes).await?;
            self.rewrite_departures(call, &state, &mut changes).await?;
            return response::value(200, &changes);
        }
        let revision = state.revision();
        let items = run_blocking("a watch failed", move || existing(row, scope.as_deref(), &filter, &state)).await?;
        let size = |(_, stored): &(Arc<Name>, Stored)| stored.encoded_size();
        let items = Items { items, size, field: "changes", revision: Some(revision) };
        self.respond_with(call, items, move |api, call, objects| {
            async move {
                let changes = run_blocking("a watch failed", || objects.into_iter().map(added).collect()).await?;
                response::value(200, &api.convert_changes(call, Changes { changes, revision, more: false }).await?)
            }
            .boxed()
        })
        .await
    }

    /// Converts custom resources to the request's version.
    async fn convert_changes(&self, call: &Call, mut changes: Changes) -> Result<Changes, ApiError> {
        if call.custom.is_some() {
            let oldest = changes.changes.iter().map(|change| change.revision).min().unwrap_or(changes.revision);
            let objects = changes.changes.iter().map(|change| change.object.clone()).collect();
            let shown = self.convert_for_request(call, objects, oldest).await?;
            changes.changes.iter_mut().zip(shown).for_each(|(change, object)| change.object = object);
            self.reselect(call, &mut changes.changes).await?;
        }
        Ok(changes)
    }
}

/// Restricts a watch to a namespace and a name, which may be all that the watcher is authorized for. Both are
/// immutable, so no object enters or leaves the filter.
struct Filter {
    namespace: Option<String>,
    name: Option<String>,
}

impl Filter {
    fn of(call: &Call, options: &ListOptions) -> Self {
        let required = |field: &str| options.fields.required(field).map(str::to_owned);
        let path = Some(call.path.namespace.clone()).filter(|namespace| !namespace.is_empty());
        Self { namespace: path.or_else(|| required("metadata.namespace")), name: required("metadata.name") }
    }

    fn matches(&self, namespace: &str, name: &str) -> bool {
        self.namespace.as_deref().is_none_or(|wanted| wanted == namespace)
            && self.name.as_deref().is_none_or(|wanted| wanted == name)
    }
}

fn too_old(after: u64, state: &State) -> ApiError {
    ApiError::new(Reason::Expired, format!("too old resource version: {after} ({})", state.revision()))
}

/// The objects that a watch starts with.
fn existing(row: &KindRow, scope: Option<&str>, filter: &Filter, state: &State) -> Vec<(Arc<Name>, Stored)> {
    let (view, term) = (state.view(&row.resource_key()), row.scope_field().zip(scope));
    let term = term.and_then(|(field, scope)| Term::field(field, scope));
    view.candidates(term.as_slice(), filter.namespace.as_deref(), None)
        .filter(|(name, _)| filter.matches(&name.namespace, &name.name))
        .filter(|(_, stored)| scope.is_none_or(|scope| stored.load().scope == scope))
        .map(|(name, stored)| (name.clone(), stored.clone()))
        .collect()
}

/// The ADDED event of an existing object.
fn added((name, stored): (Arc<Name>, Stored)) -> Change {
    let object = stored.load();
    Change {
        revision: object.revision,
        previous: 0,
        previous_in_scope: 0,
        change: ChangeType::Added,
        namespace: name.namespace.to_string(),
        name: name.name.to_string(),
        scope: object.scope.clone(),
        before: None,
        object: object.bytes.clone(),
    }
}
