//! A control plane and a worker with one database each, a spare host, and a bucket.

use super::bucket::Bucket;
use super::interruption::ControlPlanes;
use anyhow::{Context, anyhow};
use kubus_tests::cluster::program;
use kubus_tests::testbed::command::output;
use kubus_tests::testbed::{Host, Size, Testbed};
use serde_json::Value;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;

pub const CLAIM: &str = "data-db-0";
const DATABASE: &str = "---
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}},
  template: {metadata: {labels: {app: db}}, spec: {terminationGracePeriodSeconds: 0,
    affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100,
      preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [NODE]}]}}]}},
    containers: [{name: db, image: db, volumeMounts: [{name: data, mountPath: /d}]}]}},
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]}}";
const FILE: &str = "version";

pub struct Site {
    testbed: Testbed,
    pub bucket: Bucket,
    /// The recovery key, the bucket's credentials and other files of the operator.
    pub directory: tempfile::TempDir,
    /// Which of the hosts 0 and 2 is the control plane. The other is the spare.
    control: usize,
}

impl Site {
    /// `SUBNET` in a flag stands for the first three bytes of the hosts' addresses.
    pub fn start(flags: &[&str]) -> anyhow::Result<Self> {
        Self::with_peers(0, flags)
    }

    /// With so many more control planes, which have no nodes.
    pub fn with_peers(peers: u8, flags: &[&str]) -> anyhow::Result<Self> {
        let size = Size { control_planes: 1 + peers, workers: 2, ..Size::default() };
        let testbed = Testbed::without_cluster(size, &program("kubus").with_file_name(""))?;
        let [a, b, c, _] = testbed.hosts[0].address.octets();
        let bucket = Bucket::start(Ipv4Addr::new(a, b, c, 254).into());
        let site = Self { testbed, bucket, directory: tempfile::tempdir()?, control: 0 };
        std::fs::write(site.file("s3.env"), "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n")?;
        let recipient = site.kubus(&format!("backup key {}", site.file("key")))?;
        let Host { address, name, .. } = site.control();
        site.kubus(&format!(
            "up --runtime=sim --address={address} --node-name={name} --node-grace-ms=4000 --disable=ingress \
             --backup-bucket={} --backup-credentials={} --backup-interval=0 --backup-retention=2 \
             --backup-keep-daily=0 --backup-keep-weekly=0 \
             --backup-recipient={recipient} {}",
            site.bucket.url,
            site.file("s3.env"),
            flags.join(" ").replace("SUBNET", &format!("{a}.{b}.{c}"))
        ))?;
        let keys = site.kubus("get --raw=/kubus/credentials")?;
        anyhow::ensure!(keys.contains("x509-"), "a backup would lack the admin certificate's key: {keys}");
        site.control_planes().join_peers()?;
        site.join_worker()?;
        for (application, host) in site.testbed.hosts[..2].iter().enumerate() {
            std::fs::write(site.file("db.yaml"), DATABASE.replace("NODE", &host.name))?;
            site.kubus(&format!("create namespace app{application}"))?;
            site.kubus(&format!("create -n app{application} -f {}", site.file("db.yaml")))?;
        }
        site.wait("the databases", || Ok(site.is_ready(0)? && site.is_ready(1)?))?;
        Ok(site)
    }

    pub fn file(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    pub fn control(&self) -> &Host {
        &self.testbed.hosts[self.control]
    }

    pub fn control_planes(&self) -> ControlPlanes<'_> {
        ControlPlanes { testbed: &self.testbed, first: self.control(), peers: &self.testbed.hosts[3..] }
    }

    /// The name of the control plane's node, on whichever host.
    pub fn control_node(&self) -> &str {
        &self.testbed.hosts[0].name
    }

    pub fn worker(&self) -> &Host {
        &self.testbed.hosts[1]
    }

    pub fn spare(&self) -> &Host {
        &self.testbed.hosts[2 - self.control]
    }

