//! Connects [`kubus_client::controller`] with a control plane's keys, for controllers whose jobs block.

mod job;

pub use job::Job;
pub use kubus_client::controller::Plan;

use jiff::Timestamp;
use k8s_openapi::Resource;
use kubus_client::cache::{Store, Watches};
use kubus_client::{Api, Bus, Credentials, HasMetadata, controller};
use kubus_host::{Admin, ClusterSpec, Home, Progress, connection};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;

/// How often a host that cannot connect tries again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A [`controller::Controller`] that watches one kind, and works on the hosts.
pub trait Controller: Send + Sync + 'static {
    type Object: Resource + DeserializeOwned + HasMetadata + Send + Sync + 'static;
    const LEASE: &'static str;
    const JOB_LIMIT: usize;

    fn plan(&self, home: &Home, objects: &[&Self::Object], now: Timestamp) -> Plan;

    /// Does one job, on a thread of its own.
    fn execute(&self, job: &Job, key: &str) -> anyhow::Result<()>;
}

/// Runs with the admin's key until it is dropped.
pub async fn run<C: Controller>(home: Home, controller: C) {
    let on_host = OnHost { home: home.clone(), controller };
    controller::run_reconnecting(move || connect(home.clone()), on_host).await;
}

/// Runs `work` with the admin's connection, the controllers' connection and this host's name in Leases. It starts it
/// again with new connections after an outage.
pub async fn with_connections<F: Future<Output = ()>>(home: Home, work: impl Fn(Bus, Bus, String) -> F) {
    loop {
        if let Some((admin, holder)) = connect(home.clone()).await
            && let Some(controllers) = connect_as_controllers(&home).await
        {
            let working = work(admin.clone(), controllers.clone(), holder);
            tokio::select! {
                () = working => {}
                () = controller::outage(&admin) => {}
                () = controller::outage(&controllers) => {}
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// `kubus status` reports a host that cannot connect.
async fn connect(home: Home) -> Option<(Bus, String)> {
    let replica = ClusterSpec::existing(&home).ok()?.replica().unwrap_or_default();
    let bus = connection::shared(&home).await.ok()?;
    Some((bus, format!("control-plane-{replica}")))
}

async fn connect_as_controllers(home: &Home) -> Option<Bus> {
    let replica = ClusterSpec::existing(home).ok()?.replica()?;
    let credentials = Credentials::load(&home.credentials(&format!("controllers-{replica}"))).ok()?;
    Bus::connect(&credentials).await.ok()
}

/// No job may start while this holds.
pub fn is_being_restored(home: &Home) -> bool {
    Progress::is_running(home) || ClusterSpec::existing(home).is_ok_and(|spec| spec.restore.is_some())
}

struct OnHost<C> {
    home: Home,
    controller: C,
}

impl<C: Controller> controller::Controller for OnHost<C> {
    type Caches = Store<C::Object>;
    const LEASE: &'static str = C::LEASE;
    const JOB_LIMIT: usize = C::JOB_LIMIT;

    fn watch(&self, bus: &Bus, watches: &mut Watches) -> Self::Caches {
        watches.add(Api::<C::Object>::all(bus).watch())
    }

    fn plan(&self, store: &Self::Caches, now: Timestamp) -> Plan {
        let cache = store.borrow();
        let objects: Vec<&C::Object> = cache.iter().map(|object| &**object).collect();
        self.controller.plan(&self.home, &objects, now)
    }

    async fn execute(self: Arc<Self>, job: controller::Job, key: String) -> anyhow::Result<()> {
        let home = self.home.clone();
        let work = move |admin: &Admin| self.controller.execute(&Job::new(admin, job)?, &key);
        Admin::run(&home, work).await
    }

    fn is_paused(&self) -> bool {
        is_being_restored(&self.home)
    }

    fn report_failure(&self, key: &str, error: &anyhow::Error) {
        eprintln!("{}: {key}: {error:#}", C::LEASE);
    }
}
