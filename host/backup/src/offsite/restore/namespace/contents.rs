//! Finds the backup that has a namespace, and reads the namespace from it. Manifests name no namespace, so each backup
//! that is tried has to be decrypted.

use super::NamespaceArgs;
use super::marks::Marks;
use super::target::Target;
use crate::mapping::selection::omission;
use crate::mapping::{CLAIM, Object, warn_if_damaged};
use crate::offsite::known_signers;
use crate::offsite::manifest::fingerprint;
use crate::offsite::restic::Policy;
use crate::offsite::restore::choice::{self, Candidate, Proof};
use crate::offsite::restore::source::Source;
use crate::offsite::survey::LocalVolume;
use anyhow::{Context, bail, ensure};
use jiff::Timestamp;
use kubus_client::HasMetadata;
use kubus_client::api::collection_path;
use kubus_host::{OBJECTS_FILE, process, step};
use serde_json::{Value, json};

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;

const KEYS_FILE: &str = "pki/encryption.yaml";

/// A line of `kubus-apiserver export`.
#[derive(Debug, serde::Deserialize)]
pub struct Item {
    pub plural: String,
    pub object: Object,
}

impl Item {
    /// `namespace` is empty for a cluster-scoped object.
    pub fn collection(&self, namespace: &str) -> String {
        let scope = if namespace.is_empty() { None } else { Some(namespace) };
        collection_path(self.object.api_version(), scope, &self.plural)
    }
}

/// One namespace in one backup.
pub struct Contents {
    pub from: Candidate,
    /// The backups of the volumes whose data is not to come from `from`, by their directories.
    others: BTreeMap<String, Candidate>,
    /// Without any field if the backup lacks it.
    pub namespace: Object,
    pub claims: Vec<Object>,
    /// With `--claim`: the other claims of its pods.
    pub companions: BTreeSet<String>,
    /// Its other objects.
    pub items: Vec<Item>,
    /// The whole cluster's local volumes and ClusterRoleBindings.
    pub volumes: Vec<LocalVolume>,
    pub bindings: Vec<Object>,
}

impl Contents {
    pub fn new(from: &Candidate, exported: Vec<Item>, only_claim: Option<&str>) -> Self {
        let mut contents = Self {
            from: from.clone(),
            others: BTreeMap::new(),
            namespace: Object::from(Value::Null),
            claims: Vec::new(),
            companions: BTreeSet::new(),
            items: Vec::new(),
            volumes: Vec::new(),
            bindings: Vec::new(),
        };
        for item in exported {
            let is_selected = only_claim.map_or(omission(&item.object).is_none(), |only| only == item.object.name());
            match item.object.builtin_kind() {
                "Namespace" => contents.namespace = item.object,
                "PersistentVolume" => contents.volumes.extend(LocalVolume::from_object(item.object.json(), &[].into())),
                CLAIM if is_selected => contents.claims.push(item.object),
                _ if only_claim.is_some() => contents.companions.extend(companions(&item.object, only_claim)),
                "ClusterRoleBinding" => contents.bindings.push(item.object),
                _ => contents.items.push(item),
            }
        }
        contents
    }

    pub fn volume_of(&self, claim: &Object) -> Option<&LocalVolume> {
        self.volumes.iter().find(|volume| is_bound(volume, claim))
    }

    /// Gives each claim its own backup: an earlier one if its backup has failed, or a later one if its volume has
    /// outlasted the namespace.
    pub fn choose_data(&mut self, all: &[Candidate], target: &Target, args: &NamespaceArgs) {
        let mut others = BTreeMap::new();
        for claim in self.claims.iter().filter(|claim| !Policy::from_claim(claim.json()).is_excluded) {
            let Some(volume) = self.volume_of(claim) else { continue };
            // A claim that is still in use gets new backups, which a repeated command must not mix in.
            let is_gone = self.from.backup.cluster == target.cluster
                && !target.survey.volumes.iter().any(|live| live.name() == volume.name() && live.has_claim());
            let takes_later = !args.names_backup() && (is_gone || target.earlier_backup(args).is_none());
            let is_later = |other: &&Candidate| {
                takes_later && other.follows(&self.from) && other.holder(volume.directory(), &volume.node).is_some()
            };
            let later = all.iter().filter(is_later).max_by_key(|other| other.rank());
            if let Ok((from, _)) = choice::as_of(volume, later.unwrap_or(&self.from), all) {
                others.insert(volume.directory().to_owned(), from.clone());
            }
        }
        self.others = others;
    }

