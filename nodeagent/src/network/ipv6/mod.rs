//! Reconciles the node's IPv6 nftables table: Services, NetworkPolicy and masquerading. Few Services are dual-stack, so
//! the table is small and is replaced as a whole. Does nothing in an IPv4-only cluster.
//! <https://kubernetes.io/docs/concepts/services-networking/dual-stack/>

mod load_balancers;
pub mod rules;
pub mod services;

use super::access::{Access, LOCAL_LINKS};
use super::cache::{Joined, Key, follow};
use super::controller::delete_stale_flows;
use super::handshakes::{StreamBackends, Sweeper};
use super::host::{HostError, allow_ipv6, has_table, local_links, table};
use super::policy::hold::Hold;
use super::policy::{self, PolicyChains};
use super::ruleset::{Checks, Ruleset};
use super::services::is_proxied;
use super::status::Fault;
use super::subnet::Layout;
use super::udp::UdpBackends;
use super::{Shared, kernel, mtu};
use crate::api::Change;
use futures::StreamExt;
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt;
use kubus_proto::endpoints::SERVICE_LABEL;
use kubus_proto::network_policy::Member;
use load_balancers::Entry;
use rules::Wanted;
use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

/// Capacity of the queue of pod notifications.
const QUEUE_LIMIT: usize = 256;
/// How long changes are batched.
const BATCH_DELAY: Duration = Duration::from_millis(15);
/// Delay before retrying a table that failed to load.
const RETRY: Duration = Duration::from_secs(5);
/// How long a pod waits for its rules. It must also start without the API server.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

enum Notice {
    Joined(Ipv6Addr, Joined, oneshot::Sender<Hold>),
    Left(String),
}

/// A handle to the IPv6 controller. The default one does nothing.
#[derive(Clone, Debug, Default)]
pub struct Ipv6(Option<mpsc::Sender<Notice>>);

impl std::fmt::Debug for Notice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Joined(address, ..) => write!(f, "{address} joined"),
            Self::Left(uid) => write!(f, "{uid} left"),
        }
    }
}

impl Ipv6 {
    /// Starts the controller, which becomes active once the cluster has an IPv6 pod CIDR.
    pub(super) fn start(
        shared: Shared,
        layouts: watch::Receiver<Option<Layout>>,
        is_loaded: watch::Sender<bool>,
    ) -> Self {
        let (notices, received) = mpsc::channel(QUEUE_LIMIT);
        tokio::spawn(run(shared, received, layouts, is_loaded));
        Self(Some(notices))
    }

    /// Applies Services and NetworkPolicy to a pod, waits for the rules, and returns the hold that they enforce. Returns
    /// `None` at once if the pod has no IPv6 address.
    pub(crate) async fn join(&self, address: &str, uid: &str, pod: Option<&Pod>) -> Option<Hold> {
        let notices = self.0.as_ref()?;
        let address = address.parse().ok()?;
        let (done, joined) = oneshot::channel();
        let pod = Joined { uid: uid.to_owned(), pod: pod.map(Member::of) };
        // If the controller has stopped, the notice is dropped together with `done`.
        let _ = notices.send(Notice::Joined(address, pod, done)).await;
        // After the timeout, the controller keeps trying.
        Some(tokio::time::timeout(JOIN_TIMEOUT, joined).await.ok().and_then(Result::ok).unwrap_or_default())
    }

    /// Forgets the address of a pod.
    pub async fn leave(&self, uid: &str) {
        if let Some(notices) = &self.0 {
            // If the controller has stopped, there is nothing to forget.
            let _ = notices.send(Notice::Left(uid.to_owned())).await;
        }
    }
}

/// The cached objects that concern IPv6.
#[derive(Default)]
struct Cache {
    services: BTreeMap<Key, Service>,
    slices: BTreeMap<Key, EndpointSlice>,
    policies: BTreeMap<Key, NetworkPolicy>,
    /// The node's pods by uid, as the API has them.
    pods: BTreeMap<String, Member>,
    own: BTreeMap<Ipv6Addr, Joined>,
}

impl Cache {
    fn follow_pods(&mut self, change: Change<Pod>) {
        let entry = |pod: &Pod| (pod.uid().unwrap_or_default(), Member::of(pod));
        match change {
            Change::All(all) => self.pods = all.iter().map(entry).collect(),
            Change::Applied(pod) => self.pods.extend([entry(&pod)]),
            Change::Deleted(pod) => drop(self.pods.remove(&pod.uid().unwrap_or_default())),
        }
    }

