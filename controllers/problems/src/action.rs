//! What Kubus has done by itself, as the objects that record it show. Pure.
//!
//! Each such object is the root of its own problem, so each action is sent once. A failover is a finding about its claim.

use crate::elapsed;
use crate::symptom::Symptom;
use crate::text::line;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use kubus_api::image::{DIFFERS_FROM_REGISTRY, DIFFERS_REPEAT_INTERVAL};
use kubus_api::problems::Subject;
use kubus_api::release_guard::{Member, ReleaseGuard, ReleaseGuardSpec, Step};
use kubus_api::volume_operation::{VolumeOperation, VolumeOperationSpec};
use kubus_api::{API_VERSION, Kind, Phase};
use kubus_why::health::{PURGED_EARLY, RELEASE_UNDONE, RESTORED_FROM_BACKUP};
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;

/// How long an undone release stays in the list, unless its objects are changed again.
const UNDO_NOTICE: Duration = Duration::from_hours(24);
/// The same for a restore and a purge.
const DATA_NOTICE: Duration = Duration::from_hours(1);
/// How long an undo that a later release has overtaken is still news.
const NEWS_TIMEOUT: Duration = Duration::from_mins(15);
/// The most objects of a release whose history is read.
const MEMBERS_LIMIT: usize = 5;

pub struct Action {
    pub symptom: Symptom,
    pub age: Duration,
    /// It is over once a user has changed one of these objects after `revision`.
    pub objects: Vec<Member>,
    pub revision: u64,
}

/// Whether objects of this kind can record an action.
pub fn is_record(subject: &Subject) -> bool {
    subject.api_version == API_VERSION
        && [ReleaseGuardSpec::KIND, VolumeOperationSpec::KIND].contains(&subject.kind.as_str())
}

impl Action {
    /// `None` if the object records none, or an old one.
    pub fn from_record(root: &Subject, object: &Value, now: Timestamp) -> Option<Self> {
        let (action, notice) = if root.kind == ReleaseGuardSpec::KIND {
            (Self::from_guard(root, &ReleaseGuard::deserialize(object).ok()?, now)?, UNDO_NOTICE)
        } else {
            (Self::from_operation(root, &VolumeOperation::deserialize(object).ok()?, now)?, DATA_NOTICE)
        };
        (action.age < notice).then_some(action)
    }

    /// Whether it is to be in the list. One that is over at its first check is listed for a moment, so that it is sent.
    pub fn is_listed(&self, is_overtaken: bool, is_recorded: bool) -> bool {
        !is_overtaken || !is_recorded && self.age < NEWS_TIMEOUT
    }

    fn from_guard(root: &Subject, ReleaseGuard { spec, status, .. }: &ReleaseGuard, now: Timestamp) -> Option<Self> {
        let verb = match status.step {
            Step::Recovering => "has taken back",
            _ if status.has_undone() && status.phase.is_finished() => "may have taken back",
            _ => return None,
        };
        // The first failed object can change during the recovery, and may be a Service.
        let indices = status.reverted_objects.iter().chain(&status.failed_objects);
        let mut objects: Vec<Member> = indices.filter_map(|index| spec.objects.get(*index)).cloned().collect();
        // The diagnosis of a namespace sees no other.
        objects.retain(|member| member.namespace == root.namespace);
        objects.sort_by_key(|member| member.group() != "apps");
        objects.dedup();
        objects.truncate(MEMBERS_LIMIT);
        let main = objects.first().map(|main| Subject::new(&main.api_version, &main.kind, &main.namespace, &main.name));
        let release = main.as_ref().map_or("a release".to_owned(), |main| format!("the release of {main}"));
        let summary = format!("{root} {verb} {release}: {}", status.failure);
        let next = format!(
            "kubus get {root} -n {} -o yaml    # then mend or revert the release at its source",
            root.namespace
        );
        let symptom = Symptom { target: main, ..symptom(root, RELEASE_UNDONE, &summary, &next) };
        let revision = status.revision.parse().unwrap_or_default();
        Some(Self { symptom, age: elapsed(status.step_time?, now), objects, revision })
    }

    fn from_operation(root: &Subject, operation: &VolumeOperation, now: Timestamp) -> Option<Self> {
        let VolumeOperation { spec, status, .. } = operation;
        if status.phase != Phase::Succeeded || spec.dry_run {
            return None;
        }
        let lost = spec.restore.as_ref()?.lost_node.as_ref()?;
        let restore = status.restore.as_ref()?;
        let claim = Subject::new("v1", "PersistentVolumeClaim", &root.namespace, spec.claims.first()?);
        let summary = format!(
            "{root} has restored {claim} on {} with its data of {:.0}, since {lost} is lost; later writes are only there",
            restore.to_node,
            restore.data_time.as_ref()?.0
        );
        let next = format!("kubus volume deleted -n {}    # once {lost} is back", root.namespace);
        let symptom = Symptom { target: Some(claim), ..symptom(root, RESTORED_FROM_BACKUP, &summary, &line(&next)) };
        Some(Self { symptom, age: elapsed(status.completion_time.as_ref()?.0, now), objects: Vec::new(), revision: 0 })
    }
}

/// A node's report that it has purged deleted data. Users can write Events too, so none of its text is used.
pub fn early_purge(event: &Event, is_node: impl Fn(&str) -> bool, now: Timestamp) -> Option<Symptom> {
    let node = event.involved_object.name.as_deref().filter(|name| is_node(name))?;
    let time = event.last_timestamp.as_ref().or(event.metadata.creation_timestamp.as_ref())?.0;
    let root = Subject::new("", "Check", "", &format!("purge-{node}"));
    let summary =
        format!("{node} has purged deleted volumes before the end of their retention, since its disk is nearly full");
    (elapsed(time, now) < DATA_NOTICE).then(|| symptom(&root, PURGED_EARLY, &summary, "kubus volume deleted -A"))
}

/// A node's report that it keeps giving pods a loaded image. The reports of all nodes are one problem,
/// which outlasts a lost Event.
pub fn hidden_registry(event: &Event, is_node: impl Fn(&str) -> bool, now: Timestamp) -> Option<Symptom> {
    event.involved_object.name.as_deref().filter(|name| is_node(name))?;
    let time = event.last_timestamp.as_ref().or(event.metadata.creation_timestamp.as_ref())?.0;
    let root = Subject::new("", "Check", "", "loaded-images");
    let summary = "pods with imagePullPolicy Always get a loaded image, although its registry has another one";
    let next = format!("kubus get events -n default --field-selector reason={DIFFERS_FROM_REGISTRY}");
    (elapsed(time, now) < DIFFERS_REPEAT_INTERVAL * 5 / 2)
        .then(|| symptom(&root, DIFFERS_FROM_REGISTRY, summary, &next))
}

/// It has happened, so it needs no delay.
fn symptom(root: &Subject, reason: &str, summary: &str, next: &str) -> Symptom {
    Symptom { delay: Duration::ZERO, ..Symptom::plain(root.clone(), reason, summary, next) }
}
