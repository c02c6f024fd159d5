//! `kubus backup restore`: starts a cluster from the bucket, and returns the volumes to their nodes.

use super::bucket::Bucket;
use super::catalog::{self, Backup, State};
use super::upload::{CONFIG_FILE, OBJECTS_FILE};
use super::volumes::Written;
use super::{BucketArgs, DIRECTORY, key};
use crate::progress::step;
use crate::remote::{Admin, Request};
use crate::spec::ClusterSpec;
use crate::{Home, home, process};
use anyhow::{Context, ensure};
use kubus_proto::internal::json::{items, text};
use kubus_proto::request::Method;
use kubus_proto::storage::LOCAL_FINALIZER;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::io::Read;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The settings that belonged to the old host, and that the new one may not be able to have.
const OF_OLD_HOST: [&str; 15] = [
    "address",
    "api-address",
    "backup-credentials",
    "cgroup-root",
    "gateway-port",
    "ingress-address",
    "ingress-http-port",
    "ingress-https-port",
    "kubelet-dir",
    "manifests-dir",
    "merge-kubeconfig",
    "oidc-ca-file",
    "pod-logs-dir",
    "provider-id",
    "scheduler-config",
];
const NODE_OF_VOLUME: &str = "/spec/nodeAffinity/required/nodeSelectorTerms/0/matchExpressions/0/values/0";

#[derive(clap::Args, Clone, Debug)]
pub struct RestoreArgs {
    #[command(flatten)]
    bucket: BucketArgs,
    /// The recovery key, from `kubus backup key`
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// Name of the backup, from `kubus backup list` [default: the newest]
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// IP address at which other hosts reach this one; required if the cluster had several hosts
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Move the volumes of nodes that are not there to this host, instead of waiting for those nodes to join
    #[arg(long)]
    all_volumes: bool,
    /// Flags of `kubus up`, which override the backup's settings
    #[arg(last = true, value_name = "FLAGS")]
    up: Vec<String>,
}

/// How far the restore of this home has got.
#[derive(Default, Serialize, Deserialize)]
struct Progress {
    backup: String,
    is_started: bool,
    /// The nodes whose volumes are back.
    nodes: Vec<String>,
}

impl Progress {
    fn file(home: &Home) -> PathBuf {
        home.root().join(DIRECTORY).join("restore.json")
    }

    fn save(&self, home: &Home) -> anyhow::Result<()> {
        Ok(home::write_private(&Self::file(home), &serde_json::to_vec(self)?)?)
    }
}

struct Source {
    bucket: Bucket,
    key: age::pq::Identity,
    backup: Backup,
}

impl Source {
    fn open(&self, object: &str) -> anyhow::Result<impl Read + use<'_>> {
        let decryptor = age::Decryptor::new(self.bucket.get(object)).with_context(|| format!("{object} is damaged"))?;
        let plain = decryptor.decrypt([&self.key as &dyn age::Identity].into_iter());
        Ok(zstd::Decoder::new(plain.with_context(|| format!("this key does not decrypt {object}"))?)?)
    }
}

