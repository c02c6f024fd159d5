//! Remembers which requests of pods were forbidden, for `kubus why`. The API servers tell each other over NATS and keep
//! them in memory: a client without permissions must not be able to cause Raft writes.

use crate::authenticate::Caller;
use crate::authorize::Attributes;
use crate::authorize::rbac::index::SERVICE_ACCOUNT_PREFIX;
use futures::StreamExt;
use jiff::{SignedDuration, Timestamp};
use kubus_proto::user::UserInfo;
use kubus_proto::{clock, codec, subject, typed};
use kubus_telemetry::{Denial, PodDenials};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::mpsc;

/// Follows a member's Raft subject, which only API servers may use. With two tokens, it is not taken for an RPC.
const SUBJECT: &str = "denials.v1";
const POD_UID: &str = "authentication.kubernetes.io/pod-uid";
/// How long a denial is reported. A crashing container is restarted at least every five minutes.
const RETENTION: SignedDuration = SignedDuration::from_mins(10);
/// The denials of one request after which it counts as repeated.
const REPEATS: u8 = 3;
/// The time between two messages about a repeated denial.
const REFRESH: SignedDuration = SignedDuration::from_secs(10);
/// With these limits the table holds at most 24 MiB of names.
const PODS_LIMIT: usize = 2_048;
const DENIALS_PER_POD_LIMIT: usize = 8;
const NAME_LIMIT_BYTES: usize = 253;
/// Denials that wait to be published. More are dropped.
const QUEUE_LIMIT: usize = 64;

/// One denial, as it is published.
#[derive(Clone, Serialize, Deserialize)]
struct Notice {
    uid: String,
    user: String,
    groups: Vec<String>,
    denial: Denial,
}

struct Pod {
    user: UserInfo,
    /// With their counts, the most recent last.
    denials: Vec<(Denial, u8)>,
}

/// The recent denials of all API servers.
pub(crate) struct Denials {
    pods: Mutex<BTreeMap<String, Pod>>,
    queue: mpsc::Sender<Notice>,
    queued: tokio::sync::Mutex<mpsc::Receiver<Notice>>,
}

impl Default for Denials {
    fn default() -> Self {
        let (queue, queued) = mpsc::channel(QUEUE_LIMIT);
        Self { pods: Mutex::default(), queue, queued: queued.into() }
    }
}

fn is_alike(a: &Denial, b: &Denial) -> bool {
    [&a.verb, &a.group, &a.resource, &a.subresource, &a.namespace]
        == [&b.verb, &b.group, &b.resource, &b.subresource, &b.namespace]
}

impl Denials {
    fn pods(&self) -> MutexGuard<'_, BTreeMap<String, Pod>> {
        self.pods.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a forbidden request, if a pod sent it with its own token.
    pub fn note(&self, caller: &Caller, request: &Attributes<'_>) {
        let user = &caller.user;
        let is_own = caller.actor.is_none() && user.name.starts_with(SERVICE_ACCOUNT_PREFIX);
        let Some(uid) = user.extra.get(POD_UID).and_then(|uids| uids.first()).filter(|_| is_own) else { return };
        let name = request.selected_name.filter(|_| request.name.is_empty()).unwrap_or(request.name);
        let names = [request.verb, request.group, request.resource, request.subresource, request.namespace, name];
        if names.iter().any(|name| name.len() > NAME_LIMIT_BYTES) {
            return;
        }
        let [verb, group, resource, subresource, namespace, name] = names.map(str::to_owned);
        let last_seen = clock::now();
        let denial = Denial { verb, group, resource, subresource, namespace, name, is_repeated: false, last_seen };
        let is_fresh = |(known, _): &(Denial, u8)| {
            known.is_repeated && is_alike(known, &denial) && last_seen.duration_since(known.last_seen) < REFRESH
        };
        if !self.pods().get(uid).is_some_and(|pod| pod.denials.iter().any(is_fresh)) {
            let (uid, user, groups) = (uid.clone(), user.name.clone(), user.groups.clone());
            _ = self.queue.try_send(Notice { uid, user, groups, denial });
        }
    }

