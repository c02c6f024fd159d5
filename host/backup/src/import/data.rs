//! Creates the claims and fills their volumes. A volume's directory appears only once it has been compared with its source.

use super::claims::{ClaimStep, Data};
use super::objects::fail_with;
use super::plan::Plan;
use super::reader::Reader;
use super::source::SourceCluster;
use super::{directory, namespace, title};
use crate::offsite::restore::namespace::contents::is_bound;
use crate::offsite::restore::namespace::data::create_volume;
use crate::offsite::restore::namespace::target::{claims_path, pods_path};
use crate::offsite::restore::namespace::{Author, marks, unpack};
use crate::offsite::restore::{earlier_contents, facts, reservation};
use crate::offsite::survey::{LocalVolume, Presence, Survey, VOLUMES_PATH};
use anyhow::{Context, ensure};
use kubus_host::import::{ARCHIVE_SCRIPT, CHECKSUM_SCRIPT, ImportRequest, read_checksum};
use kubus_host::{Admin, Request, Step, step, unless};
use kubus_proto::Reason;
use kubus_proto::request::Method;
use serde_json::{Value, json};
use std::io::{self, Read};
use std::path::PathBuf;

/// The annotation of a volume with the checksum of the data that it was given.
const CHECKSUM: &str = "kubus.io/imported-checksum";

/// Runs a script in the source's directory of a claim, and returns its output.
type Shell<'a> = &'a dyn Fn(&str) -> anyhow::Result<Box<dyn Read>>;

/// What would keep the source from being stopped or read.
pub fn check(source: Option<&SourceCluster>, plan: &Plan<'_>) -> Vec<String> {
    let mut refusals = Vec::new();
    let mut record = |object: &Value, result: anyhow::Result<()>| {
        refusals.extend(result.err().map(|error| format!("{}: {error:#}", title(object))));
    };
    let dry_run = |method, path: &str, body: &Value| {
        source.map_or(Ok(()), |source| source.api.dry_run(method, path, body).map(drop))
    };
    for claim in &plan.claims {
        let result = match &claim.data {
            Data::Directory(path) => directory::check(path),
            Data::Pod(pod) => dry_run(Method::Post, &pods_path(namespace(pod)), pod)
                .context("the source must allow one more pod in this namespace, which runs as root to read it"),
            Data::None | Data::Shared(_) => Ok(()),
        };
        record(&claim.mapped, result);
    }
    for (item, patch) in &plan.stops {
        let result = dry_run(Method::Patch, &item.path(namespace(&item.object)), patch);
        record(&item.object, result.context("it cannot be stopped in the source"));
    }
    refusals
}

pub struct Copier<'a> {
    pub admin: &'a Admin,
    pub controller: &'a Admin,
    pub author: &'a Author,
    pub source: Option<&'a SourceCluster>,
    pub survey: &'a Survey,
}

