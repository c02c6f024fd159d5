//! Fills ordered maps and sets without the code that `collect` brings.

/// Adds [`collect_by_insert`](Self::collect_by_insert) to iterators.
pub trait CollectByInsert: Iterator + Sized {
    /// Like `collect`, for a `BTreeMap`, a `BTreeSet` or a JSON map. `collect` sorts the items first, and compiles about 6 KB
    /// of sorting code for each call. Keep `collect` for large collections on a hot path.
    // `FromIterator` is there for type inference: `Extend` alone also accepts references to the items.
    fn collect_by_insert<C: FromIterator<Self::Item> + Extend<Self::Item> + Default>(self) -> C {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> CollectByInsert for I {}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn last_value_of_a_repeated_key_wins_as_with_collect() {
        let pairs = [("b", 1), ("a", 2), ("b", 3)];
        assert_eq!(pairs.into_iter().collect_by_insert::<BTreeMap<_, _>>(), BTreeMap::from(pairs));
    }
}
