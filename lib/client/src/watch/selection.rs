//! Applies a watch's selectors to a change: an object may enter the selection, change within it or leave it.

use super::EventType;
use super::plan::{Departures, Plan};
use kubus_proto::codec::{self, CodecError};
use kubus_proto::event::{Change, ChangeType, Selectable};
use kubus_proto::msgpack::Reader;
use std::sync::OnceLock;

/// Whether the watcher must fetch `change` from an API server. The bus carries a custom resource in its storage version, and
/// only an API server can convert it, or its previous state for a field selector.
pub(super) fn needs_conversion(plan: &Plan, change: &Change) -> bool {
    let api_version = || Reader::new(&change.object).at(&["apiVersion"])?.text();
    kubus_proto::kinds::custom::of(plan.row).is_some()
        && (plan.fields.paths().any(|path| !path.starts_with("metadata."))
            || api_version().is_some_and(|version| version != plan.row.api_version().as_bytes()))
}

/// Whether the `event` for `change` needs the previous object, which only an API server has.
pub(super) fn needs_previous(plan: &Plan, change: &Change, event: Option<EventType>) -> bool {
    plan.departures == Departures::PreviousState
        && event == Some(EventType::Deleted)
        && change.change == ChangeType::Modified
}

/// The event type of `change` under `plan`; `None` if it is not selected before or after. All watches of a change
/// share `decoded`, so that its object is decoded once.
pub(super) fn select(
    plan: &Plan,
    change: &Change,
    decoded: &OnceLock<Selectable>,
) -> Result<Option<EventType>, CodecError> {
    if !plan.namespace.is_empty() && plan.namespace != change.namespace
        || !plan.name.is_empty() && plan.name != change.name
        || plan.fields.required("metadata.namespace").is_some_and(|namespace| namespace != change.namespace)
    {
        return Ok(None);
    }
    let inside = plan.looks_inside();
    let matches = |state: &Selectable| plan.labels.matches(&state.labels) && plan.fields.matches(&state.fields);
    let before = match &change.before {
        None => false,
        Some(state) if inside => matches(state),
        Some(state) => match (&plan.scope, plan.row.scope_field()) {
            (Some(scope), Some(field)) if field != "metadata.name" => state.fields.get(field) == Some(scope),
            _ => true,
        },
    };
    let after = change.change != ChangeType::Deleted
        && if inside {
            matches(selectable(plan, change, decoded)?)
        } else {
            plan.scope.as_ref().is_none_or(|scope| *scope == change.scope)
        };
    Ok(match (change.change, before, after) {
        (_, false, true) => Some(EventType::Added),
        (_, true, true) => Some(EventType::Modified),
        (_, true, false) => Some(EventType::Deleted),
        (_, false, false) => None,
    })
}

/// The versions of a custom resource differ in their fields, but a watch that selects by those [`needs_conversion`].
fn selectable<'a>(
    plan: &Plan,
    change: &Change,
    decoded: &'a OnceLock<Selectable>,
) -> Result<&'a Selectable, CodecError> {
    if let Some(known) = decoded.get() {
        return Ok(known);
    }
    let object = codec::decode(&change.object)?;
    Ok(decoded.get_or_init(|| plan.row.selectable(&object)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(phase: &str, node: &str, app: &str) -> Value {
        json!({"metadata": {"name": "p", "namespace": "a", "labels": {"app": app}},
            "spec": {"nodeName": node}, "status": {"phase": phase}})
    }

    fn change(before: Option<&Value>, after: Option<&Value>) -> Change {
        let row = kubus_proto::kinds::by_name("pods").expect("row");
        let object = after.or(before).expect("one of them");
        Change {
            revision: 2,
            previous: 1,
            previous_in_scope: 1,
            change: match (before, after) {
                (None, _) => ChangeType::Added,
                (_, Some(_)) => ChangeType::Modified,
                _ => ChangeType::Deleted,
            },
            namespace: "a".into(),
            name: "p".into(),
            scope: (row.scope)(object),
            before: before.map(|before| row.selectable(before)),
            object: codec::encode(object).expect("encode").into(),
        }
    }

    #[test]
    fn objects_enter_change_and_leave_a_selection() {
        use EventType::{Added, Deleted, Modified};
        let (pending, running) = (pod("Pending", "", "x"), pod("Running", "n1", "x"));
        let other = pod("Running", "n1", "y");
        let web = "/api/v1/pods";
        for (path, query, before, after, expected) in [
            (web, "", None, Some(&running), Some(Added)),
            (web, "", Some(&pending), Some(&running), Some(Modified)),
            (web, "", Some(&running), None, Some(Deleted)),
            (web, "labelSelector=app%3Dx", Some(&other), Some(&running), Some(Added)),
            (web, "labelSelector=app%3Dx", Some(&running), Some(&other), Some(Deleted)),
            (web, "labelSelector=app%3Dx", Some(&running), Some(&running), Some(Modified)),
            (web, "labelSelector=app%3Dx", Some(&other), Some(&other), None),
            (web, "labelSelector=app%3Dx", None, Some(&other), None),
            (web, "labelSelector=app%3Dx", Some(&other), None, None),
            (web, "labelSelector=app%3Dx", Some(&running), None, Some(Deleted)),
            (web, "fieldSelector=status.phase%3DRunning", Some(&pending), Some(&running), Some(Added)),
            (web, "fieldSelector=spec.nodeName%3Dn1", Some(&pending), Some(&running), Some(Added)),
            (web, "fieldSelector=spec.nodeName%3Dn1", Some(&running), Some(&other), Some(Modified)),
            (web, "fieldSelector=spec.nodeName%3Dn1", Some(&running), None, Some(Deleted)),
            (web, "fieldSelector=spec.nodeName%3Dn2", Some(&running), None, None),
            (web, "fieldSelector=spec.nodeName%3D", Some(&pending), Some(&running), Some(Deleted)),
            (web, "fieldSelector=spec.nodeName%3Dn1,status.phase%3DPending", Some(&pending), Some(&running), None),
            ("/api/v1/namespaces/a/pods", "", None, Some(&running), Some(Added)),
            ("/api/v1/namespaces/b/pods", "", None, Some(&running), None),
            ("/api/v1/namespaces/a/pods/p", "", None, Some(&running), Some(Added)),
            ("/api/v1/namespaces/a/pods/q", "", None, Some(&running), None),
            (web, "fieldSelector=metadata.name%3Dp", Some(&running), None, Some(Deleted)),
            (web, "fieldSelector=metadata.namespace%3Db", Some(&running), None, None),
            (web, "fieldSelector=metadata.name!%3Dp", Some(&pending), Some(&running), None),
        ] {
            let path = kubus_proto::path::ResourcePath::parse(path).expect(path);
            let plan = Plan::parse(path, query).expect(query);
            let decoded = OnceLock::new();
            for watch in ["first", "second"] {
                let got = select(&plan, &change(before, after), &decoded).expect("select");
                assert_eq!(got, expected, "{watch} watch with {query}: {before:?} -> {after:?}");
            }
        }
    }
}
