//! Measures one run of a step: its client, and the servers until they are quiet again.

use crate::measurement::median;
use crate::processes::{Processes, number_after};
use anyhow::{Context, bail, ensure};
use kubus_tests::https::{Http, Https, request};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use std::io::{Read, Seek};
use std::process::Command;
use std::time::{Duration, Instant};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);
/// Between two reads of a client's peak memory.
const MEMORY_INTERVAL: Duration = Duration::from_millis(5);
/// The servers are quiet after this long with no more than `QUIET_CORES` above their idle use.
const QUIET_WINDOW: Duration = Duration::from_millis(100);
const QUIET_CORES: f64 = 0.1;
const QUIET_TIMEOUT: Duration = Duration::from_secs(60);
/// The idle use is the least of this many windows, so that no earlier work is taken for it.
const IDLE_WINDOWS: usize = 5;
/// The dashboard's page size.
const PAGE_SIZE: usize = 1_000;
const TABLE: &str = "accept: application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
const METADATA: &str = "accept: application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io,application/json";
const SHOWN_ERROR_CHARACTERS: usize = 300;

#[derive(Clone, Copy, Debug, Default)]
pub struct Cost {
    pub wall: Duration,
    pub client_cpu: Duration,
    pub server_cpu: Duration,
    pub client_peak_bytes: u64,
    pub server_peak_bytes: u64,
}

impl Cost {
    /// The median of each figure.
    pub fn median(runs: &[Self]) -> Self {
        Self {
            wall: median(runs.iter().map(|cost| cost.wall)),
            client_cpu: median(runs.iter().map(|cost| cost.client_cpu)),
            server_cpu: median(runs.iter().map(|cost| cost.server_cpu)),
            client_peak_bytes: median(runs.iter().map(|cost| cost.client_peak_bytes)),
            server_peak_bytes: median(runs.iter().map(|cost| cost.server_peak_bytes)),
        }
    }
}

pub struct Meter {
    servers: Processes,
    /// What the servers use without requests.
    idle_cores: f64,
}

impl Meter {
    pub fn new(servers: Processes) -> Self {
        Self { servers, idle_cores: 0.0 }
    }

    /// Measures the idle use again, since it follows the number of objects.
    pub async fn calibrate(&mut self) -> anyhow::Result<()> {
        let mut windows = Vec::new();
        for _ in 0..IDLE_WINDOWS {
            windows.push(self.cores().await?);
        }
        self.idle_cores = windows.into_iter().reduce(f64::min).unwrap_or_default();
        Ok(())
    }

    async fn cores(&self) -> anyhow::Result<f64> {
        let started = Instant::now();
        let earlier = self.servers.exact_cpu()?;
        tokio::time::sleep(QUIET_WINDOW).await;
        Ok((self.servers.exact_cpu()? - earlier).div_duration_f64(started.elapsed()))
    }

    pub async fn wait_until_quiet(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + QUIET_TIMEOUT;
        while self.cores().await? > self.idle_cores + QUIET_CORES {
            ensure!(Instant::now() < deadline, "the servers are still busy after {QUIET_TIMEOUT:?}");
        }
        Ok(())
    }

    /// `work` returns its client's peak memory. What controllers do after a write counts for the servers' CPU time.
    pub async fn measure(
        &self,
        is_write: bool,
        work: impl Future<Output = anyhow::Result<u64>>,
    ) -> anyhow::Result<Cost> {
        self.servers.reset_peaks()?;
        let earlier_client = children_cpu()?;
        let earlier_servers = self.servers.exact_cpu()?;
        let started = Instant::now();
        let client_peak_bytes = work.await?;
        let wall = started.elapsed();
        if is_write {
            self.wait_until_quiet().await?;
        }
        let idle = started.elapsed().mul_f64(self.idle_cores);
        Ok(Cost {
            wall,
            client_cpu: children_cpu()? - earlier_client,
            server_cpu: (self.servers.exact_cpu()? - earlier_servers).saturating_sub(idle),
            client_peak_bytes,
            server_peak_bytes: self.servers.peak_memory()?,
        })
    }

