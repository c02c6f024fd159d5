//! Finds the claims, volumes and snapshots whose data an undo deletes: by its own writes, or by what controllers do next.
//! On a federation's hub, a placed StatefulSet stands for its claims in the members.

use super::decode;
use super::references::owner_key;
use super::restore::is_terminating;
use super::set::{CRDS, NAMESPACES, Step};
use super::snapshots::{CONTENTS as SNAPSHOT_CONTENTS, SNAPSHOTS};
use kubus_proto::json::{items, text};
use kubus_proto::{ApiError, PLACEMENT};
use kubus_storage::state::{Key, State};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const CLAIMS: &str = "/persistentvolumeclaims";
const VOLUMES: &str = "/persistentvolumes";
pub const STATEFUL_SETS: &str = "apps/statefulsets";
const FEDERATION_GROUP: &str = "federation.kubus.io";
const RETENTION: &str = "persistentVolumeClaimRetentionPolicy";
const WHEN_DELETED: &str = "/spec/persistentVolumeClaimRetentionPolicy/whenDeleted";
const WHEN_SCALED: &str = "/spec/persistentVolumeClaimRetentionPolicy/whenScaled";
/// The resources whose deletion can delete stored data.
const DATA: [&str; 4] = [CLAIMS, VOLUMES, SNAPSHOTS, SNAPSHOT_CONTENTS];
/// The longest chain of owners that is followed.
const OWNER_DEPTH_LIMIT: usize = 64;

/// One object before and after the undo; null where it does not exist.
pub struct Change {
    pub before: Value,
    pub after: Value,
}

impl Change {
    fn is_deletion(&self) -> bool {
        let is_replaced = self.before["metadata"]["uid"] != self.after["metadata"]["uid"];
        !self.before.is_null() && !is_terminating(&self.before) && (is_replaced || is_terminating(&self.after))
    }

    /// Whether it sets the policy at `pointer` of an existing object to one that deletes.
    fn arms(&self, pointer: &str) -> bool {
        !self.before.is_null() && !deletes(&self.before, pointer) && deletes(&self.after, pointer)
    }
}

/// Why data goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The undo deletes this object: the data's own, or one that takes it along.
    Deleted(Key),
    /// The undo leaves it without an existing owner or claim.
    Abandoned,
    /// The undo scales down this StatefulSet.
    ScaledDown(Key),
    /// The undo sets a policy of this object that deletes the data, now or later.
    Policy(Key),
}

/// Whether the objects of `resource` hold data.
pub fn holds_data(resource: &str) -> bool {
    DATA.contains(&resource)
}

/// The objects whose data goes if `changes` are made to `state`.
pub fn find(changes: &BTreeMap<Key, Change>, state: &State) -> Result<BTreeMap<Key, Cause>, ApiError> {
    let mut outcome = Outcome { changes, state, collected: BTreeMap::new() };
    let mut losses = BTreeMap::new();
    for key in candidates(changes, state) {
        if let Some(cause) = outcome.loss(&key)? {
            losses.insert(key, cause);
        }
    }
    Ok(losses)
}

/// Drops the deletions from `steps` that would take data along, and returns the objects that therefore stay.
pub fn spare(steps: &mut Vec<(Key, Step)>, state: &State) -> Result<BTreeSet<Key>, ApiError> {
    let mut deletions = BTreeMap::new();
    for (key, _) in steps.iter().filter(|(_, step)| matches!(step, Step::Delete)) {
        let before = state.get(key).map_or(Ok(Value::Null), |object| decode(&object.bytes))?;
        deletions.insert(key.clone(), Change { before, after: Value::Null });
    }
    let mut kept = BTreeSet::new();
    // A loss names one cause. Once a claim stays, the next round finds its namespace.
    loop {
        let count = kept.len();
        for cause in find(&deletions, state)?.into_values() {
            if let Cause::Deleted(key) = cause {
                deletions.remove(&key);
                kept.insert(key);
            }
        }
        if kept.len() == count {
            steps.retain(|(key, _)| !kept.contains(key));
            return Ok(kept);
        }
    }
}

