//! Polls a cluster for what plans need: free capacity, unschedulable pods, usage, and whether some objects exist.

use crate::api::Labels;
use crate::cache::Cache;
use crate::client::Client;
use crate::kinds::Kind;
use crate::mirror::{ContainerUsage, Measured, Needs, PodUsage, Presence};
use crate::objects::{Object, Objects, of_kind};
use crate::views::{Container, Node, Pod};
use jiff::{SignedDuration, Timestamp};
use kubus_client::BusError;
use kubus_proto::Reason;
use kubus_proto::json::items;
use kubus_proto::pod_resources::{self, Amounts, PodResources, amounts};
use kubus_proto::quantity::Quantity;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(10);
/// How soon a new need is noticed.
const POLL: Duration = Duration::from_secs(1);
/// How long a pod may wait for preemption or a new node before another cluster gets its replica.
const SCHEDULING_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);

pub async fn measure(cache: &Cache, client: &Client, hub_id: &str) {
    tokio::join!(follow_needs(cache, client), crate::failures::follow(cache, client, hub_id));
}

async fn follow_needs(cache: &Cache, client: &Client) {
    let mut last = (Needs::default(), Instant::now());
    loop {
        tokio::time::sleep(POLL).await;
        let needs = cache.lock().mirror.needs.clone();
        if needs == last.0 && last.1.elapsed() < INTERVAL {
            continue;
        }
        match read(cache, client, &needs).await {
            // Usage is published even if it is unchanged, because autoscalers ignore old samples.
            Ok(measured) if measured.usage.is_empty() && cache.lock().mirror.measured == measured => {}
            Ok(measured) => cache.update(|state| state.mirror.measured = measured),
            Err(error) => tracing::warn!("cannot measure a cluster: {error}"),
        }
        last = (needs, Instant::now());
    }
}

async fn read(cache: &Cache, client: &Client, needs: &Needs) -> Result<Measured, BusError> {
    let mut measured = Measured::default();
    for namespace in &needs.usage {
        measured.usage.insert(namespace.clone(), usage(client, namespace).await.map_err(|error| error.to_string()));
    }
    if needs.capacity {
        let used = requests_by_node(client).await?;
        measured.free = Some(free(&cache.lock().mirror.objects, &used));
    }
    if needs.unschedulable {
        measured.unschedulable = unschedulable(client).await?;
    }
    for key in &needs.lookups {
        let presence = match client.read(key).await {
            Ok(_) => Presence::Exists,
            Err(error) if error.reason() == Some(Reason::NotFound) => Presence::Missing,
            Err(BusError::Api(_)) => Presence::Unknown,
            Err(error) => return Err(error),
        };
        measured.presence.insert(key.clone(), presence);
    }
    Ok(measured)
}

async fn requests_by_node(client: &Client) -> Result<BTreeMap<String, Amounts>, BusError> {
    let mut used = BTreeMap::<String, Amounts>::new();
    let add = |json: Value| {
        let pod = Object::new(Kind::Pod, json);
        let mut requests = PodResources::from_json(&pod.json["spec"]).requests();
        requests.insert("pods".to_owned(), Quantity::from_milli(1_000));
        pod_resources::add(used.entry(pod.view::<Pod>().spec.node_name).or_default(), &requests);
    };
    client.api(Kind::Pod, "").fields("status.phase!=Succeeded,status.phase!=Failed").for_each(add).await?;
    Ok(used)
}

fn free(objects: &Objects, used: &BTreeMap<String, Amounts>) -> Vec<Amounts> {
    let ready = of_kind(objects, Kind::Node).filter(|(_, node)| node.has_condition("Ready"));
    let nodes = ready.map(|(key, node)| (key, node.view::<Node>()));
    let open = nodes.filter(|(_, node)| node.spec.taints.iter().all(|taint| taint.effect == "PreferNoSchedule"));
    let left = open.map(|(key, node)| {
        let mut free = amounts(&node.status.allocatable);
        for (name, used) in used.get(&key.name).into_iter().flatten() {
            if let Some(amount) = free.get_mut(name) {
                *amount = Quantity::from_milli(amount.milli_value().saturating_sub(used.milli_value()));
            }
        }
        free
    });
    left.collect()
}

async fn unschedulable(client: &Client) -> Result<Vec<(String, Labels)>, BusError> {
    let mut pods = Vec::new();
    let add = |json: Value| {
        let pod = Object::new(Kind::Pod, json);
        let condition = pod.condition("PodScheduled").filter(|condition| condition.reason == "Unschedulable");
        let since = condition.and_then(|condition| condition.last_transition_time.parse::<Timestamp>().ok());
        if !pod.is_deleting() && since.is_some_and(|since| Timestamp::now().duration_since(since) >= SCHEDULING_TIMEOUT)
        {
            pods.push((pod.meta.namespace, pod.meta.labels));
        }
    };
    client.api(Kind::Pod, "").fields("status.phase=Pending").for_each(add).await?;
    Ok(pods)
}

async fn usage(client: &Client, namespace: &str) -> Result<Vec<PodUsage>, BusError> {
    let metrics = client.at(format!("/apis/metrics.k8s.io/v1beta1/namespaces/{namespace}/pods")).document().await?;
    let mut samples = BTreeMap::new();
    for sample in items(&metrics["items"]).map(|sample| Object::new(Kind::Pod, sample.clone())) {
        samples.insert(sample.meta.name.clone(), sample.view::<Pod>().containers);
    }
    let mut pods = Vec::new();
    let add = |json: Value| {
        let pod = Object::new(Kind::Pod, json);
        let Some(sampled) = samples.get(&pod.meta.name).filter(|_| pod.has_condition("Ready") && !pod.is_deleting())
        else {
            return;
        };
        let spec = pod.view::<Pod>().spec;
        let container = |sample: &Container| {
            let declared = spec.containers.iter().chain(&spec.init_containers).find(|other| other.name == sample.name);
            let requests = declared.map(|declared| amounts(&declared.resources.requests)).unwrap_or_default();
            ContainerUsage { name: sample.name.clone(), requests, usage: amounts(&sample.usage) }
        };
        pods.push(PodUsage { containers: sampled.iter().map(container).collect(), labels: pod.meta.labels });
    };
    client.api(Kind::Pod, namespace).for_each(add).await?;
    Ok(pods)
}
