//! The disk writes that one large object causes when it is rewritten continuously.

use crate::api::{CONFIG_MAPS, cluster, create_one, expect_ok};
use crate::etcd;
use crate::measurement::print_value;
use anyhow::Context;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec, rng};
use serde_json::json;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

/// Size of the object's random text, in bytes.
const OBJECT_BYTES: usize = 500_000;
/// Interval between writes.
const PACE: Duration = Duration::from_millis(200);
/// Writes before the measurement, after which the logs and history have reached their limits.
const WARM_UP_WRITES: usize = 150;
/// Writes that are measured.
const WRITES: usize = 150;
const MEMBERS: u8 = 3;
/// In a block device's `stat` file, from 0.
const WRITTEN_SECTORS_FIELD: usize = 6;

/// Compares three API servers with three members of etcd.
pub async fn measure() -> anyhow::Result<()> {
    let baseline = etcd::rewrite_ratio().await?;
    let cluster = cluster(MEMBERS, 1);
    let bus = cluster.bus().await;
    create_one(bus.clone(), "default", "large".to_owned()).await?;
    let write = async |text: String| -> anyhow::Result<()> {
        let body = codec::encode(&json!({"metadata": {"name": "large"}, "data": {"text": text}}))?.into();
        expect_ok(bus.clone(), ApiRequest { body, ..ApiRequest::new(Method::Put, format!("{CONFIG_MAPS}/large")) })
            .await
    };
    let measured = ratio(write).await?;
    print_value("disk writes per byte of a 500 kB update", format!("{measured:.1} per member   etcd: {baseline:.1}"));
    Ok(())
}

/// What the device of the temporary directory has received. A process' own counter has whole folios for small writes.
fn written_bytes() -> anyhow::Result<u64> {
    let directory = std::fs::File::open(std::env::temp_dir())?;
    nix::unistd::syncfs(&directory)?;
    let device = directory.metadata()?.dev();
    let path = format!("/sys/dev/block/{}:{}/stat", nix::sys::stat::major(device), nix::sys::stat::minor(device));
    let counters = std::fs::read_to_string(path).context("set TMPDIR to a directory on ext4 or XFS")?;
    let sectors = counters.split_whitespace().nth(WRITTEN_SECTORS_FIELD).context("the device has no counters")?;
    Ok(sectors.parse::<u64>()? * 512)
}

/// The bytes that each member writes to the disk for one byte that is passed to `write`.
pub async fn ratio(write: impl AsyncFn(String) -> anyhow::Result<()>) -> anyhow::Result<f64> {
    let mut pace = tokio::time::interval(PACE);
    let mut before = 0;
    for i in 0..WARM_UP_WRITES + WRITES {
        if i == WARM_UP_WRITES {
            before = written_bytes()?;
        }
        pace.tick().await;
        let words: Vec<String> = (0..OBJECT_BYTES / 16).map(|_| format!("{:016x}", rng::random())).collect();
        write(words.concat()).await?;
    }
    Ok((written_bytes()? - before) as f64 / (usize::from(MEMBERS) * WRITES * OBJECT_BYTES) as f64)
}