/// The objects with data that the changes can reach. Most undos reach none.
fn candidates(changes: &BTreeMap<Key, Change>, state: &State) -> BTreeSet<Key> {
    let owners = |object: &Value| object["metadata"]["ownerReferences"].clone();
    let reaches_others = |(key, change): &(&Key, &Change)| {
        change.is_deletion() || key.resource == STATEFUL_SETS || owners(&change.before) != owners(&change.after)
    };
    let namespaces: BTreeSet<&str> = changes.iter().filter(reaches_others).map(|(key, _)| &*key.namespace).collect();
    let mut keys: BTreeSet<Key> = changes.keys().filter(|key| holds_data(&key.resource)).cloned().collect();
    for namespace in namespaces {
        for resource in DATA.into_iter().chain([STATEFUL_SETS]) {
            let names = state.scan(resource, Some(namespace).filter(|name| !name.is_empty()), None);
            keys.extend(names.map(|(name, _)| Key::new(resource, &*name.namespace, &*name.name)));
        }
    }
    keys
}

/// The objects as the undo leaves them.
struct Outcome<'a> {
    changes: &'a BTreeMap<Key, Change>,
    state: &'a State,
    /// The results of [`Self::collection`].
    collected: BTreeMap<Key, Option<Cause>>,
}

impl Outcome<'_> {
    fn object(&self, key: &Key) -> Result<Value, ApiError> {
        match self.changes.get(key) {
            Some(change) => Ok(change.after.clone()),
            None => self.state.get(key).map_or(Ok(Value::Null), |object| decode(&object.bytes)),
        }
    }

    fn deletion(&self, key: Key) -> Option<Cause> {
        self.changes.get(&key).is_some_and(Change::is_deletion).then_some(Cause::Deleted(key))
    }

    fn loss(&mut self, key: &Key) -> Result<Option<Cause>, ApiError> {
        if key.resource == STATEFUL_SETS {
            return self.loss_in_members(key);
        }
        if let Some(cause) = self.deletion(key.clone()).or(self.collection(key, 0)?) {
            return Ok(Some(cause));
        }
        let Some(change) = self.changes.get(key).filter(|_| key.resource != CLAIMS) else {
            return Ok(self.loss_by_stateful_set(key));
        };
        let policy =
            if key.resource == VOLUMES { "/spec/persistentVolumeReclaimPolicy" } else { "/spec/deletionPolicy" };
        if change.arms(policy) {
            return Ok(Some(Cause::Policy(key.clone())));
        }
        // A volume that comes back to a claim that is gone is reclaimed at once.
        let reference = &change.after["spec"]["claimRef"];
        let is_new = reference["uid"].is_string() && reference["uid"] != change.before["spec"]["claimRef"]["uid"];
        let claim = self.object(&Key::new(CLAIMS, text(&reference["namespace"]), text(&reference["name"])))?;
        let is_released = is_new && claim["metadata"]["uid"] != reference["uid"];
        Ok((is_released && deletes(&change.after, policy)).then_some(Cause::Abandoned))
    }

    /// Why a controller deletes the object: with its namespace, its CRD, or its last owner.
    fn collection(&mut self, key: &Key, depth: usize) -> Result<Option<Cause>, ApiError> {
        if let Some(known) = self.collected.get(key) {
            return Ok(known.clone());
        }
        // Objects that own each other keep each other.
        self.collected.insert(key.clone(), None);
        let (group, plural) = key.resource.split_once('/').unwrap_or_default();
        let mut cause = self
            .deletion(Key::new(NAMESPACES, "", key.namespace.as_str()))
            .or_else(|| self.deletion(Key::new(CRDS, "", format!("{plural}.{group}"))));
        if cause.is_none() && depth < OWNER_DEPTH_LIMIT {
            cause = self.loss_of_owners(key, depth)?;
        }
        self.collected.insert(key.clone(), cause.clone());
        Ok(cause)
    }

    fn loss_of_owners(&mut self, key: &Key, depth: usize) -> Result<Option<Cause>, ApiError> {
        let object = self.object(key)?;
        let owners = &object["metadata"]["ownerReferences"];
        let mut cause = None;
        for owner in items(owners) {
            let Some(owner_key) = owner_key(owner, &key.namespace, self.state) else { return Ok(None) };
            let existed = self.state.get(&owner_key).is_some_and(|found| owner["uid"] == found.uid.as_str());
            let now = self.object(&owner_key)?;
            if let Some(deletion) = self.deletion(owner_key.clone()).filter(|_| existed) {
                cause = Some(deletion);
            } else if now["metadata"]["uid"] == owner["uid"] && !is_terminating(&now) {
                let Some(inherited) = self.collection(&owner_key, depth + 1)? else { return Ok(None) };
                cause = Some(inherited);
            }
        }
        let has_other_owners =
            self.changes.get(key).is_some_and(|change| change.before["metadata"]["ownerReferences"] != *owners);
        Ok(cause.or((has_other_owners && items(owners).next().is_some()).then_some(Cause::Abandoned)))
    }

    /// A StatefulSet's policy applies to the claims with its names, whether it owns them yet or not.
    fn loss_by_stateful_set(&self, claim: &Key) -> Option<Cause> {
        let applies =
            |key: &Key| claim.resource == CLAIMS && key.resource == STATEFUL_SETS && key.namespace == claim.namespace;
        self.changes.iter().filter(|(key, _)| applies(key)).find_map(|(key, change)| {
            let ordinal = items(&change.before["spec"]["volumeClaimTemplates"]).find_map(|template| {
                let prefix = format!("{}-{}-", text(&template["metadata"]["name"]), key.name);
                claim.name.strip_prefix(&prefix)?.parse::<i64>().ok()
            })?;
            let is_removed = ordinals(&change.before).contains(&ordinal) && !ordinals(&change.after).contains(&ordinal);
            loss_by_retention(key, change, is_removed)
        })
    }

    /// The hub passes a placed StatefulSet's changes on to its copies, whose claims it does not see.
    fn loss_in_members(&mut self, key: &Key) -> Result<Option<Cause>, ApiError> {
        let set = self.state.get(key).map_or(Ok(Value::Null), |object| decode(&object.bytes))?;
        if !is_placed(&set) || is_terminating(&set) || items(&set["spec"]["volumeClaimTemplates"]).next().is_none() {
            return Ok(None);
        }
        let policy_name = text(&set["metadata"]["annotations"][PLACEMENT]);
        let policy_key = Key::new(format!("{FEDERATION_GROUP}/placementpolicies"), key.namespace.as_str(), policy_name);
        let policy_now = self.state.get(&policy_key).map_or(Ok(Value::Null), |policy| decode(&policy.bytes))?;
        let policies = [policy_now, self.object(&policy_key)?];
        // Only the hub's controller applies overrides, so one that mentions the retention counts as deleting.
        let is_overridden = policies.iter().any(|policy| policy["spec"]["overrides"].to_string().contains(RETENTION));
        // The copies of a divided set retain their claims.
        let is_divided = |policy: &Value| policy["spec"]["replicas"].as_str().is_some_and(|mode| mode != "Duplicate");
        let deletion = self.deletion(key.clone()).or(self.collection(key, 0)?);
        if deletion.is_some() {
            return Ok(deletion.filter(|_| is_overridden || deletes_claims(&set)));
        }
        Ok(self.changes.get(key).and_then(|change| {
            let before = ordinals(&change.before);
            let after = ordinals(&change.after);
            let is_shrunk = !before.is_empty() && (after.start > before.start || after.end < before.end);
            let removes_claims = is_shrunk && !policies.iter().all(is_divided);
            let by_override = (removes_claims && is_overridden).then(|| Cause::ScaledDown(key.clone()));
            by_override.or_else(|| loss_by_retention(key, change, removes_claims))
        }))
    }
}

