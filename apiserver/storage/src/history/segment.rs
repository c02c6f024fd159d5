//! Records, and the segments of consecutive records in which history is stored, read and dropped.

use super::Class;
use crate::encryption::{Keyring, UnsealError};
use crate::state::{Entry, Key, Name};
use arc_swap::ArcSwap;
use bytes::Bytes;
use kubus_proto::typed;
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};
use std::sync::Arc;

/// What a record counts for besides its objects and user, in bytes. It also bounds the memory of the index.
const RECORD_BYTES: usize = 256;
/// The first byte of a packed segment, which distinguishes it from a sealed one.
const LZ4: u8 = 1;
/// No segment is this large, in bytes. A damaged one must not allocate more.
const UNPACKED_LIMIT: usize = 64 << 20;
/// Up to this many terms identify the objects of a segment, or its users.
pub(super) const FEW_TERMS: usize = 16;

/// One change to one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Store revision.
    pub revision: u64,
    /// Milliseconds since the Unix epoch: the store's time as it is stored, and a date as a reader returns it.
    pub at_ms: i64,
    /// The user who made the change; empty if unknown.
    pub user: Arc<str>,
    /// `<group>/<plural>`
    pub resource: Arc<str>,
    /// Namespace and name.
    pub name: Arc<Name>,
    /// The revision and the encoded object before the change, `None` if it is new.
    pub before: Option<(u64, Bytes)>,
    /// The encoded object after the change, `None` if it was deleted.
    pub after: Option<Bytes>,
}

impl Record {
    pub(super) fn of(entry: &Entry, user: Arc<str>) -> Self {
        Self {
            revision: entry.revision,
            at_ms: entry.at_ms,
            user,
            resource: entry.resource.clone(),
            name: entry.name.clone(),
            before: entry.before.as_ref().map(|object| (object.revision, object.bytes.clone())),
            after: entry.after.as_ref().map(|object| object.bytes.clone()),
        }
    }

    /// What the record counts for against the size limit, in bytes.
    pub fn bytes(&self) -> u64 {
        let objects = self.before.iter().map(|(_, bytes)| bytes).chain(&self.after);
        (RECORD_BYTES + self.user.len() + objects.map(Bytes::len).sum::<usize>()) as u64
    }
}

/// Selects records. An empty field matches everything, and a name needs a resource.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// `<group>/<plural>`
    pub resource: String,
    /// The namespace.
    pub namespace: String,
    /// The name.
    pub name: String,
}

impl From<&Key> for Filter {
    fn from(key: &Key) -> Self {
        Self { resource: key.resource.clone(), namespace: key.namespace.clone(), name: key.name.clone() }
    }
}

impl Filter {
    pub(super) fn matches(&self, record: &Record) -> bool {
        let fits = |wanted: &str, found: &str| wanted.is_empty() || wanted == found;
        fits(&self.resource, &record.resource)
            && fits(&self.namespace, &record.name.namespace)
            && fits(&self.name, &record.name.name)
    }

    /// The terms that a segment has if one of its records matches.
    pub(super) fn terms(&self) -> Vec<u32> {
        let parts = [&self.resource, &self.namespace, &self.name];
        parts.into_iter().filter(|part| !part.is_empty()).map(|part| term(part)).collect()
    }
}

pub(super) fn term(text: &str) -> u32 {
    crc32fast::hash(text.as_bytes())
}

fn sorted_terms<'a>(texts: impl Iterator<Item = &'a str>) -> Box<[u32]> {
    let mut terms: Vec<u32> = texts.map(term).collect();
    terms.sort_unstable();
    terms.dedup();
    terms.into()
}

/// A moment in the life of the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Horizon {
    /// The store revision.
    pub revision: u64,
    /// Milliseconds since the Unix epoch: the store's time as it is stored, and a date as a reader returns it.
    pub at_ms: i64,
}

/// The part of a segment that stays in memory.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Summary {
    pub class: Class,
    /// Revision of the first record, which identifies the segment.
    pub id: u64,
    /// The last record.
    pub last: Horizon,
    pub bytes: u64,
    /// The sorted hashes of the records' resources, namespaces and names, so that a search reads few segments.
    pub terms: Box<[u32]>,
    /// `None` if release 0.5.0 or earlier stored the segment.
    #[serde(default)]
    pub sources: Option<Sources>,
}

