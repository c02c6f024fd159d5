//! Runs the tasks of a plan against the CA, DNS and the API.

mod ca;
mod caa;
mod dns;
mod dns01;
mod http01;
mod order;
mod transport;

use crate::Key;
use crate::api::{self, Mode};
use crate::certificate::{Certificate, to_secret};
use crate::executor::Config;
use crate::plan::{Outcome, Step, Task, Validation};
use dns::Resolver;
use k8s_openapi::api::core::v1::Secret;
use kubus_acme_types::internal::{Challenge, Reason, Report, Settings};
use kubus_client::{Bus, BusError};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Mutex;
use transport::Transport;

const TASK_TIMEOUT: Duration = Duration::from_secs(600);

/// What the tasks of one leader share.
pub struct Context {
    pub bus: Bus,
    pub config: Config,
    /// The published HTTP-01 challenges. It stays locked while they are written, so that no write overtakes another.
    challenges: Mutex<BTreeMap<Key, Vec<Challenge>>>,
    /// The URL of the account whose contact has been set. It stays locked during a registration.
    account_url: Mutex<String>,
}

/// A running task, with what must be known or undone however it ends.
struct Attempt<'a> {
    context: &'a Context,
    settings: &'a Settings,
    task: &'a Task,
    transport: Transport,
    resolver: Resolver,
    records: Vec<dns01::TxtRecord>,
    may_be_issued: bool,
}

impl Context {
    pub fn new(bus: Bus, config: Config) -> Self {
        Self { bus, config, challenges: Mutex::default(), account_url: Mutex::default() }
    }

    pub async fn execute(&self, task: &Task) -> Outcome {
        let settings = &self.config.settings;
        let mut attempt = Attempt {
            context: self,
            settings,
            task,
            transport: Transport::new(self.config.ca_file.clone()),
            resolver: Resolver::new(settings).await,
            records: Vec::new(),
            may_be_issued: false,
        };
        let work = async {
            match task.step {
                Step::PollRenewal => Ok(attempt.poll_renewal().await),
                Step::Check => attempt.check().await,
                Step::Order => attempt.order().await,
            }
        };
        let result = tokio::time::timeout(TASK_TIMEOUT, Box::pin(work)).await;
        for cleanup in [attempt.publish(Vec::new()).await, attempt.remove_records().await] {
            if let Err(error) = cleanup {
                tracing::warn!(%error, "cannot remove an ACME challenge");
            }
        }
        let report = match result {
            Ok(Ok(outcome)) => return outcome,
            Ok(Err(report)) => report,
            Err(_) => Report::new(Reason::OrderFailed, format!("the attempt took over {} s", TASK_TIMEOUT.as_secs())),
        };
        Outcome::Failed { report, retry_at: attempt.transport.retry_at(), may_be_issued: attempt.may_be_issued }
    }
}

fn not_writable(error: BusError) -> Report {
    Report::new(Reason::SecretNotWritable, format!("cannot write the Secret: {error}"))
}

impl Attempt<'_> {
    /// Rehearses an order with challenges of its own.
    async fn check(&mut self) -> Result<Outcome, Report> {
        let task = self.task;
        let existing = self.managed_secret().await?;
        if existing.as_ref().and_then(Certificate::from_secret) != task.current {
            return Ok(Outcome::Stale);
        }
        let secret = to_secret(existing, &task.key, "", "", self.settings.directory());
        api::put_secret(&self.context.bus, &secret, Mode::DryRun).await.map_err(not_writable)?;
        let random = || kubus_proto::rng::uuid().simple().to_string();
        let mut challenges = Vec::new();
        for (name, validation) in &task.names {
            self.check_caa(name, validation).await?;
            match validation {
                Validation::Http => {
                    challenges.push(Challenge { host: name.clone(), token: random(), response: random() })
                }
                Validation::Dns { zone } => self.add_record(name, zone, random()).await?,
            }
        }
        self.serve(challenges).await?;
        self.wait_for_records().await?;
        // A CA that is down thus fails a check, whose backoff is short, and not an order.
        self.account().await?;
        Ok(Outcome::Checked)
    }

    /// The task's Secret, if it exists. Fails unless Kubus manages it.
    async fn managed_secret(&self) -> Result<Option<Secret>, Report> {
        let secret = api::get_secret(&self.context.bus, &self.task.key).await.map_err(not_writable)?;
        if secret.as_ref().is_some_and(|secret| Certificate::from_secret(secret).is_none()) {
            let message = "the Secret exists, and Kubus did not write its content; delete it or name another Secret";
            return Err(Report::new(Reason::SecretNotManaged, message));
        }
        Ok(secret)
    }
}
