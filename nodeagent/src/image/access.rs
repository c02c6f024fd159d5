//! Which pods may use an image that is on the host. One that was pulled with a pod's credentials is only for pods that have
//! the same, until the registry accepts others. <https://kubernetes.io/docs/concepts/containers/images/#ensureimagepullcredentialverification>
//!
//! The records are files, so that the nodes of one machine can share them. The directory `<hash of the id>` restricts an
//! image, and each file in it grants one repository's name to one login or to every pod.

use super::login::Login;
use super::reference::{self, Reference};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Stands for the login of a pull without a pod's credentials.
const EVERY_POD: &str = "every-pod";
/// The prefix of a grant that the registry confirmed.
const CONFIRMED: &str = "confirmed-";
/// The directory of the intents.
const PULLING: &str = "pulling";
/// No pull takes this long, so an older intent was left by a crash or a cancelled pull.
const INTENT_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);

/// The directory of the records.
pub struct Access(PathBuf);

/// Marks a pull with a pod's credentials, whose image is private before its id is known. It stays if the pull is
/// interrupted, since the daemon may have finished it.
#[derive(Serialize, Deserialize)]
pub struct Intent {
    /// The name that is pulled.
    pub reference: String,
    /// The id of the unrestricted image that had this name before.
    pub public_id: Option<String>,
    #[serde(skip)]
    file: PathBuf,
}

impl Intent {
    /// Removes the mark, once the image is recorded or is known not to have come.
    pub fn finish(self) {
        let _ = fs::remove_file(self.file);
    }

    /// Whether its pull has certainly ended.
    pub fn is_abandoned(&self) -> bool {
        let written = fs::metadata(&self.file).and_then(|metadata| metadata.modified());
        written.is_ok_and(|written| written.elapsed().is_ok_and(|age| age > INTENT_LIFETIME))
    }
}

fn hash(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

/// Identifies credentials without revealing them. Any registry would accept a password that it has never seen, so its name is part.
pub fn fingerprint(image: &Reference, Login { username, password, identity_token }: &Login) -> String {
    hash(&serde_json::json!([image.registry, username, password, identity_token]).to_string())
}

/// A registry vouches only for the repository that it was asked about, so a public copy opens no private name.
fn grant_name(image: &Reference, login: Option<&Login>) -> String {
    let holder = login.map_or_else(|| EVERY_POD.to_owned(), |login| fingerprint(image, login));
    format!("{CONFIRMED}{}", hash(&format!("{} {holder}", reference::repository(image))))
}

fn create_directory(directory: &Path) -> io::Result<()> {
    std::os::unix::fs::DirBuilderExt::mode(fs::DirBuilder::new().recursive(true), 0o700).create(directory)
}

fn write(directory: &Path, name: &str, content: &[u8]) -> io::Result<PathBuf> {
    create_directory(directory)?;
    let mut file = fs::File::create(directory.join(name))?;
    file.write_all(content)?;
    file.sync_all()?;
    Ok(directory.join(name))
}

impl Access {
    pub fn new(node_dir: &Path) -> Self {
        Self(node_dir.join("image-access"))
    }

    fn directory(&self, id_or_reference: &str) -> PathBuf {
        self.0.join(hash(id_or_reference))
    }

    /// Whether the records leave the image to only some pods. Look at the [`Self::intents`] first, since an intent goes
    /// only after the record is written.
    pub fn is_restricted(&self, id: &str, image: &Reference) -> bool {
        // Up to 0.3.0, an intent was a directory for the name.
        self.directory(&image.text).exists() || self.directory(id).exists()
    }

    /// Whether a pod with `logins` may use a restricted image without asking the registry.
    pub fn is_granted(&self, id: &str, image: &Reference, logins: &[&Login]) -> bool {
        let directory = self.directory(id);
        let mut holders = logins.iter().copied().map(Some).chain([None]);
        if holders.any(|login| directory.join(grant_name(image, login)).exists()) {
            return true;
        }
        crate::migrate::unconfirmed_grant(&directory, CONFIRMED)
            .is_some_and(|grant| logins.iter().any(|login| fingerprint(image, login) == grant))
    }

    /// Announces a pull with a pod's credentials.
    pub fn intend(&self, image: &Reference, public_id: Option<&str>) -> io::Result<Intent> {
        let mut intent =
            Intent { reference: image.text.clone(), public_id: public_id.map(str::to_owned), file: PathBuf::new() };
        intent.file = write(&self.0.join(PULLING), &uuid::Uuid::new_v4().to_string(), &serde_json::to_vec(&intent)?)?;
        Ok(intent)
    }

    /// The pulls with a pod's credentials that are in progress or were interrupted, other than `own`.
    pub fn intents(&self, own: Option<&Intent>) -> Vec<Intent> {
        let files = fs::read_dir(self.0.join(PULLING)).into_iter().flatten().flatten().map(|entry| entry.path());
        // The pull of an incomplete file has not begun.
        let read = |file: PathBuf| {
            let intent: Intent = serde_json::from_slice(&fs::read(&file).ok()?).ok()?;
            Some(Intent { file, ..intent })
        };
        files.filter(|file| own.is_none_or(|own| own.file != *file)).filter_map(read).collect()
    }

    /// Leaves the image to the pods that have a grant.
    pub fn restrict(&self, id: &str) -> io::Result<()> {
        create_directory(&self.directory(id))
    }

    /// Records that the registry accepted a pod's `login`, or a request without one.
    pub fn grant(&self, id: &str, image: &Reference, login: Option<&Login>) -> io::Result<()> {
        write(&self.directory(id), &grant_name(image, login), &[]).map(drop)
    }

    /// Removes the records of an image that is gone.
    pub fn forget(&self, id: &str) {
        let _ = fs::remove_dir_all(self.directory(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(password: &str) -> Login {
        Login { username: "team".to_owned(), password: password.to_owned(), identity_token: None }
    }

    #[test]
    fn grant_covers_one_repository_in_every_spelling() {
        let directory = tempfile::tempdir().expect("a directory");
        let access = Access::new(directory.path());
        let name = |text: &str| reference::parse(text).expect(text);
        access.grant("id", &name("app:1"), None).expect("recorded");
        let by_digest = format!("index.docker.io/library/app:2@sha256:{}", "a".repeat(64));
        for (text, expected) in
            [("docker.io/app", true), (&by_digest, true), ("team/app:1", false), ("sha256:ab", false)]
        {
            assert_eq!(access.is_granted("id", &name(text), &[]), expected, "{text}");
        }
    }

    #[test]
    fn grants_of_earlier_releases_count_only_for_the_login_that_pulled() {
        let directory = tempfile::tempdir().expect("a directory");
        let access = Access::new(directory.path());
        let image = reference::parse("registry.example/app:1").expect("a name");
        let [right, wrong] = ["right", "wrong"].map(login);
        let record = |name: &str| write(&access.directory("id"), name, &[]).expect("recorded");
        record(&fingerprint(&image, &right));
        assert!(access.is_granted("id", &image, &[&right]));
        record(&fingerprint(&image, &wrong));
        record(EVERY_POD);
        assert!(access.is_restricted("id", &image));
        assert!(!access.is_granted("id", &image, &[&wrong]) && !access.is_granted("id", &image, &[]));
    }
}
