//! Builds the client for an API server from its kubeconfig entry.

use crate::connection::Cluster;
use crate::error::{CliError, Result};
use crate::fail;
use kubus_http::Body;
use kubus_http::client::{Client, ClientBuilder, Idle, Proxies};
use kubus_http::tls::{ServerVerifier, certified_key, client_config};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use std::sync::Arc;

/// Creates a client that presents `certificate`, unless that is empty.
pub(super) fn client(cluster: &Cluster, certificate: &[u8], key: &[u8]) -> Result<Client<Body>> {
    let Some((host, _)) = cluster.address() else { fail!("invalid server URL {:?}", cluster.server) };
    let mut builder = ClientBuilder::new(proxies(cluster)?).always_tunnel();
    if !cluster.is_plain() {
        let name = if cluster.tls_server_name.is_empty() { &host } else { &cluster.tls_server_name };
        builder = builder.server_name(name).map_err(|error| invalid("server name", error))?;
        builder = builder.tls(tls_config(cluster, certificate, key)?);
    }
    Ok(builder.pooled(Idle::default()))
}

fn invalid(what: &str, error: impl std::fmt::Display) -> CliError {
    CliError::message(format!("invalid {what}: {error}"))
}

fn certificates(what: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
    let all: Vec<_> = CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|e| invalid(what, e))?;
    if all.is_empty() { Err(invalid(what, "no certificate in PEM format")) } else { Ok(all) }
}

fn tls_config(cluster: &Cluster, certificate: &[u8], key: &[u8]) -> Result<ClientConfig> {
    let verifier = match cluster.ca.as_slice() {
        _ if cluster.is_insecure => ServerVerifier::insecure(),
        [] => ServerVerifier::system_and(Vec::new()),
        pem => {
            let trusted = certificates("certificate-authority", pem)?;
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(trusted.iter().cloned());
            ServerVerifier::trusting(trusted, roots).map_err(|error| invalid("certificate-authority", error))?
        }
    };
    if certificate.is_empty() {
        return Ok(client_config(verifier, None));
    }
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| invalid("client-key", error))?;
    let chain = certificates("client-certificate", certificate)?;
    let identity = certified_key(chain, key).map_err(|error| invalid("client-certificate or client-key", error))?;
    Ok(client_config(verifier, Some(Arc::new(identity))))
}

/// The cluster's `proxy-url`, or else the proxy in the environment.
fn proxies(cluster: &Cluster) -> Result<Proxies> {
    if !cluster.proxy_url.is_empty() {
        return Proxies::only("proxy-url", &cluster.proxy_url).map_err(|error| invalid("kubeconfig", error));
    }
    // kubectl does not read `ALL_PROXY`, and both must reach the same clusters.
    Ok(Proxies::from_variables(|name| std::env::var(name).ok().filter(|_| !name.eq_ignore_ascii_case("ALL_PROXY"))))
}
