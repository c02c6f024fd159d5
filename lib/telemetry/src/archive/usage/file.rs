//! The format of usage files: one frame for each sample, with its length and checksum. Pure.
//!
//! A frame is compressed MessagePack. It describes only the subjects that are new or changed, and refers to them by number.

use super::{Sample, Subject};
use crate::Point;
use crate::archive::files::damaged;
use bytes::Bytes;
use kubus_proto::{codec, typed};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::io;
use std::sync::Arc;

const ZSTD_LEVEL: i32 = 3;
/// The numbers of a row: the subject's, its seconds, and its point.
const ROW_NUMBERS: usize = 10;

#[derive(Serialize, Deserialize)]
struct Frame {
    at_ms: i64,
    seconds: f32,
    /// A restarted agent reuses numbers.
    subjects: Vec<(u32, Arc<Subject>)>,
    /// Little-endian 32-bit floats.
    rows: Bytes,
}

/// Knows the subjects that a file has described.
#[derive(Default)]
pub(super) struct Encoder(HashMap<(String, String), (u32, Arc<Subject>)>);

impl Encoder {
    pub fn frame(&mut self, sample: &Sample) -> io::Result<Vec<u8>> {
        let (mut subjects, mut rows) = (Vec::new(), Vec::new());
        for (subject, point, seconds) in &sample.rows {
            let known = self.0.get(&subject.key());
            let number = known.map_or(self.0.len() as u32, |(number, _)| *number);
            // A pod's revision changes with each status update, and any of them will do.
            let labels =
                |subject: &Subject| subject.pod.as_ref().map(|pod| (pod.labels.clone(), pod.workloads.clone()));
            if known.is_none_or(|(_, known)| labels(known) != labels(subject)) {
                self.0.insert(subject.key(), (number, subject.clone()));
                subjects.push((number, subject.clone()));
            }
            let Point { cpu, cpu_peak, memory, memory_peak, received, sent, volume, restarts, .. } = *point;
            let row: [f32; ROW_NUMBERS] =
                [number as f32, *seconds, cpu, cpu_peak, memory, memory_peak, received, sent, volume, restarts as f32];
            rows.extend(row.iter().flat_map(|number| number.to_le_bytes()));
        }
        let frame = Frame { at_ms: sample.at_ms, seconds: sample.seconds, subjects, rows: rows.into() };
        let payload = zstd::bulk::compress(&codec::encode(&frame).map_err(damaged)?, ZSTD_LEVEL)?;
        Ok([&(payload.len() as u32).to_le_bytes()[..], &crc32fast::hash(&payload).to_le_bytes(), &payload].concat())
    }
}

/// The payloads up to the first frame that is damaged or incomplete.
fn payloads(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk()?;
        let (checksum, rest) = rest.split_first_chunk()?;
        let (payload, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        bytes = rest;
        // A power loss may leave zeros, which are their own checksum.
        (!payload.is_empty() && crc32fast::hash(payload) == u32::from_le_bytes(*checksum)).then_some(payload)
    })
}

/// The offset at which the next frame belongs.
pub(super) fn valid_bytes(bytes: &[u8]) -> u64 {
    payloads(bytes).map(|payload| payload.len() as u64 + 8).sum()
}

pub(super) fn samples(bytes: &[u8]) -> impl Iterator<Item = Sample> {
    samples_from(bytes, i64::MIN)
}

/// The samples at or after `since_ms`.
pub(super) fn samples_from(bytes: &[u8], since_ms: i64) -> impl Iterator<Item = Sample> {
    let mut known: HashMap<u32, Arc<Subject>> = HashMap::new();
    let frames = payloads(bytes).map_while(|payload| typed::decode(&zstd::stream::decode_all(payload).ok()?).ok());
    frames.filter_map(move |Frame { at_ms, seconds, subjects, rows }| {
        known.extend(subjects);
        let row = |row: &[[u8; 4]; ROW_NUMBERS]| {
            let [number, seconds, cpu, cpu_peak, memory, memory_peak, received, sent, volume, restarts] =
                row.map(f32::from_le_bytes);
            let point =
                Point { at_ms, cpu, cpu_peak, memory, memory_peak, received, sent, volume, restarts: restarts as u32 };
            Some((known.get(&(number as u32))?.clone(), point, seconds))
        };
        (at_ms >= since_ms).then(|| Sample {
            at_ms,
            seconds,
            rows: rows.as_chunks().0.as_chunks().0.iter().filter_map(row).collect(),
        })
    })
}
