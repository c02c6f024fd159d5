//! The merge markers of every field, as `cargo xtask tables` generates them. Client-side patches, the API server's
//! patches, server-side apply and OpenAPI all read this one table.

use std::collections::HashMap;
use std::sync::LazyLock;

const TEXT: &str = include_str!("merge_keys.tsv");

/// The Go tags and markers that say how one field merges. A marker that is not set is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MergeMarkers {
    /// `patchStrategy`: a comma-separated list of `merge`, `replace` and `retainKeys`.
    pub patch_strategy: &'static str,
    /// `patchMergeKey`.
    pub patch_merge_key: &'static str,
    /// `+listType`: `atomic`, `set` or `map`.
    pub list_type: &'static str,
    /// `+listMapKey`, comma-separated.
    pub list_map_keys: &'static str,
    /// `+mapType` or `+structType`: `atomic` or `granular`.
    pub map_type: &'static str,
}

impl MergeMarkers {
    /// The markers of a field of a type such as `core.v1.PodSpec`, if it has any.
    pub fn of(type_name: &str, field: &str) -> Option<Self> {
        static BY_FIELD: LazyLock<HashMap<(&str, &str), MergeMarkers>> =
            LazyLock::new(|| MergeMarkers::all().map(|(name, field, markers)| ((name, field), markers)).collect());
        BY_FIELD.get(&(type_name, field)).copied()
    }

    /// Every row of the table: type, field and markers.
    pub fn all() -> impl Iterator<Item = (&'static str, &'static str, Self)> {
        rows().filter_map(|row| {
            let [type_name, field, patch_strategy, patch_merge_key, list_type, list_map_keys, map_type] =
                row.split('\t').collect::<Vec<_>>().try_into().ok()?;
            Some((type_name, field, Self { patch_strategy, patch_merge_key, list_type, list_map_keys, map_type }))
        })
    }

    /// Whether `patchStrategy` contains `strategy`.
    pub fn has_strategy(&self, strategy: &str) -> bool {
        self.patch_strategy.split(',').any(|own| own == strategy)
    }
}

fn rows() -> impl Iterator<Item = &'static str> {
    TEXT.lines().filter(|line| !line.starts_with('#')).skip(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_is_parsed() {
        assert_eq!(MergeMarkers::all().count(), rows().count());
        let volumes = MergeMarkers::of("core.v1.PodSpec", "volumes").expect("markers");
        assert!(volumes.has_strategy("merge") && volumes.has_strategy("retainKeys"));
    }
}