/// What a change of a StatefulSet does to a claim. `is_removed` means that the set no longer has the claim's ordinal.
fn loss_by_retention(set: &Key, change: &Change, is_removed: bool) -> Option<Cause> {
    if change.is_deletion() && deletes_claims(&change.before) {
        Some(Cause::Deleted(set.clone()))
    } else if is_removed && deletes(&change.after, WHEN_SCALED) {
        Some(Cause::ScaledDown(set.clone()))
    } else {
        (change.arms(WHEN_DELETED) || change.arms(WHEN_SCALED)).then(|| Cause::Policy(set.clone()))
    }
}

/// Whether a federation runs the workload in its members.
pub fn is_placed(workload: &Value) -> bool {
    workload["metadata"]["annotations"][PLACEMENT].is_string()
}

/// Whether a StatefulSet's claims are deleted with it.
pub fn deletes_claims(set: &Value) -> bool {
    deletes(set, WHEN_DELETED)
}

fn deletes(object: &Value, policy: &str) -> bool {
    matches!(object.pointer(policy).and_then(Value::as_str), Some("Delete" | "Recycle"))
}

fn ordinals(set: &Value) -> Range<i64> {
    let start = set["spec"]["ordinals"]["start"].as_i64().unwrap_or(0);
    start..start + set["spec"]["replicas"].as_i64().unwrap_or(1)
}
