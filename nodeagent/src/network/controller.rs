//! Reconciles the node's nftables table and DNS records with Services, pods and NetworkPolicies. One task owns both. It
//! batches changes and recomputes only what they affect.

use super::access::{Access, LOCAL_LINKS};
use super::cache::{Cache, follow};
use super::conntrack::{self, Backends};
use super::content::Content;
use super::dns::DnsState;
use super::draining::Drains;
use super::exposure::EXCLUDED_LABEL;
use super::handshakes::Sweeper;
use super::host::{self, DOCKER_BRIDGE, enable_hairpin};
use super::listeners::Listeners;
use super::local_ports::LocalPorts;
use super::own_address::OwnAddress;
use super::policy::hold::Hold;
use super::ruleset::{Checks, Ruleset, has_legacy_tables};
use super::service_sync::ServiceSync;
use super::status::{Fault, Status};
use super::subnet::{Layout, pod_cidrs};
use super::table::{Part, Table};
use super::{NetworkConfig, Notice, Services, Shared, affinity, announce, dns, kernel, mtu, routes, rules, udp};
use crate::api::Change;
use futures::StreamExt;
use k8s_openapi::api::core::v1::Node;
use kubus_proto::{INGRESS_GROUP, ingress_source};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

/// How long changes are batched.
const BATCH_DELAY: Duration = Duration::from_millis(15);
/// Delay before a table that failed to load is loaded again from scratch.
const RETRY: Duration = Duration::from_secs(5);
/// How long the first lists may take before the node reports that it is waiting for them.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);
/// The node's zone label.
const ZONE: &str = "topology.kubernetes.io/zone";

/// Which initial lists have arrived. The table is not replaced until all have, so the old rules keep working while an
/// agent restarts.
#[derive(Default)]
struct Synced {
    services: bool,
    slices: bool,
    policies: bool,
    dns_namespace: bool,
    pods: bool,
    /// The pods that a previous agent started.
    own: bool,
}

struct Controller {
    config: NetworkConfig,
    status: Status,
    access: Access,
    local_links: BTreeSet<String>,
    /// The one that the table was loaded with.
    narrow_mtu: Option<u32>,
    dns_address: Ipv4Addr,
    dns_port: u16,
    own_address: Option<OwnAddress>,
    local_ports: Option<LocalPorts>,
    /// Name of the table.
    name: String,
    cache: Cache,
    service_sync: ServiceSync,
    sweeper: Sweeper,
    table: Table,
    /// Whether the table is loaded in the kernel.
    is_loaded: bool,
    has_stale_policies: bool,
    /// Pods that wait for their rules, with their namespaces.
    joining: Vec<(String, oneshot::Sender<Hold>)>,
    drains: Drains,
    /// Those that the loaded table serves.
    pool_addresses: watch::Sender<announce::Served>,
}

