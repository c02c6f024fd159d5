//! Registers this host's keys in the cluster's key registry, and renews a worker's token.

use crate::config::spec::ClusterSpec;
use crate::security::{identity, pki};
use crate::{Home, home};
use anyhow::Context;
use kubus_client::{Bus, Credentials, bus_token};
use kubus_proto::credentials::{CREDENTIALS_PATH, Grant, Owner, RENEW_PATH, Registration, Registry, Renewed};
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec, typed};
use std::collections::BTreeSet;

/// A worker's renewal token in `pki/`.
pub const RENEWAL_TOKEN: &str = "renewal.jwt";

pub async fn registry(bus: &Bus) -> anyhow::Result<Registry> {
    Ok(typed::decode(&bus.request_ok(ApiRequest::new(Method::Get, CREDENTIALS_PATH)).await?)?)
}

/// Sets an owner's keys, which revokes its others.
pub async fn register(bus: &Bus, registration: &Registration) -> anyhow::Result<()> {
    let body = codec::encode(registration)?.into();
    bus.request_ok(ApiRequest { body, ..ApiRequest::new(Method::Put, CREDENTIALS_PATH) }).await?;
    Ok(())
}

/// Registers this control plane's keys, unless `known` has exactly those.
pub async fn register_host(spec: &ClusterSpec, home: &Home, bus: &Bus, known: &Registry) -> anyhow::Result<()> {
    let owner = Owner::Member(spec.local().next().context("this host is not a control plane")?.id);
    let mut keys = BTreeSet::from([pki::admin_key_id(home)?]);
    keys.extend(spec.inherited_admin_keys.iter().cloned());
    for identity in pki::stored_identities(home)? {
        keys.extend(bus_token::public_key(&Credentials::load(&home.credentials(&identity))?.token));
    }
    let (registration, mut expected) = (Registration { owner, keys }, known.clone());
    expected.register(&registration);
    if expected == *known { Ok(()) } else { register(bus, &registration).await }
}

/// Revokes in a restored registry what this host knows to be revoked, so that other control planes learn it too.
pub async fn revoke_again(spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    if spec.is_on_one_machine() {
        return Ok(());
    }
    let bus = crate::connection::connect(home).await?;
    for registration in revocations(&registry(&bus).await?, &spec.revoked.iter().cloned().collect()) {
        register(&bus, &registration).await?;
    }
    Ok(())
}

/// The registrations that make `registry` revoke all of `revoked`.
fn revocations(registry: &Registry, revoked: &BTreeSet<String>) -> Vec<Registration> {
    let (valid, mut all) = (|| registry.0.iter().filter(|(_, grant)| !grant.revoked), Vec::<Registration>::new());
    for (_, Grant { owner, .. }) in valid().filter(|(key, _)| revoked.contains(*key)) {
        if all.iter().all(|registration| registration.owner != *owner) {
            let kept = valid().filter(|(key, grant)| grant.owner == *owner && !revoked.contains(*key));
            all.push(Registration { owner: owner.clone(), keys: kept.map(|(key, _)| key.clone()).collect() });
        }
    }
    // Keys that were issued after the backup go to a member that never exists, which then gives them up.
    let unknown: BTreeSet<String> = revoked.iter().filter(|key| !registry.0.contains_key(*key)).cloned().collect();
    if !unknown.is_empty() {
        all.extend([unknown, BTreeSet::new()].map(|keys| Registration { owner: Owner::Member(0), keys }));
    }
    all
}

/// Gets a new token for this worker's agent, and returns its expiry.
pub async fn renew_node(spec: &ClusterSpec, home: &Home) -> anyhow::Result<jiff::Timestamp> {
    let file = home.credentials(&identity::own_node(spec)?);
    let mut caller = Credentials::load(&file)?;
    if let Ok(token) = std::fs::read_to_string(home.pki(RENEWAL_TOKEN))
        && bus_token::public_key(&token) == bus_token::public_key(&caller.token)
    {
        caller = Credentials { identity: bus_token::identity(&token).unwrap_or_default(), token, ..caller };
    }
    let bus =
        Bus::connect(&caller).await.context("if this node was removed or the CA was rotated, run: kubus join TOKEN")?;
    let body = codec::encode(&caller.token)?.into();
    let Renewed { token, renewal_token } =
        typed::decode(&bus.request_ok(ApiRequest { body, ..ApiRequest::new(Method::Post, RENEW_PATH) }).await?)?;
    let (expiry, current) =
        (bus_token::expiry(&token).context("the new token has no expiry")?, Credentials::load(&file)?);
    anyhow::ensure!(current.seed == caller.seed, "the node rejoined the cluster during the renewal");
    home::write_private(&home.pki(RENEWAL_TOKEN), renewal_token.as_bytes())?;
    Credentials { token, ..current }.save(&file)?;
    Ok(expiry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_registry_revokes_exactly_the_keys_that_the_host_knows() {
        let keys = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        let mut registry = Registry::default();
        registry.register(&Registration { owner: Owner::Member(1), keys: keys(&["admin", "apiserver"]) });
        registry.register(&Registration { owner: Owner::Node("n".to_owned()), keys: keys(&["node"]) });
        let revoked = keys(&["admin", "later", "node"]);
        revocations(&registry, &revoked).iter().for_each(|registration| registry.register(registration));
        assert_eq!(registry.revoked().cloned().collect::<BTreeSet<_>>(), revoked);
        assert!(revocations(&registry, &revoked).is_empty());
    }
}
