//! Controllers that run under the Lease of their process, such as that of the controller manager.

use super::queue::Queue;
use super::{Controller, Plan, Runner};
use crate::Bus;
use crate::cache::Watches;
use kubus_proto::request::FencingToken;
use std::ops::ControlFlow;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Waits until this replica leads, and runs `term` for as long as it does. Breaks if the election or `term` has ended.
///
/// ```no_run
/// use kubus_client::controller::next_term;
/// use kubus_client::election::Election;
///
/// async fn lead() {}
///
/// async fn run(election: &Election) {
///     let mut leads = election.leads();
///     while next_term(&mut leads, lead()).await.is_continue() {}
/// }
/// ```
pub async fn next_term(leads: &mut watch::Receiver<bool>, term: impl Future<Output = ()>) -> ControlFlow<()> {
    if leads.wait_for(|leads| *leads).await.is_err() {
        return ControlFlow::Break(());
    }
    tokio::select! {
        biased;
        // Even after a brief loss, another leader may have changed the state.
        changed = leads.changed() => if changed.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) },
        () = term => ControlFlow::Break(()),
    }
}

/// The controller loop without an election, for a term of [`next_term`]. `token` is that of [`Controller::LEASE`].
/// It runs until it is dropped, which also aborts its jobs.
pub async fn run_elected<C: Controller>(bus: &Bus, token: &FencingToken, controller: C) {
    let mut runner = Runner { controller: Arc::new(controller), queue: Queue::default(), tasks: JoinSet::new() };
    let mut watches = Watches::default();
    let caches = runner.controller.watch(bus, &mut watches);
    loop {
        let plan = if watches.is_ready() { runner.plan(&caches) } else { Plan::default() };
        let now = Instant::now();
        runner.queue.update(&plan, now);
        runner.start_jobs(bus, token, now);
        let wake = plan.wake.into_iter().chain(runner.queue.next_due(now)).min();
        tokio::select! {
            biased;
            Some(Ok((key, has_failed))) = runner.tasks.join_next() => runner.queue.finish(&key, has_failed, Instant::now()),
            () = watches.changed() => {}
            () = tokio::time::sleep(wake.unwrap_or_default()), if wake.is_some() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::pin::pin;

    #[tokio::test]
    async fn term_needs_the_lease_and_ends_after_a_brief_loss() {
        let (election, mut leads) = watch::channel(false);
        assert_eq!(next_term(&mut leads, async {}).now_or_never(), None);
        election.send_replace(true);
        let mut term = pin!(next_term(&mut leads, std::future::pending()));
        assert_eq!(term.as_mut().now_or_never(), None);
        election.send_replace(false);
        election.send_replace(true);
        assert_eq!(term.now_or_never(), Some(ControlFlow::Continue(())));
    }
}
