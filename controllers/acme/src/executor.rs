//! Executes plans while this replica leads: saves the state, then records the events and starts the tasks.

use crate::plan::{Memory, Observed, Statuses};
use crate::requests::Source;
use crate::stall::Stall;
use crate::store::{self, Store};
use crate::tasks::Context;
use crate::{observe, publish};
use futures::future::BoxFuture;
use kubus_api::acme::{Report, Settings};
use kubus_client::Bus;
use kubus_proto::clock;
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
pub type EventSink = Box<dyn Fn(Source, Report) + Send + Sync>;

/// Runs until the election ends. `bus` must carry the leader's fencing token.
#[inline(never)]
pub fn run(bus: Bus, config: Config, mut leads: watch::Receiver<bool>, events: EventSink) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        while leads.wait_for(|leads| *leads).await.is_ok() {
            let context = Arc::new(Context::new(bus.clone(), config.clone()));
            let (sender, observed) = watch::channel(Observed::default());
            let (statuses, wanted) = watch::channel(None);
            tokio::select! {
                biased;
                // Even after a brief loss, another leader may have changed the state.
                changed = leads.changed() => if changed.is_err() { return },
                () = observe::follow(&bus, &sender) => return,
                () = lead(context, observed, &statuses, &events) => return,
                () = publish::follow(&bus, wanted, &events) => return,
            }
        }
    })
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
