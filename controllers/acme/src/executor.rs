//! Executes plans while this replica leads: saves the state, then records the events and starts the tasks.

use crate::observe;
use crate::plan::{Memory, Observed, Statuses};
use crate::publish::Publisher;
use crate::requests::Source;
use crate::stall::Stall;
use crate::store::{self, Store};
use crate::tasks::Context;
use kubus_api::acme::{Report, Settings};
use kubus_client::Bus;
use kubus_client::controller::{next_term, run_elected};
use kubus_proto::clock;
use kubus_proto::request::FencingToken;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The controller's flags.
#[derive(Clone, Debug)]
pub struct Config {
    /// They have been checked, and include a contact address.
    pub settings: Settings,
    /// The CA certificates that verify the ACME server, instead of the system's.
    pub ca_file: Option<PathBuf>,
}

/// Records an event.
pub type EventSink = Arc<dyn Fn(Source, Report) + Send + Sync>;

/// Runs until the election ends. Without a `config`, automatic certificates are off.
pub async fn run(
    bus: Bus,
    token: FencingToken,
    config: Option<Config>,
    mut leads: watch::Receiver<bool>,
    events: EventSink,
) {
    let bus = bus.with_fencing_token(token.clone());
    while next_term(&mut leads, term(&bus, &token, config.clone(), &events)).await.is_continue() {}
}

async fn term(bus: &Bus, token: &FencingToken, config: Option<Config>, events: &EventSink) {
    let (statuses, wanted) = watch::channel(None);
    let publishing = run_elected(bus, token, Publisher { wanted, events: events.clone() });
    let Some(config) = config else {
        // The AutoCertificates would show a state that nothing updates. The Secrets and the ledgers stay.
        statuses.send_replace(Some(Statuses::Known(BTreeMap::new())));
        return publishing.await;
    };
    let context = Arc::new(Context::new(bus.clone(), config));
    let (sender, observed) = watch::channel(Observed::default());
    tokio::select! {
        biased;
        () = observe::follow(bus, &sender) => {}
        () = lead(context, observed, &statuses, events) => {}
        () = publishing => {}
    }
}

async fn lead(
    context: Arc<Context>,
    mut observed: watch::Receiver<Observed>,
    statuses: &watch::Sender<Option<Statuses>>,
    events: &EventSink,
) {
    let mut stall = Stall::new(observed.clone(), statuses, events);
    let mut store = loop {
        match Store::load(&context.bus).await {
            Ok(store) => break store,
            Err(error) => stall.wait(error).await,
        }
    };
    let mut memory = Memory::new(store.saved.clone());
    let mut tasks = JoinSet::new();
    if let Err(error) = store::publish_challenges(&context.bus, Vec::new()).await {
        tracing::warn!(%error, "cannot remove the ACME challenges of the previous leader");
    }
    // The first value is empty, and would look as if every request had been withdrawn.
    _ = observed.changed().await;
    loop {
        let (mut plan, known) = {
            let observed = observed.borrow_and_update();
            let plan = memory.plan(&context.config.settings, &observed, clock::now());
            (plan, Statuses::new(&memory.state, &observed, clock::now()))
        };
        while let Err(error) = store.save(&memory.state).await {
            stall.wait(error.into()).await;
        }
        if stall.end() {
            memory.forget_reports();
            plan.wake_at = clock::now();
        }
        statuses.send_replace(Some(known));
        for (source, report) in plan.events {
            tracing::info!(namespace = source.namespace, reason = report.reason.as_str(), "{report}");
            events(source, report);
        }
        for task in plan.tasks {
            let context = context.clone();
            tasks.spawn(async move { (context.execute(&task).await, task) });
        }
        let pause = Duration::try_from(plan.wake_at.duration_since(clock::now())).unwrap_or_default();
        tokio::select! {
            biased;
            Some(joined) = tasks.join_next() => {
                let Ok((outcome, task)) = joined else { return };
                memory.finish(&task, outcome, clock::now());
            }
            _ = observed.changed() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}
