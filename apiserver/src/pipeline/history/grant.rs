//! Finds since when a user may read some objects. The versions that were gone by then stay hidden from that user.
//!
//! The answer comes from the history of the roles and bindings. Where that has a gap, the grant starts after the gap.

use super::author::class_of;
use super::{UNREADABLE, unreadable};
use crate::authenticate::Caller;
use crate::authorize::rbac::index::{Binding, Holder, Role};
use crate::authorize::rbac::rule;
use crate::authorize::{self, Access, Attributes};
use crate::pipeline::Api;
use crate::pipeline::blocking::run_blocking;
use crate::pipeline::call::{Call, PathCall};
use crate::pipeline::telemetry::attributes;
use kubus_api::KUBECONFIG_GROUP_PREFIX;
use kubus_proto::kinds::{cluster_role, cluster_role_binding, role, role_binding, secret};
use kubus_proto::path::ResourcePath;
use kubus_proto::user::UserInfo;
use kubus_proto::{ApiError, Reason, Verb, clock, typed};
use kubus_storage::Timeline;
use kubus_storage::history::{Class, Filter, Horizon, Reader};
use kubus_storage::state::{Key, State};

/// A binding that allows a request.
struct Grant {
    /// The revision from which it has done so without a break.
    since: u64,
    /// Whether it names the user. Kubus does not know when a user joined a group.
    is_personal: bool,
}

/// The revision after which the caller may read the changes to the objects of `attributes`. Blocks on the disk.
pub(super) fn start(
    caller: &Caller,
    access: &Access,
    attributes: &Attributes<'_>,
    reader: &Reader,
) -> Result<u64, ApiError> {
    if !is_limited(caller, access, reader.state()) {
        return Ok(0);
    }
    let grants = grants(&caller.user, attributes, reader)?;
    let oldest = |is_personal: bool| {
        let grants = grants.iter().filter(|grant| grant.is_personal == is_personal);
        grants.map(|grant| grant.since).min().unwrap_or(u64::MAX)
    };
    let mut start = oldest(true).min(reader.state().revision());
    let group_start = oldest(false);
    if group_start >= start {
        return Ok(start);
    }
    // A member of a group has had access since changing something in this namespace, at the latest. Many who work there may
    // not read its Secrets, so for those only a change to the Secrets counts.
    let filter = if attributes.group == secret::ROW.group && attributes.resource == secret::ROW.plural {
        Filter::from(&Key::new(secret::ROW.resource_key(), attributes.namespace, attributes.name))
    } else {
        Filter { namespace: attributes.namespace.to_owned(), ..Filter::default() }
    };
    for found in reader.scan(&filter, u64::MAX, i64::MIN).only(class_of(caller)) {
        let (_, record) = found.map_err(unreadable)?;
        if record.revision <= group_start {
            break;
        }
        // A change in one namespace says nothing about the access to all of them.
        if *record.user == *caller.user.name && *record.name.namespace == *attributes.namespace {
            start = start.min(record.revision - 1);
        }
    }
    Ok(start)
}

/// 403 for a request that needs a version from before [`start`].
pub(super) fn too_early(user: &UserInfo) -> ApiError {
    let message = format!(
        "User {:?} cannot read objects as they were before that user had access to them; ask an administrator",
        user.name
    );
    ApiError::new(Reason::Forbidden, message)
}

impl Api {
    /// Whether a list at `revision`, or a watch from there, would show objects from before the caller's bindings. In a quiet
    /// cluster, the change log reaches much further back than that of Kubernetes.
    pub(in crate::pipeline) async fn precedes_grant(&self, call: &Call, revision: u64) -> Result<bool, ApiError> {
        let state = self.current();
        // This spares nearly every watch and every page of a list the search through the bindings.
        let has_changed = |resource: String| state.resource_revision(&resource) > revision;
        let granting = [&role::ROW, &role_binding::ROW, &cluster_role::ROW, &cluster_role_binding::ROW];
        if !has_changed(call.row().resource_key())
            || !granting.iter().any(|row| has_changed(row.resource_key()))
            || !is_limited(&call.caller, &call.access, &state)
        {
            return Ok(false);
        }
        let reader = self.store.history();
        let call = call.clone();
        let grants = run_blocking(UNREADABLE, move || grants(&call.caller.user, &call.attributes(), &reader)).await??;
        Ok(grants.iter().all(|grant| revision < grant.since))
    }

