//! Requests the application through its Services, from each host, and through each Ingress controller, from outside.

use super::application::{NAME, SERVICES};
use super::scope::Scope;
use super::site::{POLL_INTERVAL, Site, elements};
use crate::traffic::within;
use anyhow::{Context, anyhow, ensure};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(5);
/// For requests that may meet the fault. It exceeds every target, so that the report shows how long they waited.
const RETRY_TIMEOUT: Duration = Duration::from_secs(35);

/// The results of requests.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    pub sent: usize,
    pub failures: Vec<String>,
    pub longest_wait: Option<Duration>,
}

struct Client {
    host: String,
    uses_ingress: bool,
    /// The Services that it requests in turn, and where it connects for each.
    targets: Vec<(String, SocketAddr)>,
    timeout: Duration,
}

/// The running clients. They stop when this is dropped.
pub(super) struct Requests {
    running: Arc<()>,
    threads: Vec<(bool, JoinHandle<nix::Result<Tally>>)>,
}

impl Requests {
    /// Starts clients for all routes that the fault does not excuse. Each client requests every target at least once.
    pub async fn start(site: &Site, scope: &Scope) -> anyhow::Result<Self> {
        let mut requests = Self { running: Arc::new(()), threads: Vec::new() };
        for client in clients(site, scope).await? {
            let uses_ingress = client.uses_ingress;
            let network: PathBuf =
                if uses_ingress { "/proc/self/ns/net".into() } else { format!("/run/netns/{}", client.host).into() };
            let running = Arc::downgrade(&requests.running);
            requests.threads.push((uses_ingress, within(&network, move || client.run(|| running.strong_count() > 0))?));
        }
        Ok(requests)
    }

    /// Returns the results through Services and through the Ingress.
    pub fn stop(self) -> anyhow::Result<[Tally; 2]> {
        drop(self.running);
        let mut totals = <[Tally; 2]>::default();
        for (uses_ingress, thread) in self.threads {
            let tally = thread.join().map_err(|_| anyhow!("a client panicked"))??;
            let total = &mut totals[usize::from(uses_ingress)];
            total.sent += tally.sent;
            total.failures.extend(tally.failures);
            total.longest_wait = total.longest_wait.max(tally.longest_wait);
        }
        Ok(totals)
    }
}

/// Fails unless every route works.
pub(super) async fn check_all(site: &Site) -> anyhow::Result<()> {
    let tallies = Requests::start(site, &Scope::default()).await?.stop()?;
    tallies.into_iter().flat_map(|tally| tally.failures).next().map_or(Ok(()), |failure| Err(anyhow!(failure)))
}

async fn clients(site: &Site, scope: &Scope) -> anyhow::Result<Vec<Client>> {
    let hosts = &site.testbed.hosts;
    let services = site.get(SERVICES).await?;
    let cluster_ip = |name: &str| {
        let service = elements(&services["items"]).find(|service| service["metadata"]["name"] == name)?;
        Some((name.to_owned(), SocketAddr::new(service["spec"]["clusterIP"].as_str()?.parse().ok()?, 80)))
    };
    let mut clients = Vec::new();
    // Simulated containers serve nothing.
    for (from, host) in hosts.iter().enumerate().filter(|(_, host)| host.has_engine) {
        let reachable = (0..hosts.len()).filter(|to| !scope.crosses(from, *to));
        let mut names: Vec<&str> = reachable.map(|to| hosts[to].name.as_str()).collect();
        let reaches_all = names.len() == hosts.len();
        if reaches_all {
            names.push(NAME);
        }
        let targets = names.iter().copied().map(cluster_ip).collect::<Option<_>>().context("a Service is missing")?;
        clients.push(Client { host: host.name.clone(), uses_ingress: false, targets, timeout: TIMEOUT });
        if from < site.control_planes && !scope.ingresses.contains(&from) {
            clients.push(Client::at_ingress(&host.name, host.address, &names, TIMEOUT));
            if !reaches_all {
                // The controller must leave the pods behind the fault, and retry on another.
                clients.push(Client::at_ingress(&host.name, host.address, &[NAME], RETRY_TIMEOUT));
            }
        }
    }
    Ok(clients)
}

impl Client {
    fn at_ingress(host: &str, address: Ipv4Addr, services: &[&str], timeout: Duration) -> Self {
        let targets = services.iter().map(|name| ((*name).to_owned(), (address, 80).into())).collect();
        Self { host: host.to_owned(), uses_ingress: true, targets, timeout }
    }

    fn run(&self, is_running: impl Fn() -> bool) -> Tally {
        let mut tally = Tally::default();
        for (service, address) in self.targets.iter().cycle() {
            tally.sent += 1;
            let time = jiff::Timestamp::now();
            let began = Instant::now();
            let result = get(service, *address, self.timeout);
            tally.longest_wait = tally.longest_wait.max(Some(began.elapsed()));
            if let Err(error) = result {
                tally
                    .failures
                    .push(format!("{time:.1}: from {} to Service {service} at {address}: {error}", self.host));
            }
            if is_running() {
                std::thread::sleep(POLL_INTERVAL);
            } else if tally.sent >= self.targets.len() {
                break;
            }
        }
        tally
    }
}

fn get(name: &str, address: SocketAddr, timeout: Duration) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(format!("GET / HTTP/1.1\r\nHost: {name}\r\nConnection: close\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let status = response.lines().next().unwrap_or("empty response");
    ensure!(status.contains(" 200 ") && response.contains("nginx 1."), "{status}");
    Ok(())
}
