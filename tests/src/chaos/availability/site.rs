//! A cluster with an API address, on which scenarios run.

use super::catalog::{API_PORT, Setup};
use crate::chaos::credentials;
use crate::https::{Https, Identity};
use crate::testbed::{Host, Size, Testbed};
use kubus_client::Bus;
use kubus_proto::request::Method;
use kubus_proto::server_status::{STATUS_PATH, ServerStatus};
use kubus_proto::{ApiRequest, codec};
use serde_json::Value;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant};

/// NATS ignores libfaketime, so credentials must expire in real time. They must also outlast one scenario.
const SHORT_LIFETIME: Duration = Duration::from_secs(150);
/// How long a cluster may take to recover from a scenario.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Site {
    pub testbed: Testbed,
    pub setup: Setup,
    pub control_planes: usize,
    pub api_address: Ipv4Addr,
    pub bus: Bus,
    https: Https,
}

impl Site {
    pub async fn create(setup: Setup, size: Size, programs: &Path) -> anyhow::Result<Self> {
        let size = match setup {
            Setup::Large { control_planes, .. } => Size { control_planes, has_engines: false, ..size },
            Setup::Usual | Setup::Expired => size,
        };
        let testbed = Testbed::without_cluster(size, programs)?;
        let first = &testbed.hosts[0];
        let [a, b, c, _] = first.address.octets();
        let api_address = Ipv4Addr::new(a, b, c, 100);
        let address_flag = format!("--api-address={api_address}");
        let lifetime_flag = format!("--credential-lifetime={}s", SHORT_LIFETIME.as_secs());
        let mut flags = vec![address_flag.as_str()];
        flags.extend((setup == Setup::Expired).then_some(lifetime_flag.as_str()));
        crate::testbed::form_cluster(&testbed, size, &flags)?;
        match setup {
            Setup::Usual => {}
            Setup::Large { nodes, .. } => _ = first.kubus(&["up", &format!("--nodes={nodes}")])?,
            Setup::Expired => {
                testbed.hosts.iter().try_for_each(Host::power_off)?;
                tokio::time::sleep(SHORT_LIFETIME).await;
                testbed.hosts.iter().try_for_each(Host::power_on)?;
                testbed.wait("the renewal of expired credentials", || first.kubus(&["status"]).map(|_| true))?;
            }
        }
        let control_planes = usize::from(size.control_planes);
        let bus = Bus::connect(&credentials(&testbed, control_planes)?[0]).await?;
        let pki = first.home().join("pki");
        let read = |file: &str| std::fs::read_to_string(pki.join(file));
        let admin = Identity { certificate: read("admin.crt")?, key: read("admin.key")? };
        let https = Https::anonymous(API_PORT, &pki).showing(Some(admin));
        Ok(Self { testbed, setup, control_planes, api_address, bus, https })
    }

    /// The host that faults of one worker hit.
    pub fn worker(&self) -> &Host {
        &self.testbed.hosts[self.testbed.hosts.len() - 1]
    }

    /// An administrator's client of the gateway at `address`.
    pub fn gateway(&self, address: Ipv4Addr) -> Https {
        self.https.on_host(address)
    }

    pub async fn get(&self, path: &str) -> anyhow::Result<Value> {
        call(&self.bus, Method::Get, path).await
    }

    pub async fn delete(&self, path: &str) -> anyhow::Result<()> {
        call(&self.bus, Method::Delete, path).await.map(drop)
    }

    pub async fn status(&self) -> anyhow::Result<ServerStatus> {
        Ok(codec::decode(&self.bus.request_ok(ApiRequest::new(Method::Get, STATUS_PATH)).await?)?)
    }
}

/// Sends a request without a body. `path` may have a query.
pub(super) async fn call(bus: &Bus, method: Method, path: &str) -> anyhow::Result<Value> {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let request = ApiRequest { query: query.to_owned(), ..ApiRequest::new(method, path) };
    Ok(codec::decode(&bus.request_ok(request).await?)?)
}

/// Repeats `attempt` until it succeeds. On timeout, returns its last error.
pub(super) async fn eventually<T>(mut attempt: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(2 * POLL_INTERVAL).await,
            result => return result,
        }
    }
}

/// The elements of a JSON array, if it is one.
pub(super) fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}
