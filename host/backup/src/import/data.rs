//! Creates the claims and fills their volumes. A volume's directory appears only once it has been compared with its source.

use super::claims::{ClaimStep, Data, raised_size};
use super::host_paths::PathCopy;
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
use anyhow::{Context, bail, ensure};
use kubus_client::{HasMetadata, Patch, Unless};
use kubus_host::import::{ARCHIVE_SCRIPT, CHECKSUM_SCRIPT, ImportRequest, MISMATCH, read_checksum};
use kubus_host::{Admin, Request, Step, step};
use kubus_proto::Reason;
use kubus_proto::quantity::Quantity;
use kubus_proto::sized_volumes::{capacity_bytes, is_thin};
use serde_json::json;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The annotation of a volume with the checksum of the data that it was given.
const CHECKSUM: &str = "kubus.io/imported-checksum";

/// How often a copy prints its progress when there is no terminal.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Prints the name of the file that has changed last.
const LAST_CHANGE_SCRIPT: &str = "find . -exec stat -c '%Z %n' {} + | sort -n | tail -n 1 | cut -d ' ' -f 2-; echo";
const NAME_LIMIT_BYTES: u64 = 4096;

/// The source's directory of a claim or a hostPath.
#[derive(Clone, Copy)]
enum Files<'a> {
    Here(&'a Path),
    InPod(&'a Reader<'a>),
}

