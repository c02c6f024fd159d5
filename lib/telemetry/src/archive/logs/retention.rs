//! Decides which logs go when the store is full. Pure.

use super::source::Summary;
use std::cmp::Reverse;
use std::collections::HashMap;

/// The source whose oldest file is dropped to free disk space: that of the largest pod. Pods that differ by less than
/// `quantum_bytes` count as equal, and of those the one with the oldest lines loses.
pub(super) fn next_to_shrink(sources: &[Summary], quantum_bytes: u64) -> Option<usize> {
    let mut pods: HashMap<&str, u64> = HashMap::new();
    for source in sources.iter().filter(|source| source.oldest.is_some()) {
        *pods.entry(&source.info.pod.uid).or_default() += source.bytes;
    }
    let rank = |(index, source): (usize, &Summary)| {
        Some((Reverse(source.oldest?.latest_ns), pods.get(source.info.pod.uid.as_str())? / quantum_bytes, index))
    };
    sources.iter().enumerate().filter_map(rank).max_by_key(|(age, size, _)| (*size, *age)).map(|(.., index)| index)
}

/// The source that is forgotten when there are too many: the oldest of the workload that has the most.
pub(super) fn next_to_forget(sources: &[Summary], is_unused: impl Fn(usize) -> bool) -> Option<usize> {
    let workloads: Vec<_> =
        sources.iter().map(|source| (&source.info.pod.namespace, source.info.pod.workload())).collect();
    let mut counts: HashMap<_, usize> = HashMap::new();
    workloads.iter().for_each(|workload| *counts.entry(workload).or_default() += 1);
    (0..sources.len())
        .filter(|index| is_unused(*index))
        .max_by_key(|index| (counts.get(&workloads[*index]), Reverse(sources[*index].latest_ns)))
}