    fn insert(&self, Notice { uid, user, groups, mut denial }: Notice, now: Timestamp) {
        let mut pods = self.pods();
        if pods.len() >= PODS_LIMIT && !pods.contains_key(&uid) {
            let oldest = pods.iter().min_by_key(|(_, pod)| pod.denials.last().map(|(last, _)| last.last_seen));
            let oldest = oldest.map(|(uid, _)| uid.clone()).unwrap_or_default();
            pods.remove(&oldest);
        }
        let user = UserInfo { name: user, groups, ..UserInfo::default() };
        let denials = &mut pods.entry(uid).or_insert(Pod { user, denials: Vec::new() }).denials;
        denials.retain(|(known, _)| now.duration_since(known.last_seen) < RETENTION);
        let earlier = denials.iter().position(|(known, _)| is_alike(known, &denial));
        let count = earlier.map_or(1, |index| denials.remove(index).1.saturating_add(1));
        if denials.len() >= DENIALS_PER_POD_LIMIT {
            // A client that retries many requests in turn must get some of them counted as repeated.
            let rarest = (0..denials.len()).rev().min_by_key(|index| denials[*index].1.min(REPEATS));
            denials.remove(rarest.unwrap_or_default());
        }
        (denial.is_repeated, denial.last_seen) = (count >= REPEATS, now);
        denials.push((denial, count));
    }

    /// The recent denials of the pods in `namespace`, or in all, for which `is_denied` still holds.
    pub fn current(
        &self,
        namespace: &str,
        now: Timestamp,
        is_denied: impl Fn(&UserInfo, &Attributes<'_>) -> bool,
    ) -> PodDenials {
        let prefix = format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:");
        let recent = |(uid, pod): (&String, &Pod)| {
            let denials = pod.denials.iter().map(|(denial, _)| denial.clone());
            let denials: Vec<Denial> = denials.filter(|own| now.duration_since(own.last_seen) < RETENTION).collect();
            (uid.clone(), pod.user.clone(), denials)
        };
        let is_selected = |(_, pod): &(&String, &Pod)| namespace.is_empty() || pod.user.name.starts_with(&prefix);
        // A copy, so that requests do not wait for the authorizer.
        let pods: Vec<_> = self.pods().iter().filter(is_selected).map(recent).collect();
        let still_denied = |(uid, user, mut denials): (String, UserInfo, Vec<Denial>)| {
            denials.retain(|Denial { verb, group, resource, subresource, namespace, name, .. }| {
                let request = Attributes { verb, group, resource, subresource, namespace, name, ..Default::default() };
                is_denied(&user, &request)
            });
            (!denials.is_empty()).then_some((uid, denials))
        };
        pods.into_iter().filter_map(still_denied).collect()
    }

    /// Sends the denials of member `id` to all `members`, itself included, and receives theirs. Ends with the connection.
    pub async fn share(self: Arc<Self>, nats: async_nats::Client, id: u64, members: impl Fn() -> Vec<u64>) {
        let Ok(mut messages) = nats.subscribe(subject::raft(id, SUBJECT)).await else { return };
        let mut queued = self.queued.lock().await;
        loop {
            tokio::select! {
                biased;
                message = messages.next() => {
                    let Some(message) = message else { return };
                    if let Ok(notice) = typed::decode(&message.payload) {
                        self.insert(notice, clock::now());
                    }
                }
                Some(notice) = queued.recv() => {
                    let Ok(payload) = codec::encode(&notice) else { continue };
                    for member in members() {
                        _ = nats.publish(subject::raft(member, SUBJECT), payload.clone().into()).await;
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notice(uid: &str, resource: &str) -> Notice {
        let denial = Denial { verb: "list".into(), resource: resource.into(), ..Denial::default() };
        Notice { uid: uid.into(), user: format!("{SERVICE_ACCOUNT_PREFIX}shop:robot"), groups: Vec::new(), denial }
    }

    #[test]
    fn denials_are_reported_in_their_namespace_until_they_are_granted_or_old() {
        let (denials, now) = (Denials::default(), Timestamp::UNIX_EPOCH);
        ["pods", "pods", "pods", "secrets"].into_iter().for_each(|resource| denials.insert(notice("u", resource), now));
        let repeated = |all: PodDenials| Vec::from_iter(all.into_values().flatten().map(|own| own.is_repeated));
        assert_eq!(repeated(denials.current("shop", now, |_, _| true)), [true, false]);
        assert_eq!(repeated(denials.current("", now, |_, request| request.resource != "pods")), [false]);
        assert!(denials.current("sho", now, |_, _| true).is_empty());
        assert!(denials.current("shop", now + RETENTION, |_, _| true).is_empty());
    }

    #[test]
    fn the_table_is_limited_and_still_finds_repeats() {
        let (denials, now) = (Denials::default(), Timestamp::UNIX_EPOCH);
        (0..=PODS_LIMIT).for_each(|uid| denials.insert(notice(&uid.to_string(), "pods"), now));
        (0..60).for_each(|turn| denials.insert(notice("u", &format!("kind{}", turn % 20)), now));
        let all = denials.current("", now, |_, _| true);
        assert_eq!((all.len(), all["u"].len()), (PODS_LIMIT, DENIALS_PER_POD_LIMIT));
        assert!(all["u"].iter().any(|denial| denial.is_repeated));
    }
}