impl Files<'_> {
    fn run(self, script: &str) -> anyhow::Result<Box<dyn Read>> {
        match self {
            Self::Here(path) => directory::run(path, script),
            Self::InPod(reader) => reader.run(script),
        }
    }

    fn checksum(self) -> anyhow::Result<String> {
        match self {
            Self::Here(path) => kubus_host::import::checksum(path),
            Self::InPod(reader) => read_checksum(&mut reader.run(CHECKSUM_SCRIPT)?),
        }
    }

    /// Sends the archive with `send`, and returns its result and the archive's size.
    fn send<T>(
        self,
        admin: &Admin,
        checksum: &str,
        progress: &Step,
        send: impl Fn(&mut dyn Read) -> anyhow::Result<T>,
    ) -> anyhow::Result<(T, u64)> {
        let result = admin.retrying(|| {
            let mut archive =
                Counted { input: self.run(ARCHIVE_SCRIPT)?, bytes: 0, reported: Instant::now(), progress };
            Ok((send(&mut archive)?, archive.bytes))
        });
        match result {
            Err(error) if format!("{error:#}").contains(MISMATCH) => {
                bail!("{error:#}; {}", self.cause_of_mismatch(checksum)?)
            }
            result => result,
        }
    }

    fn cause_of_mismatch(self, earlier: &str) -> anyhow::Result<String> {
        if self.checksum()? == earlier {
            return Ok("the source has not changed, so its tools alter a name or a time; use GNU's, as the default --copy-image does".to_owned());
        }
        let mut output = Vec::new();
        self.run(LAST_CHANGE_SCRIPT)?.take(NAME_LIMIT_BYTES).read_to_end(&mut output)?;
        let output = String::from_utf8_lossy(&output);
        Ok(format!(
            "stop whatever still writes to the source, most recently to {:?}",
            output.lines().next().unwrap_or_default()
        ))
    }
}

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
    pub fn run(&self, plan: &Plan<'_>) -> anyhow::Result<()> {
        let steps = &plan.claims;
        let failures = |action: &dyn Fn(&ClaimStep<'_>) -> anyhow::Result<()>| -> Vec<String> {
            steps
                .iter()
                .filter_map(|step| Some(format!("{}: {:#}", title(&step.mapped), action(step).err()?)))
                .collect()
        };
        fail_with(&failures(&|step| self.import(step)))?;
        for copy in &plan.paths {
            self.copy_path(copy).with_context(|| format!("the hostPath {}", copy.path))?;
        }
        for (source, copy) in self.source.iter().flat_map(|source| plan.paths.iter().map(move |copy| (source, copy))) {
            let users = source.writers(plan, &copy.path)?;
            ensure!(users.is_empty(), "the source has started {}; suspend whatever starts it", title(&users[0]));
        }
        // The first claim's pods may have been started again while the last claim was copied.
        fail_with(&failures(&|step| self.check_unused(step)))
    }

    fn copy_path(&self, PathCopy { path, node, pod }: &PathCopy) -> anyhow::Result<()> {
        let host = self.survey.host_of(node).with_context(|| format!("no host with the node {node} responds"))?;
        let reader = Reader::start(self.source.context("there is no source")?, pod)?;
        let files = Files::InPod(&reader);
        let progress = step(format!("Copying {path} to {node}"));
        progress.report("checksum of the source");
        let checksum = files.checksum()?;
        let (_, bytes) = files.send(self.admin, &checksum, &progress, |archive| {
            let request = Request::ImportPath { path: path.clone(), checksum: checksum.clone() };
            self.admin.call::<bool>(host, request, archive)
        })?;
        progress.done(format!("Copied {path} to {node} ({} MiB), and verified it", bytes.div_ceil(1 << 20)));
        Ok(())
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
            Data::Directory(path) => self.fill(&claim, Files::Here(path)),
            Data::Pod(pod) => {
                let reader = Reader::start(self.source.context("there is no source")?, pod)?;
                self.fill(&claim, Files::InPod(&reader))
            }
        }
    }

    fn fill(&self, claim: &Object, files: Files<'_>) -> anyhow::Result<()> {
        volumes::while_reserved(self.admin, self.survey, claim, |admin, survey, volume| {
            // Another run may have finished it, and its pods may have written since.
            let current = self.author.at::<Object>(&claims_path(claim.namespace())).get(claim.name())?;
            if !Marks::of(&current).is_unfinished() {
                return Ok(());
            }
            self.copy(admin, volume, survey.presence(volume) == Presence::Present, files)?;
            fit::unpack(admin, self.controller, volume.name(), &volume.node)
        })
    }

    fn copy(&self, admin: &Admin, volume: &LocalVolume, has_data: bool, files: Files<'_>) -> anyhow::Result<()> {
        let node = &volume.node;
        let claim = volume.claim();
        let host = self.survey.host_of(node).with_context(|| format!("no host with the node {node} responds"))?;
        let progress = step(format!("Copying {claim} to {node}"));
        progress.report("checksum of the source");
        let checksum = files.checksum()?;
        if has_data && volume_object(volume).annotation(CHECKSUM) == Some(checksum.as_str()) {
            progress.done(format!("{claim} has not changed since it was copied"));
            return Ok(());
        }
        ensure!(
            !has_data || volume.pods(admin)?.is_empty(),
            "its source has changed, but a pod uses the earlier copy; stop that"
        );
        let (earlier, bytes) = files.send(admin, &checksum, &progress, |archive| {
            let request = ImportRequest {
                node: node.clone(),
                directory: volume.directory().to_owned(),
                checksum: checksum.clone(),
            };
            admin.call::<Option<PathBuf>>(host, Request::ImportVolume(request), archive)
        })?;
        // Before the checksum is recorded, since a later run skips a copy that has it.
        let raised = self.make_room(volume, bytes)?;
        volume.annotate(self.controller, CHECKSUM, Some(&checksum))?;
        progress.done(format!("Copied {claim} to {node} ({} MiB), and verified it", bytes.div_ceil(1 << 20)));
        if let Some(size) = raised {
            eprintln!("Raised the size of {claim} to {size}, so that its data has room");
        }
        earlier.iter().for_each(|path| eprintln!("{}", earlier_contents(path, node)));
        Ok(())
    }

    /// Raises the size of a thin volume whose image does not exist yet, and returns the new one. The claim keeps its request,
    /// which its manifest could not lower again.
    fn make_room(&self, volume: &LocalVolume, data_bytes: u64) -> anyhow::Result<Option<String>> {
        if !is_thin(&volume.decoded) {
            return Ok(None);
        }
        let Some(bytes) = raised_size(capacity_bytes(&volume.decoded), data_bytes) else { return Ok(None) };
        let size = Quantity::from_bytes(bytes.try_into()?).to_string();
        let patch = json!({"spec": {"capacity": {"storage": size}}});
        self.controller.at::<Object>(VOLUMES).patch(volume.name(), Patch::Merge(&patch))?;
        Ok(Some(size))
    }
}

struct Counted<'a> {
    input: Box<dyn Read>,
    bytes: u64,
    reported: Instant,
    progress: &'a Step,
}

impl Read for Counted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.bytes += count as u64;
        let detail = if count == 0 { "verifying".to_owned() } else { format!("{} MiB", self.bytes >> 20) };
        if self.reported.elapsed() >= REPORT_INTERVAL {
            self.reported = Instant::now();
            self.progress.report(&detail);
        } else {
            self.progress.update(&detail);
        }
        Ok(count)
    }
}
