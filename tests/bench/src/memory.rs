//! Memory usage under sustained writes to a fixed set of objects. A busy cluster's daily writes take minutes here, so
//! any per-write leak shows.

use crate::api::{CONFIG_MAPS, cluster, create_one, expect_ok, megabytes};
use crate::load;
use crate::measurement::print_value;
use crate::processes::Processes;
use kubus_client::Bus;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

/// Concurrent writers.
const CLIENTS: usize = 16;
/// Objects that are updated repeatedly.
const OBJECTS: u64 = 1_500;
/// One in this many operations creates and deletes a temporary object.
const TEMPORARY_EVERY: u64 = 8;
/// Number of memory samples.
const SAMPLES: u32 = 20;

/// Writes objects of `object_bytes` for `span`.
pub async fn measure(span: Duration, control_planes: u8, object_bytes: usize) -> anyhow::Result<()> {
    println!(
        "{control_planes} API server(s), {OBJECTS} objects of {object_bytes} B updated continuously by {CLIENTS} clients"
    );
    let cluster = cluster(control_planes, 3);
    let bus = cluster.bus().await;
    for i in 0..OBJECTS {
        create_one(bus.clone(), "default", format!("kept-{i}")).await?;
    }
    let (mut changes, mut seen) = (0, BTreeMap::<String, Vec<u64>>::new());
    for sample in 0..SAMPLES {
        let bus = bus.clone();
        let change = move |_, i| change(bus.clone(), format!("temporary-{sample}-{i}"), i, object_bytes);
        changes += load::run(CLIENTS, span / SAMPLES, change).await?.latencies().len();
        let now = Processes::of(&cluster, |_| true)?.memory()?;
        let all: Vec<String> = now.iter().map(|(name, bytes)| format!("{name} {}", megabytes(*bytes))).collect();
        println!("resident memory after {changes:>9} operations: {}", all.join(", "));
        now.into_iter().for_each(|(name, bytes)| seen.entry(name).or_default().push(bytes));
    }
    for (name, bytes) in seen {
        let (early, late) = bytes.split_at(bytes.len() / 2);
        let most = |part: &[u64]| megabytes(part.iter().copied().max().unwrap_or_default());
        print_value(&name, format!("peak {} in the first half of the run, {} in the second", most(early), most(late)));
    }
    Ok(())
}

/// Updates an object, or creates and deletes one named `temporary`.
async fn change(bus: Bus, temporary: String, i: u64, object_bytes: usize) -> anyhow::Result<()> {
    if i.is_multiple_of(TEMPORARY_EVERY) {
        create_one(bus.clone(), "default", temporary.clone()).await?;
        return expect_ok(bus, ApiRequest::new(Method::Delete, format!("{CONFIG_MAPS}/{temporary}"))).await;
    }
    let request = ApiRequest::new(Method::Patch, format!("{CONFIG_MAPS}/kept-{}", i % OBJECTS));
    let body = codec::encode(&json!({"data": {"text": format!("{i:object_bytes$}")}}))?.into();
    expect_ok(bus, ApiRequest { body, content_type: "application/merge-patch+json".to_owned(), ..request }).await
}
