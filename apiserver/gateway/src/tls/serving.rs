//! The serving certificate: issued if missing, renewed before it expires, and reloaded when its files change. Open
//! connections are not affected.

use super::{TlsError, issue, provider, read_certificates, read_key};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio_util::sync::CancellationToken;
use x509_parser::prelude::{FromDer, X509Certificate};

/// How often the files and the expiry time are checked.
const POLL_INTERVAL_MS: u64 = 1_000;

/// File locations, and the settings for new certificates.
#[derive(Clone, Debug)]
pub struct ServingFiles {
    /// The serving certificate.
    pub certificate: PathBuf,
    /// The CA's private key.
    pub key: PathBuf,
    /// The CA certificate.
    pub authority: PathBuf,
    /// Its private key.
    pub authority_key: PathBuf,
    /// Subject alternative names in addition to the defaults.
    pub names: Vec<String>,
    /// Lifetime of a new certificate in seconds.
    pub life_s: u64,
}

/// Holds the current serving certificate.
#[derive(Debug)]
pub struct ServingCertificate {
    files: ServingFiles,
    current: RwLock<Current>,
}

#[derive(Clone, Debug)]
struct Current {
    key: Arc<CertifiedKey>,
    validity: Validity,
    /// Whether the cluster CA issued it. One from another CA is the operator's.
    is_own: bool,
    /// The files' modification times when they were loaded.
    stamp: Stamp,
}

impl Current {
    /// The lifetime of its replacement in seconds, if one is due.
    fn renewal(&self, life_s: u64, now_s: i64) -> Option<u64> {
        let postdated = self.validity.postdated_life_s(now_s).filter(|_| self.is_own);
        postdated.map(|rest_s| rest_s.max(life_s)).or(self.validity.is_due(now_s).then_some(life_s))
    }
}

/// Modification times of the certificate and the key.
type Stamp = [Option<SystemTime>; 2];

/// A validity period in Unix time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Validity {
    from_s: i64,
    until_s: i64,
}

impl Validity {
    /// Whether less than a third of the lifetime is left.
    fn is_due(self, now_s: i64) -> bool {
        (self.until_s - now_s).saturating_mul(3) < self.until_s - self.from_s
    }

    /// The time until it ends, if it has not begun. Either the clock was ahead when it was issued, and clients reject
    /// it, or the clock is behind now. A replacement that lasts as long is valid in both cases.
    fn postdated_life_s(self, now_s: i64) -> Option<u64> {
        (now_s < self.from_s).then(|| self.until_s.abs_diff(now_s))
    }
}

impl ServingCertificate {
    /// Loads the certificate. Issues a new one if it is missing, incomplete or due for renewal.
    pub fn start(files: ServingFiles) -> Result<Self, TlsError> {
        let current = match load(&files).ok().filter(|current| !needs_reissue(current, &files)) {
            Some(current) => {
                current.renewal(files.life_s, now_s()).map_or(Ok(current), |life_s| renew(&files, life_s))?
            }
            None => renew(&files, files.life_s)?,
        };
        Ok(Self { files, current: RwLock::new(current) })
    }

    /// The configured files.
    pub fn files(&self) -> &ServingFiles {
        &self.files
    }

    /// Whether the certificate is within its validity period.
    pub fn is_valid(&self) -> bool {
        let Validity { from_s, until_s } = self.current.read().unwrap_or_else(PoisonError::into_inner).validity;
        (from_s..=until_s).contains(&now_s())
    }

    /// Renews and reloads the certificate until `stop` is cancelled.
    pub async fn watch(self: Arc<Self>, stop: CancellationToken) {
        let mut last_error = String::new();
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(Duration::from_millis(POLL_INTERVAL_MS)) => {}
            }
            match self.refresh() {
                Ok(()) => last_error.clear(),
                Err(error) if last_error == error.to_string() => {}
                Err(error) => {
                    tracing::error!(%error, "failed to reload or renew the serving certificate; keeping the current one");
                    last_error = error.to_string();
                }
            }
        }
    }

    fn refresh(&self) -> Result<(), TlsError> {
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner).clone();
        let next = if stamp(&self.files) != current.stamp {
            tracing::info!("the serving certificate has changed; reloading");
            load(&self.files)?
        } else if let Some(life_s) = current.renewal(self.files.life_s, now_s()) {
            tracing::info!("renewing the serving certificate");
            renew(&self.files, life_s)?
        } else {
            return Ok(());
        };
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = next;
        Ok(())
    }
}

