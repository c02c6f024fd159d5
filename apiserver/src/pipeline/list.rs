//! list: the objects of a resource at one revision, optionally paginated.
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#resource-versions>

use super::blocking::run_blocking;
use super::call::Call;
use super::continuation::Continuation;
use super::options::{Freshness, ListOptions};
use super::parts::{Items, WHOLE_BYTES};
use super::response::{self, Accept, ItemTypes};
use super::{Api, table};
use crate::tasks::node_leases;
use bytes::Bytes;
use futures::FutureExt;
use kubus_proto::list_cache::{CachedList, UNCHANGED};
use kubus_proto::selector::FieldSelector;
use kubus_proto::{ApiError, ApiResponse, KindRow, Reason, clock};
use kubus_storage::SelectableRef;
use kubus_storage::state::{Object, State, Stored, Term, View};
use serde_json::{Value, json};

const TOO_OLD: &str = "The resourceVersion for the provided list is too old.";
const CONTINUE_TOO_OLD: &str = "The provided continue parameter is too old to display a consistent list result. You \
    can start a new list without the continue parameter, or use the continue token in this response to retrieve the \
    remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were \
    created, modified, or deleted between the time the first chunk was returned and now may show up in the list.";

/// How many objects the estimate of a list's size looks at.
const ESTIMATE_COUNT: usize = 4_096;
/// Larger lists are encoded on a blocking thread, in bytes.
const INLINE_BYTES: usize = 64 << 10;

/// One page.
struct Page {
    items: Vec<Stored>,
    /// `metadata` of the list.
    metadata: Value,
    /// The list's revision.
    revision: u64,
}

impl Page {
    /// Whether an earlier, complete response to the same request had the same items. Each item that has not changed
    /// since was in that response, so with equal counts the two sets are equal.
    fn has_items_of(&self, cached: CachedList) -> bool {
        let newest = self.items.iter().map(Stored::revision).max().unwrap_or_default();
        (newest..=self.revision).contains(&cached.revision)
            && self.items.len() == cached.count
            && self.metadata.get("continue").is_none()
    }
}

impl Api {
    /// Serves a page of a list in the requested format.
    pub(super) async fn list(&self, call: &Call) -> Result<ApiResponse, ApiError> {
        let mut options = ListOptions::parse(call.row(), &call.query)?;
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
        if let Freshness::Exact(revision) = freshness
            && self.precedes_grant(call, revision).await?
        {
            return Ok(expired(position));
        }
        let (row, namespace, late) = (call.row(), call.path.namespace.clone(), call.take_late_selector(&mut options));
        let is_plain =
            call.accept == Accept::Objects && call.path.served.is_none() && call.custom.is_none() && position.is_none();
        // Node Leases are renewed without a new revision, except for a client that asks for an exact one.
        let renews = node_leases::may_include(row, &namespace) && !matches!(options.freshness, Freshness::Exact(_));
        let cached = CachedList::from_content_type(&call.content_type)
            .filter(|cached| is_plain && !renews && state.began().is_none_or(|began| began <= cached.revision));
        // A long list would block the runtime's worker threads.
        let work = move || select_page(row, &namespace, &state, freshness, &options, position.as_ref()).ok_or(position);
        let page = match run_blocking("a list failed", work).await? {
            Ok(page) => page,
            Err(position) => return Ok(expired(position)),
        };
        if cached.is_some_and(|cached| page.has_items_of(cached)) {
            return Ok(ApiResponse { content_type: UNCHANGED.to_owned(), ..response::list(row, &page.metadata, &[])? });
        }
        let Page { mut items, mut metadata, revision } = page;
        if renews {
            let usage = self.usage.clone();
            let renew = move |item: Stored| Stored::from(node_leases::renewed(item.load(), &usage));
            items = run_blocking("a list failed", || items.into_iter().map(renew).collect()).await?;
        }
        if late.is_some() {
            metadata.as_object_mut().and_then(|metadata| metadata.remove("remainingItemCount"));
        }
        let field = if matches!(call.accept, Accept::Table(_)) { "rows" } else { "items" };
        let items = Items { items, size: Stored::encoded_size, field, revision: Some(revision) };
        self.respond_with(call, items, move |api, call, items| {
            api.render_list(call, items, metadata.clone(), late.clone()).boxed()
        })
        .await
    }

