//! The HostOperation that a job works on: its status and finalizer, and its author's rights.

use crate::evacuation::Objects;
use crate::runner::Job;
use anyhow::{Context, ensure};
use jiff::Timestamp;
use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, Pod};
use kubus_api::host_operation::{FINALIZER, HostOperation, HostOperationStatus};
use kubus_api::standby::VolumeStandby;
use kubus_api::volume_operation::VolumeOperation;
use kubus_api::{Author, Condition, Phase, condition};
use kubus_client::{Patch, Unless};
use kubus_host::record::retry_conflicts;
use kubus_proto::Reason;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeSet;

/// Later lines go only to the process's log.
const LOG_LIMIT_BYTES: usize = 256 << 10;
const MESSAGE_LIMIT_BYTES: usize = 4 << 10;

pub struct Run<'a> {
    pub job: &'a Job,
    /// As it was last read or written.
    operation: RefCell<HostOperation>,
}

fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(MESSAGE_LIMIT_BYTES)].to_owned()
}

impl<'a> Run<'a> {
    pub fn new(job: &'a Job, operation: HostOperation) -> Self {
        Self { job, operation: RefCell::new(operation) }
    }

    pub fn operation(&self) -> HostOperation {
        self.operation.borrow().clone()
    }

    /// Stores a change of the status, and adds lines to the log that the operation's command prints.
    pub fn save(&self, lines: &[String], change: impl FnOnce(&mut HostOperationStatus)) -> anyhow::Result<()> {
        let mut status = self.operation().status;
        let mut log_bytes: usize = status.log.iter().map(String::len).sum();
        for line in lines {
            eprintln!("{line}");
            status.message.clear();
            log_bytes += line.len();
            if log_bytes < LOG_LIMIT_BYTES {
                status.log.push(shortened(line));
            }
        }
        change(&mut status);
        status.message = shortened(&status.message);
        self.write(|operation| operation.status = status.clone())
    }

    pub fn report(&self, line: impl Into<String>) -> anyhow::Result<()> {
        self.save(&[line.into()], |_| {})
    }

    /// Shows what it is doing or waiting for. Only a change causes a write.
    pub fn progress(&self, text: &str) -> anyhow::Result<()> {
        self.save(&[], |status| text.clone_into(&mut status.message))
    }

    pub fn start(&self) -> anyhow::Result<()> {
        self.set_finalizer(true)?;
        self.save(&[], |status| {
            status.phase = Phase::Running;
            let running = Condition::new("Complete", false, "Running", "", Timestamp::now());
            condition::set(&mut status.conditions, running);
        })
    }

    pub fn finish(&self, phase: Phase, message: &str) -> anyhow::Result<()> {
        let message = shortened(message);
        let now = Timestamp::now();
        self.save(&[], |status| {
            status.phase = phase;
            status.message.clone_from(&message);
            status.completion_time = Some(now);
            for (name, holds) in [("Complete", phase == Phase::Succeeded), ("Failed", phase != Phase::Succeeded)] {
                condition::set(&mut status.conditions, Condition::new(name, holds, &phase.to_string(), &message, now));
            }
        })?;
        // Its command may have deleted it already.
        self.set_finalizer(false).unless(Reason::NotFound).map(drop)
    }

    pub fn set_finalizer(&self, is_wanted: bool) -> anyhow::Result<()> {
        self.write(|operation| {
            let finalizers = &mut operation.metadata.finalizers;
            if !is_wanted {
                finalizers.iter_mut().for_each(|all| all.retain(|name| name != FINALIZER));
            } else if finalizers.iter().flatten().all(|name| name != FINALIZER) {
                finalizers.get_or_insert_default().push(FINALIZER.to_owned());
            }
        })
    }