/// Runs until every [`Network`](super::Network) handle is dropped.
pub(super) async fn run(
    Shared { config, options, api, status, narrow_mtu }: Shared,
    known: Services,
    mut notices: mpsc::Receiver<Notice>,
    mut layouts: watch::Receiver<Option<Layout>>,
    names: Arc<DnsState>,
    pool_addresses: watch::Sender<announce::Served>,
    local_ports: Option<LocalPorts>,
) {
    let dns_port = loop {
        let started = dns::server::start(names.clone()).await;
        status.report(Fault::DnsSetupFailed, &started);
        match started {
            Ok(port) => break port,
            Err(_) => tokio::time::sleep(RETRY).await,
        }
    };
    let (mut services, mut slices) = (api.watch_services(), api.watch_endpoint_slices());
    let (mut policies, mut pods, mut node) = (api.watch_network_policies(), api.watch_pods(), api.watch_node());
    let mut dns_namespace = super::dns_namespace::poll(api.clone());
    let mut controller = Controller {
        name: host::table(&config.cluster, &config.node),
        access: Access::new(&options, &config),
        local_links: BTreeSet::new(),
        narrow_mtu: None,
        service_sync: ServiceSync::new(names),
        sweeper: Sweeper::start(),
        cache: Cache { services: known, addresses: config.node_ip.parse().into_iter().collect(), ..Cache::default() },
        table: Table::default(),
        is_loaded: false,
        has_stale_policies: true,
        joining: Vec::new(),
        drains: Drains::default(),
        pool_addresses,
        status,
        dns_address: options.cluster_dns,
        dns_port,
        own_address: options.own_address.map(OwnAddress::new),
        local_ports,
        config,
    };
    controller.table.set(Part::Dns, &rules::dns(options.cluster_dns, dns_port));
    let mut synced = Synced::default();
    let (mut due, mut sync_deadline) = (None, std::pin::pin!(tokio::time::sleep(SYNC_TIMEOUT)));
    let (mut check, mut ruleset) = (Checks::start(), Ruleset::default());
    loop {
        let is_synced =
            synced.services && synced.slices && synced.policies && synced.dns_namespace && synced.pods && synced.own;
        if is_synced {
            controller.status.clear(Fault::NotSynced);
        } else if sync_deadline.is_elapsed() {
            controller.status.set(Fault::NotSynced, "the node agent is still listing them; see its log");
        }
        let is_complete = is_synced && layouts.borrow().is_some();
        let soon = || due.or(Some(Instant::now() + BATCH_DELAY));
        tokio::select! {
            notice = notices.recv() => {
                let Some(notice) = notice else { return };
                synced.own |= matches!(notice, Notice::Found(_));
                if controller.handle(notice, due.is_some()) {
                    due = Some(Instant::now());
                }
            }
            Ok(()) = layouts.changed() => {
                due = Some(Instant::now());
                controller.has_stale_policies = true;
            }
            Some(change) = services.next() => {
                due = soon();
                controller.service_sync.invalidate(controller.cache.services.change(change));
                synced.services = true;
            }
            Some(change) = slices.next() => {
                due = soon();
                controller.service_sync.invalidate(controller.cache.slices.change(change));
                synced.slices = true;
            }
            Some(change) = policies.next() => {
                due = soon();
                follow(&mut controller.cache.policies, change);
                (synced.policies, controller.has_stale_policies) = (true, true);
            }
            Some(namespace) = dns_namespace.next() => {
                if namespace.is_some() && namespace != controller.cache.dns_namespace {
                    due = soon();
                    (controller.cache.dns_namespace, controller.has_stale_policies) = (namespace, true);
                }
                synced.dns_namespace = true;
            }
            () = &mut sync_deadline, if !is_synced && !sync_deadline.is_elapsed() => {}
            Some(change) = pods.next() => {
                controller.service_sync.clashes.follow_pods(&change);
                let has_new_ports = controller.own_address.as_mut().is_some_and(|own| own.follow(&change));
                if controller.cache.follow_pods(change) || has_new_ports {
                    due = soon();
                    controller.has_stale_policies = true;
                }
                synced.pods = true;
            }
            Some(change) = node.next() => {
                if controller.follow_node(change) {
                    due = soon();
                }
            }
            _ = check.tick(), if controller.is_loaded => {
                let matters = controller.service_sync.poll_host_ports();
                controller.report_clashes();
                let has_new_rules = ruleset.has_changed();
                // Docker adds rules for each new network.
                let has_new_links = (has_new_rules || has_legacy_tables()) && controller.refresh_links();
                if (has_new_rules && !controller.has_table().await) || matters || has_new_links {
                    due = Some(Instant::now());
                }
            }
            () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() && is_complete => {
                let layout = layouts.borrow_and_update().clone().unwrap_or_default();
                let mtu = *narrow_mtu.borrow();
                controller.is_loaded &= std::mem::replace(&mut controller.narrow_mtu, mtu) == mtu;
                due = controller.load(layout).await;
            }
        }
    }
}