    pub fn run(&self, host: &Host, line: &str) -> anyhow::Result<String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        // The error's first line is the command with all of its environment.
        host.kubus(&words)
            .map_err(|error| anyhow!("kubus {line}: {}", error.to_string().split_once('\n').unwrap_or_default().1))
    }

    /// Runs `kubus` on the control plane.
    pub fn kubus(&self, line: &str) -> anyhow::Result<String> {
        self.run(self.control(), line)
    }

    pub fn wait(&self, what: &str, condition: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
        self.testbed.wait(what, condition)
    }

    /// Joins the worker once the cluster has noticed that it was gone.
    pub fn join_worker(&self) -> anyhow::Result<()> {
        let name = &self.worker().name;
        self.wait("the worker's absence", || {
            Ok(!self.kubus(&format!("get node {name} --ignore-not-found"))?.contains(" Ready"))
        })?;
        let token = self.kubus("token create")?;
        self.run(self.worker(), &format!("{} --node-name={name}", token.trim_start_matches("kubus"))).map(drop)
    }

    /// All control planes are lost. The spare host becomes the first, which has no cluster yet.
    pub fn lose_control_plane(&mut self) -> anyhow::Result<()> {
        self.control().lose_disk()?;
        self.control_planes().peers.iter().try_for_each(Host::lose_disk)?;
        self.control = 2 - self.control;
        Ok(())
    }

    pub fn restore_line(&self, host: &Host, flags: &str) -> String {
        let [credentials, key] = ["s3.env", "key"].map(|name| self.file(name));
        format!(
            "backup restore --bucket={} --bucket-credentials={credentials} --key={key} --address={} {flags}",
            self.bucket.url, host.address
        )
    }

    pub fn is_ready(&self, application: usize) -> anyhow::Result<bool> {
        let ready = r#"jsonpath={.status.conditions[?(@.type=="Ready")].status}"#;
        Ok(self.kubus(&format!("get pod db-0 -n app{application} --ignore-not-found -o {ready}"))? == "True")
    }

    /// The directory of an application's volume in the cluster on `host`.
    pub fn volume(&self, host: &Host, application: usize) -> anyhow::Result<PathBuf> {
        let list: Value = self.run(host, "get pv -o json")?.parse()?;
        let mut volumes = list["items"].as_array().into_iter().flatten();
        let volume = volumes.find(|volume| volume["spec"]["claimRef"]["namespace"] == format!("app{application}"));
        Ok(volume.and_then(|volume| volume["spec"]["local"]["path"].as_str()).context("there is no volume")?.into())
    }

    /// Writes as the application's pod would.
    pub fn write(&self, application: usize, version: u32) -> anyhow::Result<()> {
        Ok(std::fs::write(self.volume(self.control(), application)?.join(FILE), version.to_string())?)
    }

    /// `None` if the volume has no directory. One without the data is an error.
    pub fn read(&self, host: &Host, application: usize) -> anyhow::Result<Option<u32>> {
        let directory = self.volume(host, application)?;
        if !directory.exists() {
            return Ok(None);
        }
        Ok(Some(std::fs::read_to_string(directory.join(FILE)).context("the volume is empty")?.parse()?))
    }

    /// The decrypted contents of a backup's lists of volumes.
    fn archives(&self, backup: &str) -> anyhow::Result<Vec<Vec<u8>>> {
        let key = std::fs::read_to_string(self.file("key"))?;
        let key: age::pq::Identity = key.lines().find_map(|line| line.parse().ok()).context("no key")?;
        let decrypt = |bytes: &[u8]| {
            let plain = age::Decryptor::new(bytes)?.decrypt([&key as &dyn age::Identity].into_iter())?;
            Ok(zstd::decode_all(plain)?)
        };
        let contents = self.bucket.contents();
        let archives = contents.objects.iter().filter(|(name, _)| name.starts_with(&format!("{backup}/volumes-")));
        archives.map(|(_, bytes)| decrypt(bytes)).collect()
    }

    /// The repository, the snapshot and the password of an application's data in a backup, also if its claim is gone.
    pub fn stored_in(&self, backup: &str, application: usize) -> anyhow::Result<Vec<Value>> {
        let lists = self.archives(backup)?.into_iter().map(|list| serde_json::from_slice(&list));
        let all = lists.collect::<Result<Vec<serde_json::Map<String, Value>>, _>>()?.into_iter().flatten();
        let is_wanted = |(directory, stored): &(String, Value)| {
            let claim = stored["claim"].as_str().unwrap_or_default();
            let is_released = claim.starts_with("persistentvolume/");
            claim == format!("app{application}/{CLAIM}")
                || (is_released && directory.contains(&format!("app{application}_")))
        };
        Ok(all.filter(is_wanted).map(|(_, stored)| stored).collect())
    }

    /// Runs restic on a copy of a repository, and adds the files that it creates to the bucket.
    pub fn restic(&self, stored: &Value, arguments: &[&str]) -> anyhow::Result<String> {
        let prefix = format!("{}/", stored["repository"].as_str().context("no repository")?);
        let copy = tempfile::tempdir()?;
        std::fs::create_dir(copy.path().join("locks"))?;
        for (name, bytes) in &self.bucket.contents().objects {
            if let Some(path) = name.strip_prefix(&prefix).map(|name| copy.path().join(name)) {
                std::fs::create_dir_all(path.parent().unwrap())?;
                std::fs::write(path, bytes)?;
            }
        }
        let mut restic = Command::new("restic");
        restic.env("RESTIC_PASSWORD", stored["password"].as_str().context("no password")?);
        let printed = output(restic.args(["--no-cache", "--repo"]).arg(copy.path()).args(arguments))?;
        let files = output(Command::new("find").arg(copy.path()).args(["-type", "f", "-printf", "%P\\n"]))?;
        for file in files.lines() {
            let bytes = std::fs::read(copy.path().join(file))?;
            self.bucket.contents().objects.entry(format!("{prefix}{file}")).or_insert(bytes);
        }
        Ok(printed)
    }

    /// The versions of an application's data that a backup has, read without Kubus.
    pub fn read_backup(&self, backup: &str, application: usize) -> anyhow::Result<Vec<u32>> {
        let mut versions = Vec::new();
        for stored in self.stored_in(backup, application)? {
            let target = tempfile::tempdir()?;
            let id = stored["id"].as_str().context("no snapshot")?;
            self.restic(
                &stored,
                &["restore", id, "--include", FILE, "--target", &target.path().display().to_string()],
            )?;
            for top in target.path().read_dir()? {
                versions.push(std::fs::read_to_string(top?.path().join(FILE))?.parse()?);
            }
        }
        Ok(versions)
    }
}
