//! The part of `kubus join` for a control plane that a recovery or a removal has dropped. It gives up its Raft member and
//! its keys, and keeps its nodes with their containers and volumes.

use crate::commands::recover;
use crate::config::kubeconfig;
use crate::config::spec::ClusterSpec;
use crate::membership::tokens::JoinToken;
use crate::membership::{members, survey};
use crate::processes::{control, supervise};
use crate::security::pki;
use crate::{Home, cluster_settings, home};
use kubus_proto::join::SHARED_FILES;
use nix::fcntl::Flock;
use std::fs::File;

/// What a token shows about this host's control plane.
#[derive(Debug, PartialEq, Eq)]
enum Evidence {
    /// The token's cluster was recovered or restored without it.
    Recovered,
    /// The token lacks its address: it was removed, or it joined after the token was created.
    Unlisted,
    /// It may be a member, or the token is of another cluster or of an outdated part of this one.
    None,
}

fn evidence(spec: &ClusterSpec, token: &JoinToken) -> Evidence {
    if !spec.is_control_plane() || spec.is_on_one_machine() || spec.id != token.cluster.0 || token.epoch < spec.epoch {
        Evidence::None
    } else if token.epoch > spec.epoch {
        Evidence::Recovered
    } else if token.servers().any(|server| server.ip() == spec.advertised_address()) {
        Evidence::None
    } else {
        Evidence::Unlisted
    }
}

/// Whether this host is a control plane that the token's cluster has dropped.
pub async fn is_dropped(spec: &ClusterSpec, token: &JoinToken, home: &Home) -> bool {
    match evidence(spec, token) {
        Evidence::Recovered => true,
        Evidence::None => false,
        // With an outdated CA, this host cannot ask. With an outdated token, it fails to connect and changes nothing.
        Evidence::Unlisted => !has_same_ca(token, home) || is_removed(spec, home).await,
    }
}

pub fn has_same_ca(token: &JoinToken, home: &Home) -> bool {
    std::fs::read_to_string(home.pki("ca.crt")).is_ok_and(|ca| ca == token.credentials.certificate_authority)
}

async fn is_removed(spec: &ClusterSpec, home: &Home) -> bool {
    // Just after a boot, this host's own servers may not know of its removal yet.
    if survey::is_rejected(spec, home, &[]).await {
        return true;
    }
    let Ok(bus) = members::connect_to_quorum(home).await else { return survey::is_excluded(home).await };
    let Ok(members) = members::list(&bus).await else { return false };
    let is_joining = spec.awaits_vote || !spec.learners.is_empty();
    !is_joining && spec.local().all(|own| members.iter().all(|member| member.id != own.id))
}

/// Copies what belongs to the host, and not to the cluster, into the spec with which it joins.
pub fn keep_host_settings(old: &ClusterSpec, spec: &mut ClusterSpec) -> anyhow::Result<()> {
    spec.nodes.extend(old.nodes.iter().skip(1).cloned());
    if !spec.is_control_plane() {
        anyhow::ensure!(
            spec.nodes.len() == 1,
            "this host has several nodes, and a worker has one; join with a token of: kubus token create --control-plane"
        );
        return Ok(());
    }
    spec.gateways.clone_from(&old.gateways);
    spec.ingress = old.ingress;
    spec.network.ingress_address = old.network.ingress_address;
    spec.manifests_dir.clone_from(&old.manifests_dir);
    spec.context.clone_from(&old.context);
    spec.merged_kubeconfig.clone_from(&old.merged_kubeconfig);
    Ok(())
}

/// Stops the host's processes until the returned lock of the home is released. Containers keep running.
pub fn stop(home: &Home) -> anyhow::Result<Flock<File>> {
    let held = home::lock(home)?;
    // A supervisor would register the new keys for the old member, which revokes them.
    supervise::stop_background(home)?;
    supervise::restart_when_unlocked(home)?;
    control::stop_processes(home)?;
    Ok(held)
}

/// Sets the old store aside, and removes the revoked keys. `spec` is what the host becomes.
pub fn retire(old: &ClusterSpec, spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    // First: after an interruption, the old store must not be served with new keys.
    recover::set_stores_aside(home, &member_ids(old))?;
    for identity in pki::stored_identities(home)? {
        home::remove(&home.credentials(&identity))?;
    }
    pki::remove_admin_credentials(home)?;
    pki::remove_server_certificate(home)?;
    home::remove(&home.pki("server.key"))?;
    // The host would take its outdated settings for newer than the cluster's.
    home::remove(&cluster_settings::memory_path(home))?;
    if !spec.is_control_plane() {
        kubeconfig::unmerge(old)?;
        home::remove(&home.kubeconfig())?;
        SHARED_FILES.iter().try_for_each(|name| home::remove(&home.pki(name)))?;
    }
    Ok(())
}

pub fn member_ids(spec: &ClusterSpec) -> Vec<u64> {
    spec.local().map(|member| member.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::spec::ControlPlane;
    use kubus_client::Credentials;

    #[test]
    fn control_plane_is_dropped_only_by_a_newer_epoch_or_a_token_that_lacks_it() {
        let address = [192, 0, 2, 1].into();
        let control_planes = vec![ControlPlane::on_host(1, address)];
        let spec = ClusterSpec { address, control_planes, epoch: 5, ..ClusterSpec::new("own".to_owned()) };
        for (id, epoch, server, expected) in [
            ("own", 6, 1, Evidence::Recovered),
            ("own", 5, 2, Evidence::Unlisted),
            ("own", 5, 1, Evidence::None),
            ("own", 4, 2, Evidence::None),
            ("drill", 6, 2, Evidence::None),
        ] {
            let credentials = Credentials {
                identity: String::new(),
                servers: vec![format!("tls://192.0.2.{server}:4222")],
                certificate_authority: String::new(),
                seed: String::new(),
                token: String::new(),
            };
            let token = JoinToken::new(ClusterSpec { id: id.to_owned(), epoch, ..spec.clone() }, credentials);
            assert_eq!(evidence(&spec, &token), expected, "{id} {epoch} {server}");
        }
    }
}
