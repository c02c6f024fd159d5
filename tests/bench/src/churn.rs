//! Paced churn on 2 MB of live objects, and whether the memory and the disk level off under it.

use crate::api::{CONFIG_MAPS, cluster, create_one, expect_ok, megabytes};
use crate::measurement::print_value;
use crate::processes::Processes;
use anyhow::ensure;
use kubus_client::Bus;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec, rng};
use kubus_tests::levels;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Objects that are updated in turn, and the size of their random text in bytes.
const OBJECTS: u64 = 10;
const OBJECT_BYTES: usize = 200_000;
/// Interval between steps: 2,000 in ten minutes. Each updates an object, and creates and deletes another.
const PACE: Duration = Duration::from_millis(300);
/// One in this many steps replaces the Job.
const JOB_EVERY: u64 = 10;
const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
/// One in this many steps takes a sample.
const SAMPLE_EVERY: u64 = 10;
/// Number of progress lines.
const LINES: u32 = 20;
/// A series has levelled off if its last third exceeds the earlier ones by at most a tenth and this many bytes.
const TOLERANCE_BYTES: u64 = 8 << 20;

/// Runs the churn for `span`, and fails if anything still grows at its end.
pub async fn measure(span: Duration, control_planes: u8) -> anyhow::Result<()> {
    let cluster = cluster(control_planes, 1);
    let bus = cluster.bus().await;
    for i in 0..OBJECTS {
        create_one(bus.clone(), "default", format!("kept-{i}")).await?;
    }
    let (started, mut pace) = (Instant::now(), tokio::time::interval(PACE));
    // On a busy machine, catching up would measure a burst.
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut series, mut steps, mut lines) = (BTreeMap::<String, Vec<u64>>::new(), 0, 0);
    let mut with_copy: u64 = 0;
    while started.elapsed() < span {
        pace.tick().await;
        step(&bus, steps).await?;
        steps += 1;
        if !steps.is_multiple_of(SAMPLE_EVERY) {
            continue;
        }
        let memory = Processes::of(&cluster, |_| true)?.memory()?;
        let memory = memory.into_iter().map(|(name, bytes)| (format!("memory of {name}"), bytes));
        let mut sample: Vec<(String, u64)> = memory.collect();
        for name in (1..=control_planes).map(|id| format!("apiserver-{id}")) {
            // During a compaction there are two directories. How many samples see both is chance.
            let sizes: Vec<u64> =
                children(&cluster.home().join("data").join(&name)).map(|path| allocated(&path)).collect();
            with_copy = with_copy.max(sizes.iter().sum());
            sample.push((format!("disk of {name}"), sizes.into_iter().max().unwrap_or_default()));
        }
        if started.elapsed() >= span / LINES * (lines + 1) {
            lines += 1;
            let own = sample.iter().filter(|(name, _)| name.ends_with("apiserver-1"));
            let own: Vec<String> = own.map(|(name, bytes)| format!("{name} {}", megabytes(*bytes))).collect();
            println!("{:>5} s, {steps:>5} steps: {}", started.elapsed().as_secs(), own.join(", "));
        }
        sample.into_iter().for_each(|(name, bytes)| series.entry(name).or_default().push(bytes));
    }
    let mut growing = Vec::new();
    for (name, samples) in &series {
        let (thirds, has_levelled_off) = levels::judge(samples, TOLERANCE_BYTES);
        let peak = megabytes(samples.iter().copied().max().unwrap_or_default());
        let verdict = if has_levelled_off { "levels off" } else { "GROWS" };
        print_value(name, format!("{verdict}: {} by thirds, peak {peak}", thirds.map(megabytes).join(", ")));
        growing.extend((!has_levelled_off).then_some(name.as_str()));
    }
    print_value("peak disk of a store, with its compacted copy", megabytes(with_copy));
    ensure!(growing.is_empty(), "still growing: {}. History takes 4 minutes to reach its limit", growing.join(", "));
    Ok(())
}

/// The disk space of `path` and everything below it, in bytes.
fn allocated(path: &Path) -> u64 {
    path.metadata().map_or(0, |file| file.blocks() * 512) + children(path).map(|child| allocated(&child)).sum::<u64>()
}

fn children(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

async fn step(bus: &Bus, i: u64) -> anyhow::Result<()> {
    let send = async |method, path: String, body: Value| {
        expect_ok(bus.clone(), ApiRequest { body: codec::encode(&body)?.into(), ..ApiRequest::new(method, path) }).await
    };
    let text: String = (0..OBJECT_BYTES / 16).map(|_| format!("{:016x}", rng::random())).collect();
    let name = format!("kept-{}", i % OBJECTS);
    let object = json!({"metadata": {"name": name}, "data": {"text": text}});
    send(Method::Put, format!("{CONFIG_MAPS}/{name}"), object).await?;
    create_one(bus.clone(), "default", format!("temporary-{i}")).await?;
    send(Method::Delete, format!("{CONFIG_MAPS}/temporary-{i}"), json!({})).await?;
    if i.is_multiple_of(JOB_EVERY) {
        send(Method::Delete, JOBS.to_owned(), json!({"propagationPolicy": "Background"})).await?;
        let pod = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "busybox:1.36"}]});
        let job = json!({"metadata": {"name": format!("job-{i}")}, "spec": {"template": {"spec": pod}}});
        send(Method::Post, JOBS.to_owned(), job).await?;
    }
    Ok(())
}
