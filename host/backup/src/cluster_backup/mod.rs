//! The backup controller: creates ClusterBackups at the backup interval, and executes them one at a time.

mod execute;
mod plan;
mod schedule;

pub use crate::offsite::attempt::wait_for_claims;

use crate::offsite::{attempt, configured, index};
use crate::runner::{self, Controller, Job, Plan};
use jiff::Timestamp;
use kubus_api::backups::ClusterBackup;
use kubus_host::{ClusterSpec, Home};
use plan::{HostState, Settings};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How often the host's saved settings are read, and the timers compared with the clock.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(2);
const SETTINGS_INTERVAL_WITHOUT_BUCKET: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Backups(Mutex<HostState>);

impl Backups {
    fn host(&self) -> MutexGuard<'_, HostState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Controller for Backups {
    type Object = ClusterBackup;
    const LEASE: &'static str = attempt::LEASE;
    const JOB_LIMIT: usize = 1;

    fn plan(&self, home: &Home, objects: &[&ClusterBackup], now: Timestamp) -> Plan {
        let mut host = self.host();
        if let Ok(spec) = ClusterSpec::existing(home) {
            host.observe(settings_of(&spec), now);
        }
        let wake = if host.settings.offsite.is_some() { SETTINGS_INTERVAL } else { SETTINGS_INTERVAL_WITHOUT_BUCKET };
        Plan { wake: Some(wake), ..plan::plan(&host, objects, now) }
    }

    fn execute(&self, job: &Job, key: &str) -> anyhow::Result<()> {
        let spec = ClusterSpec::existing(&job.admin.home)?;
        match key {
            plan::PRUNE => execute::prune(&job.controller),
            plan::INDEX => {
                // It is not retried: the next upload reports a bucket that fails.
                self.host().is_index_due = false;
                index::publish(&job.controller, configured(&spec)?, &spec.id)
            }
            plan::SCHEDULE => {
                let last_complete = schedule::request_upload_if_due(job, &spec)?;
                self.host().postpone(&settings_of(&spec), last_complete, Timestamp::now());
                Ok(())
            }
            name => execute::advance(job, &spec, name),
        }
    }
}

fn settings_of(spec: &ClusterSpec) -> Settings {
    let earlier_hosts = spec.control_planes.iter().take_while(|member| member.address != spec.advertised_address());
    Settings {
        offsite: spec.offsite.clone(),
        interval: Duration::from_secs(spec.settings.backup_interval_s),
        rank: u32::try_from(earlier_hosts.count()).unwrap_or_default(),
        is_alone: spec.is_on_one_machine() || spec.control_planes.len() == 1,
    }
}

/// Runs until it is dropped.
pub async fn follow(home: Home) {
    runner::run(home, Backups::default()).await;
}
