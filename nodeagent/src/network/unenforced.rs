//! NetworkPolicies on a node that has no privileges to enforce them: selected pods do not start, and running ones get a warning.

use super::Refusal;
use super::cache::{Key, follow};
use super::policy::selects;
use super::status::pod_warning;
use crate::api::NodeApi;
use crate::event::{News, Recorder};
use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kubus_client::HasMetadata;
use kubus_proto::network_policy::Member;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long a pod waits for the first list of policies.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

type Policies = BTreeMap<Key, NetworkPolicy>;

/// The cluster's policies, once they are listed.
#[derive(Clone, Debug)]
pub(super) struct Unenforced(watch::Receiver<Option<Policies>>);

impl Unenforced {
    pub fn start(api: Arc<dyn NodeApi>, recorder: Recorder) -> Self {
        let (sender, receiver) = watch::channel(None);
        tokio::spawn(run(api, recorder, sender));
        Self(receiver)
    }

    /// Refuses a pod that a policy selects.
    pub async fn admit(&self, pod: &Pod) -> Result<(), Refusal> {
        let mut policies = self.0.clone();
        let listed = tokio::time::timeout(LIST_TIMEOUT, policies.wait_for(Option::is_some)).await;
        let Ok(Ok(policies)) = listed else { return Err(Refusal::PoliciesUnknown) };
        let selecting = policies.iter().flat_map(|policies| selecting(policies, pod)).next();
        selecting.map_or(Ok(()), |policy| Err(refusal(policy, pod)))
    }
}

fn selecting<'a>(policies: &'a Policies, pod: &Pod) -> impl Iterator<Item = &'a NetworkPolicy> + use<'a> {
    let (member, is_exempt) = (Member::of(pod), pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true)));
    policies.values().filter(move |policy| !is_exempt && selects(policy, &member))
}

fn refusal(policy: &NetworkPolicy, pod: &Pod) -> Refusal {
    Refusal::Unenforced { policy: policy.name().to_owned(), pod: pod.name().to_owned() }
}

async fn run(api: Arc<dyn NodeApi>, recorder: Recorder, policies: watch::Sender<Option<Policies>>) {
    let (mut policy_changes, mut pod_changes) = (api.watch_network_policies(), api.watch_pods());
    let (mut pods, mut recorded) = (BTreeMap::new(), HashSet::new());
    loop {
        tokio::select! {
            Some(change) = policy_changes.next() => policies.send_modify(|all| drop(follow(all.get_or_insert_default(), change))),
            Some(change) = pod_changes.next() => drop(follow(&mut pods, change)),
            () = policies.closed() => return,
        }
        let current = policies.borrow().as_ref().map(|policies| warnings(policies, &pods)).unwrap_or_default();
        current.difference(&recorded).for_each(|warning| recorder.record(warning.clone()));
        recorded = current;
    }
}

fn warnings(policies: &Policies, pods: &BTreeMap<Key, Pod>) -> HashSet<News> {
    let warning = |policy, pod| pod_warning(pod, "NetworkPolicyNotEnforced", refusal(policy, pod).to_string());
    pods.values().flat_map(|pod| selecting(policies, pod).map(move |policy| warning(policy, pod))).collect()
}
