//! Groups saved images into ClusterImages, and decides which architectures each is for. Pure.

use crate::error::Result;
use crate::fail;
use kubus_api::image::{Platform, canonical_name};
use kubus_images::loaded::{SavedImage, digest};
use std::collections::{BTreeMap, BTreeSet};

/// How much of an image's name, and of that name's digest, its object's name has.
const READABLE_CHARACTERS: usize = 50;
const DIGEST_CHARACTERS: usize = 12;

#[derive(Default)]
pub struct Plan {
    /// By canonical name, and then by architecture.
    pub images: BTreeMap<String, BTreeMap<String, Platform>>,
    pub chunks: BTreeSet<String>,
}

/// Whether every CPU of an architecture runs the image. Nodes do not report the extensions that they have.
fn runs_on(image: &SavedImage, architecture: &str) -> bool {
    image.architecture == architecture
        && matches!((architecture, image.variant.as_str()), (_, "") | ("amd64", "v1") | ("arm64", "8" | "v8" | "v8.0"))
}

fn platform_name(image: &SavedImage) -> String {
    format!("linux/{}/{}", image.architecture, image.variant).trim_end_matches('/').to_owned()
}

/// The best of one name's images for an architecture. A foreign one needs `any_platform`.
fn choose<'a>(images: &'a [SavedImage], architecture: &str, any_platform: bool) -> Option<&'a SavedImage> {
    let allowed = images.iter().filter(|image| any_platform || runs_on(image, architecture));
    allowed.min_by_key(|image| (!runs_on(image, architecture), image.architecture != architecture, &image.variant))
}

/// `archives` has the images of each argument, and `architectures` those of the nodes.
pub fn plan(archives: Vec<Vec<SavedImage>>, architectures: &BTreeSet<String>, any_platform: bool) -> Result<Plan> {
    let mut by_name: BTreeMap<String, Vec<SavedImage>> = BTreeMap::new();
    for archive in archives {
        let mut seen = BTreeSet::new();
        for image in archive {
            let name = canonical_name(&image.name);
            // An archive lists an image in both layouts.
            if !seen.insert((name.clone(), platform_name(&image))) {
                continue;
            }
            let images = by_name.entry(name.clone()).or_default();
            let is_rival = |other: &SavedImage| {
                let both_fit = runs_on(other, &image.architecture) && runs_on(&image, &image.architecture);
                other.manifest != image.manifest && (both_fit || platform_name(other) == platform_name(&image))
            };
            if images.iter().any(is_rival) {
                fail!("two different images are named {name} for {}; leave one out", platform_name(&image));
            }
            images.push(image);
        }
    }
    let mut plan = Plan::default();
    for (name, images) in &by_name {
        let mut platforms = BTreeMap::new();
        // A node of another architecture may join later.
        for architecture in architectures.iter().chain(images.iter().map(|image| &image.architecture)) {
            if let Some(image) = choose(images, architecture, any_platform) {
                let platform = Platform { ids: image.ids.clone(), manifest: image.manifest.clone() };
                platforms.insert(architecture.clone(), platform);
                plan.chunks.extend(image.chunks.iter().cloned());
            }
        }
        if !architectures.iter().any(|architecture| platforms.contains_key(architecture)) {
            let built_for = Vec::from_iter(images.iter().map(platform_name)).join(" and ");
            let wanted = Vec::from_iter(architectures.iter().map(|name| format!("linux/{name}"))).join(",");
            fail!(
                "no image was changed: {name} is for {built_for}, and the nodes are {wanted}; build it with \
                 `docker build --platform {wanted}`, or pass --any-platform if the nodes can run it"
            );
        }
        plan.images.insert(name.clone(), platforms);
    }
    Ok(plan)
}

/// Refuses to leave the nodes of an architecture without the image that they have under this name.
pub fn check_replacement(
    name: &str,
    platforms: &BTreeMap<String, Platform>,
    loaded: &BTreeSet<String>,
    architectures: &BTreeSet<String>,
) -> Result<()> {
    if let Some(lost) = loaded.intersection(architectures).find(|architecture| !platforms.contains_key(*architecture)) {
        fail!(
            "no image was changed: the {lost} nodes would lose {name}; add a file with the image of \
             `docker build --platform linux/{lost}`, or first run `kubus image remove {name}`"
        );
    }
    Ok(())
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

    /// The image's content is its platform.
    fn image(name: &str, platform: &str) -> SavedImage {
        let (architecture, variant) = platform.split_once('/').unwrap_or((platform, ""));
        SavedImage {
            name: name.into(),
            architecture: architecture.into(),
            variant: variant.into(),
            manifest: vec![platform.into()],
            ..SavedImage::default()
        }
    }

    fn set(names: &str) -> BTreeSet<String> {
        names.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn nodes_get_only_a_platform_that_they_run_unless_a_flag_allows_any() {
        for (saved, nodes, any_platform, expected) in [
            ("amd64/v3 amd64 arm64/v8", "amd64 arm64", false, Some("amd64=amd64 arm64=arm64/v8")),
            ("amd64", "amd64 arm64", false, Some("amd64=amd64")),
            ("arm64", "amd64", false, None),
            ("amd64/v4", "amd64", false, None),
            ("arm/v7 arm64/v9", "arm64", false, None),
            ("arm64", "amd64", true, Some("amd64=arm64 arm64=arm64")),
            ("amd64/v4 amd64/v2", "amd64", true, Some("amd64=amd64/v2")),
        ] {
            let archive = saved.split(' ').map(|platform| image("docker.io/library/shop:1", platform)).collect();
            let chosen = plan(vec![archive], &set(nodes), any_platform).ok().map(|plan| {
                let platforms = plan.images["shop:1"].iter();
                Vec::from_iter(platforms.map(|(node, platform)| format!("{node}={}", platform.manifest[0]))).join(" ")
            });
            assert_eq!(chosen.as_deref(), expected, "{saved} on {nodes}");
        }
    }

    #[test]
    fn load_takes_no_image_from_the_nodes_of_another_architecture() {
        let platforms = BTreeMap::from([("amd64".to_owned(), Platform::default())]);
        let is_allowed = |loaded, nodes| check_replacement("a:1", &platforms, &set(loaded), &set(nodes)).is_ok();
        assert!(!is_allowed("amd64 arm64", "amd64 arm64"));
        assert!(is_allowed("amd64 arm64", "amd64") && is_allowed("amd64", "amd64 arm64"));
    }

    #[test]
    fn different_images_never_share_a_name() {
        let archives = vec![vec![image("a:1", "arm64")], vec![image("a:1", "arm64/v8")]];
        assert!(plan(archives, &set("arm64"), false).is_err());
        assert_ne!(object_name("a/b:V1"), object_name("a-b:v1"));
    }
}