impl ResolvesServerCert for ServingCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current.read().unwrap_or_else(PoisonError::into_inner).key.clone())
    }
}

/// Whether the certificate is the cluster CA's and lacks a name or an extension. One from another CA is the operator's and stays.
fn needs_reissue(current: &Current, files: &ServingFiles) -> bool {
    let Ok((_, own)) = X509Certificate::from_der(&current.key.cert[0]) else { return true };
    let missing = issue::missing(&own, &files.names);
    if missing.is_empty() {
        return false;
    }
    let reissue = current.is_own;
    tracing::warn!(?missing, reissue, "the serving certificate is incomplete");
    reissue
}

fn now_s() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() as i64)
}

fn stamp(files: &ServingFiles) -> Stamp {
    [&files.certificate, &files.key].map(|path| std::fs::metadata(path).and_then(|m| m.modified()).ok())
}

fn load(files: &ServingFiles) -> Result<Current, TlsError> {
    let stamp = stamp(files);
    let chain = read_certificates(&files.certificate)?;
    let (_, own) = X509Certificate::from_der(&chain[0]).map_err(|e| TlsError::Damaged(e.to_string()))?;
    let validity =
        Validity { from_s: own.validity().not_before.timestamp(), until_s: own.validity().not_after.timestamp() };
    let authorities = read_certificates(&files.authority).unwrap_or_default();
    let is_own =
        authorities.iter().any(|der| X509Certificate::from_der(der).is_ok_and(|(_, ca)| ca.subject() == own.issuer()));
    let key = CertifiedKey::from_der(chain, read_key(&files.key)?, &provider())?;
    Ok(Current { key: Arc::new(key), validity, is_own, stamp })
}

/// Issues a certificate, writes it and its key to disk, and loads them.
fn renew(files: &ServingFiles, life_s: u64) -> Result<Current, TlsError> {
    let read = |path: &Path| {
        std::fs::read_to_string(path)
            .map_err(|e| TlsError::Read { path: path.display().to_string(), reason: e.to_string() })
    };
    let issued = issue::serving(&read(&files.authority)?, &read(&files.authority_key)?, &files.names, life_s)?;
    // The two files cannot be replaced atomically. A reader that sees a mismatched pair keeps its old one and retries.
    // Write both before renaming either: a disk that fills up in between would leave a mismatched pair, and renewal
    // does not run while the files fail to load.
    let key = write_temporary(&files.key, issued.key.as_bytes())?;
    let certificate = write_temporary(&files.certificate, issued.certificate.as_bytes())?;
    for (new, path) in [(key, &files.key), (certificate, &files.certificate)] {
        std::fs::rename(new, path).map_err(|source| TlsError::Write { path: path.display().to_string(), source })?;
    }
    load(files)
}

/// Writes `content` to `<path>.new`, syncs it, and returns that path.
fn write_temporary(path: &Path, content: &[u8]) -> Result<PathBuf, TlsError> {
    let error = |source| TlsError::Write { path: path.display().to_string(), source };
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    let temporary = PathBuf::from(temporary);
    let mut file = std::fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&temporary)
        .map_err(error)?;
    file.write_all(content).and_then(|()| file.sync_all()).map_err(error)?;
    Ok(temporary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacement_of_a_certificate_from_the_future_lasts_as_long() {
        let validity = Validity { from_s: 200, until_s: 300 };
        assert_eq!([-50, 199, 200].map(|now| validity.postdated_life_s(now)), [Some(350), Some(101), None]);
    }

    #[test]
    fn renewal_is_due_in_the_last_third() {
        let validity = Validity { from_s: 0, until_s: 300 };
        for (now, due) in [(0, false), (199, false), (200, false), (201, true), (299, true), (900, true)] {
            assert_eq!(validity.is_due(now), due, "{now}");
        }
    }
}
