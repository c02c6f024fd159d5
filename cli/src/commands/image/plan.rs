//! Groups saved images into ClusterImages, and decides which architectures each is for. Pure.

use crate::error::Result;
use crate::fail;
use kubus_api::internal::image::{Platform, canonical_name};
use kubus_registry::internal::loaded::{SavedImage, digest};
use std::collections::{BTreeMap, BTreeSet};

/// How much of an image's name, and of that name's digest, its object's name has.
const READABLE_CHARACTERS: usize = 50;
const DIGEST_CHARACTERS: usize = 12;

#[derive(Default)]
pub struct Plan {
    /// By canonical name, and then by architecture.
    pub images: BTreeMap<String, BTreeMap<String, Platform>>,
    pub chunks: BTreeSet<String>,
    pub warnings: Vec<String>,
}

/// `archives` has the images of each argument, and `architectures` those of the nodes.
pub fn plan(archives: Vec<Vec<SavedImage>>, architectures: &BTreeSet<String>) -> Result<Plan> {
    let mut plan = Plan::default();
    for archive in archives {
        let mut seen = BTreeSet::new();
        for SavedImage { name, architecture, ids, manifest, chunks } in archive {
            let name = canonical_name(&name);
            // An archive lists an image in both layouts, and may have further variants of an architecture.
            if !seen.insert((name.clone(), architecture.clone())) {
                continue;
            }
            let platforms = plan.images.entry(name.clone()).or_default();
            if platforms.get(&architecture).is_some_and(|earlier| earlier.manifest != manifest) {
                fail!("two arguments have different images named {name} for {architecture}; leave one out");
            }
            platforms.insert(architecture, Platform { ids, manifest });
            plan.chunks.extend(chunks);
        }
    }
    for (name, platforms) in &mut plan.images {
        // An image that fits no node is meant for an emulator.
        if !architectures.iter().any(|architecture| platforms.contains_key(architecture))
            && let Some((built_for, platform)) = platforms.clone().pop_first()
        {
            plan.warnings.push(format!("{name} is for {built_for}, so the nodes need an emulator for it"));
            platforms.extend(architectures.iter().map(|architecture| (architecture.clone(), platform.clone())));
        }
    }
    Ok(plan)
}

/// The name of the ClusterImage for a canonical name.
pub fn object_name(image: &str) -> String {
    let allowed = |letter: char| if letter.is_ascii_alphanumeric() { letter.to_ascii_lowercase() } else { '-' };
    let readable: String = image.chars().take(READABLE_CHARACTERS).map(allowed).collect();
    format!("{readable}-{:.DIGEST_CHARACTERS$}", digest(image.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive(name: &str, architecture: &str, content: &str) -> Vec<SavedImage> {
        vec![SavedImage {
            name: name.into(),
            architecture: architecture.into(),
            manifest: vec![content.into()],
            ..SavedImage::default()
        }]
    }

    #[test]
    fn foreign_image_is_emulated_only_if_it_fits_no_node() {
        let archives = vec![
            archive("shop:1", "amd64", "a"),
            archive("docker.io/library/shop:1", "arm64", "b"),
            archive("tool:1", "amd64", "c"),
            archive("old:1", "386", "d"),
        ];
        let plan = plan(archives, &["amd64".into(), "arm64".into()].into()).expect("a plan");
        let on_arm = |name: &str| plan.images[name].get("arm64").map(|platform| platform.manifest[0].as_str());
        assert_eq!(["shop:1", "tool:1", "old:1"].map(on_arm), [Some("b"), None, Some("d")]);
        assert_eq!(plan.warnings.len(), 1);
    }

    #[test]
    fn different_images_never_share_a_name() {
        assert!(plan(vec![archive("a:1", "amd64", "a"), archive("a:1", "amd64", "b")], &BTreeSet::new()).is_err());
        assert_ne!(object_name("a/b:V1"), object_name("a-b:v1"));
    }
}
