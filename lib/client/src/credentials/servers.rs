//! Keeps the server list of a credentials file current as control plane hosts join and leave, so that a restarted
//! process still finds a NATS server.

use super::{Credentials, CredentialsError};
use crate::bus::settings::spread;
use crate::{Bus, BusError};
use kubus_proto::endpoints::SERVICE_LABEL;
use kubus_proto::kinds::endpoint_slice;
use kubus_proto::network::NODE_LOCAL_LABEL;
use kubus_proto::path::{ResourcePath, encode};
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec};
use serde_json::Value;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The polling interval. Every node polls.
const PERIOD: Duration = Duration::from_secs(15);
/// The maximum number of servers in a file. Each removed one slows down connecting.
const SERVERS_LIMIT: usize = 8;

/// Keeps the credentials file and the connection's server pool up to date. async-nats knows only the servers that
/// existed when it connected, and could not reconnect once those are gone.
pub async fn follow_servers(bus: Bus, file: PathBuf) {
    // A simulated transport has no servers.
    let Some(nats) = bus.nats() else { return };
    let mut followed: Vec<String> = Vec::new();
    let mut has_failed = false;
    loop {
        tokio::time::sleep(PERIOD).await;
        // Keep the current list if the request fails or finds nothing.
        let Some(now) = control_planes(&bus).await.ok().filter(|now| !now.is_empty()) else { continue };
        let path = file.clone();
        match tokio::task::spawn_blocking(move || refresh(&path, &now)).await {
            Ok(Ok(servers)) => {
                has_failed = false;
                if servers != followed && nats.set_server_pool(servers.clone()).await.is_ok() {
                    followed = servers;
                }
            }
            Ok(Err(error)) if !has_failed => {
                tracing::warn!(%error, "failed to update the NATS servers in the credentials file; retrying");
                has_failed = true;
            }
            // Already logged, or the process is exiting.
            Ok(Err(_)) | Err(_) => {}
        }
    }
}

/// The addresses of the control plane hosts, which each run a NATS server: the endpoints of the `kubernetes` Service.
async fn control_planes(bus: &Bus) -> Result<Vec<IpAddr>, BusError> {
    let query = format!("labelSelector={}", encode(&format!("{SERVICE_LABEL}=kubernetes,!{NODE_LOCAL_LABEL}")));
    let path = ResourcePath::of(&endpoint_slice::ROW, "default", "", "");
    let slices = bus.request_ok(ApiRequest { query, ..ApiRequest::new(Method::Get, path) }).await?;
    Ok(addresses(&codec::decode(&slices)?))
}

/// All addresses in a list of EndpointSlices.
fn addresses(slices: &Value) -> Vec<IpAddr> {
    let all = |of: &Value, field: &str| of[field].as_array().cloned().unwrap_or_default();
    let endpoints = all(slices, "items").into_iter().flat_map(|slice| all(&slice, "endpoints"));
    let addresses = endpoints.flat_map(|endpoint| all(&endpoint, "addresses"));
    let mut addresses: Vec<IpAddr> = addresses.filter_map(|address| address.as_str()?.parse().ok()).collect();
    addresses.sort_unstable();
    addresses
}

/// Merges the addresses in `now` into the file and returns the resulting server list.
fn refresh(file: &Path, now: &[IpAddr]) -> Result<Vec<String>, CredentialsError> {
    let credentials = Credentials::load(file)?;
    let mut servers = merged(&credentials.servers, now);
    if kubus_proto::subject::node_of(&credentials.identity).is_some() {
        let is_current = |server: &&String| now.iter().any(|address| has_address(server, *address));
        let current = servers.iter().take_while(is_current).count();
        servers = [spread(&credentials.identity, &servers[..current]), servers[current..].to_vec()].concat();
    }
    if servers != credentials.servers {
        Credentials { servers: servers.clone(), ..credentials }.save(file)?;
    }
    Ok(servers)
}

fn has_address(server: &str, address: IpAddr) -> bool {
    server.split_once("://").is_some_and(|(_, at)| at.parse::<SocketAddr>().is_ok_and(|at| at.ip() == address))
}

/// Orders servers as current and known, current and new, then absent ones, which may only be partitioned. All use the
/// same port.
fn merged(known: &[String], now: &[IpAddr]) -> Vec<String> {
    let first = known.first().and_then(|server| server.split_once("://"));
    let first = first.and_then(|(scheme, at)| Some((scheme, at.rsplit_once(':')?.1.parse::<u16>().ok()?)));
    let Some((scheme, port)) = first else { return known.to_vec() };
    let now: Vec<String> = now.iter().map(|at| format!("{scheme}://{}", SocketAddr::new(*at, port))).collect();
    let (here, gone): (Vec<&String>, Vec<&String>) = known.iter().partition(|server| now.contains(server));
    let new = now.iter().filter(|server| !known.contains(server));
    here.into_iter().chain(new).chain(gone).take(SERVERS_LIMIT).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::os::unix::fs::PermissionsExt;

    fn servers(numbers: &[u8]) -> Vec<String> {
        numbers.iter().map(|number| format!("tls://10.0.0.{number}:4222")).collect()
    }

    fn hosts(numbers: &[u8]) -> Vec<IpAddr> {
        numbers.iter().map(|number| IpAddr::from([10, 0, 0, *number])).collect()
    }

    #[test]
    fn control_planes_are_behind_the_service_of_the_api() {
        let endpoint = |address: &str| json!({"addresses": [address], "conditions": {"ready": true}});
        let slices = json!({"items": [{"endpoints": [endpoint("10.0.0.2")]}, {"endpoints": null},
            {"endpoints": [endpoint("10.0.0.3"), endpoint("10.0.0.1")]}]});
        assert_eq!(addresses(&slices), hosts(&[1, 2, 3]));
        assert!(addresses(&json!({"items": []})).is_empty());
    }

    #[test]
    fn servers_that_are_there_come_first_and_few_are_kept() {
        for (known, now, expected) in [
            (&[1][..], &[1, 2, 3][..], &[1, 2, 3][..]),
            (&[1, 2, 3], &[2, 3], &[2, 3, 1]),
            (&[2, 1], &[1, 2], &[2, 1]),
            (&[1, 2], &[], &[1, 2]),
            (&[1, 2, 3, 4, 5, 6, 7, 8], &[8, 9], &[8, 9, 1, 2, 3, 4, 5, 6]),
        ] {
            assert_eq!(merged(&servers(known), &hosts(now)), servers(expected), "{known:?} {now:?}");
        }
    }

    #[test]
    fn a_file_learns_of_new_servers_and_stays_private() {
        let directory = tempfile::tempdir().expect("directory");
        let file = directory.path().join("node.json");
        let credentials = Credentials {
            identity: "node:a".to_owned(),
            servers: servers(&[1]),
            certificate_authority: "authority".to_owned(),
            seed: "seed".to_owned(),
            token: String::new(),
        };
        credentials.save(&file).expect("written");
        let expected = [spread("node:a", &servers(&[2, 3, 4])), servers(&[1])].concat();
        assert_eq!(refresh(&file, &hosts(&[2, 3, 4])).expect("written again"), expected, "a former member comes last");
        let found = Credentials::load(&file).expect("credentials");
        assert_eq!((found.servers, found.seed.as_str()), (expected, "seed"));
        assert_eq!(std::fs::metadata(&file).expect("a file").permissions().mode() & 0o777, 0o600);
    }
}
