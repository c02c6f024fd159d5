//! Reads and writes the BackupLedgers, in which the control planes share the state of the off-site backups.

use crate::config::settings::Settings;
use crate::remote::Admin;
use jiff::Timestamp;
use kubus_api::backups::{BackupLedger, LedgerSpec, LedgerStatus, UPLOADS_LEDGER};
use kubus_client::backup_hold::Hold;
use kubus_client::{Api, Bus, Unless};
use kubus_os::retry::Backoff;
use kubus_proto::Reason;
use std::time::Duration;

/// How often a write is tried while other control planes change the object.
const WRITE_ATTEMPTS: usize = 8;
const SERVED_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// How long a leader may take to install the kind and convert old state.
const SERVED_TIMEOUT: Duration = Duration::from_secs(60);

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
        Ok(Self(read_ledger(bus, UPLOADS_LEDGER).await?.status))
    }

    /// For a store that has just been restored, and may be from a release without BackupLedgers.
    pub async fn read_when_served(bus: &Bus) -> anyhow::Result<Self> {
        for delay in SERVED_BACKOFF.within(SERVED_TIMEOUT) {
            let read = Self::read(bus).await.unless(Reason::NotFound);
            if let Some(record) = read.unless(Reason::ServiceUnavailable)?.flatten() {
                return Ok(record);
            }
            tokio::time::sleep(delay).await;
        }
        Self::read(bus).await
    }

    /// Applies `change`, which may be called again after a conflict.
    pub fn update(admin: &Admin, change: impl Fn(&mut LedgerStatus)) -> anyhow::Result<()> {
        retry_conflicts(|| {
            let ledger = admin.wait(read_ledger(&admin.bus, UPLOADS_LEDGER))?;
            let mut status = ledger.status.clone();
            change(&mut status);
            if status == ledger.status {
                return Ok(());
            }
            status.update_condition(Timestamp::now());
            write_ledger(admin, ledger, status)
        })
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
        Self::update(admin, forget)
    }

    /// The same for a bucket that is turned off, of which `kubus status` still needs the name and the last backup.
    pub fn pause_uploads(admin: &Admin) -> anyhow::Result<()> {
        Self::update(admin, pause)
    }
}

fn forget(record: &mut LedgerStatus) {
    let LedgerStatus { signer, restored_from, drill_of, holds, authoritative, conditions, .. } = std::mem::take(record);
    *record =
        LedgerStatus { signer, restored_from, drill_of, holds, authoritative, conditions, ..LedgerStatus::default() };
}

/// Every control plane repeats it.
fn pause(record: &mut LedgerStatus) {
    let listed = record.listing.take().map(|listing| listing.bucket);
    let bucket = listed.or_else(|| record.paused_bucket.clone());
    let mut last_complete = record.last_complete;
    if bucket == record.paused_bucket {
        last_complete = last_complete.or(record.paused_last_complete);
    }
    forget(record);
    record.paused_bucket = bucket;
    record.paused_last_complete = last_complete;
}

/// Repeats a read and a write while another writer comes between them.
pub fn retry_conflicts<T>(mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    for _ in 1..WRITE_ATTEMPTS {
        if let Some(result) = attempt().unless(Reason::Conflict).unless(Reason::AlreadyExists)?.flatten() {
            return Ok(result);
        }
    }
    attempt()
}

/// The ledger of this name, or an empty one.
pub async fn read_ledger(bus: &Bus, name: &str) -> anyhow::Result<BackupLedger> {
    // Unlike a get, a list tells a missing ledger from a kind that is not served yet.
    let mut list = Api::<BackupLedger>::all(bus).fields(&format!("metadata.name={name}")).list().await?;
    Ok(list.pop().unwrap_or_else(|| BackupLedger::new("", name, LedgerSpec {})))
}

/// Gives a result of [`read_ledger`] this status, unless the ledger has changed since.
pub fn write_ledger(admin: &Admin, mut ledger: BackupLedger, status: LedgerStatus) -> anyhow::Result<()> {
    if ledger.status == status {
        return Ok(());
    }
    // Unlike those of `Admin::all`, these writes also record the outcome of work that was cancelled.
    let ledgers = Api::<BackupLedger>::all(&admin.bus);
    if ledger.uid().is_empty() {
        ledger = admin.wait(ledgers.create(&ledger))?;
    }
    ledger.status = status;
    admin.wait(ledgers.replace_status(ledger.name(), &ledger))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_api::backups::Listing;

    #[test]
    fn repeated_pause_keeps_the_bucket_and_its_last_backup() {
        let time = Timestamp::constant(1_000, 0);
        let listing = Listing { bucket: "s3://a".to_owned(), time, backups: Vec::new(), omitted: 0 };
        let mut record =
            LedgerStatus { since: Some(time), last_complete: Some(time), listing: Some(listing), ..Default::default() };
        let expected = LedgerStatus {
            paused_bucket: Some("s3://a".to_owned()),
            paused_last_complete: Some(time),
            ..Default::default()
        };
        for _ in 0..2 {
            pause(&mut record);
            assert_eq!(record, expected);
        }
    }
}
