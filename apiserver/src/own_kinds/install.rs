//! Brings the stored CRDs in line with this release. They bypass admission, so no webhook can hold them up.

use super::definitions::{self, FILES, File};
use super::{Purpose, operations};
use crate::error::internal;
use crate::objects::{decode_stored, encode_for_store};
use crate::pipeline::Api;
use crate::pipeline::blocking::run_blocking;
use jiff::Timestamp;
use kubus_api::settings::HOSTS_UPGRADED;
use kubus_api::snapshot_api;
use kubus_proto::kinds::custom_resource_definition::ROW;
use kubus_proto::time::timestamp;
use kubus_proto::version::release;
use kubus_proto::{ApiError, clock, rng};
use kubus_storage::state::{Action, Op, Outcome, RequestId, Require, State, Transaction};
use kubus_validation::custom::definition::update_status;
use kubus_validation::{ResourceStrategy, strategy};
use serde_json::{Value, json};

/// The annotation of a CRD with the release that wrote its schema.
const RELEASE: &str = "kubus.io/release";

/// Whether the CRDs have been written. They are in one commit, so any of them tells.
pub(crate) fn are_installed(state: &State) -> bool {
    state.get(&definitions::key("clustersettings")).is_some()
}

/// Writes all CRDs of Kubus' own kinds that differ, in one commit.
pub async fn install_own_kinds(api: &Api) -> Result<(), ApiError> {
    let now = clock::now();
    // Before the CRDs get the new epoch, which lets controllers read the operations.
    for op in operations::fail_restored(&api.current(), api.epoch, now)? {
        commit(api, vec![op]).await?;
    }
    let state = api.current();
    let epoch = api.epoch;
    // Parsing all files must not delay a new leader's heartbeats.
    let ops = run_blocking("the CRDs cannot be read", move || plan_all(&state, epoch, now)).await??;
    if ops.is_empty() { Ok(()) } else { commit(api, ops).await }
}

fn plan_all(state: &State, epoch: u64, now: Timestamp) -> Result<Vec<Op>, ApiError> {
    let mut ops = Vec::new();
    for file in FILES {
        let key = definitions::key(file.plural);
        let stored = state.get(&key).cloned();
        let old = stored.as_deref().map(decode_stored).transpose()?.unwrap_or_default();
        if let Some(new) = plan(file, &old, epoch, now)? {
            let require = stored.map_or_else(Require::absent, |stored| Require::revision(stored.revision));
            ops.push(Op { key, require, action: Action::Put(encode_for_store(&ROW, &new)?) });
        }
    }
    Ok(ops)
}

/// The CRD to store in place of `old`, which is null if there is none.
fn plan(file: &File, old: &Value, epoch: u64, now: Timestamp) -> Result<Option<Value>, ApiError> {
    let writer = old["metadata"]["annotations"][RELEASE].as_str().and_then(release);
    // An older schema would prune the fields of the hosts that are upgraded already.
    let mut new = if writer > release(kubus_proto::VERSION) { old.clone() } else { shipped(file)? };
    let annotations = &mut new["metadata"]["annotations"];
    match file.purpose {
        Purpose::Settings => annotations[HOSTS_UPGRADED] = json!("true"),
        Purpose::Operation => annotations[operations::EPOCH] = json!(epoch.to_string()),
        Purpose::Record => {}
    }
    if definitions::key(file.plural).name == snapshot_api::DEFINITION {
        annotations[snapshot_api::ANNOTATION] = json!("true");
    }
    // Release 0.4.0 let users edit and delete the CRD.
    let compared = ["/spec", "/metadata/annotations", "/metadata/deletionTimestamp"];
    if compared.iter().all(|field| new.pointer(field) == old.pointer(field)) {
        return Ok(None);
    }
    for (field, initial) in [("uid", rng::uuid().to_string()), ("creationTimestamp", timestamp(now))] {
        new["metadata"][field] = json!(old["metadata"][field].as_str().unwrap_or(&initial));
    }
    new["metadata"]["generation"] = json!(old["metadata"]["generation"].as_u64().unwrap_or_default() + 1);
    update_status(&mut new, Default::default(), now);
    Ok(Some(new))
}

/// This release's CRD, as a create would store it.
fn shipped(file: &File) -> Result<Value, ApiError> {
    let mut definition = file.definition()?;
    let strategy = ResourceStrategy::BuiltIn(strategy::of(&ROW));
    strategy.default(&mut definition);
    strategy.prepare_create(&mut definition);
    definition["metadata"]["annotations"][RELEASE] = json!(kubus_proto::VERSION);
    Ok(definition)
}

pub(crate) async fn commit(api: &Api, ops: Vec<Op>) -> Result<(), ApiError> {
    let id = RequestId { request: rng::uuid(), part: 0 };
    match api.propose(vec![Transaction { id, ops }]).await?.first() {
        Some(Outcome::Done { .. } | Outcome::Repeated { .. }) => Ok(()),
        _ => Err(internal("the commit failed", &"an object changed meanwhile")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(file: &File, old: &Value) -> Option<Value> {
        plan(file, old, 0, Timestamp::UNIX_EPOCH).expect(file.plural)
    }

    #[test]
    fn every_file_is_a_valid_crd_that_is_written_once() {
        let directory = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../proto/api/crds")).expect("listed");
        assert_eq!(directory.count(), FILES.len(), "add the new file to FILES");
        for file in FILES {
            let definition = planned(file, &Value::Null).expect("created");
            assert_eq!(definition["metadata"]["name"], definitions::key(file.plural).name);
            assert_eq!(ResourceStrategy::BuiltIn(strategy::of(&ROW)).validate(&definition), [], "{}", file.plural);
            assert_eq!(planned(file, &definition), None);
        }
    }

    #[test]
    fn changed_crd_is_repaired_unless_a_newer_release_wrote_it() {
        let original = planned(&FILES[0], &Value::Null).expect("created");
        let mut changed = original.clone();
        changed["spec"]["names"]["shortNames"] = json!(["other"]);
        let repaired = planned(&FILES[0], &changed).expect("updated");
        assert_eq!(repaired["spec"], original["spec"]);
        assert_eq!(repaired["metadata"]["uid"], original["metadata"]["uid"]);
        changed["metadata"]["annotations"][RELEASE] = json!("v1.36.0+kubus.99.0.0");
        assert_eq!(planned(&FILES[0], &changed), None);
    }
}