    /// Converts the items to the request's version, applies the selector that needs that, and encodes the response.
    async fn render_list(
        &self,
        call: &Call,
        items: Vec<Stored>,
        metadata: Value,
        late: Option<FieldSelector>,
    ) -> Result<ApiResponse, ApiError> {
        let (row, format) = (call.row(), (call.accept, call.item_types()));
        let oldest = items.iter().map(Stored::revision).min().unwrap_or(u64::MAX);
        let is_small = items.iter().map(Stored::encoded_size).sum::<usize>() <= INLINE_BYTES;
        let encoded = items.into_iter().map(|item| item.load().bytes.clone());
        if call.custom.is_none() {
            let work = move || respond(row, format, &encoded.collect::<Vec<_>>(), &metadata);
            return if is_small { work() } else { run_blocking("a list failed", work).await? };
        }
        let mut items = self.convert_for_request(call, encoded.collect(), oldest).await?;
        if let Some(selector) = late {
            // The API allows a page with fewer items than its limit.
            items.retain(|item| call.selectable(item).is_ok_and(|item| selector.matches(&item.fields)));
        }
        run_blocking("a list failed", move || respond(row, format, &items, &metadata)).await?
    }
}

/// About how many bytes of objects a list reads before it responds, for flow control. Selectors count only if they
/// are indexed, and a further page counts like the first.
pub(super) fn estimate(call: &Call, state: &State) -> usize {
    let Ok(options) = ListOptions::parse(call.row(), &call.query) else { return 0 };
    let view = state.view(&call.row().resource_key());
    let namespace = Some(call.path.namespace.as_str()).filter(|namespace| !namespace.is_empty());
    let count = if options.limit == 0 { ESTIMATE_COUNT } else { options.limit.min(ESTIMATE_COUNT) };
    let objects = view.candidates(&terms(&options), namespace, None).take(count);
    objects.map(|(_, stored)| stored.encoded_size()).sum::<usize>().min(WHOLE_BYTES)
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

fn respond(
    row: &KindRow,
    (accept, types): (Accept, ItemTypes),
    items: &[Bytes],
    metadata: &Value,
) -> Result<ApiResponse, ApiError> {
    match accept {
        Accept::Objects | Accept::Stream => response::list_with(types, row, metadata, items),
        Accept::Metadata => table::partial_list(items, metadata),
        Accept::Table(include) => table::table(row, items, metadata, include, clock::now()),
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
    let selectable = SelectableRef::of(object);
    options.labels.matches_with(|key| selectable.label(key))
        && options.fields.matches_with(|path| selectable.field(path))
}

/// The indexed labels and fields that every selected object has.
fn terms(options: &ListOptions) -> Vec<Term> {
    let labels = options.labels.equalities().map(|(key, value)| Term::label(key, value));
    let fields = options.fields.paths().filter_map(|path| Term::field(path, options.fields.required(path)?));
    labels.chain(fields).collect()
}

/// The next page of a view, over one namespace or (with an empty one) all.
fn page(view: &View, namespace: &str, options: &ListOptions, position: Option<&Continuation>) -> Page {
    let namespace = (!namespace.is_empty()).then_some(namespace);
    let after = position.map(|position| (position.namespace.as_str(), position.name.as_str()));
    let selects_all = options.labels.is_empty() && options.fields.is_empty();
    let candidates = view.candidates(&terms(options), namespace, after);
    // The items stay compressed until they are sent.
    let mut rest = candidates.filter(|(_, stored)| selects_all || selects(options, &stored.load()));
    let taken: Vec<_> = rest.by_ref().take(if options.limit == 0 { usize::MAX } else { options.limit }).collect();
    let mut metadata = json!({"resourceVersion": view.revision().to_string()});
    if let Some((last, _)) = taken.last()
        && rest.next().is_some()
    {
        metadata["continue"] = json!(Continuation::new(Some(view.revision()), &last.namespace, &last.name).to_token());
        // As in Kubernetes, a list with selectors has no `remainingItemCount`.
        if selects_all {
            metadata["remainingItemCount"] = json!(1 + rest.count());
        }
    }
    Page { items: taken.into_iter().map(|(_, stored)| stored.clone()).collect(), metadata, revision: view.revision() }
}
