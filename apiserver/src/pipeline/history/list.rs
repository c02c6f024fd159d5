//! Lists changes, newest first.

use super::visible::Visible;
use super::{UNREADABLE, bad, is_by_controller, unreadable};
use crate::authenticate::Caller;
use crate::authorize::{Access, Attributes};
use crate::history::{decode, diff, time};
use crate::pipeline::blocking::run_blocking;
use crate::pipeline::call::{Call, PathCall};
use crate::pipeline::options::Query;
use crate::pipeline::{Api, response};
use kubus_proto::history::{Change, History, Operation};
use kubus_proto::{ApiError, ApiResponse, Verb, time_span};
use kubus_storage::history::{Class, Filter, Reader, Record, Scan};
use std::collections::hash_map::{Entry, HashMap};
use std::sync::Arc;

/// Changes in a page without `limit`.
const DEFAULT_LIMIT: usize = 100;
/// Maximum number of changes in a page.
const PAGE_COUNT: usize = 1_000;
/// Size of the compared objects at which a page ends, in bytes.
const PAGE_BYTES: u64 = 4 << 20;
/// Maximum number of records examined for one page, including those that the caller may not read.
const SCAN_COUNT: usize = 50_000;

/// The parameters of a list.
struct Listing {
    caller: Arc<Caller>,
    access: Arc<Access>,
    filter: Filter,
    /// The get of the one object that is listed.
    get: Option<Call>,
    since_ms: Option<i64>,
    /// Whether the changes by controllers are listed.
    controllers: bool,
    before: u64,
    limit: usize,
}

impl Api {
    /// Lists the changes to the objects that `read` names, or else to all that the caller may list.
    pub(super) async fn list_changes(
        &self,
        path: &PathCall,
        query: &Query,
        read: Option<&Call>,
    ) -> Result<ApiResponse, ApiError> {
        let everything = || Filter { namespace: query.text("namespace").to_owned(), ..Filter::default() };
        let limit = match query.number("limit")?.unwrap_or_default() {
            0 => DEFAULT_LIMIT,
            limit => usize::try_from(limit).map_err(|_| bad("limit must not be negative"))?.min(PAGE_COUNT),
        };
        let before = match query.text("continue") {
            "" => u64::MAX,
            token => token.parse().map_err(|_| bad("continue is not the token of an earlier page"))?,
        };
        let listing = Listing {
            caller: path.caller.clone(),
            access: path.access.clone(),
            filter: read.map_or_else(everything, |read| Filter::from(&read.key())),
            get: read.filter(|read| read.verb == Verb::Get).cloned(),
            since_ms: self.since_ms(query.text("since")).await?,
            controllers: query.text("controllers").is_empty() || query.flag("controllers"),
            before,
            limit,
        };
        let reader = self.history()?;
        run_blocking(UNREADABLE, move || listing.page(&reader)).await?
    }

    /// Reads a time, or a duration before now.
    async fn since_ms(&self, text: &str) -> Result<Option<i64>, ApiError> {
        match (text.parse::<jiff::Timestamp>(), time_span::unsigned(text)) {
            _ if text.is_empty() => Ok(None),
            (Ok(time), _) => Ok(Some(time.as_millisecond())),
            (_, Ok(ago)) => {
                Ok(Some(self.date_ms().await.saturating_sub(ago.as_millis().try_into().unwrap_or(i64::MAX))))
            }
            _ => Err(bad(format!("since: Invalid value: {text:?}: must be a time or a duration such as 1h"))),
        }
    }
}

impl Listing {
    fn page(&self, reader: &Reader) -> Result<ApiResponse, ApiError> {
        let mut scan = reader.scan(&self.filter, self.before, self.since_ms.unwrap_or(i64::MIN));
        let (mut page, mut bytes, mut permissions) = (History::default(), 0, HashMap::new());
        let mut hidden_until_ms = i64::MIN;
        for (count, found) in scan.by_ref().enumerate() {
            let (class, record) = found.map_err(unreadable)?;
            let visible = match permissions.entry((record.resource.clone(), record.name.namespace.clone())) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => unknown.insert(self.visible(&record, reader)?),
            };
            if visible.precedes_grant(&record) {
                hidden_until_ms = hidden_until_ms.max(record.at_ms);
            }
            let is_visible = visible.includes(&record) && (self.controllers || !is_by_controller(class, &record));
            if count == SCAN_COUNT || is_visible && (page.items.len() == self.limit || bytes >= PAGE_BYTES) {
                page.continue_token = (record.revision + 1).to_string();
                break;
            }
            if is_visible {
                bytes += record.bytes();
                page.items.push(change(&record)?);
            }
        }
        // A restore takes a list without a revocation as proof that there was none since then.
        page.retained_since = time(scan.horizon(Class::User).at_ms.max(hidden_until_ms));
        let since_ms = self.since_ms.filter(|_| self.before == u64::MAX);
        let warnings = since_ms.map(|since_ms| gaps(&scan, since_ms, self.controllers)).unwrap_or_default();
        Ok(ApiResponse { warnings, ..response::value(200, &page)? })
    }

    fn visible(&self, record: &Record, reader: &Reader) -> Result<Visible, ApiError> {
        let (group, resource) = record.resource.split_once('/').unwrap_or_default();
        let namespace = &*record.name.namespace;
        let list = Attributes { verb: Verb::List.as_str(), group, resource, namespace, ..Attributes::default() };
        Visible::of(&self.caller, &self.access, self.get.as_ref().map_or(list, Call::attributes), reader)
    }
}

/// Says which changes since `since_ms` are missing.
fn gaps(scan: &Scan<'_>, since_ms: i64, controllers: bool) -> Vec<String> {
    let (mut known_ms, mut warnings) = (since_ms, Vec::new());
    for (class, by) in
        [(Class::User, ""), (Class::ServiceAccount, " by service accounts"), (Class::Component, " by controllers")]
    {
        let horizon = scan.horizon(class);
        // Nothing happened before revision 0.
        if horizon.revision > 0 && horizon.at_ms > known_ms && (controllers || class != Class::Component) {
            warnings.push(format!("changes{by} before {} are not retained", time(horizon.at_ms)));
            known_ms = if class == Class::User { horizon.at_ms } else { known_ms };
        }
    }
    warnings
}

pub(super) fn change(record: &Record) -> Result<Change, ApiError> {
    let before = record.before.as_ref().map(|(_, bytes)| decode(bytes)).transpose()?;
    let after = record.after.as_ref().map(decode).transpose()?;
    let (operation, diff) = match (&before, &after) {
        (Some(before), Some(after)) => (Operation::Update, diff::changes(before, after)),
        (None, _) => (Operation::Create, Vec::new()),
        (_, None) => (Operation::Delete, Vec::new()),
    };
    let (group, resource) = record.resource.split_once('/').unwrap_or_default();
    Ok(Change {
        resource_version: record.revision.to_string(),
        time: time(record.at_ms),
        user: record.user.to_string(),
        operation,
        group: group.to_owned(),
        resource: resource.to_owned(),
        kind: after.or(before).unwrap_or_default()["kind"].as_str().unwrap_or_default().to_owned(),
        namespace: record.name.namespace.to_string(),
        name: record.name.name.to_string(),
        diff,
    })
}
