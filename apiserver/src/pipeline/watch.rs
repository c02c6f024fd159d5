//! watch: responds at once with the changes since a revision. The watcher receives later changes from the bus.

use super::blocking::run_blocking;
use super::call::Call;
use super::options::{Freshness, ListOptions};
use super::{Api, response};
use kubus_proto::event::{Change, ChangeType, Changes};
use kubus_proto::{ApiError, ApiResponse, KindRow, Reason};
use kubus_storage::state::{Name, Object, State, Term};
use std::sync::Arc;

/// Maximum size of one response. A watcher that is further behind sends another request.
const CATCH_UP_BYTES: usize = 8 << 20;

impl Api {
    /// Responds with the [`Changes`] after `resourceVersion` or, without one, with an ADDED event for every object.
    pub(super) async fn watch(&self, call: &Call) -> Result<ApiResponse, ApiError> {
        let options = ListOptions::parse(call.row(), &call.query)?;
        let state = self.state(options.freshness).await?;
        call.authorize(&state)?;
        let row = call.row();
        let filter = Filter::of(call, &options);
        let scope = row.scope_field().and_then(|field| options.fields.required(field)).map(str::to_owned);
        let work = move || {
            let changes = match options.freshness {
                Freshness::NotOlderThan(after) | Freshness::Exact(after) if after > 0 => {
                    let resource = row.resource_key();
                    let mut found = state
                        .changes(&resource, scope.as_deref(), after, CATCH_UP_BYTES)
                        .map_err(|_| too_old(after, &state))?;
                    found.changes.retain(|change| filter.matches(&change.namespace, &change.name));
                    found
                }
                _ => initial_events(row, scope.as_deref(), &filter, &state),
            };
            Ok(changes)
        };
        let changes: Result<Changes, ApiError> = run_blocking("a watch failed", work).await?;
        let mut changes = changes?;
        if call.custom.is_some() {
            let oldest = changes.changes.iter().map(|change| change.revision).min().unwrap_or(changes.revision);
            let objects = changes.changes.iter().map(|change| change.object.clone()).collect();
            let shown = self.convert_for_request(call, objects, oldest).await?;
            changes.changes.iter_mut().zip(shown).for_each(|(change, object)| change.object = object);
            self.reselect(call, &mut changes.changes).await?;
        }
        response::value(200, &changes)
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

/// An ADDED event for each existing object.
fn initial_events(row: &KindRow, scope: Option<&str>, filter: &Filter, state: &State) -> Changes {
    let (view, term) = (state.view(&row.resource_key()), row.scope_field().zip(scope));
    let objects = view.candidates(term.and_then(|(field, scope)| Term::field(field, scope)).as_slice(), None, None);
    let changes = objects
        .filter(|(name, _)| filter.matches(&name.namespace, &name.name))
        .map(|(name, stored)| (name, stored.load()))
        .filter(|(_, object)| scope.is_none_or(|scope| object.scope == scope));
    let change = |(name, object): (&Arc<Name>, Arc<Object>)| Change {
        revision: object.revision,
        previous: 0,
        previous_in_scope: 0,
        change: ChangeType::Added,
        namespace: name.namespace.to_string(),
        name: name.name.to_string(),
        scope: object.scope.clone(),
        before: None,
        object: object.bytes.clone(),
    };
    Changes { changes: changes.map(change).collect(), revision: state.revision(), more: false }
}
