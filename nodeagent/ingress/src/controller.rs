//! Compiles the watched objects whenever they change, and puts the result into effect.

use crate::certificates::Certificates;
use crate::gateway::status::{self, Context};
use crate::gateway::{self, Endpoint};
use crate::handover::{Handover, Successor};
use crate::ports::Ports;
use crate::rules::{Compiled, Compiler, Observed};
use crate::secrets::{self, Secrets};
use crate::served::{Served, Store};
use crate::table::{Entrance, Key, Regexes, Table};
use crate::{challenges, cluster, events};
use arc_swap::ArcSwap;
use futures::future::OptionFuture;
use kubus_api::acme::{Challenge, DomainOwners};
use kubus_client::Bus;
use kubus_gateway_api::{self as gateway_api, Resources, Write};
use kubus_proto::endpoints::SERVICE_LABEL;
use kubus_proto::ingress::REPEAT_SECONDS;
use kubus_proto::network::NODE_LOCAL_LABEL;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long a new table waits for the Secrets that it is the first to need.
const SECRETS_TIMEOUT: Duration = Duration::from_secs(3);
/// The same while a predecessor serves the requests, so that waiting costs nothing.
const TAKEOVER_SECRETS_TIMEOUT: Duration = Duration::from_secs(15);
/// How often a port that cannot be opened is tried again.
const PORT_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// What the listeners share with the controller.
pub struct Controller {
    pub table: Arc<ArcSwap<Table>>,
    pub certificates: Arc<Certificates>,
    pub ports: Ports,
    pub handover: Option<Handover>,
    pub store: Option<Store>,
    pub redirects_to_https: bool,
}

struct Inputs {
    observed: watch::Receiver<Option<Arc<Observed>>>,
    resources: watch::Receiver<Resources>,
    secrets: watch::Receiver<Secrets>,
    challenges: watch::Receiver<Vec<Challenge>>,
}

struct Outputs {
    secrets: watch::Sender<BTreeSet<Key>>,
    writes: watch::Sender<Vec<Write>>,
    served: watch::Sender<Arc<Served>>,
    reporter: events::Reporter,
}

impl Controller {
    pub async fn run(mut self, bus: Bus) {
        let (observed, resources, loaded) =
            (watch::Sender::new(None), watch::Sender::default(), watch::Sender::default());
        let (reporter, reporting) = events::start(bus.clone());
        let challenges = watch::Sender::default();
        let inputs = Inputs {
            observed: observed.subscribe(),
            resources: resources.subscribe(),
            secrets: loaded.subscribe(),
            challenges: challenges.subscribe(),
        };
        let served = watch::Sender::new(Arc::new(self.store.as_ref().map(Store::load).unwrap_or_default()));
        let saving = OptionFuture::from(self.store.take().map(|store| store.follow(served.subscribe())));
        let outputs = Outputs { secrets: watch::Sender::default(), writes: watch::Sender::default(), served, reporter };
        tokio::join!(
            cluster::follow(bus.clone(), |all| drop(observed.send_replace(Some(Arc::new(all))))),
            gateway_api::follow(&bus, &resources),
            secrets::follow(bus.clone(), outputs.secrets.subscribe(), self.certificates.clone(), loaded),
            gateway_api::send_writes(bus.clone(), outputs.writes.subscribe()),
            challenges::follow(&bus, &challenges),
            reporting,
            saving,
            self.reconcile(inputs, outputs),
        );
    }

