//! Keys and certificates: the cluster CA, the NATS server and admin certificates, the NATS operator, and an nkey for
//! each identity. Gateways issue their own serving certificates.

use crate::Home;
use crate::config::spec::ClusterSpec;
use crate::home::write_private;
use crate::security::identity::identities;
use anyhow::Context;
use jiff::Timestamp;
use kubus_client::bus_token::{self, OperatorKeys};
use kubus_client::{Credentials, certificate};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use std::time::Duration;

/// The revoked NATS keys in `pki/`, one per line, so that a copy of that directory has them.
pub const REVOKED_KEYS_FILE: &str = "revoked-keys";
/// File with the NATS operator and account keys.
const OPERATOR_FILE: &str = "bus.json";

/// The CA's common name.
pub const CA_NAME: &str = "kubus-ca";
const CA_LIFETIME: Duration = Duration::from_secs(10 * kubus_proto::credentials::LIFETIME_S);

/// Whether a credential is past half its lifetime, or was issued for much longer, as those of format 1 were.
fn is_due(expiry: Option<Timestamp>, life: Duration) -> bool {
    let now = Timestamp::now();
    !expiry.is_some_and(|expiry| (now + life / 2..now + life * 2).contains(&expiry))
}

fn expire_after(parameters: &mut CertificateParams, life: Duration) {
    parameters.not_after = (std::time::SystemTime::now() + life).into();
}

/// The key in `file`, created if it is missing. Renewals keep their key, so that revoking it covers them all.
fn key(home: &Home, file: &str) -> anyhow::Result<KeyPair> {
    if !home.pki(file).exists() {
        write_private(
            &home.pki(file),
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem().as_bytes(),
        )?;
    }
    Ok(KeyPair::from_pem(&std::fs::read_to_string(home.pki(file))?)?)
}

/// Creates the credentials that a control plane lacks, and renews those that are due.
pub fn ensure(spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    if !home.pki("ca.crt").exists() {
        create_ca(home).context("cannot create the cluster CA")?;
    }
    let life = spec.settings.lifetime();
    let needs = |file: &str| is_due(certificate::read(&home.pki(file)).map(|found| found.not_after), life);
    if needs("server.crt") {
        issue_server(spec, home).context("cannot issue the NATS server certificate")?;
    }
    if !home.pki("service-account.key").exists() {
        write_private(
            &home.pki("service-account.key"),
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem().as_bytes(),
        )?;
    }
    let authority = std::fs::read_to_string(home.pki("ca.crt"))?;
    if needs("admin.crt") {
        issue_admin(home, &authority, life).context("cannot issue the admin certificate")?;
    }
    let bus = operator(home)?;
    for (position, (identity, role)) in identities(spec).into_iter().enumerate() {
        let servers = spec.servers(preferred_server(&identity, position, spec));
        let (seed, servers) = match Credentials::load(&home.credentials(&identity)) {
            Ok(existing) if !lists_servers(&existing, &servers) => (existing.seed, servers),
            Ok(existing) if is_due(bus_token::expiry(&existing.token), life) => (existing.seed, existing.servers),
            // An upgrade can give a role more subjects.
            Ok(existing) if !bus_token::has_permissions(&existing.token, &identity, &role) => {
                (existing.seed, existing.servers)
            }
            Ok(_) => continue,
            Err(_) => (nkeys::KeyPair::new_user().seed()?, servers),
        };
        let token = bus.issue_token(&identity, &role, &nkeys::KeyPair::from_seed(&seed)?.public_key(), Some(life))?;
        save_credentials(
            home,
            &Credentials { identity, servers, certificate_authority: authority.clone(), seed, token },
        )?;
    }
    Ok(())
}

/// Deletes the NATS server certificate, the only one that names the host's address, so that [`ensure`] reissues it.
pub fn remove_server_certificate(home: &Home) -> anyhow::Result<()> {
    crate::home::remove(&home.pki("server.crt"))
}

/// Deletes the admin credentials, so that [`ensure`] issues them with new keys.
pub fn remove_admin_credentials(home: &Home) -> anyhow::Result<()> {
    [home.pki("admin.crt"), home.pki("admin.key"), home.credentials("admin")]
        .iter()
        .try_for_each(|file| crate::home::remove(file))
}

/// The key ID by which the admin certificate is revoked.
pub fn admin_key_id(home: &Home) -> anyhow::Result<String> {
    Ok(certificate::read(&home.pki("admin.crt")).context("cannot read the admin certificate")?.key_id)
}

/// The identities that have a credentials file here, in use or not.
pub fn stored_identities(home: &Home) -> anyhow::Result<Vec<String>> {
    let names = crate::home::names(&home.credentials_directory())?;
    Ok(names
        .iter()
        .filter_map(|name| name.strip_suffix(".json"))
        .filter(|name| crate::security::identity::is_identity(name))
        .map(str::to_owned)
        .collect())
}

/// Whether the credentials list all of `servers`, with the same one first. Node agents add servers that they discover.
fn lists_servers(credentials: &Credentials, servers: &[String]) -> bool {
    let known = &credentials.servers;
    known.first() == servers.first() && servers.iter().all(|server| known.contains(server))
}

