//! list: the objects of a resource at one revision, optionally paginated.
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#resource-versions>

use super::blocking::run_blocking;
use super::call::Call;
use super::continuation::Continuation;
use super::options::{Freshness, ListOptions};
use super::response::{self, Accept};
use super::{Api, table};
use bytes::Bytes;
use kubus_proto::list_cache::{CachedList, UNCHANGED};
use kubus_proto::{ApiError, ApiResponse, KindRow, Reason, clock};
use kubus_storage::state::{Name, Object, State, Term, View};
use serde_json::{Value, json};
use std::sync::Arc;

const TOO_OLD: &str = "The resourceVersion for the provided list is too old.";
const CONTINUE_TOO_OLD: &str = "The provided continue parameter is too old to display a consistent list result. You \
    can start a new list without the continue parameter, or use the continue token in this response to retrieve the \
    remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were \
    created, modified, or deleted between the time the first chunk was returned and now may show up in the list.";

/// One page.
pub(super) struct Page {
    /// Encoded objects.
    pub items: Vec<Bytes>,
    /// `metadata` of the list.
    pub metadata: Value,
    /// The lowest revision among the items, or the list's revision if there are none.
    pub oldest: u64,
    /// The highest revision among the items, or 0 if there are none.
    newest: u64,
    /// The list's revision.
    revision: u64,
}

impl Page {
    /// Whether an earlier, complete response to the same request had the same items. Each item that has not changed
    /// since was in that response, so with equal counts the two sets are equal.
    fn has_items_of(&self, cached: CachedList) -> bool {
        (self.newest..=self.revision).contains(&cached.revision)
            && self.items.len() == cached.count
            && self.metadata.get("continue").is_none()
    }
}

impl Api {
    /// Serves a page of a list in the requested format.
    pub(super) async fn list(&self, call: &Call) -> Result<ApiResponse, ApiError> {
        let options = ListOptions::parse(call.row(), &call.query)?;
        let position = match options.continue_token.as_str() {
            "" => None,
            token => Some(Continuation::parse(token)?),
        };
        let freshness = match &position {
            Some(Continuation { revision: Some(revision), .. }) => Freshness::Exact(*revision),
            Some(_) => Freshness::Newest,
            None => options.freshness,
        };
        let state = self.state(freshness).await?;
        call.authorize(&state)?;
        let (row, accept, namespace) = (call.row(), call.accept, call.path.namespace.clone());
        if call.custom.is_some() {
            return self.list_custom(call, &state, freshness, options, position).await;
        }
        let is_plain = accept == Accept::Objects && call.path.served.is_none() && position.is_none();
        let cached = CachedList::from_content_type(&call.content_type)
            .filter(|cached| is_plain && state.began().is_none_or(|began| began <= cached.revision));
        // A long list would block the runtime's worker threads.
        let work = move || match select_page(row, &namespace, &state, freshness, &options, position.as_ref()) {
            Some(page) if cached.is_some_and(|cached| page.has_items_of(cached)) => {
                Ok(ApiResponse { content_type: UNCHANGED.to_owned(), ..response::list(row, &page.metadata, &[])? })
            }
            Some(page) => respond(row, accept, &page),
            None => Ok(expired(position)),
        };
        run_blocking("a list failed", work).await?
    }

    /// Lists custom resources, which may need conversion.
    async fn list_custom(
        &self,
        call: &Call,
        state: &State,
        freshness: Freshness,
        mut options: ListOptions,
        position: Option<Continuation>,
    ) -> Result<ApiResponse, ApiError> {
        let late = call.take_late_selector(&mut options);
        let page = select_page(call.row(), &call.path.namespace, state, freshness, &options, position.as_ref());
        let Some(Page { items, mut metadata, oldest, newest, revision }) = page else { return Ok(expired(position)) };
        let mut items = self.convert_for_request(call, items, oldest).await?;
        if let Some(selector) = late {
            // The API allows a page with fewer items than its limit.
            items.retain(|item| call.selectable(item).is_ok_and(|item| selector.matches(&item.fields)));
            metadata.as_object_mut().and_then(|metadata| metadata.remove("remainingItemCount"));
        }
        let (row, accept) = (call.row(), call.accept);
        let work = move || respond(row, accept, &Page { items, metadata, oldest, newest, revision });
        run_blocking("a list failed", work).await?
    }
}

