//! The names by which the components share the state of local volumes and of their backups.

/// The annotation of a volume with the newest off-site backup that has its data. Events and `kubus why` quote it.
pub const LAST_BACKUP: &str = "kubus.io/last-backup";
/// The annotation of a volume that an undo has created again. Its node moves the directory back, and then removes this.
pub const UNDELETE: &str = "kubus.io/undelete";
/// The annotation in which a node lists the deleted volumes that it keeps.
pub const DELETED_VOLUMES: &str = "kubus.io/deleted-volumes";
/// With a uid from that list, the annotation of a Node that requests a purge. The agent removes it when it is done.
pub const PURGE_PREFIX: &str = "purge.kubus.io/";
/// The ConfigMap in `kube-system` with the state of the off-site backups.
pub const OFFSITE_RECORD: &str = "kubus-offsite-backups";
