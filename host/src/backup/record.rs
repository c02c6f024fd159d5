//! Reads and writes the BackupLedgers, in which the control planes share the state of the off-site backups.

use crate::config::settings::Settings;
use crate::refusal::unless;
use crate::remote::Admin;
use jiff::Timestamp;
use kubus_api::backups::{BackupLedger, LedgerSpec, LedgerStatus, UPLOADS_LEDGER, legacy};
use kubus_api::{Condition, condition, gate};
use kubus_client::backup_hold::Hold;
use kubus_client::{Bus, BusError};
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, Reason, codec};
use serde_json::{Value, json};

const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
/// How often a write is tried while other control planes change the object.
const WRITE_ATTEMPTS: usize = 8;

/// The outcome of the uploads and checks.
#[derive(Clone, Debug, Default)]
pub struct Record(LedgerStatus);

impl std::ops::Deref for Record {
    type Target = LedgerStatus;

    fn deref(&self) -> &LedgerStatus {
        &self.0
    }
}

impl Record {
    pub async fn read(bus: &Bus) -> anyhow::Result<Self> {
        let (ledger, config_map) = read_both(bus).await?;
        Ok(Self(merged(&ledger, config_map.as_ref())))
    }

    /// Applies `change`, which may be called again after a conflict.
    pub fn update(admin: &Admin, change: impl Fn(&mut LedgerStatus)) -> anyhow::Result<()> {
        retry_conflicts(|| {
            let (ledger, config_map) = admin.wait(read_both(&admin.bus))?;
            let mut status = merged(&ledger, config_map.as_ref());
            change(&mut status);
            if status == ledger.status && config_map.is_none() {
                return Ok(());
            }
            let problems = status.problems();
            let reason = if problems.is_empty() { "NoFailureRecorded" } else { "FailureRecorded" };
            let failing =
                Condition::new("Failing", !problems.is_empty(), reason, problems.join("; "), Timestamp::now());
            condition::set(&mut status.conditions, failing);

            if status.authoritative.is_none() && !admin.wait(are_hosts_upgraded(&admin.bus))? {
                write_config_map(admin, config_map, &status)?;
                // The kinds are not served until an upgraded API server has led, and a write to their paths is forbidden.
                if admin.wait(get(&admin.bus, gate::PATH.to_owned()))?.is_none() {
                    return Ok(());
                }
                return unless(Reason::NotFound, write_ledger(admin, ledger, status)).map(drop);
            }
            status.authoritative = Some(true);
            write_ledger(admin, ledger, status)
        })
    }

    /// Moves the ConfigMap's fields into the ledger, and deletes it. Every host must be upgraded.
    pub fn convert(admin: &Admin) -> anyhow::Result<()> {
        if admin.wait(get(&admin.bus, config_map_path()))?.is_some() {
            Self::update(admin, |record| record.authoritative = Some(true))?;
            unless(Reason::NotFound, admin.api(Method::Delete, &config_map_path(), &Value::Null))?;
        }
        Ok(())
    }

    /// Adds this host's holds to the record, and returns all that apply. The control planes get a shorter interval one
    /// after the other, and each must spare the backups from before the first change.
    pub fn share_holds(&self, admin: &Admin, settings: &Settings) -> anyhow::Result<Vec<Hold>> {
        let shared = self.holds.iter().filter_map(|hold| hold.parse().ok());
        let mut holds: Vec<Hold> = shared.chain(settings.backup_holds.iter().copied()).collect();
        holds.retain(|hold| hold.remaining(settings.backup_retention.into(), Timestamp::now()) > 0);
        holds.sort_unstable();
        holds.dedup();
        let texts: Vec<String> = holds.iter().map(Hold::to_string).collect();
        if texts != self.holds {
            Self::update(admin, |record| record.holds.clone_from(&texts))?;
        }
        Ok(holds)
    }

    /// Forgets the uploads, which were to another bucket or by another cluster.
    pub fn forget_uploads(admin: &Admin) -> anyhow::Result<()> {
        Self::update(admin, |record| {
            let LedgerStatus { signer, restored_from, drill_of, holds, authoritative, conditions, .. } =
                std::mem::take(record);
            *record = LedgerStatus {
                signer,
                restored_from,
                drill_of,
                holds,
                authoritative,
                conditions,
                ..LedgerStatus::default()
            };
        })
    }
}

/// Repeats a read and a write while another writer comes between them.
pub fn retry_conflicts<T>(mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    for _ in 1..WRITE_ATTEMPTS {
        if let Some(result) = unless(Reason::AlreadyExists, unless(Reason::Conflict, attempt()))?.flatten() {
            return Ok(result);
        }
    }
    attempt()
}

pub async fn are_hosts_upgraded(bus: &Bus) -> anyhow::Result<bool> {
    Ok(get(bus, gate::PATH.to_owned()).await?.is_some_and(|definition| gate::is_open(&definition)))
}

/// The ledger of this name, or an empty one.
pub async fn read_ledger(bus: &Bus, name: &str) -> anyhow::Result<BackupLedger> {
    Ok(match get(bus, BackupLedger::path_of("", name)).await? {
        Some(stored) => serde_json::from_value(stored)?,
        None => BackupLedger::new("", name, LedgerSpec {}),
    })
}

/// Gives a result of [`read_ledger`] this status, unless the ledger has changed since.
pub fn write_ledger(admin: &Admin, mut ledger: BackupLedger, status: LedgerStatus) -> anyhow::Result<()> {
    if ledger.status == status {
        return Ok(());
    }
    if ledger.uid().is_empty() {
        ledger =
            serde_json::from_value(admin.api(Method::Post, &BackupLedger::collection_path(""), &json!(ledger))?)?;
    }
    ledger.status = status;
    admin.api(Method::Put, &ledger.status_path(), &json!(ledger)).map(drop)
}

async fn get(bus: &Bus, path: String) -> anyhow::Result<Option<Value>> {
    match bus.request_ok(ApiRequest::new(Method::Get, path)).await {
        Err(BusError::Api(error)) if error.reason == Reason::NotFound => Ok(None),
        response => Ok(Some(codec::decode(&response?)?)),
    }
}

/// The ledger of the uploads, and the ConfigMap if it still counts.
async fn read_both(bus: &Bus) -> anyhow::Result<(BackupLedger, Option<Value>)> {
    // A conversion writes the ledger before it deletes the ConfigMap, so this order cannot miss both.
    let config_map = get(bus, config_map_path()).await?;
    let ledger = read_ledger(bus, UPLOADS_LEDGER).await?;
    let config_map = config_map.filter(|_| ledger.status.authoritative.is_none());
    Ok((ledger, config_map))
}

fn merged(ledger: &BackupLedger, config_map: Option<&Value>) -> LedgerStatus {
    match config_map {
        Some(config_map) => legacy::with_config_map(ledger.status.clone(), config_map),
        None => ledger.status.clone(),
    }
}

fn config_map_path() -> String {
    format!("{CONFIG_MAPS}/{}", legacy::CONFIG_MAP)
}

fn write_config_map(admin: &Admin, stored: Option<Value>, status: &LedgerStatus) -> anyhow::Result<()> {
    let data = legacy::config_map_data(status);
    let (method, path, metadata) = match stored {
        Some(mut stored) => (Method::Put, config_map_path(), stored["metadata"].take()),
        None => (Method::Post, CONFIG_MAPS.to_owned(), json!({"name": legacy::CONFIG_MAP})),
    };
    admin.api(method, &path, &json!({"metadata": metadata, "data": data})).map(drop)
}