    /// All that the servers use during `span`.
    pub async fn measure_rest(&self, span: Duration) -> anyhow::Result<Cost> {
        self.servers.reset_peaks()?;
        let earlier = self.servers.exact_cpu()?;
        tokio::time::sleep(span).await;
        let server_cpu = self.servers.exact_cpu()? - earlier;
        Ok(Cost { wall: span, server_cpu, server_peak_bytes: self.servers.peak_memory()?, ..Cost::default() })
    }
}

/// Of the children that have exited, which during a step are only its commands.
fn children_cpu() -> anyhow::Result<Duration> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    Ok(Duration::from_micros((usage.user_time() + usage.system_time()).num_microseconds().try_into()?))
}

/// Runs a client, and returns its peak memory. With `has_findings`, it may exit with 1 after it has printed something.
pub async fn run_command(command: Command, has_findings: bool) -> anyhow::Result<u64> {
    let output = tempfile::tempfile()?;
    let mut errors = tempfile::tempfile()?;
    let mut command = tokio::process::Command::from(command);
    let mut child = command.stdout(output.try_clone()?).stderr(errors.try_clone()?).kill_on_drop(true).spawn()?;
    let status_file = format!("/proc/{}/status", child.id().context("the client has no ID")?);
    let deadline = Instant::now() + COMMAND_TIMEOUT;
    let mut peak_bytes = 0;
    let status = loop {
        // The kernel's own figure for an exited child includes the memory of its parent.
        let status = std::fs::read_to_string(&status_file).unwrap_or_default();
        peak_bytes = peak_bytes.max(number_after(&status, "\nVmHWM:").unwrap_or_default() << 10);
        if let Ok(status) = tokio::time::timeout(MEMORY_INTERVAL, child.wait()).await {
            break status?;
        }
        if Instant::now() > deadline {
            child.kill().await?;
            bail!("not finished after {COMMAND_TIMEOUT:?}");
        }
    };
    let has_reported = has_findings && status.code() == Some(1) && output.metadata()?.len() > 0;
    if status.success() || has_reported {
        return Ok(peak_bytes);
    }
    let mut message = String::new();
    errors.rewind()?;
    errors.read_to_string(&mut message)?;
    bail!("{status}: {}", shorten(&message))
}

/// Sends a page's requests one after the other, each as its verb, its path and maybe the file of its body.
pub async fn load_page(gateway: &Https, requests: &[Vec<String>]) -> anyhow::Result<()> {
    let mut connection = gateway.over(Http::Two).connect().await;
    for words in requests {
        let (method, headers, is_paged): (&str, &[&str], bool) = match words[0].as_str() {
            "table" => ("GET", &[TABLE], true),
            "metadata" => ("GET", &[METADATA], false),
            "post" => ("POST", &["content-type: application/yaml"], false),
            _ => ("GET", &[], false),
        };
        let body = words.get(2).map(std::fs::read).transpose()?.unwrap_or_default();
        let separator = if words[1].contains('?') { '&' } else { '?' };
        let first = if is_paged { format!("{}{separator}limit={PAGE_SIZE}", words[1]) } else { words[1].clone() };
        let mut next = Some(first.clone());
        while let Some(path) = next.take() {
            let response = connection.whole(request(method, &path, headers, body.clone())).await;
            ensure!(response.code == 200, "{path}: {}", shorten(&response.text()));
            if is_paged {
                // Decoding the whole page would count as the dashboard's time.
                let text = response.text();
                let token = text.split_once(r#""continue":""#).and_then(|(_, rest)| rest.split('"').next());
                next = token.filter(|token| !token.is_empty()).map(|token| format!("{first}&continue={token}"));
            }
        }
    }
    Ok(())
}

fn shorten(message: &str) -> String {
    message.trim().replace('\n', " ").chars().take(SHOWN_ERROR_CHARACTERS).collect()
}