    /// The backup that the volume's data comes from.
    pub fn backup_of(&self, volume: &LocalVolume) -> &Candidate {
        self.others.get(volume.directory()).unwrap_or(&self.from)
    }

    /// The claim's volume and the node whose archive has it, if the backup has its data.
    pub fn data_of(&self, claim: &Object) -> Option<(&LocalVolume, &str)> {
        let volume = self.volume_of(claim)?;
        Some((volume, self.backup_of(volume).holder(volume.directory(), &volume.node)?.as_str()))
    }

    /// Whether the manifest says that pods could write while the volume was backed up.
    pub fn was_read_live(&self, volume: &LocalVolume) -> bool {
        let from = self.backup_of(volume);
        let key = fingerprint(volume.directory());
        from.manifest().is_some_and(|manifest| manifest.point_in_time.get(&key) == Some(&false))
    }

    fn has_subject(&self, args: &NamespaceArgs) -> bool {
        match args.claim {
            Some(_) => self.claims.iter().any(|claim| self.data_of(claim).is_some()),
            None => !self.namespace.name().is_empty() && !self.namespace.is_terminating(),
        }
    }

    /// The time of its newest data, in the whole seconds in which times are printed.
    pub fn latest_time(&self) -> Timestamp {
        let times =
            self.claims.iter().filter_map(|claim| self.volume_of(claim)).map(|volume| self.from.time_of(volume));
        let latest = times.fold(self.from.backup.time, Timestamp::max);
        Timestamp::from_second(latest.as_second()).unwrap_or(latest)
    }
}

/// The other claims of a pod that uses `claim`.
fn companions(pod: &Object, claim: Option<&str>) -> Vec<String> {
    if pod.builtin_kind() != "Pod" {
        return Vec::new();
    }
    let (selected, others): (Vec<_>, Vec<_>) =
        pod.pod_claims().map(str::to_owned).partition(|name| Some(name.as_str()) == claim);
    if selected.is_empty() { Vec::new() } else { others }
}

/// Both sides must agree, since anyone can name another's volume in a claim.
pub fn is_bound(volume: &LocalVolume, claim: &Object) -> bool {
    if claim.volume_name() != volume.name() {
        return false;
    }
    let volume = volume_object(volume);
    let reference = volume.volume_spec().and_then(|spec| spec.claim_ref.as_ref());
    reference.is_some_and(|reference| reference.uid == claim.meta().uid)
}

pub fn volume_object(volume: &LocalVolume) -> Object {
    Object::from(json!(volume.object))
}

pub fn choose(source: &Source, target: &Target, args: &NamespaceArgs) -> anyhow::Result<Contents> {
    let contents = find(source, target, args)?;
    let known = source.known_signer(&args.bucket);
    let trusted = [args.signer.as_deref(), target.signer.as_deref(), known.as_deref()];
    known_signers::check(&contents.from.backup.name(), contents.from.signer(), &trusted, args.backup.is_some())?;
    Ok(contents)
}

