//! Names, tags and digests of images that a kustomization sets.

use super::file::Image;
use super::resource::Resource;
use serde_json::{Value, json};

/// Sets images in every list of containers or volumes, including those of custom resources.
pub(super) fn set(images: &[Image], resources: &mut [Resource]) {
    for image in images {
        // A CRD's schema has `containers` fields that are not containers.
        let others = resources.iter_mut().filter(|resource| resource.kind() != "CustomResourceDefinition");
        others.for_each(|resource| set_below(image, &mut resource.object));
    }
}

fn set_below(image: &Image, value: &mut Value) {
    let change = |field: &mut Value| {
        if let Some(new) = field.as_str().and_then(|old| changed(image, old)) {
            *field = json!(new);
        }
    };
    match value {
        Value::Object(map) => {
            for (key, value) in map {
                if let (true, Some(items)) = (key == "containers" || key == "initContainers", value.as_array_mut()) {
                    items.iter_mut().filter_map(|item| item.get_mut("image")).for_each(change);
                } else if let (true, Some(items)) = (key == "volumes", value.as_array_mut()) {
                    items.iter_mut().filter_map(|item| item.pointer_mut("/image/reference")).for_each(change);
                } else {
                    set_below(image, value);
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| set_below(image, item)),
        _ => {}
    }
}

/// The new image reference, if the override matches.
fn changed(image: &Image, old: &str) -> Option<String> {
    let (named, digest) = old.split_once('@').map_or((old, None), |(named, digest)| (named, Some(digest)));
    // A colon before a slash belongs to the registry's port.
    let tag_at = named.rfind(':').filter(|at| !named[*at..].contains('/'));
    let (name, tag) = tag_at.map_or((named, None), |at| (&named[..at], Some(&named[at + 1..])));
    if name != image.name {
        return None;
    }
    let name = if image.new_name.is_empty() { name } else { &image.new_name };
    Some(match (image.new_tag.as_str(), image.digest.as_str()) {
        (new_tag, new_digest) if !new_digest.is_empty() => {
            let tag = if new_tag.is_empty() { String::new() } else { format!(":{new_tag}") };
            format!("{name}{tag}@{new_digest}")
        }
        ("", _) => {
            let tag = tag.map(|tag| format!(":{tag}{}", image.tag_suffix)).unwrap_or_default();
            let digest = digest.map(|digest| format!("@{digest}")).unwrap_or_default();
            format!("{name}{tag}{digest}")
        }
        (new_tag, _) => format!("{name}:{new_tag}{}", image.tag_suffix),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_get_new_names_tags_and_digests() {
        let image = |name: &str, new_name: &str, new_tag: &str, digest: &str| Image {
            name: name.into(),
            new_name: new_name.into(),
            new_tag: new_tag.into(),
            digest: digest.into(),
            ..Image::default()
        };
        for (image, old, expected) in [
            (image("nginx", "", "1.29", ""), "nginx", Some("nginx:1.29")),
            (image("nginx", "", "1.29", ""), "nginx:1@sha256:x", Some("nginx:1.29")),
            (image("nginx", "", "1.29", ""), "nginx2", None),
            (image("nginx", "", "1.29", ""), "reg/nginx:1", None),
            (image("nginx", "reg:5000/n", "", ""), "nginx:1", Some("reg:5000/n:1")),
            (image("reg:5000/n", "", "2", ""), "reg:5000/n", Some("reg:5000/n:2")),
            (image("nginx", "", "", "sha256:y"), "nginx:1@sha256:x", Some("nginx@sha256:y")),
        ] {
            assert_eq!(changed(&image, old).as_deref(), expected, "{image:?} of {old}");
        }
    }
}
