//! Returns the objects of one resource as they were at a resourceVersion or a time.

use super::visible::Visible;
use super::{UNREADABLE, bad, grant, object, unreadable};
use crate::history::past::{self, Evidence, Past, Point};
use crate::history::time;
use crate::pipeline::blocking::run_blocking;
use crate::pipeline::call::Call;
use crate::pipeline::options::{ListOptions, Query};
use crate::pipeline::parts::Items;
use crate::pipeline::{Api, response};
use bytes::Bytes;
use futures::FutureExt;
use kubus_proto::{ApiError, ApiResponse, Reason};
use kubus_storage::history::{Class, Filter, Reader, Record};
use kubus_storage::state::{Key, Name};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum size of the records that are held for one list, in bytes.
const RECORDS_LIMIT_BYTES: u64 = 256 << 20;
/// The parameters of an ordinary list that do not apply.
const UNSUPPORTED: [&str; 4] = ["limit", "continue", "resourceVersion", "watch"];

/// The recorded changes to one object that are nearest to a point.
#[derive(Default)]
struct Around {
    earlier: Option<Arc<Record>>,
    later: Option<Arc<Record>>,
}

impl Api {
    /// Serves the list `read` at the point in the parameter `at`.
    pub(super) async fn list_at(&self, read: &Call, query: &Query) -> Result<ApiResponse, ApiError> {
        if let Some(name) = UNSUPPORTED.iter().find(|name| !query.text(name).is_empty()) {
            return Err(bad(format!("{name} does not apply to an earlier list; narrow it with a selector")));
        }
        let options = Arc::new(ListOptions::parse(read.row(), query)?);
        let (point, reader, call) = (Point::read("at", query.text("at"))?, self.history()?, read.clone());
        let (items, warnings) = run_blocking(UNREADABLE, move || find(&call, point, &reader)).await??;
        let items = Items { items, size: Bytes::len, field: "items", revision: None };
        let response = self.respond_with(read, items, move |api, call, items| {
            let options = options.clone();
            async move {
                let (mut items, call) = (api.convert_for_request(call, items, 0).await?, call.clone());
                let render = move || {
                    let (labels, fields) = (&options.labels, &options.fields);
                    if !labels.is_empty() || !fields.is_empty() {
                        let selected = |item: &Bytes| call.selectable(item).ok();
                        items.retain(|item| {
                            selected(item)
                                .is_some_and(|item| labels.matches(&item.labels) && fields.matches(&item.fields))
                        });
                    }
                    response::list(call.row(), &json!({}), &items)
                };
                run_blocking(UNREADABLE, render).await?
            }
            .boxed()
        });
        Ok(ApiResponse { warnings, ..response.await? })
    }
}

/// The objects in the order of a list, and warnings about what is not known.
fn find(read: &Call, point: Point, reader: &Reader) -> Result<(Vec<Bytes>, Vec<String>), ApiError> {
    let (state, filter) = (reader.state(), Filter::from(&read.key()));
    let namespace = Some(filter.namespace.as_str()).filter(|namespace| !namespace.is_empty());
    let visible = Visible::of(&read.caller, &read.access, read.attributes(), reader)?;
    // The change log has the last minutes in full, status updates included.
    if let Some(revision) = object::revision_of(point, state)?.filter(|r| visible.includes_revision(*r, state))
        && let Ok(view) = state.at(&filter.resource, revision)
    {
        let objects = view.candidates(&[], namespace, None);
        return Ok((objects.map(|(_, stored)| stored.load().bytes.clone()).collect(), Vec::new()));
    }
    let key = |name: &Name| Key::new(filter.resource.as_str(), &*name.namespace, &*name.name);
    let current = state.scan(&filter.resource, namespace, None);
    let mut objects: BTreeMap<Key, Around> = current.map(|(name, _)| (key(name), Around::default())).collect();
    let (mut scan, mut bytes) = (reader.scan(&filter, u64::MAX, i64::MIN), 0);
    for found in scan.by_ref() {
        let (_, record) = found.map_err(unreadable)?;
        if visible.precedes_grant(&record) && !point.includes(record.revision, record.at_ms) {
            return Err(grant::too_early(&read.caller.user));
        }
        if !visible.includes(&record) {
            break;
        }
        if !point.includes(record.revision, record.at_ms) {
            bytes += record.bytes();
            let replaced = objects.entry(key(&record.name)).or_default().later.replace(record);
            bytes -= replaced.map_or(0, |record| record.bytes());
        } else if let Some(around) = objects.get_mut(&key(&record.name)).filter(|around| around.earlier.is_none()) {
            bytes += record.bytes();
            around.earlier = Some(record);
        }
        if bytes > RECORDS_LIMIT_BYTES {
            let message = format!("the list needs over {RECORDS_LIMIT_BYTES} bytes of history; list one namespace");
            return Err(ApiError::new(Reason::RequestEntityTooLarge, message));
        }
    }
    let horizons = Class::ALL.map(|class| scan.horizon(class));
    let gaps = horizons.map(|horizon| (!point.includes(horizon.revision, horizon.at_ms)).then_some(horizon.at_ms));
    if let Some(since_ms) = gaps[Class::User as usize] {
        return Err(object::not_retained(point, since_ms));
    }
    let (mut items, mut is_status_exact) = (Vec::new(), true);
    for (key, Around { earlier, later }) in &objects {
        let current = state.stored(key).map(|stored| stored.load());
        let evidence =
            Evidence { earlier: earlier.as_deref(), later: later.as_deref(), current: current.as_deref(), horizons };
        match past::at(point, &evidence) {
            Past::Exact(bytes) => items.push(bytes),
            Past::ExceptStatus(bytes) | Past::ExceptAutomated(bytes, _) => {
                is_status_exact = false;
                items.push(bytes);
            }
            Past::Absent | Past::NotRetained(_) => {}
        }
    }
    let status = (!is_status_exact).then(|| object::STATUS_WARNING.to_owned());
    let gap = gaps.into_iter().flatten().max().map(|since_ms| {
        let gap = format!("changes by service accounts or controllers before {} are not retained", time(since_ms));
        format!("{gap}; objects may be missing, or shown in their nearest retained version")
    });
    Ok((items, status.into_iter().chain(gap).collect()))
}
