//! Incremental backups of a claim to MinIO, compared with restic on the same files and bucket.

use super::{DATA_BYTES, ROUNDS, TIMEOUT, mount, write_random};
use crate::measurement::print_value;
use anyhow::{Context, ensure};
use kubus_tests::Cluster;
use kubus_tests::testbed::command;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const FILES: u64 = 20;
const ADDRESS: &str = "127.0.0.1:19000";
/// MinIO's default user and password.
const CREDENTIALS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "minioadmin"), ("AWS_SECRET_ACCESS_KEY", "minioadmin")];
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// MinIO, with a cluster's backups and a repository for restic alone.
pub struct Bucket {
    server: Child,
    directory: tempfile::TempDir,
}

impl Drop for Bucket {
    fn drop(&mut self) {
        _ = self.server.kill();
        _ = self.server.wait();
    }
}

impl Bucket {
    pub fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let objects = directory.path().join("objects");
        let mut minio = Command::new("minio");
        minio.args(["server", "--address", ADDRESS]).arg(&objects).env("HOME", directory.path());
        minio.env("MINIO_UPDATE", "off").env("MINIO_BROWSER", "off").stdout(Stdio::null()).stderr(Stdio::null());
        let bucket = Self { server: minio.spawn().context("cannot run minio")?, directory };
        let directory = bucket.directory.path();
        // This also creates the bucket.
        cluster.wait("MinIO", TIMEOUT, || command::output(&mut bucket.restic(directory, &["init"])).ok());
        let credentials =
            cluster.manifest("s3.env", &CREDENTIALS.map(|(name, value)| format!("{name}={value}\n")).concat());
        let recipient = cluster.run(&format!("backup key {}", directory.join("key").display()));
        cluster.run(&format!(
            "up --backup-bucket=http://{ADDRESS}/backups/kubus --backup-credentials={credentials} --backup-interval=0 \
         --backup-volumes=true --backup-incremental=true --backup-recipient={}",
            recipient.trim()
        ));
        Ok(bucket)
    }

    pub fn restic(&self, files: &Path, arguments: &[&str]) -> Command {
        let mut restic = Command::new("restic");
        restic.env("RESTIC_REPOSITORY", format!("s3:http://{ADDRESS}/backups/baseline")).envs(CREDENTIALS);
        restic.env("RESTIC_PASSWORD", "baseline").env("RESTIC_CACHE_DIR", self.directory.path().join("cache"));
        restic.current_dir(files).env("PWD", files).args(arguments);
        restic
    }
}

pub fn measure(cluster: &Cluster) -> anyhow::Result<()> {
    let bucket = Bucket::start(cluster)?;
    let objects = bucket.directory.path().join("objects/backups");
    let files = mount(cluster, "standard")?;
    (0..FILES).try_for_each(|number| write_random(&files.join(number.to_string()), DATA_BYTES / FILES))?;
    for round in 0..=ROUNDS {
        let name = if round == 0 { "first backup" } else { "backup of a 1% change" };
        write_random(&files.join(round.to_string()), DATA_BYTES / 100)?;
        let baseline = run(&format!("{name}, restic"), bucket.restic(&files, &["backup", "."]), &objects)?;
        let time = run(&format!("{name}, Kubus"), cluster.command(&["backup", "upload"]), &objects)?;
        print_value("  time, relative to restic", format!("{:.2}", time.div_duration_f64(baseline)));
    }
    Ok(())
}

fn run(name: &str, mut backup: Command, bucket: &Path) -> anyhow::Result<Duration> {
    let earlier_bytes = stored_bytes(bucket)?;
    let began = Instant::now();
    let mut child = backup.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let mut peak_bytes = 0;
    while child.try_wait()?.is_none() {
        peak_bytes = peak_bytes.max(largest_process_bytes(child.id())?);
        std::thread::sleep(SAMPLE_INTERVAL);
    }
    let time = began.elapsed();
    let output = child.wait_with_output()?;
    ensure!(output.status.success(), "{name} failed: {}", String::from_utf8_lossy(&output.stderr));
    let uploaded = stored_bytes(bucket)?.saturating_sub(earlier_bytes) / 1_000_000;
    print_value(name, format!("{time:.2?}, {uploaded} MB uploaded, {} MB of memory", peak_bytes / 1_000_000));
    Ok(time)
}

fn stored_bytes(bucket: &Path) -> anyhow::Result<u64> {
    let listing = command::output(Command::new("du").arg("-sb").arg(bucket))?;
    Ok(listing.split_whitespace().next().unwrap_or_default().parse()?)
}

/// The highest peak of resident memory among the sandbox's processes from the ID `first` on.
fn largest_process_bytes(first: u32) -> anyhow::Result<u64> {
    let peak = |entry: std::fs::DirEntry| {
        entry.file_name().to_str()?.parse::<u32>().ok().filter(|id| *id >= first)?;
        let status = std::fs::read_to_string(entry.path().join("status")).ok()?;
        status.split_once("VmHWM:")?.1.split_whitespace().next()?.parse::<u64>().ok()
    };
    Ok(std::fs::read_dir("/proc")?.flatten().filter_map(peak).max().unwrap_or(0) << 10)
}
