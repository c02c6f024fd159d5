//! This machine's Ingress controller: its process, and the label that enables it on a worker.

use crate::config::ingress::ON_WORKERS;
use crate::config::spec::ClusterSpec;
use crate::processes::process::{Process, binary_path};
use crate::processes::{control, handover};
use crate::{Home, home};
use anyhow::Context;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kubus_client::{Api, Bus, BusError, Credentials, bus_token};
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, INGRESS_ROLE, INGRESS_TOKEN_PATH, codec, subject};
use std::time::Duration;

/// How often a worker checks its label.
const LABEL_INTERVAL: Duration = Duration::from_secs(10);

/// The controller's process, if this machine runs one.
pub fn process(spec: &ClusterSpec, home: &Home) -> Option<Process> {
    let (name, ports) = spec.ingress_name()?;
    let arguments = [
        ("--credentials", home.credentials(&name).display().to_string()),
        ("--http-port", ports.http.to_string()),
        ("--https-port", ports.https.to_string()),
        ("--access-log", home.log(&format!("{name}-access")).display().to_string()),
        ("--certificate-store", certificate_store(home, &name).display().to_string()),
        ("--certificate-store-key", home.pki(&format!("{name}.key")).display().to_string()),
        ("--handover-socket", handover::socket(home, &name).display().to_string()),
    ];
    let address = spec.network.ingress_address.map(|address| ("--address", address.to_string()));
    let proxies = spec.network.proxy_protocol_from.iter().map(|cidr| ("--proxy-protocol-from", cidr.to_string()));
    // The first node has the label by which API servers find the controllers' hosts.
    let store =
        spec.nodes.first().map(|node| home.data(&format!("nodeagent-{}", node.name)).join("archive/usage/routes"));
    let arguments = arguments
        .into_iter()
        .chain(address)
        .chain(proxies)
        .chain(spec.network.trusted_proxies.iter().map(|cidr| ("--trusted-proxies", cidr.to_string())))
        .chain(store.map(|directory| ("--route-store", directory.display().to_string())))
        .flat_map(|(flag, value)| [flag.to_owned(), value])
        .chain(spec.network.https_redirect.then(|| "--https-redirect".to_owned()))
        .collect();
    Some(Process { name, program: binary_path("kubus-ingress"), arguments })
}

fn certificate_store(home: &Home, name: &str) -> std::path::PathBuf {
    home.data(name).join("store.certificates")
}

/// Runs a controller on this worker while its Node has the label for that. `bus` has the node's identity.
pub async fn follow_label(home: &Home, bus: &Bus) {
    let (mut renew_at, mut printed) = (Timestamp::MIN, String::new());
    loop {
        if let Err(error) = apply_label(home, bus, &mut renew_at).await
            && format!("{error:#}") != printed
        {
            printed = format!("{error:#}");
            eprintln!("Cannot check whether this worker runs an Ingress controller; retrying: {printed}");
        }
        tokio::time::sleep(LABEL_INTERVAL).await;
    }
}

async fn apply_label(home: &Home, bus: &Bus, renew_at: &mut Timestamp) -> anyhow::Result<()> {
    let node_name = subject::node_of(bus.identity()).unwrap_or_default();
    let node = match Api::<Node>::all(bus).last_known().get(node_name).await {
        // The agent registers the node shortly.
        Err(BusError::Api(_)) => return Ok(()),
        node => node?,
    };
    let is_wanted = node.metadata.labels.is_some_and(|labels| labels.contains_key(INGRESS_ROLE));
    let name = "ingress-0".to_owned();
    if is_wanted && *renew_at <= Timestamp::now() {
        let own = Credentials::load(&home.credentials(bus.identity()))?;
        let request =
            ApiRequest { body: codec::encode(&own.token)?.into(), ..ApiRequest::new(Method::Post, INGRESS_TOKEN_PATH) };
        let token: String = codec::decode(&bus.request_ok(request).await?)?;
        let (identity, expiry) = bus_token::identity(&token).zip(bus_token::expiry(&token)).context("invalid token")?;
        Credentials { identity, token, ..own }.save(&home.credentials(&name))?;
        *renew_at = Timestamp::now() + Timestamp::now().duration_until(expiry) / 2;
    }
    if ClusterSpec::existing(home)?.ingress.is_some() != is_wanted {
        let _lock = home::lock_async(home).await?;
        let spec = ClusterSpec { ingress: is_wanted.then_some(ON_WORKERS), ..ClusterSpec::existing(home)? };
        spec.save(home)?;
        match process(&spec, home) {
            Some(controller) => _ = crate::processes::process::start(home, &controller)?,
            None => {
                let store = certificate_store(home, &name);
                tokio::task::block_in_place(|| control::make_way(home, &[name], &[]))?;
                // Without the label, this host may not have the sites' keys.
                crate::home::remove(&store)?;
            }
        }
    }
    Ok(())
}
