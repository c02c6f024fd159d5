//! Whether an image on the host may stand in for a pull under `imagePullPolicy: Always` while its registry is down.

use super::reference::{self, Reference};
use crate::runtime::ImageInfo;
use kubus_api::image::canonical_name;
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The images that a registry has served. They are files, so that the nodes of one machine can share them.
pub struct Served(PathBuf);

impl Served {
    pub fn new(node_dir: &Path) -> Self {
        Self(node_dir.join("served-images"))
    }

    fn directory(&self, id: &str) -> PathBuf {
        self.0.join(hex::encode(Sha256::digest(id)))
    }

    fn file(&self, id: &str, name: &Reference) -> PathBuf {
        self.directory(id).join(hex::encode(Sha256::digest(reference::repository(name))))
    }

    pub fn record(&self, id: &str, name: &Reference) -> io::Result<()> {
        fs::create_dir_all(self.directory(id))?;
        fs::write(self.file(id, name), [])
    }

    pub fn contains(&self, id: &str, name: &Reference) -> bool {
        self.file(id, name).exists()
    }

    /// Removes the records of an image that is gone.
    pub fn forget(&self, id: &str) {
        _ = fs::remove_dir_all(self.directory(id));
    }
}

/// Whether `other` is a name in the same repository.
pub fn is_same_repository(name: &Reference, other: &str) -> bool {
    reference::parse(other).is_some_and(|other| reference::repository(&other) == reference::repository(name))
}

/// Whether Docker's own data says that the image may have come from the registry of `name`.
pub fn looks_published(name: &Reference, image: &ImageInfo) -> bool {
    match image.digest.as_deref() {
        None => false,
        // The containerd image store gives every image its ID as a digest. Local builds mostly have no slash.
        Some(digest) if digest.ends_with(&image.id) => canonical_name(&name.text).contains(['/', '@']),
        Some(digest) => is_same_repository(name, digest),
    }
}

/// Whether a container that last ran `previous` restarts with the same name, and is not given another image by an edit.
pub fn is_restart(name: &Reference, image: &ImageInfo, previous: &ImageInfo) -> bool {
    // What is known of a run from before the agent's start may be an ID, a digest, a name, or nothing.
    previous.id.is_empty()
        || previous.id == image.id
        || (previous.digest.is_some() && previous.digest == image.digest)
        || canonical_name(&previous.reference) == canonical_name(&name.text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(id: &str, name: &str) -> ImageInfo {
        ImageInfo { id: format!("sha256:{}", id.repeat(64)), reference: name.to_owned(), ..ImageInfo::default() }
    }

    #[test]
    fn only_a_digest_of_its_registry_makes_an_image_published() {
        for (name, digest, expected) in [
            ("team/app", None, false),
            ("docker.io/library/nginx", Some(("nginx", "b")), true),
            ("app", Some(("nginx", "b")), false),
            ("docker.io/library/app", Some(("app", "a")), false),
            ("team/app", Some(("team/app", "a")), true),
            ("registry.test/app", Some(("registry.test/app", "a")), true),
        ] {
            let digest = digest.map(|(repository, digit)| format!("{repository}@sha256:{}", digit.repeat(64)));
            let image = ImageInfo { digest, ..image("a", name) };
            assert_eq!(looks_published(&reference::parse(name).expect(name), &image), expected, "{image:?}");
        }
    }

    #[test]
    fn edited_image_name_is_no_restart() {
        let name = reference::parse("team/app").expect("a name");
        let local = image("a", "team/app:latest");
        for (previous, expected) in
            [(image("a", ""), true), (image("b", "team/app:latest"), true), (image("b", "team/app:1"), false)]
        {
            assert_eq!(is_restart(&name, &local, &previous), expected, "{previous:?}");
        }
    }
}
