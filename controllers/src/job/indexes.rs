//! Completion indexes as a status writes them: `1,3-5,7`.

use crate::object;
use k8s_openapi::api::batch::v1::JobSpec;
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;

/// Annotation and label with a pod's index.
pub const INDEX: &str = "batch.kubernetes.io/job-completion-index";

/// Whether each pod of the job has a number of its own.
pub fn is_indexed(spec: &JobSpec) -> bool {
    spec.completion_mode.as_deref() == Some("Indexed")
}

/// A pod's index, `None` where it has none that the job still wants.
pub fn of(pod: &Pod, spec: &JobSpec) -> Option<i32> {
    let index = pod.metadata.annotations.as_ref()?.get(INDEX)?.parse().ok()?;
    (0..spec.completions.unwrap_or(0)).contains(&index).then_some(index)
}

/// Whether a pod counts at all: every one, but for indexed jobs only those with an index.
pub fn counts(pod: &Pod, spec: &JobSpec) -> bool {
    !is_indexed(spec) || of(pod, spec).is_some()
}

/// A set of indexes, as the last index of each run by its first. Runs neither overlap nor touch. A short text can name
/// billions of indexes, so nothing here goes through them one by one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Indexes(BTreeMap<i32, i32>);

impl Indexes {
    /// Reads `1,3-5,7`, but for what is not below `completions`.
    pub fn parse(text: &str, completions: i32) -> Self {
        let run = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            Some((first.trim().parse::<i32>().ok()?, last.trim().parse::<i32>().ok()?))
        };
        let mut indexes = Self::default();
        for (first, last) in text.split(',').filter_map(run) {
            indexes.insert_run(first, last.min(completions.saturating_sub(1)));
        }
        indexes
    }

    /// Adds an index.
    pub fn insert(&mut self, index: i32) {
        self.insert_run(index, index);
    }

    fn insert_run(&mut self, mut first: i32, mut last: i32) {
        if first > last {
            return;
        }
        while let Some((&other_first, &other_last)) = self.0.range(..=last.saturating_add(1)).next_back()
            && other_last >= first.saturating_sub(1)
        {
            self.0.remove(&other_first);
            first = first.min(other_first);
            last = last.max(other_last);
        }
        self.0.insert(first, last);
    }

    /// The last index of the run that has `index`.
    pub fn end_of_run(&self, index: i32) -> Option<i32> {
        self.0.range(..=index).next_back().map(|(_, last)| *last).filter(|last| *last >= index)
    }

    /// Whether the set has `index`.
    pub fn contains(&self, index: i32) -> bool {
        self.end_of_run(index).is_some()
    }

    /// How many there are.
    pub fn count(&self) -> i32 {
        self.0.iter().map(|(first, last)| last - first + 1).sum()
    }

    /// How many of them `other` has too.
    pub fn count_shared(&self, other: &Self) -> i32 {
        let shared = |(&first, &last): (&i32, &i32)| -> i32 {
            let overlapping = other.0.range(..=last).rev().take_while(|(_, end)| **end >= first);
            overlapping.map(|(start, end)| last.min(*end) - first.max(*start) + 1).sum()
        };
        self.0.iter().map(shared).sum()
    }
}

impl std::fmt::Display for Indexes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let write = |(first, last): (&i32, &i32)| match last - first {
            0 => first.to_string(),
            1 => format!("{first},{last}"),
            _ => format!("{first}-{last}"),
        };
        f.write_str(&self.0.iter().map(write).collect::<Vec<_>>().join(","))
    }
}

/// What stands after the owner's name in a pod's name, up to the random end.
pub fn prefix(job: &k8s_openapi::api::batch::v1::Job, index: Option<i32>) -> String {
    let name = object::name(&job.metadata);
    index.map_or_else(|| format!("{name}-"), |index| format!("{name}-{index}-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_read_and_written() {
        for (text, completions, count, written) in [
            ("", 9, 0, ""),
            ("1,3-5,7", 9, 5, "1,3-5,7"),
            ("0-2,3", 9, 4, "0-3"),
            ("1,2", 9, 2, "1,2"),
            ("2-7", 4, 2, "2,3"),
            ("7,1,3-4,2,9-8", 9, 5, "1-4,7"),
            ("0-2147483647", i32::MAX, i32::MAX, "0-2147483646"),
        ] {
            let indexes = Indexes::parse(text, completions);
            assert_eq!((indexes.count(), indexes.to_string().as_str()), (count, written), "{text}");
        }
    }

    #[test]
    fn shared_indexes_are_counted_by_runs() {
        let [wide, narrow] = ["2-4,8-2000000000", "0-2,4-9,11"].map(|text| Indexes::parse(text, i32::MAX));
        assert_eq!([wide.count_shared(&narrow), narrow.count_shared(&wide)], [5, 5]);
        assert_eq!([1, 2, 4, 5].map(|index| wide.end_of_run(index)), [None, Some(4), Some(4), None]);
    }
}
