//! References by uid. A restored object has a new one, so an undo points references to the object that has the name now.

use super::diff::remove;
use super::restore::{JOB_UID_LABELS, is_terminating};
use crate::authenticate::service_accounts::SECRET_TYPE;
use crate::crd::registry;
use crate::objects::namespace_of;
use kubus_proto::json::{items, text};
use kubus_proto::kinds::{self, service_account};
use kubus_storage::state::{Key, State};
use serde_json::Value;
use std::collections::BTreeSet;

const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

/// The key of the object that an owner reference in `namespace` names; `None` if its kind is not served.
pub fn owner_key(owner: &Value, namespace: &str, state: &State) -> Option<Key> {
    let [api_version, kind, name] = ["apiVersion", "kind", "name"].map(|key| text(&owner[key]));
    let group = api_version.split_once('/').map_or("", |(group, _)| group);
    let custom = || {
        let mut rows = registry::all(state).into_iter().filter_map(|crd| Some(crd.versions.first()?.row));
        rows.find(|row| row.group == group && row.kind == kind)
    };
    let row = kinds::by_kind(api_version, kind).or_else(custom)?;
    Some(Key::new(row.resource_key(), if row.namespaced { namespace } else { "" }, name))
}

/// The uids of the objects without which a controller deletes `object`.
pub fn uids(object: &Value) -> impl Iterator<Item = &str> {
    let account = is_token(object).then(|| &object["metadata"]["annotations"][ACCOUNT_UID]);
    items(&object["metadata"]["ownerReferences"]).map(|owner| &owner["uid"]).chain(account).filter_map(Value::as_str)
}

/// The indexes of `objects` in their order, except that each follows those that it refers to.
pub fn owners_first(objects: &[Value]) -> Vec<usize> {
    fn visit(index: usize, objects: &[Value], seen: &mut BTreeSet<usize>, order: &mut Vec<usize>) {
        if seen.insert(index) {
            let position = |uid: &str| objects.iter().position(|object| object["metadata"]["uid"] == uid);
            uids(&objects[index]).filter_map(position).for_each(|owner| visit(owner, objects, seen, order));
            order.push(index);
        }
    }
    let mut seen = BTreeSet::new();
    let mut order = Vec::new();
    (0..objects.len()).for_each(|index| visit(index, objects, &mut seen, &mut order));
    order
}

/// Updates the uids in an earlier version that is to replace `current`, which may be null. Returns a warning.
pub fn mend(wanted: &mut Value, current: &Value, state: &State) -> Option<String> {
    let namespace = namespace_of(wanted).to_owned();
    if let Some(Value::Array(owners)) = wanted.pointer_mut("/metadata/ownerReferences") {
        let is_kept = |owner: &Value| items(&current["metadata"]["ownerReferences"]).any(|kept| kept == owner);
        for owner in owners.iter_mut().filter(|owner| !is_kept(owner)) {
            if let Some(uid) = owner_key(owner, &namespace, state).and_then(|key| live_uid(&key, state)) {
                owner["uid"] = uid.into();
            }
        }
        let mut seen = BTreeSet::new();
        owners.retain(|owner| seen.insert(text(&owner["uid"]).to_owned()));
    }
    let is_recreated = !current.is_null() && wanted["metadata"]["uid"] != current["metadata"]["uid"];
    if is_recreated && wanted["apiVersion"] == "batch/v1" && wanted["kind"] == "Job" {
        keep_job_identity(wanted, current);
    }
    mend_token(wanted, current, &namespace, state)
}

fn live_uid(key: &Key, state: &State) -> Option<String> {
    let object = state.get(key)?;
    (!is_terminating(&object.decode().ok()?)).then(|| object.uid.clone())
}

fn is_token(object: &Value) -> bool {
    object["kind"] == "Secret" && object["type"] == SECRET_TYPE
}

/// A Job's selector holds its uid. With the present one, a Job that was created again unchanged need not run again.
fn keep_job_identity(wanted: &mut Value, current: &Value) {
    if wanted["spec"]["manualSelector"] == true {
        return;
    }
    for place in ["/metadata/labels", "/spec/template/metadata/labels", "/spec/selector/matchLabels"] {
        let Some(Value::Object(labels)) = wanted.pointer_mut(place) else { continue };
        for label in JOB_UID_LABELS {
            match current.pointer(place).and_then(|present| present.get(label)) {
                Some(uid) => labels.insert(label.to_owned(), uid.clone()),
                None => labels.remove(label),
            };
        }
    }
}

/// A token names its account's uid, so a Secret for a restored account needs a new one, which the write adds.
fn mend_token(wanted: &mut Value, current: &Value, namespace: &str, state: &State) -> Option<String> {
    if !is_token(wanted) {
        return None;
    }
    let name = text(&wanted["metadata"]["annotations"][ACCOUNT_NAME]).to_owned();
    let Some(account) = state.get(&Key::new(service_account::ROW.resource_key(), namespace, name.as_str())) else {
        return Some(format!(
            "the Secret is deleted again, since ServiceAccount {name:?} does not exist; restore that first"
        ));
    };
    let belongs = |secret: &Value| secret["metadata"]["annotations"][ACCOUNT_UID] == account.uid.as_str();
    if belongs(wanted) {
        return None;
    }
    wanted["metadata"]["annotations"][ACCOUNT_UID] = account.uid.as_str().into();
    if belongs(current) && current["data"]["token"].is_string() {
        wanted["data"]["token"] = current["data"]["token"].clone();
        return None;
    }
    remove(wanted, &["data", "token"]);
    Some(format!("the Secret has a new token, since ServiceAccount {name:?} was created again; give it to its users"))
}