impl Copier<'_> {
    /// A claim that fails delays no other.
    pub fn run(&self, steps: &[ClaimStep<'_>]) -> anyhow::Result<()> {
        let failures = |action: &dyn Fn(&ClaimStep<'_>) -> anyhow::Result<()>| -> Vec<String> {
            steps
                .iter()
                .filter_map(|step| Some(format!("{}: {:#}", title(&step.mapped), action(step).err()?)))
                .collect()
        };
        fail_with(&failures(&|step| self.import(step)))?;
        // The first claim's pods may have been started again while the last claim was copied.
        fail_with(&failures(&|step| self.check_unused(step)))
    }

    fn check_unused(&self, step: &ClaimStep<'_>) -> anyhow::Result<()> {
        match (&step.data, self.source) {
            (Data::Directory(path), _) => directory::check(path),
            (Data::None, _) | (_, None) => Ok(()),
            (_, Some(source)) => {
                let users = source.users(&step.item.object)?;
                ensure!(users.is_empty(), "the source has started {}; suspend whatever starts it", title(&users[0]));
                Ok(())
            }
        }
    }

    fn import(&self, step: &ClaimStep<'_>) -> anyhow::Result<()> {
        let mut claim = step.existing.unwrap_or(&step.mapped).clone();
        if step.existing.is_none() {
            // With a volume's name from the start, the provisioner gives it no empty one.
            if step.volume.is_some() {
                claim["spec"]["volumeName"] = json!(format!("pvc-{}", uuid::Uuid::new_v4()));
            }
            claim = self.author.write(Method::Post, &claims_path(namespace(&claim)), &claim)?;
        }
        if let Some((place, spec)) = &step.volume {
            create_volume(self.admin, self.controller, self.survey, &claim, spec, place)?;
        }
        match &step.data {
            Data::None => Ok(()),
            Data::Shared(volume) => {
                unless(Reason::AlreadyExists, self.author.write(Method::Post, VOLUMES_PATH, volume)).map(drop)
            }
            Data::Directory(path) => self.fill(step, &claim, &|script| directory::run(path, script)),
            Data::Pod(pod) => {
                let reader = Reader::start(self.source.context("there is no source")?, pod)?;
                self.fill(step, &claim, &|script| reader.run(script))
            }
        }
    }

    fn fill(&self, step: &ClaimStep<'_>, claim: &Value, shell: Shell<'_>) -> anyhow::Result<()> {
        let find = |survey: &Survey| {
            survey.volumes.iter().find(|volume| is_bound(volume, claim)).cloned().context("it was deleted meanwhile")
        };
        let volume = find(&Survey::of_objects(self.admin)?)?;
        reservation::during(self.admin, &[&volume], |admin| {
            // Another operation, or another run of this command, may have had the claim first.
            if !marks::is_unfinished(&self.author.get(&step.item.path(namespace(claim)))?) {
                return Ok(());
            }
            let survey = facts::refresh(admin, self.survey, &volume.node)?;
            let volume = find(&survey)?;
            self.copy(admin, &volume, survey.presence(&volume) == Presence::Present, shell)?;
            unpack::run(admin, self.controller, &volume)
        })
    }

    fn copy(&self, admin: &Admin, volume: &LocalVolume, has_data: bool, shell: Shell<'_>) -> anyhow::Result<()> {
        let node = &volume.node;
        let claim = volume.claim();
        let host = self.survey.host_of(node).with_context(|| format!("no host with the node {node} responds"))?;
        let progress = step(format!("Copying {claim} to {node}"));
        progress.update("checksum of the source");
        let checksum = read_checksum(&mut shell(CHECKSUM_SCRIPT)?)?;
        if has_data && volume.object["metadata"]["annotations"][CHECKSUM] == checksum {
            progress.done(format!("{claim} has not changed since it was copied"));
            return Ok(());
        }
        ensure!(
            !has_data || volume.pods(admin)?.is_empty(),
            "its source has changed, but a pod uses the earlier copy; stop that"
        );
        let (earlier, bytes) = admin.retrying(|| {
            let request = ImportRequest {
                node: node.clone(),
                directory: volume.directory().to_owned(),
                checksum: checksum.clone(),
            };
            let mut archive = Counted { input: shell(ARCHIVE_SCRIPT)?, bytes: 0, progress: &progress };
            let earlier: Option<PathBuf> = admin.call(host, Request::ImportVolume(request), &mut archive)?;
            Ok((earlier, archive.bytes))
        })?;
        volume.annotate(self.controller, CHECKSUM, Some(&checksum))?;
        progress.done(format!("Copied {claim} to {node} ({} MiB), and verified it", bytes.div_ceil(1 << 20)));
        earlier.iter().for_each(|path| eprintln!("{}", earlier_contents(path, node)));
        Ok(())
    }
}

struct Counted<'a> {
    input: Box<dyn Read>,
    bytes: u64,
    progress: &'a Step,
}

impl Read for Counted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.bytes += count as u64;
        self.progress.update(&if count == 0 { "verifying".to_owned() } else { format!("{} MiB", self.bytes >> 20) });
        Ok(count)
    }
}