/// With field names, so that release 0.5.0 skips `sources`.
impl Serialize for Summary {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(6))?;
        map.serialize_entry("class", &self.class)?;
        map.serialize_entry("id", &self.id)?;
        map.serialize_entry("last", &self.last)?;
        map.serialize_entry("bytes", &self.bytes)?;
        map.serialize_entry("terms", &self.terms)?;
        map.serialize_entry("sources", &self.sources)?;
        map.end()
    }
}

/// Whose changes a segment has, as sorted hashes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sources {
    pub users: Box<[u32]>,
    pub namespaces: Box<[u32]>,
}

/// Where the records of a segment are.
#[derive(Debug)]
pub(super) enum Body {
    /// In memory, until the writer has stored them.
    Records(Vec<Arc<Record>>),
    /// On disk, in this generation of the state.
    Stored(u32),
}

/// Consecutive records of one class of authors.
#[derive(Debug)]
pub(super) struct Segment {
    pub summary: Summary,
    pub body: ArcSwap<Body>,
}

impl Segment {
    pub fn new(summary: Summary, body: Body) -> Arc<Self> {
        Arc::new(Self { summary, body: ArcSwap::from_pointee(body) })
    }

    /// A segment of `records`, unless there are none.
    pub fn of(class: Class, records: Vec<Arc<Record>>) -> Option<Arc<Self>> {
        let (first, last) = (records.first()?, records.last()?);
        let parts = records.iter().flat_map(|record| [&*record.resource, &record.name.namespace, &record.name.name]);
        let sources = Sources {
            users: sorted_terms(records.iter().map(|record| &*record.user)),
            namespaces: sorted_terms(records.iter().map(|record| &*record.name.namespace)),
        };
        let summary = Summary {
            class,
            id: first.revision,
            last: Horizon { revision: last.revision, at_ms: last.at_ms },
            bytes: records.iter().map(|record| record.bytes()).sum(),
            terms: sorted_terms(parts),
            sources: Some(sources),
        };
        Some(Self::new(summary, Body::Records(records)))
    }
}

/// A segment cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] crate::store::disk::DiskError),
    /// It cannot be decrypted.
    #[error("cannot decrypt history: {0}")]
    Unseal(#[from] UnsealError),
    /// It cannot be decoded.
    #[error("history is damaged: {0}")]
    Damaged(String),
}

pub(super) fn damaged(error: impl std::fmt::Display) -> HistoryError {
    HistoryError::Damaged(error.to_string())
}

impl Summary {
    /// Independent of the generation, so that a stored segment goes into a snapshot as it is.
    fn aad(&self) -> Vec<u8> {
        [b"history".as_slice(), &self.id.to_be_bytes()].concat()
    }

    /// Encodes and compresses the records, and encrypts them if one is of an encrypted resource.
    pub fn pack(&self, records: &[Arc<Record>], keyring: &Keyring) -> Vec<u8> {
        let mut encoded = Vec::with_capacity(usize::try_from(self.bytes).unwrap_or_default());
        // Encoding these types into a vector cannot fail.
        _ = rmp_serde::encode::write(&mut encoded, records);
        let packed = [&[LZ4], lz4_flex::block::compress_prepend_size(&encoded).as_slice()].concat();
        let is_covered = records.iter().any(|record| keyring.covers(&record.resource));
        if is_covered { keyring.seal_mixed(&self.aad(), packed) } else { packed }
    }

    /// Reverses [`Summary::pack`].
    pub fn unpack(&self, packed: &[u8], keyring: &Keyring) -> Result<Vec<Arc<Record>>, HistoryError> {
        let packed = keyring.open(&self.aad(), packed)?;
        let compressed = packed.strip_prefix(&[LZ4]).ok_or_else(|| damaged("unknown compression"))?;
        let (size, block) = lz4_flex::block::uncompressed_size(compressed).map_err(damaged)?;
        if size > UNPACKED_LIMIT {
            return Err(damaged("a segment is too large"));
        }
        typed::msgpack::from_slice(&lz4_flex::block::decompress(block, size).map_err(damaged)?).map_err(damaged)
    }
}