    /// When the caller's access to `resource` began, for data that is kept outside history. `None` if all of it is visible.
    pub(in crate::pipeline) async fn access_start(
        &self,
        path: &PathCall,
        verb: Verb,
        resource: &ResourcePath,
    ) -> Result<Option<Horizon>, ApiError> {
        if !is_limited(&path.caller, &path.access, &self.current()) {
            return Ok(None);
        }
        let reader = self.store.history();
        let caller = path.caller.clone();
        let access = path.access.clone();
        let resource = resource.clone();
        let find = move || {
            let revision = start(&caller, &access, &attributes(verb, &resource), &reader)?;
            Ok(Some(Horizon { revision, at_ms: date_ms(revision, &reader)? }))
        };
        run_blocking(UNREADABLE, find).await?
    }
}

/// The date of `revision`, or of a later one if that is no longer known.
fn date_ms(revision: u64, reader: &Reader) -> Result<i64, ApiError> {
    let state = reader.state();
    let all = Filter::default();
    // A start can be the revision just before a recorded change.
    let mut scan = reader.scan(&all, revision.saturating_add(2), i64::MIN);
    let mut known = Vec::from(Class::ALL.map(|class| scan.horizon(class)));
    for found in scan.by_ref().take(2) {
        let (_, record) = found.map_err(unreadable)?;
        known.push(Horizon { revision: record.revision, at_ms: record.at_ms });
    }
    if let Some(entry) = state.entry(revision.max(state.log_first())) {
        known.push(Horizon { revision: entry.revision, at_ms: Timeline::of(state).date(entry.at_ms) });
    }
    let dates = known.iter().filter(|moment| moment.revision >= revision).map(|moment| moment.at_ms);
    Ok(dates.min().unwrap_or_else(|| clock::now().as_millisecond()))
}

/// Whether the caller is neither a component nor an administrator of the whole cluster.
fn is_limited(caller: &Caller, access: &Access, state: &State) -> bool {
    if caller.part.is_some() || caller.node().is_some() {
        return false;
    }
    let everything = Attributes { verb: "*", group: "*", resource: "*", ..Attributes::default() };
    !access.with_context(state, |context| authorize::decide(None, &caller.user, &everything, context).allowed)
}

fn grants(user: &UserInfo, attributes: &Attributes<'_>, reader: &Reader) -> Result<Vec<Grant>, ApiError> {
    let allows = |bytes: &[u8]| {
        let rules = typed::decode::<Role>(bytes).ok().and_then(|role| role.rules).unwrap_or_default();
        rules.iter().any(|rule| rule::allows(rule, attributes))
    };
    let mut grants = Vec::new();
    for (row, namespace) in [(&cluster_role_binding::ROW, ""), (&role_binding::ROW, attributes.namespace)] {
        let resource = row.resource_key();
        for (name, object) in reader.state().list(&resource, Some(namespace), None) {
            let Ok(binding) = typed::decode::<Binding>(&object.bytes) else { continue };
            let binding_key = Key::new(resource.as_str(), namespace, &*name.name);
            let role_key = match binding.role_ref.kind.as_str() {
                "Role" => Key::new(role::ROW.resource_key(), namespace, binding.role_ref.name.as_str()),
                _ => Key::new(cluster_role::ROW.resource_key(), "", binding.role_ref.name.as_str()),
            };
            for holder in binding.holders(namespace) {
                let (is_of_user, is_personal) = match &holder {
                    Holder::User(name) => (*name == user.name, true),
                    Holder::Group(name) => (user.groups.contains(name), name.starts_with(KUBECONFIG_GROUP_PREFIX)),
                };
                if !is_of_user {
                    continue;
                }
                let names_holder = |bytes: &[u8]| {
                    typed::decode::<Binding>(bytes).is_ok_and(|version| version.holders(namespace).contains(&holder))
                };
                if let Some(allowed) = true_since(&role_key, reader, allows)?
                    && let Some(bound) = true_since(&binding_key, reader, names_holder)?
                {
                    grants.push(Grant { since: allowed.max(bound), is_personal });
                }
            }
        }
    }
    Ok(grants)
}

/// The revision since which every version of an object is known to pass `test`; `None` if the current one does not.
fn true_since(key: &Key, reader: &Reader, test: impl Fn(&[u8]) -> bool) -> Result<Option<u64>, ApiError> {
    let Some(current) = reader.state().get(key).filter(|current| test(&current.bytes)) else { return Ok(None) };
    let mut since = current.revision;
    let filter = Filter::from(key);
    for found in reader.scan(&filter, u64::MAX, i64::MIN) {
        let (_, record) = found.map_err(unreadable)?;
        match &record.before {
            Some((revision, before)) if record.revision == since && test(before) => since = *revision,
            _ => break,
        }
    }
    Ok(Some(since))
}
