//! Writes the files that a control plane's processes read.

use crate::config::kubeconfig;
use crate::config::spec::ClusterSpec;
use crate::processes::{apiserver, nats, process};
use crate::security::pki;
use crate::{Home, home};
use kubus_client::certificate::{KEY_ID_PREFIX, REVOKED_FILE};
use nix::sys::signal::Signal;

/// Writes keys, configuration and the kubeconfig. Running NATS servers reload their configuration if it changed.
pub fn write_configuration(spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    if !spec.is_control_plane() {
        // A worker has only its own credentials.
        return Ok(());
    }
    let serving = || std::fs::read(home.pki("server.crt")).ok();
    let before = serving();
    pki::ensure(spec, home)?;
    kubeconfig::write(spec, home)?;
    apiserver::ensure_files(home)?;
    if let Some(ca) = spec.settings.oidc_settings().and_then(|oidc| oidc.ca.as_ref()) {
        write_if_changed(&home.pki(crate::config::oidc::CA_FILE), ca)?;
    }
    if let Some(ca) = &spec.settings.acme.ca {
        write_if_changed(&home.pki(crate::config::acme::CA_FILE), ca)?;
    }
    let (certificates, keys): (Vec<String>, Vec<String>) =
        spec.revoked.iter().cloned().partition(|key| key.starts_with(KEY_ID_PREFIX));
    if !certificates.is_empty() {
        write_if_changed(&home.pki(REVOKED_FILE), &certificates.join("\n"))?;
    }
    if !keys.is_empty() {
        write_if_changed(&home.pki(pki::REVOKED_KEYS_FILE), &keys.join("\n"))?;
    }
    let trust = pki::operator(home)?.trust(&spec.id, &keys)?;
    for one in spec.local() {
        let id = one.id;
        if write_if_changed(&home.nats_config(id), &nats::render(spec, home, one, &trust))? || serving() != before {
            process::signal(home, &format!("nats-{id}"), Signal::SIGHUP)?;
        }
    }
    Ok(())
}

fn write_if_changed(path: &std::path::Path, text: &str) -> std::io::Result<bool> {
    let is_changed = std::fs::read_to_string(path).ok().as_deref() != Some(text);
    if is_changed { home::write_private(path, text.as_bytes()).map(|()| true) } else { Ok(false) }
}