impl Controller {
    /// Handles a pod notification. Returns whether the table must be updated at once; `is_due` says that an update is
    /// already scheduled.
    fn handle(&mut self, notice: Notice, is_due: bool) -> bool {
        match notice {
            Notice::Joined(address, pod, host_ports, done) => {
                self.service_sync.datagrams.invalidate(host_ports);
                self.joining.push((pod.namespace(&self.cache.pods).to_owned(), done));
                self.cache.own.insert(address, pod);
            }
            Notice::Found(pods) => self.cache.own.extend(pods),
            Notice::Left(uid) => self.cache.own.retain(|_, joined| joined.uid != uid),
            Notice::Terminating(drain) => {
                self.drains.add(drain);
                if !is_due || !self.is_loaded {
                    self.drains.release(&self.cache.slices);
                }
                return false;
            }
        }
        self.has_stale_policies = true;
        true
    }

    /// Handles a change of this Node. Returns whether that affects the table or the announcements.
    fn follow_node(&mut self, change: Change<Node>) -> bool {
        let node = match change {
            Change::All(mut nodes) => nodes.pop(),
            Change::Applied(node) => Some(node),
            Change::Deleted(_) => None,
        };
        // A deleted Node registers again with the same zone and addresses.
        let Some(node) = node else { return false };
        // Other components may have added addresses to the status.
        let noted = routes::addresses(&node).map(|(_, address)| address);
        let addresses = noted.chain(self.config.node_ip.parse()).collect();
        let pod_cidr = node.spec.as_ref().and_then(|spec| routes::first_ipv4(&routes::ranges(spec)));
        let mut labels = node.metadata.labels.unwrap_or_default();
        let (zone, is_excluded) = (labels.remove(ZONE).unwrap_or_default(), labels.contains_key(EXCLUDED_LABEL));
        let has_changed = (pod_cidr, is_excluded) != (self.cache.pod_cidr, self.cache.is_excluded);
        (self.cache.pod_cidr, self.cache.is_excluded) = (pod_cidr, is_excluded);
        let has_moved = (&zone, &addresses) != (&self.cache.zone, &self.cache.addresses);
        if has_moved {
            (self.cache.zone, self.cache.addresses) = (zone, addresses);
            self.service_sync.invalidate(self.cache.services.read().keys().cloned());
        }
        has_moved || has_changed
    }

    /// Lists the local interfaces, and returns whether they have changed. If that fails, the last list stays.
    fn refresh_links(&mut self) -> bool {
        let Some(links) = host::local_links().ok().filter(|links| *links != self.local_links) else { return false };
        let mut content = Content::default();
        content.put(LOCAL_LINKS, links.iter().cloned());
        self.table.set(Part::Links, &content);
        self.local_links = links;
        true
    }

    fn report_clashes(&mut self) {
        for event in self.service_sync.clashes.events(&self.config.node, Instant::now()) {
            self.status.recorder.record(event);
        }
    }

