//! Asks the hub's API server what a policy's author may do, and keeps the verdicts for the plans.

use crate::api::Author;
use crate::body::Body;
use crate::client::{Client, is_immutable};
use crate::objects::{Key, Object, decode};
use crate::views::AccessReview;
use jiff::{SignedDuration, Timestamp};
use kubus_client::{Bus, BusError, Unless};
use kubus_proto::Reason;
use kubus_proto::user::UserInfo;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How long a permission that was revoked may still be used.
const ALLOWED_LIFETIME: SignedDuration = SignedDuration::from_secs(30);
const DENIED_LIFETIME: SignedDuration = SignedDuration::from_secs(5);
/// For one namespace and one type of review, so that a hanging webhook delays no other namespace.
const LANE_LIMIT: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Review {
    pub author: Arc<Author>,
    /// An empty name stands for all objects of the kind in the namespace.
    pub key: Key,
    pub check: Check,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    Verbs(&'static [&'static str]),
    /// Whether the author could write the overridden object with this digest to the hub.
    Admission(String),
}

#[derive(Clone, Debug)]
pub enum Verdict {
    Allowed,
    /// The object as admission has mutated it.
    Admitted(Arc<Body>),
    Denied(String),
}

/// What a plan wants reviewed, each with the object for [`Check::Admission`].
pub type Wanted = BTreeMap<Review, Value>;

#[derive(Default)]
pub struct Reviews {
    /// Only those that the last plan wanted, each with the time of its next review.
    verdicts: BTreeMap<Review, (Option<Verdict>, Timestamp)>,
    wanted: Wanted,
    in_flight: BTreeSet<Review>,
}

impl Review {
    fn is_in_lane_of(&self, other: &Self) -> bool {
        self.key.namespace == other.key.namespace
            && matches!(self.check, Check::Verbs(_)) == matches!(other.check, Check::Verbs(_))
    }
}

impl Reviews {
    pub fn verdict(&self, review: &Review) -> Option<&Verdict> {
        self.verdicts.get(review)?.0.as_ref()
    }

    pub fn submit(&mut self, wanted: Wanted) {
        self.verdicts.retain(|review, _| wanted.contains_key(review));
        self.wanted = wanted;
    }

    /// The reviews to run now. Each must be passed to [`Reviews::finish`].
    pub fn start(&mut self, now: Timestamp) -> Vec<(Review, Value)> {
        let mut started = Vec::new();
        for (review, object) in &self.wanted {
            let is_due = self.verdicts.get(review).is_none_or(|(_, due)| *due <= now);
            let has_room = || self.in_flight.iter().filter(|other| other.is_in_lane_of(review)).count() < LANE_LIMIT;
            if is_due && has_room() && self.in_flight.insert(review.clone()) {
                started.push((review.clone(), object.clone()));
            }
        }
        started
    }

    /// Without a verdict, the earlier one stands. Returns whether plans are affected.
    pub fn finish(&mut self, review: Review, verdict: Option<Verdict>, now: Timestamp) -> bool {
        self.in_flight.remove(&review);
        let due = match verdict {
            // As for any write, admission runs once.
            Some(Verdict::Admitted(_)) => Timestamp::MAX,
            Some(Verdict::Allowed) => now + ALLOWED_LIFETIME,
            Some(Verdict::Denied(_)) | None => now + DENIED_LIFETIME,
        };
        let earlier = self.verdicts.remove(&review).and_then(|(verdict, _)| verdict);
        let has_changed = match (&earlier, &verdict) {
            (_, None) | (Some(Verdict::Allowed), Some(Verdict::Allowed)) => false,
            (Some(Verdict::Denied(old)), Some(Verdict::Denied(new))) => old != new,
            _ => true,
        };
        self.verdicts.insert(review, (verdict.or(earlier), due));
        has_changed
    }
}

/// `None` if the API server could not tell.
pub async fn run(bus: &Bus, review: &Review, object: Value) -> Option<Verdict> {
    let client = Client::for_controller(bus);
    let result = match &review.check {
        Check::Verbs(verbs) => authorize(&client, review, verbs).await,
        Check::Admission(_) => match admit(&client, review, object).await {
            Err(BusError::Api(error)) if ![404, 409, 429, 503].contains(&error.code()) => {
                let user = &review.author.username;
                Ok(Verdict::Denied(format!(
                    "the hub refuses the overridden object to the policy's author {user}: {error}"
                )))
            }
            result => result,
        },
    };
    result
        .inspect_err(|error| tracing::warn!(path = review.key.path(), "cannot review a policy's rights: {error}"))
        .ok()
}

async fn authorize(client: &Client, Review { author, key, .. }: &Review, verbs: &[&str]) -> Result<Verdict, BusError> {
    let reviews = client.at("/apis/authorization.k8s.io/v1/subjectaccessreviews");
    for verb in verbs {
        // RBAC cannot limit a creation to a name.
        let name = if *verb == "create" { "" } else { &key.name };
        let attributes = json!({"verb": verb, "group": key.kind.group(), "resource": key.kind.plural(),
            "namespace": key.namespace, "name": name});
        let spec = json!({"user": author.username, "uid": author.uid, "groups": author.groups, "extra": author.extra,
            "resourceAttributes": attributes});
        let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec});
        let response = reviews.create(&review).await?;
        if !decode::<AccessReview>(&response).status.allowed {
            let user = &author.username;
            return Ok(Verdict::Denied(format!(
                "the policy's author {user} may not {verb} it; grant that, or have another user write the policy"
            )));
        }
    }
    Ok(Verdict::Allowed)
}

/// Dry runs, as the author, of creating the object and of updating its source to it.
async fn admit(client: &Client, review: &Review, mut object: Value) -> Result<Verdict, BusError> {
    let key = &review.key;
    let Author { username: name, uid, groups, extra } = Author::clone(&review.author);
    let dry_run = client
        .api(key.kind, &key.namespace)
        .impersonate(UserInfo { name, uid, groups, extra })
        .parameter("dryRun", "All")
        .parameter("fieldManager", "override")
        .parameter("fieldValidation", "Strict");
    // The name is taken, which is reported after admission but before the quota.
    dry_run.create(&object).await.unless(Reason::AlreadyExists)?;
    let mut update = object.clone();
    update["metadata"]["resourceVersion"] = client.read(key).await?.meta.resource_version.into();
    let mut admitted = dry_run.replace(&key.name, &update).await;
    // A copy may differ in fields that the source cannot change, and those of a Job or a claim always do.
    if matches!(&admitted, Err(BusError::Api(error)) if is_immutable(error))
        || crate::plan::has_generated_spec(key.kind)
    {
        object["metadata"]["name"] = Value::Null;
        object["metadata"]["generateName"] = format!("{:.40}-", key.name).into();
        admitted = dry_run.create(&object).await;
    }
    Ok(Verdict::Admitted(Object::new(key.kind, admitted?).body().clone()))
}
