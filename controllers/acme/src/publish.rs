//! Writes the AutoCertificates and their events. It runs beside the executor, so that no order waits for it.

use crate::executor::EventSink;
use crate::plan::{Change, Statuses};
use crate::requests::Source;
use crate::{Key, MANAGER};
use jiff::Timestamp;
use kubus_api::acme::{AutoCertificate, AutoCertificateSpec, AutoCertificateStatus, Reason, Report, UP_TO_DATE};
use kubus_api::{API_VERSION, Kind, condition};
use kubus_client::cache::{Store, Watches};
use kubus_client::controller::{Controller, Job, Plan};
use kubus_client::{Api, Bus, Unless};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// A job is one AutoCertificate, and its key is `NAMESPACE/NAME`.
pub struct Publisher {
    /// `None` until the executor has made its first plan.
    pub wanted: watch::Receiver<Option<Statuses>>,
    pub events: EventSink,
}

impl Controller for Publisher {
    type Caches = Store<AutoCertificate>;
    const LEASE: &'static str = "kube-controller-manager";
    const JOB_LIMIT: usize = 4;

    fn watch(&self, bus: &Bus, watches: &mut Watches) -> Store<AutoCertificate> {
        watches.add_input(self.wanted.clone());
        watches.add(Api::<AutoCertificate>::all(bus).watch())
    }

    fn plan(&self, objects: &Store<AutoCertificate>, _: Timestamp) -> Plan {
        let wanted = self.wanted.borrow();
        let Some(wanted) = wanted.as_ref() else { return Plan::default() };
        let objects = objects.borrow();
        let mut existing = BTreeMap::new();
        for object in objects.iter() {
            existing.insert((object.namespace().to_owned(), object.name().to_owned()), &object.status);
        }
        let mut outdated = wanted.outdated(&existing);
        // A finalizer would have the deletion repeated without end.
        outdated.retain(|(namespace, name)| objects.get(namespace, name).is_none_or(|object| !object.is_deleted()));
        let jobs = outdated.iter().map(|(namespace, name)| format!("{namespace}/{name}")).collect();
        Plan { jobs, ..Plan::default() }
    }

    async fn execute(self: Arc<Self>, job: Job, key: String) -> anyhow::Result<()> {
        let (namespace, name) = key.split_once('/').unwrap_or_default();
        let key: Key = (namespace.to_owned(), name.to_owned());
        let objects = Api::<AutoCertificate>::namespaced(&job.bus, namespace).parameter("fieldManager", MANAGER);
        let existing = objects.get_opt(name).await?;
        let before = existing.as_ref().map(|object| &object.status);
        match self.change(&key, before) {
            None => {}
            Some(Change::Delete) => {
                objects.delete(name, &Default::default()).await.unless(kubus_proto::Reason::NotFound)?;
            }
            Some(Change::Write(status)) => {
                let object =
                    AutoCertificate { status, ..AutoCertificate::new(namespace, name, AutoCertificateSpec {}) };
                let uid = objects.put_status(&object).await?;
                self.record_news(key, uid, before, &object.status);
            }
        }
        Ok(())
    }

    fn report_failure(&self, key: &str, error: &anyhow::Error) {
        tracing::warn!(key, "cannot write an AutoCertificate: {error:#}");
    }
}

impl Publisher {
    fn change(&self, key: &Key, before: Option<&AutoCertificateStatus>) -> Option<Change> {
        self.wanted.borrow().as_ref()?.change(key, before)
    }

    fn record_news(
        &self,
        key: Key,
        uid: String,
        before: Option<&AutoCertificateStatus>,
        after: &AutoCertificateStatus,
    ) {
        let Some(news) = report(after) else { return };
        if before.and_then(report).as_ref() != Some(&news) {
            let (namespace, name) = key;
            let source = Source { api_version: API_VERSION, kind: AutoCertificateSpec::KIND, namespace, name, uid };
            (self.events)(source, news);
        }
    }
}

fn report(status: &AutoCertificateStatus) -> Option<Report> {
    let condition = condition::find(&status.conditions, UP_TO_DATE)?;
    let reason: Reason = serde_json::from_value(condition.reason.as_str().into()).ok()?;
    Some(Report::new(reason, &condition.message))
}