    /// Brings the kernel's table up to date. On failure, returns when to retry.
    async fn load(&mut self, layout: Layout) -> Option<Instant> {
        let Layout { network, inside, hosts, .. } = &layout;
        self.service_sync.update(&self.cache, &self.config, hosts, &mut self.table);
        self.refresh_links();
        if std::mem::take(&mut self.has_stale_policies) {
            self.table.set(Part::Policies, &self.cache.policy_rules(self.dns_address, &layout));
        }
        if !self.joining.is_empty() || (self.own_address.is_some() && !self.is_loaded) {
            let bridge = network.as_ref().map_or(DOCKER_BRIDGE, |own| &own.bridge);
            match enable_hairpin(bridge).await {
                Err(error) if error.is_timeout() => tracing::warn!(%error, "cannot enable hairpin mode"),
                Err(error) => tracing::debug!(%error, "cannot enable hairpin mode on every bridge port"),
                Ok(()) => {}
            }
        }
        // Host-network pods of a node with its own address reach Services like any other pod.
        let addresses = self.cache.own.keys().copied().chain(self.own_address.as_ref().map(|own| own.address));
        let mut pods = rules::pods(&addresses.collect(), inside);
        if let Some(own) = &self.own_address {
            own.forward(&self.cache.own, &mut pods);
        }
        pods.put("pod_cidrs", pod_cidrs(inside, false));
        pods.put("peers", hosts.iter().map(ToString::to_string));
        pods.put("ingress_source", self.cache.pod_cidr.map(|own| format!("{INGRESS_GROUP} : {}", ingress_source(own))));
        self.table.set(Part::Pods, &pods);
        let script = match self.is_loaded {
            true => self.table.changes(&self.name),
            false => {
                let clients = affinity::carry_over(&self.name, &self.table.clients()).await;
                let own = self.own_address.as_ref().map(|own| own.base_rules(&self.name)).unwrap_or_default();
                let base = rules::base_table(&self.name, self.dns_port);
                let access = self.access.script("ip", &self.name);
                let clamp = mtu::script("ip", &self.name, self.narrow_mtu);
                [base, own, access, clamp, self.table.whole(&self.name), clients].concat()
            }
        };
        let loaded = if script.is_empty() { Ok(()) } else { kernel::nft(&script).await };
        let had_table = std::mem::replace(&mut self.is_loaded, loaded.is_ok());
        if let Err(error) = &loaded
            && had_table
            && !error.is_timeout()
        {
            tracing::warn!(%error, "cannot update the nftables table; reloading it");
            return Some(Instant::now());
        }
        let mut retry_at = None;
        if let Some((node, ports)) = self.own_address.as_ref().zip(self.local_ports.as_mut())
            && let Err(error) = ports.load(node.forwards(&self.cache.own)).await
        {
            tracing::warn!(%error, "cannot forward host ports for the node's host-network pods; retrying");
            retry_at = Some(Instant::now() + RETRY);
        }
        // Before waiting pods go on, because they check it.
        self.status.report(Fault::RulesNotLoaded, &loaded);
        for (namespace, done) in self.joining.drain(..) {
            // The pod may have stopped waiting.
            let _ = done.send(Hold::from_snapshots(&namespace, &self.cache.policies));
        }
        let announces = loaded.is_ok() && !self.access.is_private();
        let served = if announces { announce::served(&self.cache, &self.config.node) } else { Default::default() };
        self.pool_addresses.send_if_modified(|known| std::mem::replace(known, served.clone()) != served);
        if loaded.is_err() {
            return Some(Instant::now() + RETRY);
        }
        self.table.mark_applied();
        self.drains.release(&self.cache.slices);
        if !had_table {
            self.service_sync.datagrams.invalidate_all();
        }
        let mut changed = self.service_sync.datagrams.take_changed();
        // DNS queries are redirected to the agent, whatever endpoints that Service has.
        changed.retain(|frontend, _| frontend.ip() != self.dns_address);
        if !had_table {
            changed.extend(udp::dns(self.dns_address, &Listeners::read().ports()));
        }
        delete_stale_flows(changed, self.own_address.as_ref().map(|own| own.address));
        self.sweeper.add(self.service_sync.streams.take_removed());
        retry_at
    }

    /// Whether the kernel still has the table.
    async fn has_table(&mut self) -> bool {
        let found = host::has_table("ip", &self.name).await;
        self.status.report(Fault::RulesNotLoaded, &found);
        self.is_loaded = matches!(found, Ok(true));
        if matches!(found, Ok(false)) {
            let message = "another program removed the node's nftables rules; restoring Services and NetworkPolicy";
            self.status.warn("NetworkRulesFlushed", message.to_owned());
        }
        self.is_loaded
    }
}

/// Deletes stale UDP conntrack entries in the background, after the new rules are in place.
pub(super) fn delete_stale_flows(datagrams: Backends, own_address: Option<Ipv4Addr>) {
    if datagrams.is_empty() {
        return;
    }
    tokio::task::spawn_blocking(move || match conntrack::delete_stale(&datagrams, own_address) {
        Ok(count) => tracing::debug!(count, "deleted stale UDP conntrack entries"),
        Err(error) => {
            tracing::warn!(%error, "cannot delete stale UDP conntrack entries; traffic may go to removed endpoints")
        }
    });
}
