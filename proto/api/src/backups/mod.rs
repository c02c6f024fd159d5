//! Off-site backups: the requests, each claim's restore points, and what the control planes know of the bucket.

mod claim;
mod ledger;
mod request;

pub use claim::{ClaimBackup, ClaimBackupSpec, ClaimBackupStatus, RestorePoint, RestoreTest, RestoreTestResult};
pub use ledger::{
    BackupLedger, LedgerSpec, LedgerStatus, ListedBackup, Listing, UPLOADS_LEDGER, VOLUMES_LEDGER, VolumeEntry,
    newest_backup, volumes_ledger_path,
};
pub use request::{Action, ClusterBackup, ClusterBackupSpec, ClusterBackupStatus, OwedCommand};
