//! Which pods may use an image that is on the host. One that was pulled with a pod's credentials is only for pods that have
//! the same, until a pull proves others. <https://kubernetes.io/docs/concepts/containers/images/#ensureimagepullcredentialverification>
//!
//! The records are empty files, so that the nodes of one machine can share them: `<image>/<credentials>`, both hashed.

use super::login::Login;
use super::reference::Reference;
use sha2::{Digest, Sha256};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The record of an image that was pulled without a pod's credentials.
const EVERY_POD: &str = "every-pod";

/// The directory of the records.
pub struct Access(PathBuf);

/// Marks a pull in progress, whose image is private before its id is known. After a crash the mark stays.
pub struct Intent(PathBuf);

impl Drop for Intent {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
        let _ = self.0.parent().map(fs::remove_dir);
    }
}

fn hash(text: &str) -> String {
    format!("{:x}", Sha256::digest(text))
}

/// Identifies credentials without revealing them. Any registry would accept a password that it has never seen, so its name is part.
pub fn fingerprint(image: &Reference, Login { username, password, identity_token }: &Login) -> String {
    hash(&serde_json::json!([image.registry, username, password, identity_token]).to_string())
}

fn touch(directory: &Path, name: &str) -> io::Result<PathBuf> {
    std::os::unix::fs::DirBuilderExt::mode(fs::DirBuilder::new().recursive(true), 0o700).create(directory)?;
    fs::File::create(directory.join(name))?.sync_all()?;
    Ok(directory.join(name))
}

impl Access {
    pub fn new(node_dir: &Path) -> Self {
        Self(node_dir.join("image-access"))
    }

    fn directory(&self, id_or_reference: &str) -> PathBuf {
        self.0.join(hash(id_or_reference))
    }

    /// Whether only some pods may use the image.
    pub fn is_restricted(&self, id: &str, image: &Reference) -> bool {
        // In this order, since the intent goes only after the record is written.
        self.directory(&image.text).exists() || self.directory(id).exists()
    }

    /// Whether a pod with `logins` may use the image without a pull.
    pub fn allows(&self, id: &str, image: &Reference, logins: &[&Login]) -> bool {
        let mut names = logins.iter().map(|login| fingerprint(image, login)).chain([EVERY_POD.to_owned()]);
        !self.is_restricted(id, image) || names.any(|name| self.directory(id).join(name).exists())
    }

    /// Announces a pull with a pod's credentials.
    pub fn intend(&self, image: &Reference) -> io::Result<Intent> {
        touch(&self.directory(&image.text), &uuid::Uuid::new_v4().to_string()).map(Intent)
    }

    /// Records a successful pull with a pod's `login`, or with none.
    pub fn grant(&self, id: &str, image: &Reference, login: Option<&Login>) -> io::Result<()> {
        match login {
            Some(login) => touch(&self.directory(id), &fingerprint(image, login)).map(drop),
            None if self.is_restricted(id, image) => touch(&self.directory(id), EVERY_POD).map(drop),
            None => Ok(()),
        }
    }

    /// Removes the records of an image that is gone.
    pub fn forget(&self, id: &str) {
        let _ = fs::remove_dir_all(self.directory(id));
    }
}
