//! Kubernetes' EncryptionConfiguration, the file that holds the keys.
//! <https://kubernetes.io/docs/reference/config-api/apiserver-config.v1/>

use super::Keyring;
use super::key::Key;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kubus_manifest::SMALL_FILE_LIMIT_BYTES;
use serde::Deserialize;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const API_VERSION: &str = "apiserver.config.k8s.io/v1";
const KIND: &str = "EncryptionConfiguration";
/// Allowed lengths of a secret, in bytes.
const SECRET_BYTES: [usize; 3] = [16, 24, 32];
/// Mode bits that give access to users other than the owner.
const GROUP_AND_OTHER_BITS: u32 = 0o077;

/// The configuration file is unusable.
#[derive(Debug, thiserror::Error)]
pub enum ConfigurationError {
    /// The file cannot be read.
    #[error("cannot read the encryption keys in {file}: {source}")]
    Read {
        /// The file.
        file: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The file is not an EncryptionConfiguration.
    #[error("{file} is not an EncryptionConfiguration: {reason}")]
    Syntax {
        /// The file.
        file: PathBuf,
        /// The parser's error.
        reason: String,
    },
    /// A field has an invalid value.
    #[error("{file}: {field}: {reason}")]
    Field {
        /// The file.
        file: PathBuf,
        /// The field's path.
        field: String,
        /// What the value must be.
        reason: String,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Configuration {
    api_version: String,
    kind: String,
    resources: Vec<Resources>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Resources {
    resources: Vec<String>,
    providers: Vec<Provider>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Provider {
    #[serde(default)]
    aesgcm: Option<Keys>,
    #[serde(default)]
    identity: Option<Identity>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Identity {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Keys {
    keys: Vec<Secret>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Secret {
    name: String,
    secret: String,
}

/// A set of resources and the key that encrypts them.
#[derive(Debug)]
pub(super) struct Rule {
    /// Group and plural, `*` for any.
    patterns: Vec<(String, String)>,
    /// Index of the write key; `None` for `identity`.
    pub writer: Option<usize>,
    /// Whether `identity` is listed at all, which means that unencrypted objects may still exist.
    expects_plain: bool,
}

impl Rule {
    /// Whether the rule applies to `<group>/<plural>`.
    pub fn matches(&self, resource: &str) -> bool {
        let (group, plural) = resource.split_once('/').unwrap_or(("", resource));
        let fits = |wanted: &str, actual: &str| wanted == "*" || wanted == actual;
        self.patterns.iter().any(|(wanted, wanted_plural)| fits(wanted, group) && fits(wanted_plural, plural))
    }
}

/// Parses `secrets`, `deployments.apps`, `*.apps`, `*.` (the core group) or `*.*` into group and plural.
fn pattern(text: &str) -> Result<(String, String), String> {
    match text.split_once('.') {
        _ if text.is_empty() || text.contains('/') || text == "*" => {
            Err(format!("{text:?} is not a valid resource; use secrets, deployments.apps, *.apps, *. or *.*"))
        }
        None => Ok((String::new(), text.to_owned())),
        Some((plural, group)) => Ok((group.to_owned(), plural.to_owned())),
    }
}

impl Keyring {
    /// Reads an EncryptionConfiguration file.
    pub fn load(file: &Path) -> Result<Self, ConfigurationError> {
        let read = |source| ConfigurationError::Read { file: file.to_owned(), source };
        let text = kubus_manifest::read_text(file, SMALL_FILE_LIMIT_BYTES).map_err(read)?;
        let mode = std::fs::metadata(file).map_err(read)?.permissions().mode();
        if mode & GROUP_AND_OTHER_BITS != 0 {
            tracing::warn!(file = %file.display(), "the encryption key file is accessible to other users; set its mode to 0600");
        }
        let keyring = Self::parse(file, &text)?;
        for key in &keyring.keys {
            tracing::info!(name = key.name, fingerprint = %key.id, "loaded an encryption key");
        }
        Ok(keyring)
    }

    /// Parses an EncryptionConfiguration. `file` is used in errors.
    pub fn parse(file: &Path, text: &str) -> Result<Self, ConfigurationError> {
        let syntax = |reason: String| ConfigurationError::Syntax { file: file.to_owned(), reason };
        let wrong = |field: String, reason: String| ConfigurationError::Field { file: file.to_owned(), field, reason };
        let read: Configuration = kubus_manifest::from_str(text).map_err(|error| syntax(error.to_string()))?;
        if (read.api_version.as_str(), read.kind.as_str()) != (API_VERSION, KIND) {
            return Err(syntax(format!("apiVersion must be {API_VERSION} and kind {KIND}")));
        }
        let mut keyring = Self { file: file.to_owned(), ..Self::default() };
        for (i, Resources { resources, providers }) in read.resources.into_iter().enumerate() {
            let patterns = resources.iter().map(|text| pattern(text)).collect::<Result<Vec<_>, _>>();
            let patterns = patterns.map_err(|reason| wrong(format!("resources[{i}].resources"), reason))?;
            let mut writers = Vec::new();
            for (j, provider) in providers.into_iter().enumerate() {
                let field = format!("resources[{i}].providers[{j}]");
                match provider {
                    Provider { aesgcm: None, identity: Some(Identity {}) } => writers.push(None),
                    Provider { aesgcm: Some(keys), identity: None } if !keys.keys.is_empty() => {
                        writers.push(Some(keyring.keys.len()));
                        for (k, secret) in keys.keys.into_iter().enumerate() {
                            let key = secret.read();
                            let field = || format!("{field}.aesgcm.keys[{k}].secret");
                            keyring.keys.push(key.map_err(|reason| wrong(field(), reason))?);
                        }
                    }
                    _ => return Err(wrong(field, "must have either aesgcm with keys, or identity".to_owned())),
                }
            }
            let Some(writer) = writers.first() else {
                return Err(wrong(format!("resources[{i}].providers"), "at least one is required".to_owned()));
            };
            let expects_plain = writers.contains(&None);
            keyring.rules.push(Rule { patterns, writer: *writer, expects_plain });
        }
        Ok(keyring)
    }

    /// Describes which resources are encrypted with which keys. The store saves this string, and is re-encrypted when
    /// it changes.
    pub fn plan(&self) -> String {
        let key = |rule: &Rule| rule.writer.and_then(|writer| self.keys.get(writer)).map(|key| key.id.to_string());
        let rules: Vec<_> = self.rules.iter().map(|rule| (&rule.patterns, key(rule), rule.expects_plain)).collect();
        if rules.is_empty() { String::new() } else { format!("{rules:?}") }
    }
}

impl Secret {
    fn read(&self) -> Result<Key, String> {
        let secret = STANDARD.decode(self.secret.trim()).map_err(|error| format!("must be base64: {error}"))?;
        if !SECRET_BYTES.contains(&secret.len()) {
            return Err(format!("must have 16, 24 or 32 bytes, not {}", secret.len()));
        }
        Ok(Key::new(&self.name, &secret))
    }
}
