//! Executes StorageVersionMigrations. It is not in the table, because one takes a request for each object.
//! <https://kubernetes.io/docs/tasks/manage-kubernetes-objects/storage-version-migration/>

use crate::api::USER_AGENT;
use anyhow::{bail, ensure};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::storagemigration::v1::StorageVersionMigration;
use kubus_api::condition::{self, Condition};
use kubus_api::snapshot_api;
use kubus_client::api::collection_path;
use kubus_client::cache::{Store, Watches};
use kubus_client::controller::{Controller, Job, Plan, next_term, run_elected};
use kubus_client::{Api, Bus, BusError, DynamicObject, HasMetadata, Patch};
use kubus_proto::json::items;
use kubus_proto::kinds::versions::SERVED_VERSIONS;
use kubus_proto::kinds::{self, Verb, custom_resource_definition};
use kubus_proto::path::ResourcePath;
use kubus_proto::request::FencingToken;
use kubus_proto::{Reason, clock};
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::sync::watch;

/// How long a migration waits for its CRD, which may be applied together with it.
const DISCOVERY_WAIT: SignedDuration = SignedDuration::from_mins(1);
/// The number of objects between two reports of progress.
const REPORT_COUNT: usize = 500;
const RUNNING: &str = "The migration is running";

/// Migrates while this replica leads.
pub async fn run(bus: Bus, token: FencingToken, mut leads: watch::Receiver<bool>) {
    while next_term(&mut leads, run_elected(&bus, &token, Migrator)).await.is_continue() {}
}

struct Migrator;

impl Controller for Migrator {
    type Caches = Store<StorageVersionMigration>;
    const LEASE: &'static str = crate::replica::LEASE;
    const JOB_LIMIT: usize = 4;

    fn watch(&self, bus: &Bus, watches: &mut Watches) -> Self::Caches {
        watches.add(Api::all(bus).watch())
    }

    fn plan(&self, migrations: &Self::Caches, _: Timestamp) -> Plan {
        let migrations = migrations.borrow();
        let open = migrations.iter().filter(|migration| !is_finished(migration));
        Plan { jobs: open.map(|migration| migration.name().to_owned()).collect(), ..Plan::default() }
    }

    async fn execute(self: Arc<Self>, job: Job, name: String) -> anyhow::Result<()> {
        let api = Api::<StorageVersionMigration>::all(&job.bus).user_agent(USER_AGENT);
        let Some(object) = api.get_opt(&name).await?.filter(|object| !is_finished(object)) else { return Ok(()) };
        let mut migration = Migration { bus: job.bus.clone(), api, object };
        let (kind, reason, message) = match migration.migrate().await? {
            End::Succeeded => ("Succeeded", "StorageVersionMigrationSucceeded", "Migration completed".to_owned()),
            End::Failed(message) => ("Failed", "StorageVersionMigrationFailed", message),
        };
        let stopped = Condition::new("Running", false, "MigrationCompleted", "Migration completed", clock::now());
        migration.report([stopped, Condition::new(kind, true, reason, message, clock::now())]).await
    }
}

enum End {
    Succeeded,
    Failed(String),
}

struct Migration {
    bus: Bus,
    api: Api<StorageVersionMigration>,
    object: StorageVersionMigration,
}

impl Migration {
    /// After an error it starts over. That costs no write for an object that is already migrated.
    async fn migrate(&mut self) -> anyhow::Result<End> {
        let resource = self.object.spec.clone().unwrap_or_default().resource;
        let (group, plural) = (resource.group.as_str(), resource.resource.as_str());
        let name = format!("{plural}.{group}");
        let path = ResourcePath::of(&custom_resource_definition::ROW, "", "", "");
        let definitions = Api::<Value>::at(&self.bus, path).user_agent(USER_AGENT);
        let Some(before) = definitions.get_opt(&name).await? else {
            if let Some(end) = of_built_in(group, plural) {
                return Ok(end);
            }
            let age = clock::now().duration_since(crate::object::created(&self.object.metadata));
            ensure!(age >= DISCOVERY_WAIT, "the CRD {name} does not exist yet");
            return Ok(End::Failed("resource does not exist in discovery".to_owned()));
        };
        // Nothing may write the status of Kubus' own CRDs, and their objects have only ever had one version.
        if group == kubus_api::GROUP && before["status"]["storedVersions"] == json!([served_version(&before)]) {
            return Ok(End::Succeeded);
        }
        let Some(version) = served_version(&before) else {
            return Ok(End::Failed(format!("the CRD {name} serves no version")));
        };
        self.report_progress(RUNNING.to_owned()).await?;
        let running = format!("Migration {} is running", self.object.name());
        definitions.patch_status(&name, Patch::Merge(&crd_status(&before, "MigrationRunning", &running))).await?;
        let end = match self.rewrite(&format!("{group}/{version}"), plural).await {
            Ok(()) => End::Succeeded,
            Err(error) if is_final(&error) => End::Failed(format!("migration encountered unhandled error: {error:#}")),
            Err(error) => {
                self.report_progress(format!("{RUNNING}; transient error: {error:#}")).await?;
                return Err(error);
            }
        };
        let after = definitions.get(&name).await?;
        if ["uid", "generation"].iter().any(|key| before["metadata"][key] != after["metadata"][key]) {
            bail!("the CRD {name} changed during its migration");
        }
        definitions.patch_status(&name, Patch::Merge(&final_crd_status(&after, &end))).await?;
        Ok(end)
    }

