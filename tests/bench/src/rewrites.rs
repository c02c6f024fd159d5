//! The disk writes that one large object causes when it is rewritten continuously.

use crate::api::{CONFIG_MAPS, cluster, create_one, expect_ok};
use crate::etcd;
use crate::measurement::print_value;
use crate::processes::Processes;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec, rng};
use serde_json::json;
use std::time::Duration;

/// Size of the object's random text, in bytes.
const OBJECT_BYTES: usize = 500_000;
/// Interval between writes.
const PACE: Duration = Duration::from_millis(200);
/// Writes before the measurement, after which the logs and history have reached their limits.
const WARM_UP_WRITES: usize = 150;
/// Writes that are measured.
const WRITES: usize = 150;

/// Compares three API servers with three members of etcd.
pub async fn measure() -> anyhow::Result<()> {
    let baseline = etcd::rewrite_ratio().await?;
    let cluster = cluster(3, 1);
    let bus = cluster.bus().await;
    create_one(bus.clone(), "default", "large".to_owned()).await?;
    let servers = Processes::of(&cluster, |name| name.starts_with("apiserver"))?;
    let write = async |text: String| -> anyhow::Result<()> {
        let body = codec::encode(&json!({"metadata": {"name": "large"}, "data": {"text": text}}))?.into();
        expect_ok(bus.clone(), ApiRequest { body, ..ApiRequest::new(Method::Put, format!("{CONFIG_MAPS}/large")) })
            .await
    };
    let measured = ratio(&servers, write).await?;
    print_value("disk writes per byte of a 500 kB update", format!("{measured:.1} per member   etcd: {baseline:.1}"));
    Ok(())
}

/// The bytes that each of `members` writes to its disk for one byte that is passed to `write`.
pub async fn ratio(members: &Processes, write: impl AsyncFn(String) -> anyhow::Result<()>) -> anyhow::Result<f64> {
    let mut pace = tokio::time::interval(PACE);
    let mut before = 0;
    for i in 0..WARM_UP_WRITES + WRITES {
        if i == WARM_UP_WRITES {
            before = members.written_bytes()?;
        }
        pace.tick().await;
        let words: Vec<String> = (0..OBJECT_BYTES / 16).map(|_| format!("{:016x}", rng::random())).collect();
        write(words.concat()).await?;
    }
    Ok((members.written_bytes()? - before) as f64 / (members.0.len() * WRITES * OBJECT_BYTES) as f64)
}