    /// `change` is either to the status or to the finalizers.
    fn write(&self, change: impl Fn(&mut HostOperation)) -> anyhow::Result<()> {
        let api = self.job.controller.all::<HostOperation>();
        let mut known = self.operation.borrow_mut();
        let mut is_repeated = false;
        retry_conflicts(|| {
            if std::mem::replace(&mut is_repeated, true) {
                let current = api.get(known.name())?;
                ensure!(current.uid() == known.uid(), "the operation was deleted");
                *known = current;
            }
            let mut changed = known.clone();
            change(&mut changed);
            if changed.status != known.status {
                *known = api.replace_status(changed.name(), &changed)?;
            } else if changed.metadata != known.metadata {
                // A whole object would spell out the defaults of its immutable spec.
                let metadata = &changed.metadata;
                let metadata = json!({"resourceVersion": metadata.resource_version, "finalizers": metadata.finalizers});
                *known = api.patch(changed.name(), Patch::Merge(&json!({"metadata": metadata})))?;
            }
            Ok(())
        })
    }

    fn author(&self) -> anyhow::Result<Author> {
        self.operation().spec.author.context("the operation has no author; first finish `kubus upgrade`")
    }

    /// Fails unless the author may do this in all namespaces. `resource` is of the core group, or a path.
    pub fn authorize(&self, verb: &str, resource: &str) -> anyhow::Result<()> {
        let author = self.author()?;
        let mut spec =
            json!({"user": author.username, "uid": author.uid, "groups": author.groups, "extra": author.extra});
        match resource.split_once('/').unwrap_or((resource, "")) {
            ("", _) => spec["nonResourceAttributes"] = json!({"verb": verb, "path": resource}),
            (parent, subresource) => {
                spec["resourceAttributes"] = json!({"verb": verb, "resource": parent, "subresource": subresource});
            }
        }
        let review = self.job.admin.all::<SubjectAccessReview>().create(&json!({"spec": spec}))?;
        ensure!(
            review.status.is_some_and(|status| status.allowed),
            "Forbidden: the operation's author {:?} cannot {verb} {resource}; see: kubus auth can-i --list",
            author.username
        );
        Ok(())
    }

    /// Creates a VolumeOperation that has the same author.
    pub fn delegate(&self, operation: &VolumeOperation) -> anyhow::Result<()> {
        let api = self.job.admin.namespaced::<VolumeOperation>(operation.namespace()).cast::<Value>();
        api.create_as(self.author()?.into(), false, operation).map(drop)
    }

    /// The pods that are bound to these nodes.
    pub fn pods_on(&self, nodes: &[String]) -> anyhow::Result<Vec<Pod>> {
        let mut pods = Vec::new();
        for node in nodes {
            pods.extend(self.job.admin.all::<Pod>().fields(&format!("spec.nodeName={node}")).list()?);
        }
        Ok(pods)
    }

    /// Everything but the pods and namespaces. In this order, a volume is read after the operation that has changed it.
    pub fn read_objects(&self) -> anyhow::Result<Objects> {
        let admin = &self.job.admin;
        Ok(Objects {
            operations: admin.all::<VolumeOperation>().list()?,
            volumes: admin.all::<PersistentVolume>().list()?,
            standbys: admin.all::<VolumeStandby>().list()?,
            nodes: admin.all::<Node>().list()?,
            ..Objects::default()
        })
    }

    /// The same with all that the scheduler's filters need.
    pub fn read_objects_with_pods(&self) -> anyhow::Result<Objects> {
        let mut objects = self.read_objects()?;
        objects.pods = self.job.admin.all::<Pod>().list()?;
        objects.namespaces = self.job.admin.all::<Namespace>().list()?;
        Ok(objects)
    }

    pub fn pods_in(&self, namespaces: BTreeSet<&str>) -> anyhow::Result<Vec<Pod>> {
        let mut pods = Vec::new();
        for namespace in namespaces {
            pods.extend(self.job.admin.namespaced::<Pod>(namespace).list()?);
        }
        Ok(pods)
    }
}