    /// The declaration of their set.
    fn cluster_ips(&self) -> String {
        let addresses = self.services.values().filter_map(services::address).map(|address| address.to_string());
        format!("  set cluster_ips {{ type ipv6_addr;{} }}\n", rules::elements(addresses))
    }

    fn wanted(&self, layout: &Layout, node: &str) -> (Wanted, Vec<Entry>) {
        let mut behind: BTreeMap<Key, Vec<&EndpointSlice>> = BTreeMap::new();
        for ((namespace, _), slice) in &self.slices {
            if let Some(service) = slice.labels().get(SERVICE_LABEL) {
                behind.entry((namespace.clone(), service.clone())).or_default().push(slice);
            }
        }
        let (mut ports, mut entries) = (Vec::new(), Vec::new());
        for (key, service) in &self.services {
            let slices = behind.get(key).map_or(&[][..], Vec::as_slice);
            ports.extend(services::ports(service, slices, node));
            entries.extend(load_balancers::entries(service, slices, node));
        }
        // Two Services with one address and port would make the whole table invalid.
        let place = |port: &services::Port| (port.address, port.protocol, port.number);
        let mut taken: std::collections::BTreeSet<_> = ports.iter().map(place).collect();
        entries.retain(|entry| taken.insert(place(&entry.inside)));
        ports.extend(entries.iter().map(|entry| entry.inside.clone()));
        // Prefer the pod's current labels to those that it started with.
        let member = |joined: &'_ Joined| self.pods.get(&joined.uid).or(joined.pod.as_ref()).cloned();
        let own: BTreeMap<Ipv6Addr, Member> =
            self.own.iter().filter_map(|(address, joined)| Some((*address, member(joined)?))).collect();
        let policies = policy::enforced(&self.policies, own.values());
        let own = own.iter().map(|(address, member)| (*address, member)).collect();
        let mut guards = PolicyChains::new(&own, &policies.iter().map(AsRef::as_ref).collect::<Vec<_>>());
        let namespaces = self.own.iter().map(|(address, joined)| ((*address).into(), joined.namespace(&self.pods)));
        guards.add_holds(&namespaces.collect(), &self.policies, layout, None);
        (Wanted { pods: self.own.keys().copied().collect(), inside: layout.inside.clone(), ports, guards }, entries)
    }
}

/// Filters a change by `wanted`. An object that no longer matches counts as deleted.
fn only<K>(change: Change<K>, wanted: impl Fn(&K) -> bool) -> Change<K> {
    match change {
        Change::All(all) => Change::All(all.into_iter().filter(wanted).collect()),
        Change::Applied(object) if !wanted(&object) => Change::Deleted(object),
        other => other,
    }
}

fn has_ipv6(layout: &Option<Layout>) -> bool {
    layout.iter().flat_map(|layout| &layout.inside).any(|range| range.addr().is_ipv6())
}

/// Waits for an IPv6 pod CIDR, possibly forever, and handles pod notifications meanwhile so that no pod blocks. Returns
/// false if the agent is stopping.
async fn wait_for_pod_cidr(
    own: &mut BTreeMap<Ipv6Addr, Joined>,
    notices: &mut mpsc::Receiver<Notice>,
    layouts: &mut watch::Receiver<Option<Layout>>,
) -> bool {
    loop {
        tokio::select! {
            is_known = async { layouts.wait_for(has_ipv6).await.is_ok() } => return is_known,
            notice = notices.recv() => match notice {
                Some(Notice::Joined(address, pod, _)) => drop(own.insert(address, pod)),
                Some(Notice::Left(uid)) => own.retain(|_, joined| joined.uid != uid),
                None => return false,
            },
        }
    }
}

async fn load(script: &str) -> Result<(), HostError> {
    allow_ipv6()?;
    Ok(kernel::nft(script).await?)
}