/// Writes an identity's credentials file.
pub fn save_credentials(home: &Home, credentials: &Credentials) -> anyhow::Result<()> {
    Ok(credentials.save(&home.credentials(&credentials.identity))?)
}

/// Path of the NATS operator's keys.
pub fn operator_file(home: &Home) -> std::path::PathBuf {
    home.pki(OPERATOR_FILE)
}

/// Loads the NATS operator, creating it if it is missing.
pub fn operator(home: &Home) -> anyhow::Result<OperatorKeys> {
    let path = operator_file(home);
    match std::fs::read(&path) {
        Ok(text) => serde_json::from_slice(&text).with_context(|| format!("{} is damaged", path.display())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let authority = OperatorKeys::new()?;
            write_private(&path, &serde_json::to_vec(&authority)?)?;
            Ok(authority)
        }
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// The public nkey of an identity of this machine.
pub fn public_key(home: &Home, identity: &str) -> anyhow::Result<String> {
    Ok(nkeys::KeyPair::from_seed(&Credentials::load(&home.credentials(identity))?.seed)?.public_key())
}

/// Index of the preferred NATS server: an API server's own, and round-robin for other identities.
fn preferred_server(identity: &str, position: usize, spec: &ClusterSpec) -> usize {
    let own = identity.strip_prefix("apiserver-").and_then(|id| id.parse::<usize>().ok()).map(|id| id - 1);
    own.unwrap_or(position % spec.control_planes.len())
}

fn name(text: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, text);
    name
}

/// Issues the kubeconfig's client certificate, with kubeadm's user and group.
fn issue_admin(home: &Home, authority: &str, life: Duration) -> anyhow::Result<()> {
    let ca_key = KeyPair::from_pem(&std::fs::read_to_string(home.pki("ca.key"))?)?;
    let issuer = Issuer::from_ca_cert_pem(authority, ca_key)?;
    let key = key(home, "admin.key")?;
    let mut admin = CertificateParams::new(Vec::<String>::new())?;
    admin.distinguished_name = name("kubernetes-admin");
    admin.distinguished_name.push(DnType::OrganizationName, "system:masters");
    admin.use_authority_key_identifier_extension = true;
    admin.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    admin.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    expire_after(&mut admin, life);
    let certificate = admin.signed_by(&key, &issuer)?;
    write_private(&home.pki("admin.crt"), certificate.pem().as_bytes())?;
    Ok(())
}

fn create_ca(home: &Home) -> anyhow::Result<()> {
    let ca_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut ca = CertificateParams::new(Vec::<String>::new())?;
    ca.distinguished_name = name(CA_NAME);
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    expire_after(&mut ca, CA_LIFETIME);
    let ca_certificate = ca.self_signed(&ca_key)?;
    write_private(&home.pki("ca.key"), ca_key.serialize_pem().as_bytes())?;
    // Written last, because its presence means that both files exist.
    write_private(&home.pki("ca.crt"), ca_certificate.pem().as_bytes())?;
    Ok(())
}

fn issue_server(spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    let ca_key = KeyPair::from_pem(&std::fs::read_to_string(home.pki("ca.key"))?)?;
    let issuer = Issuer::from_ca_cert_pem(&std::fs::read_to_string(home.pki("ca.crt"))?, ca_key)?;
    let key = key(home, "server.key")?;
    let mut names = ["127.0.0.1", "::1", "localhost"].map(str::to_owned).to_vec();
    if !spec.is_on_one_machine() {
        names.push(spec.advertised_address().to_string());
    }
    let mut server = CertificateParams::new(names)?;
    server.distinguished_name = name("kubus-bus");
    server.use_authority_key_identifier_extension = true;
    server.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    // NATS routes and connections between API servers use mutual TLS, with the same certificate on both sides.
    server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    expire_after(&mut server, spec.settings.lifetime());
    let certificate = server.signed_by(&key, &issuer)?;
    write_private(&home.pki("server.crt"), certificate.pem().as_bytes())?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_that_begins_with_saved_keys_names_its_own_address() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().to_owned());
        home.create().expect("folders");
        let made = |address: [u8; 4]| {
            let mut spec = ClusterSpec::new("a".to_owned());
            spec.address = address.into();
            remove_server_certificate(&home).and_then(|()| ensure(&spec, &home)).expect("makes keys");
            ["ca.crt", "server.crt"].map(|file| std::fs::read(home.pki(file)).expect("a certificate"))
        };
        let [[authority, server], [same_authority, other_server]] = [made([10, 0, 0, 1]), made([10, 0, 0, 2])];
        assert!(authority == same_authority && server != other_server);
    }

    #[test]
    fn servers_that_an_agent_has_heard_of_stay() {
        let all = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        for (kept, wanted, expected) in
            [(&["a", "b"][..], &["a"][..], true), (&["a"], &["a", "b"], false), (&["b", "a"], &["a", "b"], false)]
        {
            let credentials = Credentials {
                identity: "node:a".to_owned(),
                servers: all(kept),
                certificate_authority: String::new(),
                seed: String::new(),
                token: String::new(),
            };
            assert_eq!(lists_servers(&credentials, &all(wanted)), expected, "{kept:?} {wanted:?}");
        }
    }
}