/// The requested page; `None` if its revision has expired.
fn select_page(
    row: &KindRow,
    namespace: &str,
    state: &State,
    freshness: Freshness,
    options: &ListOptions,
    position: Option<&Continuation>,
) -> Option<Page> {
    if position.is_some_and(|position| position.is_expired(state)) {
        return None;
    }
    let view = match freshness {
        Freshness::Exact(revision) => state.at(&row.resource_key(), revision).ok()?,
        Freshness::Newest | Freshness::Any | Freshness::NotOlderThan(_) => state.view(&row.resource_key()),
    };
    Some(page(&view, namespace, options, position))
}

fn respond(row: &KindRow, accept: Accept, page: &Page) -> Result<ApiResponse, ApiError> {
    match accept {
        Accept::Objects | Accept::Stream => response::list(row, &page.metadata, &page.items),
        Accept::Metadata => table::partial_list(&page.items, &page.metadata),
        Accept::Table(include) => table::table(row, &page.items, &page.metadata, include, clock::now()),
    }
}

/// A 410. For an expired `continue` token it includes a new one that continues on the latest revision.
fn expired(position: Option<Continuation>) -> ApiResponse {
    let text = if position.is_some() { CONTINUE_TOO_OLD } else { TOO_OLD };
    let mut status = ApiError::new(Reason::Expired, text).to_status();
    if let Some(position) = position {
        status["metadata"]["continue"] = json!(Continuation::new(None, &position.namespace, &position.name).to_token());
    }
    response::failure(Reason::Expired.code(), &status)
}

/// Whether an object matches the list's selectors.
pub(super) fn selects(options: &ListOptions, object: &Object) -> bool {
    if options.labels.is_empty() && options.fields.is_empty() {
        return true;
    }
    let selectable = object.selectable();
    options.labels.matches(&selectable.labels) && options.fields.matches(&selectable.fields)
}

/// The indexed labels and fields that every selected object has.
fn terms(options: &ListOptions) -> Vec<Term> {
    let labels = options.labels.equalities().map(|(key, value)| Term::label(key, value));
    let fields = options.fields.paths().filter_map(|path| Term::field(path, options.fields.required(path)?));
    labels.chain(fields).collect()
}

/// The next page of a view, over one namespace or (with an empty one) all.
pub(super) fn page(view: &View, namespace: &str, options: &ListOptions, position: Option<&Continuation>) -> Page {
    let namespace = (!namespace.is_empty()).then_some(namespace);
    let after = position.map(|position| (position.namespace.as_str(), position.name.as_str()));
    let mut rest = view.candidates(&terms(options), namespace, after);
    let limit = if options.limit == 0 { usize::MAX } else { options.limit };
    let loaded = rest.by_ref().map(|(name, stored)| (name, stored.load()));
    let taken: Vec<(&Arc<Name>, Arc<Object>)> =
        loaded.filter(|(_, object)| selects(options, object)).take(limit).collect();
    let mut metadata = json!({"resourceVersion": view.revision().to_string()});
    if let Some((last, _)) = taken.last()
        && rest.any(|(_, stored)| selects(options, &stored.load()))
    {
        metadata["continue"] = json!(Continuation::new(Some(view.revision()), &last.namespace, &last.name).to_token());
        // As in Kubernetes, a list with selectors has no `remainingItemCount`.
        if options.labels.is_empty() && options.fields.is_empty() {
            metadata["remainingItemCount"] = json!(1 + rest.count());
        }
    }
    let oldest = taken.iter().map(|(_, object)| object.revision).min().unwrap_or(view.revision());
    let newest = taken.iter().map(|(_, object)| object.revision).max().unwrap_or_default();
    let items = taken.into_iter().map(|(_, object)| object.bytes.clone()).collect();
    Page { items, metadata, oldest, newest, revision: view.revision() }
}
