//! Deletes finished Jobs after `ttlSecondsAfterFinished`.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/ttlafterfinished/>

use crate::controller::{Controller, Observation, Watch, no_first_keys, own_key};
use crate::job::status;
use crate::object::Key;
use crate::plan::{Action, Found, Live, Lookup, Now, Plan, Propagation, Target};
use k8s_openapi::api::batch::v1::Job;
use kubus_proto::kinds::job;
use std::time::Duration;

/// Row of the controllers table.
pub static CONTROLLER: Controller = Controller {
    name: "ttl-after-finished",
    watches: &[Watch { row: Some(&job::ROW), keys: own_key }],
    plan: |o: &Observation<'_>, key: &Key| match o.caches.jobs.get(key) {
        Some(job) => plan(o.now, &job, o.live),
        None => Plan::nothing(),
    },
    workers: 1,
    first_keys: no_first_keys,
};

/// How long the job may stay; `None` where it is for ever.
fn left(now: Now, job: &Job) -> Option<Duration> {
    let life = u64::try_from(job.spec.as_ref()?.ttl_seconds_after_finished?).ok()?;
    let ended =
        status::end(job).filter(|_| job.metadata.deletion_timestamp.is_none())?.last_transition_time.as_ref()?;
    let passed = Duration::try_from(now.wall.duration_since(ended.0)).unwrap_or(Duration::ZERO);
    Some(Duration::from_secs(life).saturating_sub(passed))
}

/// Deletes the Job once its TTL has expired, after a live read in case the TTL was extended.
pub fn plan(now: Now, job: &Job, live: &Live) -> Plan {
    let mut plan = Plan::nothing();
    match left(now, job) {
        None => return plan,
        Some(Duration::ZERO) => {}
        Some(left) => {
            plan.again_after(left);
            return plan;
        }
    }
    let Key { namespace, name } = Key::of(&job.metadata);
    let lookup = Lookup::Object { row: &job::ROW, namespace, name };
    let newest = match live.get(&lookup) {
        None => {
            plan.lookups.push(lookup);
            return plan;
        }
        Some(Found::Object(found)) => kubus_client::stored::from_value::<Job>(found).ok(),
        Some(_) => None,
    };
    if let Some(newest) = newest.filter(|newest| left(now, newest) == Some(Duration::ZERO)) {
        let target = Target::exact(&job::ROW, &newest.metadata);
        plan.act(Action::Delete { target, grace_seconds: None, propagation: Some(Propagation::Foreground) });
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;
    use serde_json::{Value, json};

    fn job(ttl: Value, condition: &str) -> Value {
        json!({"metadata": {"namespace": "ns", "name": "j", "uid": "u"}, "spec": {"ttlSecondsAfterFinished": ttl,
            "template": {"spec": {"containers": []}}}, "status": {"conditions": [
            {"type": condition, "status": "True", "lastTransitionTime": "1970-01-01T00:01:40Z"}]}})
    }

    #[test]
    fn a_job_goes_when_its_time_is_over() {
        let at = |s| Now { wall: Timestamp::from_second(s).expect("time"), monotonic: Duration::ZERO };
        for (old, new, second, again, deleted) in [
            (job(json!(30), "Complete"), None, 110, Some(20), false),
            (job(json!(30), "Failed"), None, 130, None, true),
            (job(json!(0), "Complete"), None, 100, None, true),
            (job(Value::Null, "Complete"), None, 900, None, false),
            (job(json!(30), "Suspended"), None, 900, None, false),
            // Its life was made longer, and the cache has not seen it.
            (job(json!(30), "Complete"), Some(job(json!(99), "Complete")), 130, None, false),
        ] {
            let typed: Job = serde_json::from_value(old.clone()).expect("job");
            let mut live = Live::default();
            let mut made = plan(at(second), &typed, &live);
            if let Some(lookup) = made.lookups.first().cloned() {
                live.insert(&lookup, Found::Object(new.unwrap_or(old)));
                made = plan(at(second), &typed, &live);
            }
            let seen = (made.requeue_after.map(|d| d.as_secs()), !made.steps.is_empty());
            assert_eq!(seen, (again, deleted), "{typed:?} at {second}");
        }
    }
}
