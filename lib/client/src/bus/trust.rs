//! Provides the CA certificate as an in-memory file.
//!
//! Unless it is given certificate files, async-nats loads all system certificates on every connect. Two hundred
//! simulated nodes that reconnect at once spend seconds on that, miss their pings and reconnect again.

use async_nats::rustls::RootCertStore;
use async_nats::rustls::pki_types::CertificateDer;
use async_nats::rustls::pki_types::pem::PemObject;
use nix::sys::memfd::{MFdFlags, memfd_create};
use std::collections::BTreeMap;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

/// One file per CA. They stay open for the life of the process because reconnects read them.
static FILES: Mutex<BTreeMap<String, std::fs::File>> = Mutex::new(BTreeMap::new());

/// Returns a path from which the PEM text `ca` can be read. Fails if it holds no valid certificate.
pub(super) fn file(ca: &str) -> Result<PathBuf, String> {
    check(ca)?;
    let mut files = FILES.lock().unwrap_or_else(PoisonError::into_inner);
    if !files.contains_key(ca) {
        let made = memfd_create("kubus-ca", MFdFlags::MFD_CLOEXEC).map_err(std::io::Error::from);
        let written = made.and_then(|descriptor| {
            let mut file = std::fs::File::from(descriptor);
            file.write_all(ca.as_bytes())?;
            Ok(file)
        });
        files.insert(
            ca.to_owned(),
            written.map_err(|error| format!("cannot create an in-memory file for the CA certificate: {error}"))?,
        );
    }
    let file = files.get(ca).ok_or("the in-memory CA certificate is missing")?;
    Ok(PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd())))
}

fn check(ca: &str) -> Result<(), String> {
    let invalid = |error: &dyn std::fmt::Display| format!("invalid CA certificate in the credentials: {error}");
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(ca.as_bytes()) {
        roots.add(certificate.map_err(|error| invalid(&error))?).map_err(|error| invalid(&error))?;
    }
    if roots.is_empty() {
        return Err("the credentials contain no CA certificate".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_authority_no_trust() {
        assert!(file("").is_err());
        assert!(file("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n").is_err());
    }

    #[test]
    fn an_authority_is_one_file_that_can_be_read_again() {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let certificate = rcgen::CertificateParams::default().self_signed(&key).expect("a certificate");
        let path = file(&certificate.pem()).expect("a file");
        assert_eq!(file(&certificate.pem()).expect("the same"), path);
        for _ in 0..2 {
            assert_eq!(std::fs::read_to_string(&path).expect("readable"), certificate.pem());
        }
    }
}
