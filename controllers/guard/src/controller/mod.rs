//! The controller of ReleaseGuards, which the control planes run under a Lease. One job advances all guards of
//! one namespace, so that a tenant's many or endless guards delay no other tenant's.

mod commit;
mod retention;
mod run;

use crate::guard::{Guard, POLL_INTERVAL};
use futures::StreamExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use kubus_api::Author;
use kubus_api::release_guard::ReleaseGuard;
use kubus_client::cache::{Store, Watches};
use kubus_client::controller::{self, Controller, Job, Plan};
use kubus_client::stream::StreamError;
use kubus_client::{Api, Bus, BusError, Unless};
use kubus_proto::stream::StreamTicket;
use kubus_proto::user::OnBehalf;
use kubus_proto::{ApiRequest, ApiResponse, Reason};
use kubus_why::Source;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The name of the Lease, the user agent, and the source of Events.
const NAME: &str = "kubus-release-guards";
/// The key of the job that deletes old guards. No namespace has this name.
const PRUNE: &str = "old guards";
const UNFINISHED: &str = "status.phase!=Succeeded,status.phase!=Failed,status.phase!=Cancelled";
const GUARDS_IN_FLIGHT: usize = 4;
/// After this time a job makes way for the namespaces that wait, and continues from the stored statuses.
const TURN: Duration = Duration::from_secs(300);

/// Runs until it is dropped. `admin` reads history and impersonates the guards' authors. `controllers` makes the writes
/// that an undo must not take back. `holder` names this replica in the Lease. No job starts while `is_paused` holds.
pub async fn run(admin: Bus, controllers: Bus, holder: String, is_paused: impl Fn() -> bool + Send + Sync + 'static) {
    controller::run(admin, holder, Guards { controllers, is_paused: Box::new(is_paused) }).await;
}

struct Guards {
    controllers: Bus,
    is_paused: Box<dyn Fn() -> bool + Send + Sync>,
}

impl Controller for Guards {
    type Caches = Store<ReleaseGuard>;
    const LEASE: &'static str = NAME;
    const JOB_LIMIT: usize = 64;

    fn watch(&self, bus: &Bus, watches: &mut Watches) -> Store<ReleaseGuard> {
        watches.add(Api::<ReleaseGuard>::all(bus).watch())
    }

    fn plan(&self, guards: &Store<ReleaseGuard>, now: Timestamp) -> Plan {
        let cache = guards.borrow();
        let all: Vec<&ReleaseGuard> = cache.iter().map(|guard| &**guard).collect();
        let unfinished = all.iter().filter(|guard| !guard.status.phase.is_finished());
        let mut jobs: BTreeSet<&str> = unfinished.map(|guard| guard.namespace()).collect();
        if !retention::expired(&all, now).is_empty() {
            jobs.insert(PRUNE);
        }
        let wake = (!all.is_empty()).then_some(retention::SHORTEST);
        Plan { jobs: jobs.into_iter().map(str::to_owned).collect(), wake, ..Plan::default() }
    }

    async fn execute(self: Arc<Self>, job: Job, key: String) -> anyhow::Result<()> {
        let controllers = self.controllers.with_fencing_token(job.token.clone());
        let runtime = tokio::runtime::Handle::current();
        // Comparing large releases must not delay the renewal of the Lease.
        let work = move || {
            if key == PRUNE {
                runtime.block_on(prune(&job.bus, &controllers))
            } else {
                runtime.block_on(serve(&job, &controllers, &key))
            }
        };
        tokio::task::spawn_blocking(work).await?
    }

    fn is_paused(&self) -> bool {
        (self.is_paused)()
    }
}

async fn serve(job: &Job, controllers: &Bus, namespace: &str) -> anyhow::Result<()> {
    let unfinished = Api::<ReleaseGuard>::namespaced(&job.bus, namespace).fields(UNFINISHED).user_agent(NAME);
    let began = Instant::now();
    let mut memories: BTreeMap<String, Guard> = BTreeMap::new();
    while began.elapsed() < TURN {
        let round_began = Instant::now();
        // Each round starts from what is stored, so an undo follows only a stored decision that nobody has cancelled.
        let guards = unfinished.list().await?;
        if guards.is_empty() {
            break;
        }
        let steps = guards.into_iter().map(|guard| {
            let uid = guard.uid().to_owned();
            let mut memory = memories.remove(&uid).unwrap_or_default();
            async move {
                let result = run::step(&job.bus, controllers, &mut memory, guard).await;
                (uid, result.map(|()| memory))
            }
        });
        let results: Vec<_> = futures::stream::iter(steps).buffer_unordered(GUARDS_IN_FLIGHT).collect().await;
        memories.clear();
        let mut failure = None;
        for (uid, result) in results {
            match result {
                Ok(memory) => _ = memories.insert(uid, memory),
                // Its memory is dropped, since that is ahead of the status that could not be stored.
                Err(error) => failure = Some(error),
            }
        }
        if let Some(error) = failure
            && memories.is_empty()
        {
            return Err(error.into());
        }
        job.sleep(POLL_INTERVAL.max(round_began.elapsed())).await?;
    }
    Ok(())
}

async fn prune(admin: &Bus, controllers: &Bus) -> anyhow::Result<()> {
    let all = Api::<ReleaseGuard>::all(admin).user_agent(NAME).list().await?;
    for guard in retention::expired(&Vec::from_iter(&all), Timestamp::now()) {
        let guards = Api::<ReleaseGuard>::namespaced(controllers, guard.namespace());
        guards.delete_with_uid(guard.name(), guard.uid()).await.unless(Reason::NotFound)?;
    }
    Ok(())
}

/// Sends requests with the rights of `author`, or else of the connection.
struct Client<'a> {
    bus: &'a Bus,
    author: Option<Author>,
}

impl Source for Client<'_> {
    fn request(&self, mut request: ApiRequest) -> BoxFuture<'_, Result<ApiResponse, BusError>> {
        request.user_agent = NAME.to_owned();
        request.on_behalf =
            self.author.clone().map(|author| OnBehalf { impersonate: Some(author.into()), ..OnBehalf::default() });
        Box::pin(self.bus.request(request))
    }

    fn read_stream(&self, ticket: StreamTicket, limit: usize) -> BoxFuture<'_, Result<Vec<u8>, StreamError>> {
        Box::pin(kubus_why::read_stream(self.bus, ticket, limit))
    }

    fn is_unattended(&self) -> bool {
        true
    }
}
