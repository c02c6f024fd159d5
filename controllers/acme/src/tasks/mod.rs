//! Runs the tasks of a plan against the CA, DNS and the API.

mod account;
mod ca;
mod caa;
mod delegation;
mod dns;
mod dns01;
mod http01;
mod lego;
mod order;
mod secrets;
mod transport;

use crate::Key;
use crate::certificate::{Certificate, to_secret};
use crate::executor::Config;
use crate::plan::{Outcome, Problems, Step, Task};
use delegation::Solver;
use dns::Resolver;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Secret;
use kubus_api::acme::{Challenge, Reason, Report, Settings};
use kubus_client::{Bus, BusError};
use secrets::Mode;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::Mutex;
use transport::Transport;

const TASK_TIMEOUT: Duration = Duration::from_secs(600);
/// Some DNS providers take a quarter of an hour to publish a record.
const PROVIDER_TASK_TIMEOUT: Duration = Duration::from_secs(3_600);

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
    /// By name.
    solvers: BTreeMap<String, Solver>,
    /// The failures of single names. Any other failure is returned as an error.
    problems: Problems,
    /// By name, the addresses that did not respond to a self-check that passed.
    silent: BTreeMap<String, Vec<IpAddr>>,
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
            solvers: BTreeMap::new(),
            problems: Problems::new(),
            silent: BTreeMap::new(),
        };
        let work = async {
            match task.step {
                Step::PollRenewal => Ok(attempt.poll_renewal().await),
                Step::Check => attempt.check().await,
                Step::Order => attempt.order().await,
            }
        };
        let timeout = if settings.dns_provider.is_some() { PROVIDER_TASK_TIMEOUT } else { TASK_TIMEOUT };
        let result = tokio::time::timeout(timeout, Box::pin(work)).await;
        for cleanup in [attempt.publish(Vec::new()).await, attempt.remove_records().await] {
            if let Err(error) = cleanup {
                tracing::warn!(%error, "cannot remove an ACME challenge");
            }
        }
        let report = match result {
            Ok(Ok(outcome)) => return outcome,
            Ok(Err(report)) => report,
            Err(_) => Report::new(Reason::OrderFailed, format!("the attempt took over {} s", timeout.as_secs())),
        };
        Outcome::Failed {
            report,
            problems: attempt.problems,
            retry_at: attempt.transport.retry_at(),
            may_be_issued: attempt.may_be_issued,
        }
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
        self.context.put_secret(&secret, Mode::DryRun).await.map_err(not_writable)?;
        let random = || kubus_proto::rng::uuid().simple().to_string();
        let mut challenges = Vec::new();
        self.choose_solvers().await;
        if self.uses_lego()
            && let Err(report) = self.lego().await
        {
            self.blame_lego(&report);
        }
        for (host, solver) in self.solvers.clone() {
            match solver {
                Solver::Http => challenges.push(Challenge { host, token: random(), response: random() }),
                Solver::Update { name, zone } => {
                    let added = self.add_record(&host, name, zone, random()).await;
                    self.passed(&host, added);
                }
                Solver::Lego { .. } => {}
            }
        }
        self.serve(challenges).await?;
        self.wait_for_records().await;
        // A CA that is down thus fails a check, whose backoff is short, and not an order.
        if task.may_be_ordered_despite(&self.problems) {
            self.account().await?;
        }
        Ok(Outcome::Checked(std::mem::take(&mut self.problems)))
    }

    /// Notes an error as the problem of one name.
    fn passed<T>(&mut self, name: &str, result: Result<T, Report>) -> Option<T> {
        result.map_err(|report| self.problems.insert(name.to_owned(), report)).ok()
    }

    async fn choose_solvers(&mut self) {
        let names = &self.task.names;
        let results = join_all(names.keys().map(|name| self.permitted_solver(name))).await;
        for (name, result) in names.keys().zip(results) {
            if let Some(solver) = self.passed(name, result) {
                self.solvers.insert(name.clone(), solver);
            }
        }
    }

    async fn permitted_solver(&self, name: &str) -> Result<Solver, Report> {
        let solver = self.solver(name, self.task.names[name]).await?;
        if self.task.step == Step::Check {
            self.check_caa(name, &solver).await?;
        }
        Ok(solver)
    }

    fn uses_lego(&self) -> bool {
        self.solvers.values().any(|solver| matches!(solver, Solver::Lego { .. }))
    }

    async fn system_secret(&self, name: &str) -> Result<Option<Secret>, Report> {
        let secret = self.context.get_secret("kube-system", name).await;
        secret.map_err(|error| order::failed(format!("cannot read the Secret kube-system/{name}: {error}")))
    }

    /// The task's Secret, if it exists. Fails unless Kubus manages it.
    async fn managed_secret(&self) -> Result<Option<Secret>, Report> {
        let (namespace, name) = &self.task.key;
        let secret = self.context.get_secret(namespace, name).await.map_err(not_writable)?;
        if secret.as_ref().is_some_and(|secret| Certificate::from_secret(secret).is_none()) {
            let message = "the Secret exists, and Kubus did not write its content; delete it or name another Secret";
            return Err(Report::new(Reason::SecretNotManaged, message));
        }
        Ok(secret)
    }
}
