//! Creates the claims and fills their volumes. A volume's directory appears only once it has been compared with its source.

use super::claims::{ClaimStep, Data};
use super::objects::fail_with;
use super::plan::Plan;
use super::reader::Reader;
use super::source::SourceCluster;
use super::{directory, title};
use crate::mapping::Object;
use crate::offsite::restore::namespace::contents::volume_object;
use crate::offsite::restore::namespace::marks::Marks;
use crate::offsite::restore::namespace::target::{VOLUMES, claims_path, pods_path};
use crate::offsite::restore::namespace::{Author, volumes};
use crate::offsite::restore::{earlier_contents, fit};
use crate::offsite::survey::{LocalVolume, Presence, Survey};
use anyhow::{Context, ensure};
use kubus_client::{HasMetadata, Patch, Unless};
use kubus_host::import::{ARCHIVE_SCRIPT, CHECKSUM_SCRIPT, ImportRequest, read_checksum};
use kubus_host::{Admin, Request, Step, step};
use kubus_proto::Reason;
use serde_json::json;
use std::io::{self, Read};
use std::path::PathBuf;

/// The annotation of a volume with the checksum of the data that it was given.
const CHECKSUM: &str = "kubus.io/imported-checksum";

/// Runs a script in the source's directory of a claim, and returns its output.
type Shell<'a> = &'a dyn Fn(&str) -> anyhow::Result<Box<dyn Read>>;

/// What would keep the source from being stopped or read.
pub fn check(source: Option<&SourceCluster>, plan: &Plan<'_>) -> Vec<String> {
    let mut refusals = Vec::new();
    let mut record = |object: &Object, result: anyhow::Result<()>| {
        refusals.extend(result.err().map(|error| format!("{}: {error:#}", title(object))));
    };
    for claim in &plan.claims {
        let result = match (&claim.data, source) {
            (Data::Directory(path), _) => directory::check(path),
            (Data::Pod(pod), Some(source)) => source
                .api
                .dry_run(&pods_path(pod.namespace()))
                .create(pod.json())
                .map(drop)
                .context("the source must allow one more pod in this namespace, which runs as root to read it"),
            _ => Ok(()),
        };
        record(&claim.mapped, result);
    }
    if let Some(source) = source {
        for (item, patch) in &plan.stops {
            let workloads = source.api.dry_run(&item.collection(item.object.namespace()));
            let result = workloads.patch(item.object.name(), Patch::Merge(patch)).map(drop);
            record(&item.object, result.context("it cannot be stopped in the source"));
        }
    }
    refusals
}

pub struct Copier<'a> {
    pub admin: &'a Admin,
    pub controller: &'a Admin,
    pub author: &'a Author,
    pub survey: &'a Survey,
    pub source: Option<&'a SourceCluster>,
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
        let claim = volumes::claim(self.author, step.existing, &step.mapped, step.volume.is_some())?;
        if let Some((place, spec)) = &step.volume {
            let volume = volumes::new_volume(self.author, &claim, json!({"spec": spec}), place)?;
            self.controller.at::<Object>(VOLUMES).create(&volume)?;
        }
        match &step.data {
            Data::None => Ok(()),
            Data::Shared(volume) => {
                self.author.writer(VOLUMES).create(volume.json()).unless(Reason::AlreadyExists).map(drop)
            }
            Data::Directory(path) => self.fill(&claim, &|script| directory::run(path, script)),
            Data::Pod(pod) => {
                let reader = Reader::start(self.source.context("there is no source")?, pod)?;
                self.fill(&claim, &|script| reader.run(script))
            }
        }
    }

    fn fill(&self, claim: &Object, shell: Shell<'_>) -> anyhow::Result<()> {
        volumes::while_reserved(self.admin, self.survey, claim, |admin, survey, volume| {
            // Another run may have finished it, and its pods may have written since.
            let current = self.author.at::<Object>(&claims_path(claim.namespace())).get(claim.name())?;
            if !Marks::of(&current).is_unfinished() {
                return Ok(());
            }
            self.copy(admin, volume, survey.presence(volume) == Presence::Present, shell)?;
            fit::unpack(admin, self.controller, volume.name(), &volume.node)
        })
    }

    fn copy(&self, admin: &Admin, volume: &LocalVolume, has_data: bool, shell: Shell<'_>) -> anyhow::Result<()> {
        let node = &volume.node;
        let claim = volume.claim();
        let host = self.survey.host_of(node).with_context(|| format!("no host with the node {node} responds"))?;
        let progress = step(format!("Copying {claim} to {node}"));
        progress.update("checksum of the source");
        let checksum = read_checksum(&mut shell(CHECKSUM_SCRIPT)?)?;
        if has_data && volume_object(volume).annotation(CHECKSUM) == Some(checksum.as_str()) {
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
