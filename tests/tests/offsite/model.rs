//! Seeded sequences of an operator's actions and accidents, compared with a model after each step.
//!
//! `KUBUS_CASES` sets the number of sequences, `KUBUS_SEED` the first seed, and `KUBUS_JOBS` how many run at once.

use super::bucket::Fault;
use super::interruption::{Kill, kill_command};
use super::site::{CLAIM, Site};
use anyhow::{Context, ensure};
use kubus_tests::cluster::program;
use kubus_tests::testbed::{Host, command};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};

const STEPS: usize = 7;
const APPLICATIONS: [usize; 2] = [0, 1];
/// A release archive. `$3` is the script of a `nats-server` in it, if any.
const PACK: &str = r#"
    rm -rf release; mkdir release; ln -s "$1" release/kubus; cp "$2" release; date +%N >release/build
    [ -z "$3" ] || { printf '#!/bin/sh\n%s\n' "$3" >release/nats-server; chmod +x release/nats-server; }
    tar -czf release.tar.gz release; sha256sum release.tar.gz >SHA256SUMS"#;

#[derive(Clone, Copy, Debug)]
enum Release {
    Good,
    /// Its NATS server does not run at all.
    Unusable,
    /// Its NATS server prints its version, and otherwise exits.
    Crashing,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Write(usize),
    BackUp,
    SetFault(Fault),
    LoseWorker,
    ReplaceWorker {
        deletes_node: bool,
    },
    RestoreClaim {
        application: usize,
        to_worker: bool,
    },
    /// To the other of the two nodes.
    Move(usize),
    Delete(usize),
    Undo(usize),
    Drill,
    ReplaceControlPlane,
    Upgrade(Release),
}

impl Step {
    fn has_controller(self) -> bool {
        matches!(self, Self::BackUp | Self::RestoreClaim { .. } | Self::Move(_))
    }

