//! Serves the routes of [`kubus_proto::history`]. A request is authorized, limited and audited as one for the objects
//! that it names, not as one for its URL.

mod author;
mod claims;
mod clocks;
mod confinement;
mod data_loss;
mod grant;
mod list;
mod lost_fields;
mod missing;
mod object;
mod objects;
mod select;
mod set;
mod stage;
mod undo;
mod visible;

pub(super) use visible::Reach;

use super::call::{Call, Parsed, PathCall};
use super::options::Query;
use super::{Api, store_error};
use crate::audit::Trail;
use crate::authenticate::AUTHENTICATED;
use crate::authorize::components::Role;
use crate::crd::registry;
use crate::flow_control::{self, Seat};
use crate::history::UNREADABLE;
use kubus_proto::history::{HISTORY_OBJECT_PATH, HISTORY_PATH, UNDO_PATH, UNDO_SET_PATH};
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiRequest, ApiResponse, KindRow, Reason, kinds};
use kubus_storage::history::{Class, HistoryError, Horizon, Reader, Record, Scan, is_recorded};
use kubus_storage::state::{Key, State};

/// Whether `path` is a route of history.
pub(super) fn serves(path: &str) -> bool {
    [HISTORY_PATH, HISTORY_OBJECT_PATH, UNDO_PATH, UNDO_SET_PATH].contains(&path.trim_end_matches('/'))
}

impl Api {
    /// Serves a route of history.
    pub(super) async fn serve_history(&self, path: &PathCall, trail: &mut Trail) -> Result<ApiResponse, ApiError> {
        let route = path.path.trim_end_matches('/');
        if path.method != if [UNDO_PATH, UNDO_SET_PATH].contains(&route) { Method::Post } else { Method::Get } {
            return Err(ApiError::not_allowed());
        }
        // The controller manager names the change that preceded a problem.
        let is_diagnosis = route == HISTORY_PATH && path.caller.part == Some(Role::Controllers);
        // A node may read what its pods use now, which says nothing about earlier objects of that name.
        if !path.caller.in_group(AUTHENTICATED) || author::class_of(&path.caller) == Class::Component && !is_diagnosis {
            let message = format!("forbidden: User {:?} cannot use the history of objects", path.caller.user.name);
            return Err(ApiError::new(Reason::Forbidden, message));
        }
        self.store.barrier().await.map_err(store_error)?;
        let (query, state) = (Query::parse(&path.query), self.store.state());
        if route == UNDO_SET_PATH {
            trail.set_path(path.target());
            let _seat = self.admit_path(path, &state).await?;
            return Box::pin(self.acting_for(&path.caller, &path.user_agent, "").undo_set(path, &query)).await;
        }
        let read = read_call(path, &query, &state)?;
        match (route, read) {
            (HISTORY_PATH, None) => {
                trail.set_path(path.target());
                let _seat = self.admit_path(path, &state).await?;
                self.list_changes(path, &query, None).await
            }
            (HISTORY_PATH, Some(read)) => {
                let _seat = self.admit_history(&read, &read, &state, trail).await?;
                self.list_changes(path, &query, Some(&read)).await
            }
            (_, None) => Err(bad("resource and name are required")),
            (HISTORY_OBJECT_PATH, Some(read)) => {
                let _seat = self.admit_history(&read, &read, &state, trail).await?;
                if read.path.name.is_empty() {
                    self.list_at(&read, &query).await
                } else {
                    self.get_at(&read, &query).await
                }
            }
            (_, Some(read)) if read.path.name.is_empty() => Err(bad("name is required")),
            (_, Some(read)) => {
                let write = undo::write_call(path, &read, &query, &state)?;
                let _seat = self.admit_history(&read, &write, &state, trail).await?;
                self.acting_for(&path.caller, &path.user_agent, "").undo(path, &read, &write, &query).await
            }
        }
    }

    /// Audits and queues a request as `call`, and checks that the caller may also `read`.
    async fn admit_history(
        &self,
        read: &Call,
        call: &Call,
        state: &State,
        trail: &mut Trail,
    ) -> Result<Option<Seat<'_>>, ApiError> {
        trail.set_resource(&read.path, call.verb, &call.attributes());
        let flow = flow_control::Request { user: &call.caller.user, attributes: call.attributes(), path: None };
        let seat = self.flow_control.admit(self.flow_control.classify(&flow, state).as_ref(), 0).await?;
        read.authorize(state)?;
        if !is_recorded(&read.row().resource_key()) {
            return Err(bad(format!("history does not record {}, which change constantly", read.row().plural)));
        }
        Ok(seat)
    }

    /// The current state with its history; 410 if there is none.
    fn history(&self) -> Result<Reader, ApiError> {
        let reader = self.store.history();
        if reader.state().history().is_on() {
            return Ok(reader);
        }
        let message = "history is not retained: it is turned off, or the control planes are not all upgraded yet; \
                       turn it on with `kubus up --history-retention`";
        Err(ApiError::new(Reason::Gone, message))
    }
}

/// The get or list of the objects that the query names; `None` if it names no resource.
fn read_call(path: &PathCall, query: &Query, state: &State) -> Result<Option<Call>, ApiError> {
    let [group, resource, namespace, name] = ["group", "resource", "namespace", "name"].map(|key| query.text(key));
    if resource.is_empty() {
        return if group.is_empty() && name.is_empty() { Ok(None) } else { Err(bad("resource is required")) };
    }
    if !name.is_empty() && namespace.is_empty() && row_of(group, resource, state)?.namespaced {
        return Err(bad(format!("namespace is required for {resource}")));
    }
    read_of(path, &Key::new(format!("{group}/{resource}"), namespace, name), state).map(Some)
}

/// The get of the object `key`, or a list if that has no name.
fn read_of(path: &PathCall, key: &Key, state: &State) -> Result<Call, ApiError> {
    let (group, resource) = key.resource.split_once('/').unwrap_or_default();
    let address = ResourcePath::of(row_of(group, resource, state)?, &key.namespace, &key.name, "");
    call_of(path, ApiRequest::new(Method::Get, address), state)
}

fn row_of(group: &str, resource: &str, state: &State) -> Result<&'static KindRow, ApiError> {
    let custom = || {
        let kind = registry::named(state, &format!("{resource}.{group}"))?;
        Some(kind.version(kind.common_version()?)?.row)
    };
    kinds::by_plural(group, resource).or_else(custom).ok_or_else(ApiError::unknown_path)
}

/// Whether one of Kubus' components made the change. One without a known author may be a user's.
fn is_by_controller(class: Class, record: &Record) -> bool {
    class == Class::Component && !record.user.is_empty()
}

/// The moment after which `scan` has every change by `classes`.
fn latest_horizon(scan: &Scan<'_>, classes: &[Class]) -> Horizon {
    classes.iter().map(|class| scan.horizon(*class)).max().unwrap_or_default()
}

/// Parses `request` as if the caller of `path` had sent it.
fn call_of(path: &PathCall, request: ApiRequest, state: &State) -> Result<Call, ApiError> {
    match Call::parse(path.caller.clone(), path.access.clone(), ApiRequest { id: path.id, ..request }, state)? {
        Parsed::Resource(call) => Ok(*call),
        Parsed::Path(_) => Err(ApiError::unknown_path()),
    }
}

fn bad(message: impl Into<String>) -> ApiError {
    ApiError::new(Reason::BadRequest, message)
}

fn unreadable(error: HistoryError) -> ApiError {
    super::internal(UNREADABLE, &error)
}