    /// The API server stores an object in the storage version even if a patch changes nothing.
    async fn rewrite(&mut self, api_version: &str, plural: &str) -> anyhow::Result<()> {
        let bus = self.bus.clone();
        let objects = |namespace: Option<&str>| {
            Api::<IgnoredAny>::at(&bus, collection_path(api_version, namespace, plural)).user_agent(USER_AGENT)
        };
        let mut all = Vec::new();
        let note =
            |object: DynamicObject| all.push((object.metadata.namespace, object.metadata.name.unwrap_or_default()));
        objects(None).cast().for_each(note).await?;
        for (done, (namespace, name)) in all.iter().enumerate() {
            if done > 0 && done % REPORT_COUNT == 0 {
                let (left, total) = (all.len() - done, all.len());
                self.report_progress(format!("{RUNNING}, {left}/{total} objects not yet migrated")).await?;
            }
            match objects(namespace.as_deref()).patch(name, Patch::Merge(&json!({}))).await {
                // Without a name, it is the resource that was not found.
                Err(BusError::Api(error)) if error.reason == Reason::NotFound && error.name == *name => {}
                result => _ = result?,
            }
        }
        Ok(())
    }

    async fn report_progress(&mut self, message: String) -> anyhow::Result<()> {
        self.report([Condition::new("Running", true, "MigrationRunning", message, clock::now())]).await
    }

    /// Fails if the migration was deleted or changed.
    async fn report<const COUNT: usize>(&mut self, news: [Condition; COUNT]) -> anyhow::Result<()> {
        let (status, version) = (json!(self.object.status), &self.object.metadata.resource_version);
        let mut conditions = conditions_of(&status);
        news.into_iter().for_each(|new| condition::set(&mut conditions, new));
        // All kinds share one revision, so the migration's own is one that it covers.
        let covered = status["resourceVersion"].as_str().or(version.as_deref());
        let patch = json!({"metadata": {"resourceVersion": version},
            "status": {"conditions": conditions, "resourceVersion": covered}});
        self.object = self.api.patch_status(self.object.name(), Patch::Merge(&patch)).await?;
        Ok(())
    }
}

fn conditions_of(status: &Value) -> Vec<Condition> {
    items(&status["conditions"]).filter_map(|condition| serde_json::from_value(condition.clone()).ok()).collect()
}

fn is_finished(migration: &StorageVersionMigration) -> bool {
    let mut conditions = migration.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|one| matches!(one.type_.as_str(), "Succeeded" | "Failed") && one.status == "True")
}

/// Whether the API server refused an object, which it would do again.
fn is_final(error: &anyhow::Error) -> bool {
    let reason = error.downcast_ref::<BusError>().and_then(BusError::reason);
    reason.is_some_and(|reason| matches!(reason.code(), 400 | 403 | 413 | 422))
}

/// A built-in kind needs no rewriting: it has one stored version, and each API server re-encrypts its own store.
fn of_built_in(group: &str, plural: &str) -> Option<End> {
    if group == snapshot_api::GROUP && snapshot_api::KINDS.iter().any(|kind| kind.1 == plural) {
        return Some(End::Succeeded);
    }
    let elsewhere = || SERVED_VERSIONS.iter().find(|served| served.group == group && served.row.plural == plural);
    let row = kinds::by_plural(group, plural).or_else(|| Some(elsewhere()?.row))?;
    let is_stored = [Verb::List, Verb::Patch].iter().all(|verb| row.verbs.contains(verb));
    Some(if is_stored { End::Succeeded } else { End::Failed(format!("resource {plural:?} is not stored")) })
}

/// The storage version if it is served, since that needs no second conversion.
fn served_version(definition: &Value) -> Option<&str> {
    let served = items(&definition["spec"]["versions"]).filter(|version| version["served"] == true);
    served.max_by_key(|version| version["storage"] == true)?["name"].as_str()
}

/// The patch that sets a CRD's condition.
fn crd_status(definition: &Value, reason: &str, message: &str) -> Value {
    let mut conditions = conditions_of(&definition["status"]);
    let new = Condition::new("StorageMigrating", reason == "MigrationRunning", reason, message, clock::now());
    let metadata = &definition["metadata"];
    condition::set(&mut conditions, Condition { observed_generation: metadata["generation"].as_i64(), ..new });
    json!({"metadata": {"resourceVersion": metadata["resourceVersion"]}, "status": {"conditions": conditions}})
}

fn final_crd_status(definition: &Value, end: &End) -> Value {
    if let End::Failed(_) = end {
        return crd_status(definition, "MigrationFailed", "The migration has failed");
    }
    let message = "The migration has succeeded and the stored versions have been updated";
    let mut patch = crd_status(definition, "MigrationSucceeded", message);
    let storage = items(&definition["spec"]["versions"]).filter(|version| version["storage"] == true);
    patch["status"]["storedVersions"] = storage.map(|version| version["name"].clone()).collect();
    patch
}