    async fn reconcile(&mut self, mut inputs: Inputs, mut outputs: Outputs) {
        let mut regexes = Regexes::default();
        let (mut ports, mut observed) = (BTreeMap::new(), Arc::new(Observed::default()));
        let mut owners = DomainOwners::default();
        let mut repeats = tokio::time::interval(Duration::from_secs(REPEAT_SECONDS.into()));
        repeats.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(Some(successor)) = OptionFuture::from(self.handover.as_mut().map(Handover::successor)) => {
                    self.retire(successor).await;
                    continue;
                }
                _ = repeats.tick(), if !self.is_retired() => {
                    outputs.reporter.repeat();
                    continue;
                }
                _ = inputs.observed.changed() => {}
                _ = inputs.resources.changed() => {}
                _ = inputs.secrets.changed() => {}
                _ = inputs.challenges.changed() => {}
                () = tokio::time::sleep(PORT_RETRY_INTERVAL), if !self.ports.unavailable.is_empty() => {
                    let before = self.ports.unavailable.clone();
                    self.ports.update(&ports, &observed.services).await;
                    if self.ports.unavailable == before {
                        continue;
                    }
                }
            }
            let resources = inputs.resources.borrow_and_update().clone();
            let Some(latest) = inputs.observed.borrow_and_update().clone().filter(|_| resources.is_synced()) else {
                continue;
            };
            observed = latest;
            // An IngressClass that was deleted or replaced must not free the reserved hosts.
            owners = observed.owners().unwrap_or(owners);
            let endpoint = self.endpoint(&observed);
            let mut compile = |secrets: &mut watch::Receiver<Secrets>| {
                let secrets = secrets.borrow_and_update().clone();
                let mut compiler = Compiler::new(&observed, &secrets, &mut regexes);
                compiler.compiled.table.anywhere.owners = owners.clone();
                compiler.previous = outputs.served.borrow().clone();
                compiler.add_ingresses(&observed);
                let outcome = gateway::add(&mut compiler, &resources, &endpoint);
                compiler.report_conflicts();
                (compiler.compiled, outcome)
            };
            let (mut compiled, mut outcome) = compile(&mut inputs.secrets);
            // The old table and its Secrets stay in use meanwhile, so that a switch to another Secret fails no request.
            let new: Vec<Key> = compiled.secrets.difference(&outputs.secrets.borrow()).cloned().collect();
            if !new.is_empty() {
                outputs.secrets.send_modify(|wanted| wanted.extend(new.iter().cloned()));
                let has_predecessor = OptionFuture::from(self.handover.as_ref().map(Handover::has_predecessor)).await;
                let timeout = if has_predecessor == Some(true) { TAKEOVER_SECRETS_TIMEOUT } else { SECRETS_TIMEOUT };
                let arrival = inputs.secrets.wait_for(|loaded| new.iter().all(|key| loaded.contains_key(key)));
                drop(tokio::time::timeout(timeout, arrival).await);
                (compiled, outcome) = compile(&mut inputs.secrets);
            }
            let Compiled { mut table, secrets, problems, served } = compiled;
            table.anywhere.challenges.extend_from_slice(&inputs.challenges.borrow_and_update());
            ports = outcome.ports();
            if table.ingresses > 0 {
                ports.extend(endpoint.ingress_entrances());
            } else if !table.anywhere.challenges.is_empty()
                || (self.redirects_to_https && !table.anywhere.listeners.is_empty())
            {
                ports.extend(endpoint.ingress_entrances().into_iter().filter(|(_, is_tls)| !is_tls));
            }
            self.table.store(Arc::new(table));
            outputs.secrets.send_if_modified(|wanted| replace(wanted, secrets));
            // Its remaining connections need current routes. The ports, files and statuses are the successor's.
            if self.is_retired() {
                continue;
            }
            self.take_over(&ports).await;
            self.ports.update(&ports, &observed.services).await;
            outputs.served.send_if_modified(|previous| replace(previous, Arc::new(served)));
            outputs.reporter.update(problems);
            let context =
                Context { endpoint: &endpoint, unavailable: &self.ports.unavailable, now: kubus_proto::clock::now() };
            outputs.writes.send_if_modified(|writes| replace(writes, status::writes(&resources, &outcome, &context)));
        }
    }

    fn is_retired(&self) -> bool {
        self.ports.http.proxy.retired().initialized()
    }

    /// Takes the `wanted` ports from the predecessor, if there is one. It keeps them until that has succeeded.
    async fn take_over(&mut self, wanted: &BTreeMap<Entrance, bool>) {
        let Some(handover) = &mut self.handover else { return };
        loop {
            match handover.take_over().await {
                Ok(sockets) => return self.ports.adopt(sockets, wanted),
                Err(error) => tracing::warn!(%error, "cannot take over the previous controller's ports; retrying"),
            }
            tokio::time::sleep(PORT_RETRY_INTERVAL).await;
        }
    }

    async fn retire(&mut self, successor: Successor) {
        match successor.give(&mut self.ports).await {
            Ok(()) => {
                tracing::info!("a new controller has the ports; finishing the open connections");
                self.handover = None;
                _ = self.ports.http.proxy.retired().set(());
            }
            Err(error) => tracing::warn!(%error, "cannot hand the ports to a new controller; keeping them"),
        }
    }

    /// A controller that listens on all addresses is reached at the control plane hosts: the endpoints of the Service
    /// `kubernetes`.
    fn endpoint(&self, observed: &Observed) -> Endpoint {
        let (http, https) = (self.ports.http.address, self.ports.https.address);
        let of_api = observed.slices.iter().filter(|slice| {
            let label = |name: &str| slice.metadata.labels.as_ref()?.get(name).map(String::as_str);
            let is_api =
                slice.metadata.namespace.as_deref() == Some("default") && label(SERVICE_LABEL) == Some("kubernetes");
            is_api && label(NODE_LOCAL_LABEL).is_none()
        });
        let hosts = of_api.flat_map(|slice| slice.endpoints.iter().flatten()).flat_map(|endpoint| &endpoint.addresses);
        let hosts: BTreeSet<IpAddr> = hosts.filter_map(|address| address.parse().ok()).collect();
        let addresses = match (http.ip().is_unspecified(), hosts.is_empty()) {
            (false, _) => vec![http.ip()],
            (true, false) => hosts.into_iter().collect(),
            // A cluster on one machine.
            (true, true) => vec![Ipv4Addr::LOCALHOST.into()],
        };
        let has_spare_addresses = http.is_ipv4() && http.ip().is_loopback();
        Endpoint { addresses, has_spare_addresses, http_port: http.port(), https_port: https.port() }
    }
}

/// Stores `new` and returns whether the value changed.
fn replace<T: PartialEq>(old: &mut T, new: T) -> bool {
    let is_other = *old != new;
    *old = new;
    is_other
}
