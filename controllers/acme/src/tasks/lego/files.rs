//! The directory of one run of lego: the account that it reads, and the certificate and log that it writes.

use crate::tasks::order::Issued;
use base64::prelude::{BASE64_STANDARD, Engine};
use kubus_api::acme::Settings;
use serde_json::json;
use std::fs::{self, File, Permissions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use tempfile::TempDir;

/// In memory, because private keys never reach a disk in plain text.
pub const PARENT: &str = "/dev/shm";
const LOG_FILE: &str = "log";
const LOG_LIMIT_BYTES: u64 = 64 << 10;

/// Dropping it removes the files.
pub struct Directory(TempDir);

impl Directory {
    /// With a complete registration, lego creates no account. Each version ignores the other's fields.
    pub fn with_account(settings: &Settings, url: &str, key_pem: &str) -> io::Result<Self> {
        let private = Permissions::from_mode(0o700);
        let root = tempfile::Builder::new().prefix("kubus-lego-").permissions(private).tempdir_in(PARENT)?;
        let email = settings.email.as_deref().unwrap_or_default();
        let authority = settings.directory().split(['/', '?']).nth(2).unwrap_or_default();
        let account = root.path().join("accounts").join(authority.replace(':', "_")).join(email);
        for keys in [&account, &account.join("keys")] {
            fs::create_dir_all(keys)?;
            fs::write(keys.join(format!("{email}.key")), key_pem)?;
        }
        let registration = json!({"uri": url, "body": {"status": "valid"}, "accountURL": url, "status": "valid"});
        fs::write(account.join("account.json"), json!({"email": email, "registration": registration}).to_string())?;
        Ok(Self(root))
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn certificate(&self, first_name: &str) -> io::Result<Issued> {
        let stem = first_name.replace('*', "_");
        let read = |extension: &str| fs::read_to_string(self.path().join(format!("certificates/{stem}.{extension}")));
        Ok(Issued { chain: read("crt")?, private_key: read("key")? })
    }

    pub fn create_log(&self) -> io::Result<File> {
        File::create(self.path().join(LOG_FILE))
    }

    /// Only its end.
    pub fn read_log(&self) -> io::Result<String> {
        let mut file = File::open(self.path().join(LOG_FILE))?;
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(LOG_LIMIT_BYTES)))?;
        let mut end = Vec::new();
        file.take(LOG_LIMIT_BYTES).read_to_end(&mut end)?;
        Ok(String::from_utf8_lossy(&end).into_owned())
    }
}

/// Converts a valid P-256 key from PKCS #8 to SEC 1 (RFC 5915), because lego 4.9 reads nothing else.
pub fn key_pem(pkcs8: &[u8]) -> Option<String> {
    const SEQUENCE: &[u8] = b"\x30\x31";
    /// The version, and the header of the scalar.
    const PREFIX: &[u8] = b"\x02\x01\x01\x04\x20";
    const SCALAR_BYTES: usize = 32;
    const CURVE: &[u8] = b"\xa0\x0a\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
    let fields = pkcs8.windows(PREFIX.len() + SCALAR_BYTES).find(|bytes| bytes.starts_with(PREFIX))?;
    let label = "EC PRIVATE KEY";
    let encoded = BASE64_STANDARD.encode([SEQUENCE, fields, CURVE].concat());
    Some(format!("-----BEGIN {label}-----\n{encoded}\n-----END {label}-----\n"))
}
