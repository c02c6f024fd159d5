//! A stable sort that is compiled once. The standard one compiles about 6 KB of code for each comparison closure.

use std::cmp::Ordering;

/// Stable sorts for slices that are small or off the hot paths: they allocate, and compare through a function pointer.
pub trait SharedSort<T> {
    /// Like `sort_by`.
    fn shared_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Like `sort_by_key`.
    fn shared_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.shared_sort_by(|left, right| key(left).cmp(&key(right)));
    }
}

impl<T> SharedSort<T> for [T] {
    fn shared_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        for (left, right) in swaps(self.len(), &mut |left, right| compare(&self[left], &self[right])) {
            self.swap(left, right);
        }
    }
}

/// The swaps that sort `length` items, which `compare` compares by their positions.
fn swaps(length: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<(usize, usize)> {
    // The item at `sources[position]` belongs at `position`. A position that is settled names itself.
    let mut sources: Vec<usize> = (0..length).collect();
    sources.sort_by(|left, right| compare(*left, *right));
    let mut swaps = Vec::new();
    for start in 0..length {
        let mut position = start;
        loop {
            let source = std::mem::replace(&mut sources[position], position);
            if source == start {
                break;
            }
            swaps.push((position, source));
            position = source;
        }
    }
    swaps
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn order_equals_that_of_the_standard_stable_sort(mut items in prop::collection::vec((0..8u8, any::<u8>()), 0..60)) {
            let mut expected = items.clone();
            expected.sort_by_key(|(key, _)| *key);
            items.shared_sort_by_key(|(key, _)| *key);
            prop_assert_eq!(items, expected);
        }
    }
}
