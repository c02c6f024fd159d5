//! Executes plans while this replica leads: saves the state, then records the events and starts the tasks.

use crate::plan::{Memory, Observed, State};
use crate::requests::Source;
use crate::tasks::Context;
use crate::{api, observe};
use futures::future::BoxFuture;
use kubus_acme_types::internal::{Report, Settings};
use kubus_client::{Bus, BusError};
use kubus_proto::clock;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

const SAVE_RETRY_INTERVAL: Duration = Duration::from_secs(2);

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
            tokio::select! {
                biased;
                // Even after a brief loss, another leader may have changed the state.
                changed = leads.changed() => if changed.is_err() { return },
                () = observe::follow(&bus, &sender) => return,
                () = lead(context, observed, &events) => return,
            }
        }
    })
}

async fn lead(context: Arc<Context>, mut observed: watch::Receiver<Observed>, events: &EventSink) {
    let mut saved = observe::saved_state(&context.bus).await;
    let mut memory = Memory::new(saved.clone());
    let mut tasks = JoinSet::new();
    if let Err(error) = api::publish_challenges(&context.bus, &[]).await {
        tracing::warn!(%error, "cannot remove the ACME challenges of the previous leader");
    }
    // The first value is empty, and would look as if every request had been withdrawn.
    _ = observed.changed().await;
    loop {
        let plan = memory.plan(&context.config.settings, &observed.borrow_and_update(), clock::now());
        while let Err(error) = save(&context.bus, &mut saved, &memory.state).await {
            tracing::warn!(%error, "cannot save the ACME state; no certificate is ordered until that works");
            tokio::time::sleep(SAVE_RETRY_INTERVAL).await;
        }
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

async fn save(bus: &Bus, saved: &mut State, wanted: &State) -> Result<(), BusError> {
    for (namespace, state) in wanted {
        if saved.get(namespace) != Some(state) {
            api::save_state(bus, namespace, Some(state)).await?;
            saved.insert(namespace.clone(), state.clone());
        }
    }
    for namespace in saved.keys() {
        if !wanted.contains_key(namespace) {
            api::save_state(bus, namespace, None).await?;
        }
    }
    saved.retain(|namespace, _| wanted.contains_key(namespace));
    Ok(())
}
