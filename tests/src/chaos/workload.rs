//! The client load: reads, writes and watches of registers, and the history of their results.

use crate::history::{Call, What};
use anyhow::{Context, bail};
use futures::StreamExt;
use kubus_client::watch::{EventType, watch};
use kubus_client::{Bus, BusError, Credentials};
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Clients per control plane.
pub const CLIENTS: usize = 3;
/// Registers, each a ConfigMap.
const REGISTERS: usize = 12;
/// Request timeout. The outcome of a write that times out is unknown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay between a client's calls, which keeps the history short enough to check.
pub const PAUSE: Duration = Duration::from_millis(15);
/// How long watchers may take to receive the final writes.
const FINAL_WATCH_TIMEOUT: Duration = Duration::from_secs(30);
const PATH: &str = "/api/v1/namespaces/default/configmaps";

/// The history of a run.
#[derive(Clone, Debug, Default)]
pub struct Record {
    /// All writes and all successful reads.
    pub calls: Vec<Call>,
    /// Each watcher's events in order: register, revision, value.
    pub heard: Vec<Vec<(usize, u64, u64)>>,
    /// The duration of the run.
    pub length: Duration,
    /// Why the final writes failed or were not delivered.
    pub failure: Option<String>,
}

struct Shared {
    began: Instant,
    stop: AtomicBool,
    next: AtomicU64,
    calls: Mutex<Vec<Call>>,
    heard: Vec<Mutex<Vec<(usize, u64, u64)>>>,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The running clients and watchers.
pub struct Workload {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
    watchers: JoinSet<()>,
    bus: Bus,
}

fn name(register: usize) -> String {
    format!("register-{register}")
}

fn value(object: &Value) -> Option<u64> {
    object["data"]["value"].as_str()?.parse().ok()
}

/// Sends `object` as the request body. A PATCH is a JSON merge patch.
pub(super) async fn send(bus: &Bus, method: Method, path: &str, object: &Value) -> Result<(), BusError> {
    let mut request = ApiRequest::new(method, path);
    if method == Method::Patch {
        request.content_type = "application/merge-patch+json".to_owned();
    }
    request.body = codec::encode(object)?.into();
    bus.request_ok(request).await.map(drop)
}

async fn write(bus: &Bus, register: usize, value: u64) -> Result<(), BusError> {
    let object = json!({"data": {"value": value.to_string()}});
    send(bus, Method::Patch, &format!("{PATH}/{}", name(register)), &object).await
}

async fn read(bus: &Bus, register: usize) -> anyhow::Result<u64> {
    let response = bus.request_ok(ApiRequest::new(Method::Get, format!("{PATH}/{}", name(register)))).await?;
    value(&codec::decode(&response)?).context("the register has no value")
}

impl Workload {
    /// Creates the registers, and starts a watcher and `count` clients for each control plane. Clients wait for `pause`
    /// after each call.
    pub async fn start(credentials: &[Credentials], count: usize, pause: Duration) -> anyhow::Result<Self> {
        let bus = Bus::connect(&credentials[0]).await?;
        for register in 0..REGISTERS {
            let object = json!({"metadata": {"name": name(register)}, "data": {"value": "0"}});
            send(&bus, Method::Post, PATH, &object).await?;
        }
        let list: Value = codec::decode(&bus.request_ok(ApiRequest::new(Method::Get, PATH)).await?)?;
        let from = list["metadata"]["resourceVersion"].as_str().context("the list has no resourceVersion")?.to_owned();
        let shared = Arc::new(Shared {
            began: Instant::now(),
            stop: AtomicBool::new(false),
            next: AtomicU64::new(1),
            calls: Mutex::default(),
            heard: credentials.iter().map(|_| Mutex::default()).collect(),
        });
        let (mut clients, mut watchers) = (JoinSet::new(), JoinSet::new());
        for (index, credentials) in credentials.iter().enumerate() {
            for client in 0..count {
                let bus = Bus::connect(credentials).await?.with_deadline(REQUEST_TIMEOUT);
                clients.spawn(run_client(shared.clone(), bus, index * count + client, pause));
            }
            watchers.spawn(run_watcher(shared.clone(), Bus::connect(credentials).await?, index, from.clone()));
        }
        Ok(Self { shared, clients, watchers, bus })
    }

    /// Time since the start.
    pub fn elapsed(&self) -> Duration {
        self.shared.began.elapsed()
    }

    /// The numbers of acknowledged and unacknowledged writes so far.
    pub fn writes(&self) -> (usize, usize) {
        count_writes(&lock(&self.shared.calls))
    }

