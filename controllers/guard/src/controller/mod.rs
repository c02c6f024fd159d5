//! The controller of ReleaseGuards, which the control planes' supervisors run under a Lease. One job advances all guards of
//! one namespace, so that a tenant's many or endless guards delay no other tenant's.

mod commit;
mod retention;
mod run;

use crate::api;
use crate::guard::{Guard, POLL_INTERVAL};
use futures::StreamExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use kubus_api::release_guard::{ReleaseGuard, ReleaseGuardSpec};
use kubus_api::{Author, List, ObjectMeta};
use kubus_backup::EXTENSION as BACKUPS;
use kubus_backup::runner::{
    Controller, Job, Plan, {self},
};
use kubus_client::Bus;
use kubus_host::{Extension, Home, unless};
use kubus_proto::request::Method;
use kubus_proto::stream::StreamTicket;
use kubus_proto::user::OnBehalf;
use kubus_proto::{ApiRequest, ApiResponse, Reason};
use kubus_why::Source;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The name of the Lease, the user agent, and the source of Events.
const NAME: &str = "kubus-release-guards";
/// The key of the job that deletes old guards. No namespace has this name.
const PRUNE: &str = "old guards";
const UNFINISHED: &str = "status.phase!=Succeeded,status.phase!=Failed,status.phase!=Cancelled";
const GUARDS_IN_FLIGHT: usize = 4;
/// After this time a job makes way for the namespaces that wait, and continues from the stored statuses.
const TURN: Duration = Duration::from_secs(300);

/// All controllers of a control plane's supervisor.
pub const EXTENSION: Extension = Extension { follow: |home| Box::pin(follow(home)), ..BACKUPS };

async fn follow(home: Home) {
    tokio::select! {
        () = (BACKUPS.follow)(home.clone()) => {}
        () = runner::run(home, Guards) => {}
    }
}

struct Guards;

impl Controller for Guards {
    type Object = ReleaseGuard;
    const LEASE: &'static str = NAME;
    const PATH: &'static str = "/apis/kubus.io/v1alpha1/releaseguards";
    const JOB_LIMIT: usize = 64;

    fn metadata(guard: &ReleaseGuard) -> &ObjectMeta {
        &guard.metadata
    }

    fn plan(&self, _: &Home, all: &[&ReleaseGuard], now: Timestamp) -> Plan {
        let unfinished = all.iter().filter(|guard| !guard.status.phase.is_finished());
        let mut jobs: BTreeSet<&str> = unfinished.map(|guard| guard.namespace()).collect();
        if !retention::expired(all, now).is_empty() {
            jobs.insert(PRUNE);
        }
        let wake = (!all.is_empty()).then_some(retention::SHORTEST);
        Plan { jobs: jobs.into_iter().map(str::to_owned).collect(), wake, ..Plan::default() }
    }

    fn execute(&self, job: &Job, key: &str) -> anyhow::Result<()> {
        if key == PRUNE { prune(job) } else { serve(job, key) }
    }
}

fn list(job: &Job, namespace: &str, selector: &str) -> anyhow::Result<Vec<ReleaseGuard>> {
    let admin = Client { bus: &job.admin.bus, author: None };
    let path = ReleaseGuard::collection_path(namespace);
    Ok(job.admin.wait(api::get::<List<ReleaseGuardSpec>>(&admin, &path, &[("fieldSelector", selector)]))?.items)
}

fn serve(job: &Job, namespace: &str) -> anyhow::Result<()> {
    let began = Instant::now();
    let mut memories: BTreeMap<String, Guard> = BTreeMap::new();
    while began.elapsed() < TURN {
        let round_began = Instant::now();
        // Each round starts from what is stored, so an undo follows only a stored decision that nobody has cancelled.
        let guards = list(job, namespace, UNFINISHED)?;
        if guards.is_empty() {
            break;
        }
        let steps = guards.into_iter().map(|guard| {
            let uid = guard.uid().to_owned();
            let mut memory = memories.remove(&uid).unwrap_or_default();
            async move {
                let result = run::step(job, &mut memory, guard).await;
                (uid, result.map(|()| memory))
            }
        });
        let results: Vec<_> = job.admin.wait(futures::stream::iter(steps).buffer_unordered(GUARDS_IN_FLIGHT).collect());
        if let [(_, Err(error)), ..] = &results[..]
            && results.iter().all(|(_, result)| result.is_err())
        {
            return Err(error.clone().into());
        }
        // A memory is ahead of a status that could not be stored.
        memories = results.into_iter().filter_map(|(uid, result)| Some((uid, result.ok()?))).collect();
        job.sleep(POLL_INTERVAL.max(round_began.elapsed()))?;
    }
    Ok(())
}

fn prune(job: &Job) -> anyhow::Result<()> {
    let all = list(job, "", "")?;
    for guard in retention::expired(&Vec::from_iter(&all), Timestamp::now()) {
        let options = json!({"preconditions": {"uid": guard.uid()}});
        unless(Reason::NotFound, job.controller.api(Method::Delete, &guard.path(), &options))?;
    }
    Ok(())
}

/// Sends requests with the rights of `author`, or else of the connection.
struct Client<'a> {
    bus: &'a Bus,
    author: Option<Author>,
}

impl Source for Client<'_> {
    fn request(&self, mut request: ApiRequest) -> BoxFuture<'_, Result<ApiResponse, String>> {
        request.user_agent = NAME.to_owned();
        request.on_behalf =
            self.author.clone().map(|author| OnBehalf { impersonate: Some(author.into()), ..OnBehalf::default() });
        Box::pin(async move { self.bus.request(request).await.map_err(|error| error.to_string()) })
    }

    fn read_stream(&self, ticket: StreamTicket, limit: usize) -> BoxFuture<'_, Result<Vec<u8>, String>> {
        Box::pin(kubus_why::read_stream(self.bus, ticket, limit))
    }

    fn is_unattended(&self) -> bool {
        true
    }
}