fn find(source: &Source, target: &Target, args: &NamespaceArgs) -> anyhow::Result<Contents> {
    let is_own = !args.bucket.is_given() && args.from_cluster.iter().all(|cluster| *cluster == target.cluster);
    let signer = if is_own && args.signer.is_none() { target.signer.as_deref() } else { args.signer.as_deref() };
    let earlier = target.earlier_backup(args).filter(|_| !args.names_backup());
    let Some(backup) = args.backup.as_deref().or(earlier) else { return search(source, signer, args) };
    if earlier.is_some() {
        eprintln!("Continuing the restore from {backup}; --backup or --at chooses another");
    }
    let named = choice::named(&source.candidates, backup)?;
    let cluster = &named.backup.cluster;
    ensure!(
        args.from_cluster.iter().all(|wanted| wanted == cluster),
        "--from-cluster: this backup is of the cluster {cluster}"
    );
    // An unsigned backup of release 0.3.0 is used only if it is named.
    let is_exempt = matches!(named.proof, Proof::Unsigned) && args.signer.is_none() && earlier.is_none();
    named.check(signer.filter(|_| !is_exempt))?;
    let contents = read(source, named, args)?;
    ensure!(contents.has_subject(args), "the backup {backup} does not have {}", subject(args));
    Ok(contents)
}

fn subject(args: &NamespaceArgs) -> String {
    match &args.claim {
        Some(claim) => format!("the data of the claim {}/{claim}", args.source),
        None => format!("the namespace {}", args.source),
    }
}

/// The newest backup that has the namespace, or with `--claim` that claim's data.
fn search(source: &Source, signer: Option<&str>, args: &NamespaceArgs) -> anyhow::Result<Contents> {
    choice::warnings(&source.candidates, Timestamp::now()).for_each(|warning| eprintln!("{warning}"));
    let series = choice::series(&source.candidates, args.from_cluster.as_deref(), signer)?;
    for candidate in series.into_iter().filter(|candidate| args.at.is_none_or(|at| candidate.backup.time <= at)) {
        let backup = candidate.backup.name();
        let contents = read(source, candidate, args)?;
        if !contents.has_subject(args) || args.at.is_some_and(|at| contents.latest_time() > at) {
            continue;
        }
        if args.claim.is_none() && Marks::of(&contents.namespace).is_unfinished() {
            let (earlier, _) = Marks::of(&contents.namespace).origin;
            bail!("{backup} was taken during an unfinished restore from {earlier}; choose one with --backup NAME");
        }
        return Ok(contents);
    }
    let period = args.at.map(|at| format!(" up to {at:.0}")).unwrap_or_default();
    bail!("no backup{period} has {}; see: kubus backup list", subject(args))
}

fn read(source: &Source, from: &Candidate, args: &NamespaceArgs) -> anyhow::Result<Contents> {
    let unreadable = || format!("cannot read the backup {}", from.backup.name());
    let exported = export(source, from, &args.source).with_context(unreadable)?;
    exported.iter().for_each(|item| warn_if_damaged(&item.object));
    Ok(Contents::new(from, exported, args.claim.as_deref()))
}

fn export(source: &Source, from: &Candidate, namespace: &str) -> anyhow::Result<Vec<Item>> {
    let progress = step(format!("Looking for {namespace} in {}", from.backup.name()));
    // The files have no names, so a killed command leaves no keys behind.
    let mut objects = tempfile::tempfile()?;
    let mut keys = tempfile::tempfile()?;
    let mut archive = tar::Archive::new(source.archive(from, &from.backup.cluster_object(), &progress)?);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        if path == Path::new(OBJECTS_FILE) {
            std::io::copy(&mut entry, &mut objects)?;
        } else if path == Path::new(KEYS_FILE) {
            std::io::copy(&mut entry, &mut keys)?;
        }
    }
    // The signature is checked at the end.
    std::io::copy(&mut archive.into_inner(), &mut std::io::sink())?;

    let path = |file: &File| format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
    let mut command = process::command(&process::binary_path("kubus-apiserver"));
    command.arg("export").arg(path(&objects)).arg(namespace);
    if keys.metadata()?.len() > 0 {
        command.arg("--encryption-provider-config").arg(path(&keys));
    }
    process::output(command)?.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
}
