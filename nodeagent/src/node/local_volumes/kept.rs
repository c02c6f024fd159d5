//! The data that a node keeps aside: when it expires, and how the Node lists it. No I/O.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use kubus_api::kept_data::Kind;
use kubus_proto::storage::directory_of;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The most entries that wait for their expiry. Their list must fit into an annotation.
const KEPT_LIMIT: usize = 256;
/// The most that are listed of those that never expire.
const HELD_LISTING_LIMIT: usize = 64;
/// The most old copies of one volume that wait for their expiry. No quota counts them.
const OLD_COPY_LIMIT: usize = 3;

/// Whose data it was.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Record {
    /// Empty, except for a deleted claim.
    pub volume: String,
    pub path: PathBuf,
    pub namespace: String,
    pub claim: String,
    pub claim_uid: String,
    /// For a sized volume, its format and its size.
    pub format: Option<String>,
    pub bytes: Option<u64>,
    pub thin: bool,
    /// Whether it was a standby, and has newer data than the volume's own node keeps.
    pub is_newer: bool,
    /// For an old copy, the time of its data if that is known.
    #[serde(skip)]
    pub data_time: Option<Timestamp>,
}

impl Record {
    /// From the name of a volume's directory, which is `NAMESPACE_CLAIM_UID`.
    pub fn from_directory(name: &str) -> Self {
        let mut parts = name.split('_').map(str::to_owned);
        let namespace = parts.next().unwrap_or_default();
        Self { path: name.into(), namespace, claim: parts.next().unwrap_or_default(), ..Self::default() }
    }
}

#[derive(Clone, Debug)]
pub struct Kept {
    pub uid: String,
    pub kind: Kind,
    pub since: Timestamp,
    /// False if only a user's purge removes it.
    pub expires: bool,
    pub record: Record,
}

impl Kept {
    /// Whether it is the deleted directory of `volume`.
    pub fn belongs_to(&self, volume: &PersistentVolume) -> bool {
        volume.metadata.name.as_ref() == Some(&self.record.volume)
            && directory_of(volume).map(Path::new) == Some(&self.record.path)
    }

    /// The space that it has reserved.
    pub fn image_bytes(&self) -> u64 {
        self.record.bytes.filter(|_| !self.record.thin).unwrap_or(0)
    }

    fn expiry(&self, retention: Duration) -> Timestamp {
        self.since.checked_add(retention).unwrap_or(Timestamp::MAX)
    }
}

/// The IDs of the entries that are too old or too many. `kept` is ordered oldest first.
pub fn expired(kept: &[Kept], retention: Duration, now: Timestamp) -> Vec<String> {
    let (mut due, mut left): (Vec<&Kept>, Vec<&Kept>) =
        kept.iter().filter(|kept| kept.expires).partition(|kept| retention.is_zero() || kept.expiry(retention) <= now);
    while let Some(index) = surplus_copy(&left).or_else(|| surplus_entry(&left)) {
        due.push(left.remove(index));
    }
    due.into_iter().map(|kept| kept.uid.clone()).collect()
}

/// The second copy of a volume that has too many. After a series of restores, the first has the data that no backup has.
fn surplus_copy(kept: &[&Kept]) -> Option<usize> {
    let mut by_volume: BTreeMap<&Path, Vec<usize>> = BTreeMap::new();
    for (index, copy) in kept.iter().enumerate().filter(|(_, kept)| kept.kind == Kind::OldCopy) {
        by_volume.entry(&copy.record.path).or_default().push(index);
    }
    by_volume.into_values().find(|indices| indices.len() > OLD_COPY_LIMIT).map(|indices| indices[1])
}

/// A namespace that deletes much must not push out the data of the others.
fn surplus_entry(kept: &[&Kept]) -> Option<usize> {
    if kept.len() <= KEPT_LIMIT {
        return None;
    }
    let mut by_namespace: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (index, kept) in kept.iter().enumerate() {
        by_namespace.entry(&kept.record.namespace).or_default().push(index);
    }
    by_namespace.into_values().max_by_key(Vec::len).map(|indices| indices[0])
}