/// Runs until every handle is dropped.
async fn run(
    Shared { config, options, api, status, narrow_mtu }: Shared,
    mut notices: mpsc::Receiver<Notice>,
    mut layouts: watch::Receiver<Option<Layout>>,
    is_loaded: watch::Sender<bool>,
) {
    let mut cache = Cache::default();
    if !wait_for_pod_cidr(&mut cache.own, &mut notices, &mut layouts).await {
        return;
    }
    let table = table(&config.cluster, &config.node);
    let access = Access::new(&options, &config).script("ip6", &table);
    let mut links = Vec::new();
    let (mut services, mut slices) = (api.watch_services(), api.watch_endpoint_slices());
    let (mut policies, mut pods) = (api.watch_network_policies(), api.watch_pods());
    // The table is not replaced until Services, slices, policies and pods have all been listed.
    let mut synced = [false; 4];
    let (mut loaded, mut due) = (String::new(), None);
    let mut datagrams = UdpBackends::default();
    let mut streams = StreamBackends::default();
    let sweeper = Sweeper::start();
    let (mut check, mut ruleset) = (Checks::start(), Ruleset::default());
    let mut waiting: Vec<(String, oneshot::Sender<Hold>)> = Vec::new();
    loop {
        tokio::select! {
            notice = notices.recv() => match notice {
                Some(Notice::Joined(address, pod, done)) => {
                    waiting.push((pod.namespace(&cache.pods).to_owned(), done));
                    cache.own.insert(address, pod);
                }
                Some(Notice::Left(uid)) => cache.own.retain(|_, joined| joined.uid != uid),
                None => return,
            },
            Ok(()) = layouts.changed() => {}
            Some(change) = services.next() => {
                follow(&mut cache.services, only(change, |service| is_proxied(service) && services::address(service).is_some()));
                synced[0] = true;
            }
            Some(change) = slices.next() => {
                follow(&mut cache.slices, only(change, |slice| is_proxied(slice) && slice.address_type == "IPv6"));
                synced[1] = true;
            }
            Some(change) = policies.next() => {
                follow(&mut cache.policies, change);
                synced[2] = true;
            }
            Some(change) = pods.next() => {
                cache.follow_pods(change);
                synced[3] = true;
            }
            _ = check.tick(), if !loaded.is_empty() => {
                if !ruleset.has_changed() {
                    continue;
                }
                // Otherwise the table is loaded only if it differs, as it does for the bridge of a new node on this host.
                if !has_table("ip6", &table).await.unwrap_or(false) {
                    loaded.clear();
                }
            }
            () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() && synced == [true; 4] => {
                let layout = layouts.borrow().clone().unwrap_or_default();
                let (wanted, entries) = cache.wanted(&layout, &config.node);
                let content = rules::content(&wanted) + &load_balancers::chains(&entries) + &cache.cluster_ips();
                links = local_links().map_or(links, Vec::from_iter);
                let content = [
                    format!("table ip6 {table} {{\n{content}}}\n{access}"),
                    format!("add element ip6 {table} {LOCAL_LINKS} {{ {} }}\n", links.join(", ")),
                    mtu::script("ip6", &table, *narrow_mtu.borrow()),
                ].concat();
                due = None;
                if content != loaded {
                    let script = format!("add table ip6 {table}\ndelete table ip6 {table}\n{content}");
                    let result = load(&script).await;
                    status.report(Fault::Ipv6RulesNotLoaded, &result);
                    is_loaded.send_replace(result.is_ok());
                    match result {
                        Ok(()) => {
                            if std::mem::replace(&mut loaded, content).is_empty() {
                                datagrams.invalidate_all();
                            }
                            // One key for all Services, since there are few.
                            datagrams.set_backends(&Key::default(), services::datagrams(&wanted.ports));
                            delete_stale_flows(datagrams.take_changed(), None);
                            streams.set(&Key::default(), services::streams(&wanted.ports));
                            sweeper.add(streams.take_removed());
                        }
                        Err(_) => {
                            loaded.clear();
                            due = Some(Instant::now() + RETRY);
                        }
                    }
                }
                for (namespace, done) in waiting.drain(..) {
                    // The pod may have stopped waiting.
                    let _ = done.send(Hold::from_snapshots(&namespace, &cache.policies));
                }
                continue;
            }
        }
        due = due.or(Some(Instant::now() + BATCH_DELAY));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn pods_come_and_go_while_there_is_no_range() {
        let (layout, mut layouts) = watch::channel(Some(Layout::default()));
        let (notices, mut received) = mpsc::channel(QUEUE_LIMIT);
        let waiting = tokio::spawn(async move {
            let mut own = BTreeMap::new();
            (wait_for_pod_cidr(&mut own, &mut received, &mut layouts).await, own.len())
        });
        let ipv6 = Ipv6(Some(notices));
        let pods = async {
            ipv6.join("fd00::1", "first", None).await;
            for _ in 0..=QUEUE_LIMIT {
                ipv6.leave("first").await;
            }
            // Once this one is acknowledged, the earlier ones have been handled.
            ipv6.join("fd00::2", "last", None).await;
        };
        tokio::time::timeout(JOIN_TIMEOUT, pods).await.expect("nobody waits for a range");
        let inside = ["fd00::/64".parse().expect("a range")].into();
        layout.send_replace(Some(Layout { inside, ..Layout::default() }));
        assert_eq!(waiting.await.expect("an end"), (true, 1));
    }
}
