//! Keeps a copy of a control plane's disk from taking the place of its original. Two API servers with one member ID would
//! have two votes.

use super::link;
use crate::Home;
use crate::config::spec::{ClusterSpec, ControlPlane};
use anyhow::ensure;
use kubus_client::{Bus, BusError, Credentials};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, UdpSocket};

/// Fails if this control plane gets a new address, and another host runs it at the saved one.
pub async fn check_move(old: &ClusterSpec, new: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    if old.is_on_one_machine() || old.address == new.address || is_local(old.address) {
        return Ok(());
    }
    refuse_if_running(old.local().copied().collect(), home).await
}

/// Fails if the cluster's `list` has this host's member at another address, and it runs there.
pub async fn check_listed(spec: &ClusterSpec, list: Vec<ControlPlane>, home: &Home) -> anyhow::Result<()> {
    let mut listed = listed_elsewhere(spec, list);
    listed.retain(|member| !is_local(member.address));
    refuse_if_running(listed, home).await
}

fn listed_elsewhere(spec: &ClusterSpec, mut listed: Vec<ControlPlane>) -> Vec<ControlPlane> {
    listed.retain(|member| spec.local().any(|own| own.id == member.id && own.address != member.address));
    listed
}

fn is_local(address: IpAddr) -> bool {
    !UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

async fn refuse_if_running(members: Vec<ControlPlane>, home: &Home) -> anyhow::Result<()> {
    for member in members {
        let ControlPlane { id, address, .. } = member;
        ensure!(
            !is_running(member, home).await?,
            "member {id} is running at {address}, so this host is a copy of that one and cannot take its place. To move the \
             member here, first run `kubus down` there, and never start it again. To add a host, install Kubus on a disk \
             without {}, and join it with a token from: kubus token create",
            home.root().display()
        );
    }
    Ok(())
}

/// Whether a NATS server of this cluster is at the member's address. Another cluster's fails the TLS handshake.
async fn is_running(member: ControlPlane, home: &Home) -> anyhow::Result<bool> {
    let address = SocketAddr::new(member.address, member.client);
    match link::exchange(address).await {
        link::Outcome::Open => {}
        // A frozen process can resume.
        link::Outcome::Hung => return Ok(true),
        link::Outcome::Refused | link::Outcome::TimedOut | link::Outcome::NoRoute => return Ok(false),
    }
    let admin = Credentials::load(&home.credentials("admin"))?;
    let connected = Bus::connect(&Credentials { servers: vec![format!("tls://{address}")], ..admin }).await;
    Ok(matches!(connected, Ok(_) | Err(BusError::Refused { .. })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_member_at_another_address_may_be_an_original() {
        let at = |id, host: u8| ControlPlane::on_host(id, [192, 0, 2, host].into());
        let mut spec = ClusterSpec::new("c".to_owned());
        spec.address = [192, 0, 2, 4].into();
        spec.control_planes = vec![at(1, 1), at(2, 4)];
        assert_eq!(listed_elsewhere(&spec, vec![at(1, 9), at(2, 2)]), [at(2, 2)]);
        assert!(listed_elsewhere(&spec, vec![at(1, 1), at(2, 4)]).is_empty());
    }
}
