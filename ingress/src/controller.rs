//! Compiles the watched objects whenever they change, and puts the result into effect.

use crate::certificates::Certificates;
use crate::listener::{is_local_address, is_used_by_load_balancer};
use crate::rules::{Compiled, Compiler, Observed};
use crate::secrets::{self, Secrets};
use crate::table::{Key, Regexes, Table};
use crate::{cluster, events};
use arc_swap::ArcSwap;
use kubus_client::Bus;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long a new table waits for the Secrets that it is the first to need.
const SECRETS_TIMEOUT: Duration = Duration::from_secs(3);

/// What the listeners share with the controller.
pub struct Controller {
    pub table: Arc<ArcSwap<Table>>,
    pub certificates: Arc<Certificates>,
    /// Each port, and whether it is open.
    pub listeners: Vec<(u16, watch::Sender<bool>)>,
}

impl Controller {
    pub async fn run(self, bus: Bus) {
        let (observed, wanted, loaded) = (watch::Sender::new(None), watch::Sender::default(), watch::Sender::default());
        let (reporter, reporting) = events::start(bus.clone());
        tokio::join!(
            self.reconcile(observed.subscribe(), &wanted, loaded.subscribe(), reporter),
            cluster::follow_bus(bus.clone(), |all| drop(observed.send_replace(Some(Arc::new(all))))),
            secrets::follow_into(bus, wanted.subscribe(), self.certificates.clone(), loaded.clone()),
            reporting,
        );
    }

    async fn reconcile(
        &self,
        mut observed: watch::Receiver<Option<Arc<Observed>>>,
        wanted: &watch::Sender<BTreeSet<Key>>,
        mut loaded: watch::Receiver<Secrets>,
        mut reporter: events::Reporter,
    ) {
        let mut regexes = Regexes::default();
        loop {
            tokio::select! {
                _ = observed.changed() => {}
                _ = loaded.changed() => {}
            }
            let Some(snapshot) = observed.borrow_and_update().clone() else { continue };
            let mut compile = |loaded: &mut watch::Receiver<Secrets>| {
                let secrets = loaded.borrow_and_update().clone();
                let mut compiler = Compiler::new(&snapshot, &secrets, &mut regexes);
                compiler.add_ingresses(&snapshot);
                compiler.compiled
            };
            let mut compiled = compile(&mut loaded);
            // The old table and its Secrets stay in use meanwhile, so that a switch to another Secret fails no request.
            let new: Vec<Key> = compiled.secrets.difference(&wanted.borrow()).cloned().collect();
            if !new.is_empty() {
                wanted.send_modify(|wanted| wanted.extend(new.iter().cloned()));
                let arrival = loaded.wait_for(|loaded| new.iter().all(|key| loaded.contains_key(key)));
                drop(tokio::time::timeout(SECRETS_TIMEOUT, arrival).await);
                compiled = compile(&mut loaded);
            }
            let Compiled { table, secrets, problems } = compiled;
            let has_any = table.ingresses > 0;
            self.table.store(Arc::new(table));
            wanted.send_if_modified(|wanted| replace(wanted, secrets));
            reporter.update(problems);
            for (port, open) in &self.listeners {
                let is_free = || !is_used_by_load_balancer(&snapshot.services, *port, is_local_address);
                // An open listener keeps its port.
                open.send_if_modified(|open| replace(open, has_any && (*open || is_free())));
            }
        }
    }
}

/// Stores `new` and returns whether the value changed.
fn replace<T: PartialEq>(old: &mut T, new: T) -> bool {
    let is_other = *old != new;
    *old = new;
    is_other
}