    /// Waits until a write that began after this call is acknowledged.
    pub async fn wait_for_writes(&self, limit: Duration) -> anyhow::Result<()> {
        let (since, deadline) = (self.elapsed(), Instant::now() + limit);
        let is_write = |call: &Call| matches!(call.what, What::Write(_)) && call.began > since && call.ended.is_some();
        while !lock(&self.shared.calls).iter().rev().take(1_000).any(is_write) {
            if Instant::now() > deadline {
                bail!("no write was acknowledged within {limit:?} after all faults were cleared");
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Stops the clients, waits until every watcher has the final writes, and returns the history.
    pub async fn stop(mut self) -> Record {
        let length = self.elapsed();
        self.shared.stop.store(true, Ordering::Relaxed);
        while self.clients.join_next().await.is_some() {}
        let failure = self.write_last().await.err().map(|error| format!("{error:#}"));
        self.watchers.abort_all();
        let heard = self.shared.heard.iter().map(|heard| lock(heard).clone()).collect();
        Record { calls: lock(&self.shared.calls).clone(), heard, length, failure }
    }

    async fn write_last(&self) -> anyhow::Result<()> {
        let mut last = BTreeMap::new();
        for register in 0..REGISTERS {
            let value = self.shared.next.fetch_add(1, Ordering::Relaxed);
            let began = self.elapsed();
            write(&self.bus, register, value).await?;
            lock(&self.shared.calls).push(Call {
                client: usize::MAX,
                register,
                began,
                ended: Some(self.elapsed()),
                what: What::Write(value),
            });
            last.insert(register, value);
        }
        let deadline = Instant::now() + FINAL_WATCH_TIMEOUT;
        for (index, heard) in self.shared.heard.iter().enumerate() {
            let knows_all = || {
                let heard = lock(heard);
                last.iter().all(|(register, value)| heard.iter().any(|(r, _, v)| (r, v) == (register, value)))
            };
            while !knows_all() {
                if Instant::now() > deadline {
                    bail!("the watcher of host {} did not receive the final writes", index + 1);
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        Ok(())
    }
}

async fn run_client(shared: Arc<Shared>, bus: Bus, client: usize, pause: Duration) {
    let mut turn = client;
    while !shared.stop.load(Ordering::Relaxed) {
        turn += 1;
        let (register, began) = ((turn * 7 + client) % REGISTERS, shared.began.elapsed());
        let call = if turn.is_multiple_of(2) {
            let value = shared.next.fetch_add(1, Ordering::Relaxed);
            let ended = write(&bus, register, value).await.ok().map(|()| shared.began.elapsed());
            Some(Call { client, register, began, ended, what: What::Write(value) })
        } else {
            // A failed read does not constrain the history.
            let value = read(&bus, register).await.ok();
            value.map(|value| Call {
                client,
                register,
                began,
                ended: Some(shared.began.elapsed()),
                what: What::Read(value),
            })
        };
        lock(&shared.calls).extend(call);
        tokio::time::sleep(pause).await;
    }
}

async fn run_watcher(shared: Arc<Shared>, bus: Bus, index: usize, mut from: String) {
    loop {
        let mut events = watch(&bus, PATH, "", Some(&from));
        while let Some(Ok(event)) = events.next().await {
            let version = event.object["metadata"]["resourceVersion"].as_str().unwrap_or_default().to_owned();
            let register =
                event.object["metadata"]["name"].as_str().and_then(|n| n.strip_prefix("register-")?.parse().ok());
            if let (EventType::Modified, Some(register), Some(value)) = (event.r#type, register, value(&event.object)) {
                lock(&shared.heard[index]).push((register, version.parse().unwrap_or_default(), value));
            }
            from = version;
        }
        // The watch ended. Resume from the last resource version.
        tokio::time::sleep(PAUSE).await;
    }
}

fn count_writes(calls: &[Call]) -> (usize, usize) {
    let writes = calls.iter().filter(|call| matches!(call.what, What::Write(_)));
    let (known, unknown): (Vec<&Call>, Vec<&Call>) = writes.partition(|call| call.ended.is_some());
    (known.len(), unknown.len())
}

impl Record {
    /// The longest interval without an acknowledged write between `start` and `end`.
    pub fn write_unavailability(&self, start: Duration, end: Duration) -> Duration {
        let is_write = |call: &&Call| matches!(call.what, What::Write(_));
        let mut times: Vec<Duration> = self.calls.iter().filter(is_write).filter_map(|call| call.ended).collect();
        times.retain(|at| (start..=end).contains(at));
        times.extend([start, end]);
        times.sort();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    /// The longest interval between `start` and `end` in which a single client got no response.
    pub fn client_unavailability(&self, start: Duration, end: Duration) -> Duration {
        let mut last: BTreeMap<usize, Duration> = BTreeMap::new();
        let mut responses: Vec<(Duration, usize)> =
            self.calls.iter().filter_map(|call| Some((call.ended?, call.client))).collect();
        responses.retain(|(at, client)| (start..=end).contains(at) && *client != usize::MAX);
        responses.sort_unstable();
        // Include the interval from each client's last response to `end`.
        let clients: BTreeSet<usize> =
            self.calls.iter().map(|call| call.client).filter(|client| *client != usize::MAX).collect();
        let ends = clients.into_iter().map(|client| (end, client));
        let gap = |(at, client): (Duration, usize)| at - last.insert(client, at).unwrap_or(start);
        responses.into_iter().chain(ends).map(gap).max().unwrap_or(end - start)
    }

    /// The numbers of acknowledged writes and of writes with an unknown outcome.
    pub fn writes(&self) -> (usize, usize) {
        count_writes(&self.calls)
    }

    /// Checks that every watcher received each acknowledged write exactly once, in the same order.
    pub fn violations(&self) -> Vec<String> {
        let mut wrong: Vec<String> = self.failure.iter().cloned().collect();
        for (index, heard) in self.heard.iter().enumerate() {
            let mut times: BTreeMap<u64, u32> = BTreeMap::new();
            heard.iter().for_each(|(_, _, value)| *times.entry(*value).or_default() += 1);
            for call in self.calls.iter().filter(|call| call.ended.is_some()) {
                if let What::Write(value) = call.what
                    && !times.contains_key(&value)
                {
                    wrong.push(format!("the watcher of host {} never received {call:?}", index + 1));
                }
            }
            wrong.extend(times.iter().filter(|(_, times)| **times > 1).map(|(value, times)| {
                format!("the watcher of host {} received value {value} {times} times", index + 1)
            }));
            if heard.windows(2).any(|pair| pair[0].1 >= pair[1].1) {
                wrong.push(format!("the watcher of host {} received events out of order", index + 1));
            }
            if self.heard.first() != Some(heard) {
                wrong.push(format!("the watchers of host 1 and host {} received different events", index + 1));
            }
        }
        wrong
    }
}