    fn can_be_killed(self) -> bool {
        use Step::{BackUp, Drill, Move, ReplaceControlPlane, RestoreClaim, Undo, Upgrade};
        matches!(self, BackUp | RestoreClaim { .. } | Move(_) | Undo(_) | Drill | ReplaceControlPlane | Upgrade(_))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Application {
    /// The version on its host's disk; `None` once that is lost.
    data: Option<u32>,
    is_on_worker: bool,
    is_deleted: bool,
}

#[derive(Clone, Debug)]
struct Model {
    applications: [Application; 2],
    /// For each application, the backup that must stay in the bucket, and the version in it.
    last_copies: [Option<(String, u32)>; 2],
    /// The version that each one's move has left on the control plane, unless a backup is newer.
    old_copies: [Option<u32>; 2],
    /// The applications at the newest backup, each with its newest backed-up data, if all have some.
    restorable: Option<[Application; 2]>,
    fault: Fault,
    is_worker_down: bool,
    /// Whether the operator has deleted the Node of a worker that is down.
    is_node_deleted: bool,
    has_failed_backup: bool,
    /// Whether the cluster was restored, and has not uploaded a complete backup since.
    is_restored: bool,
    version: u32,
}

impl Model {
    fn has_dead_node(&self) -> bool {
        self.is_worker_down && !self.is_node_deleted
    }

    fn has_lost_data(&self) -> bool {
        self.applications.iter().any(|application| !application.is_deleted && application.data.is_none())
    }

    /// The steps that make sense now. Those that appear twice are twice as likely.
    fn steps(&self, random: &mut StdRng) -> Vec<Step> {
        let mut steps = vec![Step::BackUp; 2];
        let is_readable = self.fault != Fault::Everything;
        let fault = *[Fault::Volumes, Fault::Everything].choose(random).unwrap();
        steps.extend(if self.fault == Fault::None {
            vec![Step::SetFault(fault)]
        } else {
            vec![Step::SetFault(Fault::None); 2]
        });
        for (number, application) in self.applications.iter().enumerate() {
            let is_reachable = !(application.is_on_worker && self.is_worker_down);
            match (application.is_deleted, application.data) {
                (true, _) if is_reachable => steps.extend([Step::Undo(number); 2]),
                (false, Some(_)) => {
                    steps.push(if random.random_bool(0.6) { Step::Write(number) } else { Step::Delete(number) });
                    steps.extend((!self.is_worker_down).then_some(Step::Move(number)));
                }
                (false, None) if is_readable && self.last_copies[number].is_some() => {
                    let to_worker = !self.is_worker_down && random.random();
                    steps.extend([Step::RestoreClaim { application: number, to_worker }; 3]);
                }
                _ => {}
            }
        }
        if self.is_worker_down {
            steps.extend([Step::ReplaceWorker { deletes_node: random.random() }; 4]);
            return steps;
        }
        steps.extend([Step::LoseWorker; 2]);
        steps.push(Step::Upgrade(*[Release::Good, Release::Unusable, Release::Crashing].choose(random).unwrap()));
        if let Some(restorable) = self.restorable.filter(|_| is_readable) {
            steps.push(Step::Drill);
            let place = |application: Application| (application.is_on_worker, application.is_deleted);
            steps.extend((restorable.map(place) == self.applications.map(place)).then_some(Step::ReplaceControlPlane));
        }
        steps
    }
}

struct Sequence {
    site: Site,
    model: Model,
    /// Which of the two commands restores a claim.
    uses_volume_command: bool,
    /// What is killed during the present step.
    kill: Option<Kill>,
}

impl Sequence {
    /// Runs a command on `host`, and returns its result. With `cuts_power`, all of the host's processes are killed with it.
    fn operate(&self, host: &Host, line: &str, cuts_power: bool) -> anyhow::Result<anyhow::Result<String>> {
        let command = || self.site.run(host, line);
        match self.kill {
            Some(Kill::Controller(delay)) => return self.site.control_planes().kill_controller_during(delay, command),
            Some(Kill::Command(delay)) if cuts_power => {
                kill_command(host, line, delay * 4).and_then(|()| host.power_off())?
            }
            Some(Kill::Command(delay)) => kill_command(host, line, delay)?,
            None => {}
        }
        Ok(command())
    }

    fn execute(&mut self, step: Step) -> anyhow::Result<()> {
        match step {
            Step::Write(application) => {
                self.model.version += 1;
                self.site.write(application, self.model.version)?;
                self.model.applications[application].data = Some(self.model.version);
            }
            Step::BackUp => self.back_up()?,
            Step::SetFault(fault) => {
                self.site.bucket.contents().fault = fault;
                self.model.fault = fault;
            }
            Step::LoseWorker => {
                self.site.worker().lose_disk()?;
                self.model.is_worker_down = true;
                let on_worker = self.model.applications.iter_mut().filter(|application| application.is_on_worker);
                on_worker.for_each(|application| application.data = None);
            }
            Step::ReplaceWorker { deletes_node } => {
                if deletes_node {
                    self.site.kubus(&format!("delete node {} --ignore-not-found", self.site.worker().name))?;
                }
                self.site.join_worker()?;
                self.model.is_worker_down = false;
                self.model.is_node_deleted = false;
            }
            Step::RestoreClaim { application, to_worker } => self.restore_claim(application, to_worker)?,
            Step::Move(application) => {
                let to_worker = !self.model.applications[application].is_on_worker;
                let target = if to_worker { self.site.worker().name.as_str() } else { self.site.control_node() };
                let line = format!("volume move {CLAIM} -n app{application} --to-node={target}");
                self.operate(self.site.control(), &line, false)??;
                self.model.applications[application].is_on_worker = to_worker;
                if to_worker {
                    self.model.old_copies[application] = self.model.applications[application].data;
                }
            }
            Step::Delete(application) => {
                self.site.kubus(&format!("delete namespace app{application}"))?;
                let is_gone = || Ok(!self.site.kubus("get pv")?.contains(&format!("app{application}/")));
                self.site.wait("the volume's deletion", is_gone)?;
                self.model.applications[application].is_deleted = true;
                // Retention keeps the last copy only of a volume that exists.
                self.model.last_copies[application] = None;
            }
            Step::Undo(application) => {
                let undone = self.operate(self.site.control(), &format!("undo namespace/app{application}"), false)?;
                // The killed attempt may have done it.
                undone.or_else(|error| self.kill.map(|_| String::new()).ok_or(error))?;
                self.model.applications[application].is_deleted = false;
            }
            Step::Drill => self.drill()?,
            Step::ReplaceControlPlane => self.replace_control_plane()?,
            Step::Upgrade(release) => self.upgrade(release)?,
        }
        Ok(())
    }

    /// The name of the newest finished backup, and whether it is complete.
    fn newest_backup(&self) -> Option<(String, bool)> {
        let contents = self.site.bucket.contents();
        let mut files = contents.objects.keys().filter_map(|name| name.split_once('/'));
        let (name, file) = files.rfind(|(_, file)| file.starts_with("cluster") || file.starts_with("partial"))?;
        Some((name.to_owned(), file.starts_with("cluster")))
    }

    fn back_up(&mut self) -> anyhow::Result<()> {
        let before = self.newest_backup();
        let result = self.operate(self.site.control(), "backup upload", false)?;
        self.site.control_planes().wait_until_idle()?;
        let new = self.newest_backup().filter(|newest| Some(newest) != before.as_ref());
        let model = &mut self.model;
        let has_volumes = model.applications.iter().any(|application| !application.is_deleted);
        let is_accepted = model.fault == Fault::None || (model.fault == Fault::Volumes && !has_volumes);
        let is_complete = is_accepted && !model.has_lost_data();
        ensure!(result.is_ok() == is_complete, "the upload ended with {result:?}");
        model.has_failed_backup = !is_complete;
        let Some((name, is_listed_complete)) = new else {
            let may_wait = model.is_restored && model.has_lost_data();
            ensure!(model.fault == Fault::Everything || may_wait, "nothing was uploaded: {result:?}");
            return Ok(());
        };
        ensure!(is_listed_complete == is_complete, "{name} is in the wrong state");
        let mut restorable = model.applications;
        for (number, application) in restorable.iter_mut().enumerate() {
            if let Some(version) = application.data.filter(|_| !application.is_deleted && model.fault == Fault::None) {
                model.last_copies[number] = Some((name.clone(), version));
                model.old_copies[number] = None;
            }
            application.data = model.last_copies[number].as_ref().map(|(_, version)| *version);
        }
        model.restorable = restorable.iter().all(|one| one.is_deleted || one.data.is_some()).then_some(restorable);
        if is_complete {
            model.is_restored = false;
        }
        Ok(())
    }

    fn restore_claim(&mut self, application: usize, to_worker: bool) -> anyhow::Result<()> {
        let old_copy = self.model.old_copies[application].take();
        let to_worker = to_worker && old_copy.is_none();
        let site = &self.site;
        let target = if to_worker { site.worker().name.as_str() } else { site.control_node() };
        let line = if self.uses_volume_command {
            format!("volume restore {CLAIM} -n app{application} --to-node={target}")
        } else {
            format!("backup restore --key={} --claim=app{application}/{CLAIM} --to-node={target}", site.file("key"))
        };
        match self.operate(site.control(), &line, false)? {
            Err(error) if matches!(self.kill, Some(Kill::Command(_))) && error.to_string().contains("has data on") => {}
            // The killed command had put the data in place, but had not pointed the volume at it.
            Err(error)
                if matches!(self.kill, Some(Kill::Command(_))) && error.to_string().contains("has a copy of") =>
            {
                site.kubus(&format!("volume adopt {CLAIM} -n app{application} --node={target}"))?;
            }
            restored => _ = restored?,
        }
        if self.model.is_worker_down {
            site.kubus(&format!("delete node {} --ignore-not-found", site.worker().name))?;
            self.model.is_node_deleted = true;
        }
        let data = old_copy.or(self.model.last_copies[application].as_ref().map(|(_, version)| *version));
        self.model.applications[application] = Application { data, is_on_worker: to_worker, is_deleted: false };
        Ok(())
    }

    fn drill(&self) -> anyhow::Result<()> {
        let spare = self.site.spare();
        let before = self.site.bucket.contents().objects.clone();
        self.operate(spare, &self.site.restore_line(spare, "--drill --all-volumes"), true)??;
        for (number, application) in
            self.model.restorable.iter().flatten().enumerate().filter(|(_, one)| !one.is_deleted)
        {
            ensure!(
                self.site.volume(spare, number)?.starts_with(spare.home()),
                "app{number} is not on the drill's host"
            );
            let found = self.site.read(spare, number)?;
            ensure!(found == application.data, "the drill has {found:?} for app{number}");
        }
        ensure!(self.site.run(spare, "backup upload").is_err(), "the drill uploaded a backup");
        ensure!(self.site.bucket.contents().objects == before, "the drill changed the bucket");
        spare.lose_disk()
    }

    fn replace_control_plane(&mut self) -> anyhow::Result<()> {
        self.site.lose_control_plane()?;
        // With several control planes, the new host takes no node's name by itself.
        let flags = format!("--replace -- --node-name={}", self.site.control_node());
        let line = self.site.restore_line(self.site.control(), &flags);
        self.operate(self.site.control(), &line, true)??;
        self.site.join_worker()?;
        self.site.kubus(&line)?;
        self.site.control_planes().join_peers()?;
        let restorable = self.model.restorable.context("there is no backup")?;
        self.model.old_copies = [None; 2];
        for (application, earlier) in self.model.applications.iter_mut().zip(restorable) {
            let survives = application.is_on_worker && application.data.is_some();
            if !survives {
                application.data = earlier.data.filter(|_| !earlier.is_deleted);
            }
        }
        self.model.has_failed_backup = false;
        self.model.is_restored = true;
        Ok(())
    }

    fn upgrade(&self, release: Release) -> anyhow::Result<()> {
        let nats_server = match release {
            Release::Good => "",
            Release::Unusable => "exit 1",
            Release::Crashing => r#"[ "$1" = --version ] && echo nats-server: v2.15.1 && exit; sleep 0.2; exit 1"#,
        };
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/vm/host.sh");
        let mut pack = Command::new("sh");
        pack.args(["-ec", PACK, "sh"]).arg(program("kubus")).args([script, nats_server]);
        command::output(pack.current_dir(self.site.directory.path()))?;
        let result =
            self.operate(self.site.control(), &format!("upgrade {}", self.site.file("release.tar.gz")), false)?;
        ensure!(result.is_ok() == matches!(release, Release::Good), "the upgrade ended with {result:?}");
        ensure!(
            !self.site.control().programs.join("nats-server").exists(),
            "the broken binary is installed: {result:?}"
        );
        Ok(())
    }

    fn check(&self) -> anyhow::Result<()> {
        let Self { site, model, .. } = self;
        site.control_planes().wait_until_idle()?;
        for (number, application) in model.applications.iter().enumerate() {
            if let Some((backup, version)) = &model.last_copies[number] {
                ensure!(
                    site.read_backup(backup, number)?.contains(version),
                    "{backup} has lost the data of app{number}"
                );
            }
            if application.is_deleted {
                continue;
            }
            site.wait("the pod to run if and only if it has data", || {
                Ok(site.is_ready(number)? == application.data.is_some())
            })?;
            let found = site.read(site.control(), number).with_context(|| format!("app{number}"))?;
            ensure!(found == application.data, "app{number} has {found:?}");
        }
        let is_healthy = !model.has_dead_node() && !model.has_lost_data() && !model.has_failed_backup;
        site.wait(&format!("kubus status to say healthy = {is_healthy}"), || match site.kubus("status") {
            Err(error) if is_healthy => Err(error),
            status => Ok(status.is_ok() == is_healthy),
        })
    }
}

fn run_sequence(seed: u64) -> anyhow::Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let model = Model {
        applications: [false, true].map(|is_on_worker| Application { data: None, is_on_worker, is_deleted: false }),
        last_copies: [None, None],
        old_copies: [None; 2],
        restorable: None,
        fault: Fault::None,
        is_worker_down: false,
        is_node_deleted: false,
        has_failed_backup: false,
        is_restored: false,
        version: 0,
    };
    let site = Site::with_peers(2, &[])?;
    let mut sequence = Sequence { site, model, uses_volume_command: seed.is_multiple_of(2), kill: None };
    APPLICATIONS.into_iter().try_for_each(|application| sequence.execute(Step::Write(application)))?;
    let mut history = Vec::new();
    for number in 0..STEPS {
        let steps = sequence.model.steps(&mut random);
        let step =
            if number == 0 && random.random_bool(0.8) { Step::BackUp } else { *steps.choose(&mut random).unwrap() };
        sequence.kill = Kill::choose(&mut random, step.has_controller(), 1_000).filter(|_| step.can_be_killed());
        history.push((step, sequence.kill));
        let result = sequence.execute(step).and_then(|()| sequence.check());
        result.with_context(|| format!("after {history:?}, with {:?}", sequence.model))?;
    }
    println!("seed {seed}: {history:?}");
    Ok(())
}

#[test]
fn operations_lose_no_data_and_hide_no_failure() {
    run_seeds(run_sequence);
}

/// Runs the sequences that the environment selects.
pub fn run_seeds(run_sequence: fn(u64) -> anyhow::Result<()>) {
    let variable = |name: &str, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first = variable("KUBUS_SEED", 1);
    let end = first + variable("KUBUS_CASES", 2);
    let next = AtomicU64::new(first);
    let work = || {
        let seeds = std::iter::from_fn(|| Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| *seed < end));
        seeds
            .filter(|seed| run_sequence(*seed).inspect_err(|error| println!("seed {seed} FAILED: {error:#}")).is_err())
            .collect::<Vec<_>>()
    };
    let failed: Vec<u64> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..variable("KUBUS_JOBS", 2)).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    });
    assert!(failed.is_empty(), "replay one with KUBUS_CASES=1 KUBUS_SEED=N: {failed:?}");
}