pub async fn run(args: RestoreArgs, home: &Home) -> anyhow::Result<()> {
    let saved = std::fs::read(Progress::file(home)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let mut progress: Progress = saved.filter(|_| home.spec().exists()).unwrap_or_default();
    let is_same = args.backup.as_ref().is_none_or(|name| *name == progress.backup);
    ensure!(
        !home.spec().exists() || (is_same && !progress.backup.is_empty()),
        "{} has a cluster; restore into an empty home, or first run: kubus down --purge",
        home.root().display()
    );
    let (bucket, key) = (args.bucket.open(home)?, key::read(&args.key)?);
    let name = args.backup.as_ref().or(Some(&progress.backup).filter(|name| !name.is_empty()));
    let mut finished = catalog::backups(&bucket.list()?).into_iter().filter(|own| own.state != State::Unfinished);
    let backup = finished.rfind(|backup| name.is_none_or(|name| *name == backup.name()));
    let source = Source { bucket, key, backup: backup.context("there is no such backup; see: kubus backup list")? };
    if source.backup.state == State::Partial {
        eprintln!("Warning: {} lacks the volumes of some nodes; see: kubus backup list", source.backup.name());
    }
    if !progress.is_started {
        progress.backup = source.backup.name();
        start(&args, &source, &progress, home)?;
        progress.is_started = true;
        progress.save(home)?;
    }
    Admin::run(home, move |admin| deliver(admin, &source, progress, args.all_volumes)).await
}

/// Unpacks the keys and objects, and runs `kubus up` with the old settings.
fn start(args: &RestoreArgs, source: &Source, progress: &Progress, home: &Home) -> anyhow::Result<()> {
    let downloading = step(format!("Downloading {}", progress.backup));
    let (mut archive, directory) = (source.open(&source.backup.cluster_object())?, home.root().join(DIRECTORY));
    home.create()?;
    tar::Archive::new(&mut archive).unpack(&directory).context("the backup is damaged")?;
    std::io::copy(&mut archive, &mut std::io::sink()).context("the backup is damaged")?;
    downloading.done(format!("Downloaded {}", progress.backup));
    let old = std::fs::read_to_string(directory.join(CONFIG_FILE))?;
    let has = |name: &str| old.lines().any(|line| line.starts_with(&format!("{name}:")));
    ensure!(args.address.is_some() || !has("address"), "the cluster had several hosts; pass --address");
    let credentials = args.bucket.bucket_credentials.as_ref().filter(|_| has("backup-bucket"));
    let (config, left_out) = settings(&old, credentials.is_some());
    home::write_private(&directory.join(CONFIG_FILE), config.as_bytes())?;
    progress.save(home)?;
    let mut up = Command::new(process::binary_path("kubus"));
    up.arg("up").arg("--home").arg(home.root()).arg("--config").arg(directory.join(CONFIG_FILE));
    if !home.spec().exists() {
        for name in home::names(&directory.join("pki"))? {
            home::write_private(&home.pki(&name), &std::fs::read(directory.join("pki").join(&name))?)?;
        }
        up.arg("--restore").arg(directory.join(OBJECTS_FILE));
    }
    home::remove(&directory.join("pki"))?;
    up.args(args.address.map(|address| format!("--address={address}"))).args(&args.up);
    up.args(credentials.map(|file| format!("--backup-credentials={}", file.display())));
    up.args(has("oidc-ca-file").then(|| format!("--oidc-ca-file={}", home.pki(crate::oidc::CA_FILE).display())));
    ensure!(up.status()?.success(), "kubus up failed; fix the cause and run this again");
    eprintln!("These settings of the old host were not restored: {}", left_out.join(", "));
    home::remove(&directory.join(OBJECTS_FILE))
}

/// The old host's configuration for a new one, and the names of the fields that it leaves out.
fn settings(old: &str, keeps_bucket: bool) -> (String, Vec<&str>) {
    let of_bucket = ["backup-bucket", "backup-region", "backup-recipient", "backup-volumes"];
    let fields =
        old.lines().filter(|line| !line.starts_with('#')).filter_map(|line| Some((line.split_once(':')?.0, line)));
    let (left_out, kept): (Vec<_>, Vec<_>) =
        fields.partition(|(name, _)| OF_OLD_HOST.contains(name) || (!keeps_bucket && of_bucket.contains(name)));
    let names = left_out.into_iter().map(|(name, _)| name);
    let names = names.filter(|name| !["address", "backup-credentials", "oidc-ca-file"].contains(name));
    (kept.into_iter().map(|(_, line)| format!("{line}\n")).collect(), names.collect())
}

fn deliver(admin: &Admin, source: &Source, mut progress: Progress, is_moving: bool) -> anyhow::Result<()> {
    let (hosts, spec, mut absent) = (admin.hosts()?, ClusterSpec::existing(&admin.home)?, Vec::new());
    let own = spec.nodes.first().map(|node| node.name.as_str()).filter(|_| is_moving);
    for node in source.backup.nodes.iter().filter(|node| !progress.nodes.contains(node)).cloned().collect::<Vec<_>>() {
        let on_host = |name: &str| Some((hosts.iter().find(|host| host.has_node(name))?, name.to_owned()));
        let Some((host, target)) = on_host(&node).or_else(|| on_host(own?)) else {
            absent.push(node);
            continue;
        };
        let restoring = step(format!("Restoring the volumes of {node}"));
        let mut archive = source.open(&source.backup.volumes_object(&node))?;
        let written: Written = admin.call(host, Request::WriteVolumes { node: target.clone() }, &mut archive)?;
        let volumes = admin.api(Method::Get, "/api/v1/persistentvolumes", &Value::Null)?;
        for moved in items(&volumes["items"]).filter_map(|volume| moved(volume, &node, &target, &written)) {
            replace(admin, &moved)?;
        }
        restoring.done(format!("Restored {} volume(s) of {node} on {target}", written.restored.len()));
        written.kept.iter().for_each(|name| eprintln!("Warning: {target} already has {name}, which was not changed"));
        if target != node {
            eprintln!("Next:  kubus delete node {node}    # lets its pods start on {target}");
        }
        progress.nodes.push(node);
        progress.save(&admin.home)?;
    }
    if !absent.is_empty() {
        eprintln!("The volumes of these nodes are not restored yet: {}", absent.join(", "));
        eprintln!("Next:  join hosts with those names and run this again, or add --all-volumes to move them here");
    }
    Ok(())
}

/// A local PersistentVolume of the node `from` with its new node and path; `None` if it is another or has not moved.
fn moved(volume: &Value, from: &str, to: &str, written: &Written) -> Option<Value> {
    let source = ["/spec/local/path", "/spec/hostPath/path"].into_iter().find(|path| volume.pointer(path).is_some())?;
    let name = Path::new(volume.pointer(source)?.as_str()?).file_name()?.to_str()?;
    let is_written = written.restored.iter().chain(&written.kept).any(|own| own == name);
    let is_local = items(&volume["metadata"]["finalizers"]).any(|own| own == LOCAL_FINALIZER);
    let metadata =
        ["name", "labels", "annotations", "finalizers"].map(|key| (key.to_owned(), volume["metadata"][key].clone()));
    let mut moved = json!({"metadata": serde_json::Map::from_iter(metadata), "spec": volume["spec"]});
    *moved.pointer_mut(source)? = json!(written.directory.join(name));
    *moved.pointer_mut(NODE_OF_VOLUME).filter(|node| **node == from)? = json!(to);
    (is_local && is_written && moved["spec"] != volume["spec"]).then_some(moved)
}

/// A volume's node and path cannot be changed, so it is created again. Its claim is bound to it by name.
fn replace(admin: &Admin, volume: &Value) -> anyhow::Result<()> {
    let (all, copy) = ("/api/v1/persistentvolumes", admin.home.root().join(DIRECTORY).join("volume.json"));
    let path = format!("{all}/{}", text(&volume["metadata"]["name"]));
    let mut whole = volume.clone();
    (whole["apiVersion"], whole["kind"]) = (json!("v1"), json!("PersistentVolume"));
    home::write_private(&copy, whole.to_string().as_bytes())?;
    let replaced = (|| {
        admin.api(Method::Patch, &path, &json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}))?;
        admin.api(Method::Delete, &path, &Value::Null)?;
        admin.api(Method::Patch, &path, &json!({"metadata": {"finalizers": null}}))?;
        admin.api(Method::Post, all, &whole)
    })();
    replaced.with_context(|| format!("cannot move {path}; if it is gone, run: kubus create -f {}", copy.display()))?;
    home::remove(&copy)
}