/// The value of the Node's annotation; `None` if nothing is kept.
pub fn listing(kept: &[Kept], retention: Duration) -> Option<String> {
    let expiring = kept.iter().filter(|kept| kept.expires && !retention.is_zero());
    let held = kept.iter().filter(|kept| !kept.expires).rev().take(HELD_LISTING_LIMIT);
    let entries: Map<String, Value> =
        expiring.chain(held).map(|kept| (kept.uid.clone(), entry(kept, retention))).collect();
    (!entries.is_empty()).then(|| Value::Object(entries).to_string())
}

fn entry(kept: &Kept, retention: Duration) -> Value {
    let Record { volume, namespace, claim, claim_uid, path, format, bytes, thin, is_newer, data_time } = &kept.record;
    let until = kept.expires.then(|| format!("{:.0}", kept.expiry(retention)));
    if kept.kind != Kind::DeletedClaim {
        let mut entry = json!({"kind": kept.kind, "namespace": namespace, "claim": claim, "until": until});
        if let Some(time) = data_time {
            entry["directory"] = json!(path);
            entry["dataTime"] = json!(time);
        }
        return entry;
    }
    let mut entry =
        json!({"volume": volume, "namespace": namespace, "claim": claim, "claimUid": claim_uid, "until": until});
    // An undo derives the volume from this once history no longer has it.
    let directory = path.file_name().unwrap_or_default().to_string_lossy();
    if directory != format!("{namespace}_{claim}_{}", volume.trim_start_matches("pvc-")) {
        entry["directory"] = json!(directory);
    }
    if format.is_some() {
        entry["format"] = json!(format);
        entry["bytes"] = json!(bytes);
    }
    if *is_newer {
        entry["isNewer"] = json!(true);
    }
    if *thin {
        entry["thin"] = json!(true);
    }
    entry
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(uid: usize, directory: &str, second: i64) -> Kept {
        let since = Timestamp::from_second(second).expect("a time");
        let record = Record::from_directory(directory);
        Kept { uid: uid.to_string(), kind: Kind::DeletedClaim, since, expires: true, record }
    }

    #[test]
    fn volumes_expire_by_age_and_the_busiest_namespace_pays_for_the_limit() {
        let now = Timestamp::from_second(100).expect("a time");
        let two = [kept(0, "a", 10), kept(1, "a", 200)];
        assert_eq!(expired(&two, Duration::from_secs(91), now), [""; 0]);
        assert_eq!(expired(&two, Duration::from_secs(90), now), ["0"]);
        assert_eq!(expired(&two, Duration::ZERO, now), ["0", "1"]);
        let many: Vec<Kept> =
            (0..KEPT_LIMIT + 2).map(|uid| kept(uid, if uid == 0 { "shop" } else { "ci" }, 0)).collect();
        assert_eq!(expired(&many, Duration::MAX, now), ["1", "2"]);
    }

    #[test]
    fn repeated_restores_leave_the_first_and_the_newest_copies_and_a_held_copy_never_expires() {
        let copy = |uid, directory| Kept { kind: Kind::OldCopy, expires: uid != 0, ..kept(uid, directory, 0) };
        let copies: Vec<Kept> = (0..6).map(|uid| copy(uid, "shop_data_1")).chain([copy(6, "shop_logs_2")]).collect();
        assert_eq!(expired(&copies, Duration::MAX, Timestamp::UNIX_EPOCH), ["2", "3"]);
        assert_eq!(expired(&copies[..2], Duration::ZERO, Timestamp::MAX), ["1"]);
        let held = json!({"0": {"kind": "OldCopy", "namespace": "shop", "claim": "data", "until": null}});
        assert_eq!(listing(&copies, Duration::ZERO), Some(held.to_string()));
    }
}
