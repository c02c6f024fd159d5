//! The image transformer: changes the name, tag or digest of container images.

use crate::kustomize::field_spec::{self, Action, Create, FieldSpec};
use crate::kustomize::node::{Node, Tag};
use crate::kustomize::resource::{Resource, or};
use crate::kustomize::{Outcome, select};
use serde::Deserialize;

/// An entry of `images`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kustomize) struct Image {
    /// A regular expression.
    name: String,
    new_name: String,
    new_tag: String,
    tag_suffix: String,
    digest: String,
}

impl Image {
    /// Changes the images of all containers, wherever they are, and then those that `specs` name. As in kustomize, an
    /// image that both reach gets a `tagSuffix` twice.
    pub(super) fn apply(&self, resources: &mut [Resource], specs: &[FieldSpec]) -> Outcome {
        let word = "[a-zA-Z0-9_.{}-]*";
        let pattern = select::regex(&format!("^{}(:{word})?(@sha256:{word})?$", self.name))?;
        let mut update = |field: &mut Node| match field {
            Node::Scalar(image) if pattern.is_match(&image.text) => {
                let changed = self.changed(&image.text);
                field.set_scalar(&changed, Tag::Untagged)
            }
            Node::Scalar(_) => Ok(()),
            _ => Err(field.mismatch("an image name")),
        };
        for resource in resources.iter_mut().filter(|resource| resource.kind() != "CustomResourceDefinition") {
            visit_containers(&mut resource.object, &mut update)
                .map_err(|reason| format!("{}: {reason}", resource.id()))?;
            field_spec::visit(specs, resource, Create::Nothing, &mut update)?;
        }
        Ok(())
    }

    fn changed(&self, image: &str) -> String {
        let (rest, digest) = image.split_once('@').unwrap_or((image, ""));
        // A colon before the first slash belongs to the registry's port.
        let path = rest.find('/').unwrap_or(0);
        let (name, tag) =
            rest[path..].find(':').map_or((rest, ""), |colon| (&rest[..path + colon], &rest[path + colon + 1..]));
        let (tag, digest) = match (self.new_tag.as_str(), self.digest.as_str(), self.tag_suffix.as_str()) {
            ("", "", "") => (tag.to_owned(), digest),
            ("", "", suffix) => (format!("{tag}{suffix}"), ""),
            (tag, digest, _) => (tag.to_owned(), digest),
        };
        let part =
            |separator: char, text: &str| if text.is_empty() { String::new() } else { format!("{separator}{text}") };
        format!("{}{}{}", or(&self.new_name, name), part(':', &tag), part('@', digest))
    }
}

/// Calls `act` with the `image` of each item of every list named `containers` or `initContainers`.
fn visit_containers(node: &mut Node, act: Action<'_>) -> Outcome {
    match node {
        Node::Scalar(_) => Ok(()),
        Node::List(items) => items.iter_mut().try_for_each(|item| visit_containers(item, act)),
        Node::Map(entries) => entries.iter_mut().try_for_each(|(key, value)| {
            visit_containers(value, act)?;
            let ("containers" | "initContainers", Node::List(containers)) = (key.as_str(), value) else {
                return Ok(());
            };
            containers.iter_mut().filter_map(|container| container.get_mut("image")).try_for_each(&mut *act)
        }),
    }
}
