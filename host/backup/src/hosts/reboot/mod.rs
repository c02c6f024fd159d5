//! Reboots hosts in turn. Each step is saved before it begins, so any control plane can continue, also the rebooted one.

mod drain;
mod plan;

use super::POLL_INTERVAL;
use super::run::Run;
use crate::evacuation::{Objects, is_cordoned};
use anyhow::{Context, bail, ensure};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kubus_api::host::REBOOTING_UNTIL;
use kubus_api::host_operation::{HostReboot, RebootSpec, RebootStep};
use kubus_client::{Patch, Unless};
use kubus_host::{Admin, Host, Request, members, summary};
use kubus_proto::Reason;
use kubus_proto::pod::is_ready;
use kubus_proto::server_status::Member;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How long a step may wait without a change. A server's firmware alone can take ten minutes.
const STEP_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// How often the end of the host's quiet time is moved, while its reboot makes progress.
const QUIET_RENEWAL_INTERVAL: Duration = Duration::from_secs(60);

pub fn execute(run: &Run<'_>) -> anyhow::Result<()> {
    for (verb, resource) in [("patch", "nodes"), ("create", "pods/eviction"), ("patch", "persistentvolumes")] {
        run.authorize(verb, resource)?;
    }
    if run.operation().status.reboots.is_empty() {
        make_plan(run)?;
    }
    if run.operation().spec.dry_run {
        return Ok(());
    }
    while let Some(host) = current(run) {
        let name = &host.host;
        let step = match host.step {
            RebootStep::Waiting => begin(run, host.clone()),
            RebootStep::Draining => empty(run, host.clone()),
            RebootStep::Rebooting => reboot(run, host.clone()),
            RebootStep::Recovering | RebootStep::Done => recover(run, host.clone()),
        };
        let outcome =
            if host.step < RebootStep::Rebooting { "was not rebooted" } else { "has not completed its reboot" };
        step.with_context(|| format!("{name} {outcome}"))?;
    }
    Ok(())
}

fn settings(run: &Run<'_>) -> RebootSpec {
    run.operation().spec.reboot.unwrap_or_default()
}

fn current(run: &Run<'_>) -> Option<HostReboot> {
    run.operation().status.reboots.into_iter().find(|host| host.step != RebootStep::Done)
}

fn save(run: &Run<'_>, host: HostReboot, line: String) -> anyhow::Result<()> {
    run.save(&[line], |status| {
        if let Some(saved) = status.reboots.iter_mut().find(|saved| saved.host == host.host) {
            *saved = host;
        }
    })
}

fn list_members(run: &Run<'_>) -> anyhow::Result<Vec<Member>> {
    run.job.admin.wait(members::list(&run.job.admin.bus))
}

fn entry(host: &Host, objects: &Objects) -> HostReboot {
    let nodes = host.nodes().iter().filter(|node| plan::is_node_ready(objects, node)).cloned().collect();
    HostReboot { host: host.name.clone(), member: host.member, nodes, ..HostReboot::default() }
}

/// Checks every host first, so that a series does not stop halfway for a reason that was known.
fn make_plan(run: &Run<'_>) -> anyhow::Result<()> {
    let admin = &run.job.admin;
    let spec = run.operation().spec;
    let all = admin.hosts()?;
    if let Some(name) = spec.hosts.iter().find(|name| !all.iter().any(|host| host.has_name(name))) {
        let names: Vec<String> = all.iter().map(|host| host.name.clone()).collect();
        bail!("the cluster knows no host {name:?}, but these: {}; see: kubus get nodes", summary(&names));
    }
    let members = list_members(run)?;
    let is_selected = |host: &&Host| settings(run).all || spec.hosts.iter().any(|name| host.has_name(name));
    let mut selected: Vec<&Host> = all.iter().filter(is_selected).collect();
    // The leader goes last, so that there is only one election.
    let leader = members.iter().find(|member| member.is_leader).map(|member| member.id);
    selected.sort_by_key(|host| (host.member.is_some(), host.member == leader));
    let control_planes = all.iter().filter(|host| host.member.is_some()).count();
    let mut lines = Vec::new();
    let mut hosts = Vec::new();
    let mut all_down = Vec::new();
    let mut all_lost = Vec::new();
    for host in selected {
        let name = &host.name;
        let Ok(description) = &host.description else {
            bail!("{name} does not respond; nothing was changed. See: kubus status");
        };
        if settings(run).if_required && !description.reboot_required {
            lines.push(format!("{name} needs no reboot"));
            continue;
        }
        check_service(admin, host)?;
        let objects = run.read_objects_with_pods()?;
        let entry = entry(host, &objects);
        let work = plan::work(&objects, &entry.nodes);
        let down = plan::downtime(&entry, control_planes, &work);
        let lost = plan::losses(&work);
        lines.push(format!(
            "{name} is rebooted, after {} pod(s) and {} claim(s) have left it",
            leaving_pods(&work),
            leaving_claims(&work)
        ));
        lines.extend(down.iter().map(|line| format!("  Down meanwhile: {line}")));
        lines.extend(lost.iter().map(|line| format!("  Lost for good: {line}")));
        lines.extend(plan::risk(&entry, &members, &objects).map(|risk| format!("  It has to wait: {risk}")));
        all_down.extend(down);
        all_lost.extend(lost);
        hosts.push(entry);
    }
    run.save(&lines, |_| {})?;
    // One refusal names the flags that any of the hosts needs.
    all_down.dedup();
    check_consent(run, &all_down, &all_lost).context("nothing was changed")?;
    run.save(&[], |status| status.reboots = hosts)
}

fn leaving_pods(work: &plan::Work<'_>) -> usize {
    work.evicted.len() + work.groups.iter().map(|group| group.pods.len()).sum::<usize>()
}

fn leaving_claims(work: &plan::Work<'_>) -> usize {
    work.groups.iter().map(|group| group.claims.len()).sum()
}

fn check_service(admin: &Admin, host: &Host) -> anyhow::Result<()> {
    let checked = admin.call::<()>(host, Request::CheckReboot, &mut std::io::empty());
    // Not as a source: a host that has stopped responding is no outage of the API.
    checked.map_err(|error| anyhow::anyhow!("cannot reboot {}: {error:#}", host.name))
}

fn check_consent(run: &Run<'_>, down: &[String], lost: &[String]) -> anyhow::Result<()> {
    let mut effects = Vec::new();
    let mut flags = Vec::new();
    if !down.is_empty() && !settings(run).allow_downtime {
        effects.push(format!("take down {}", summary(down)));
        flags.push("--allow-downtime");
    }
    if !lost.is_empty() && !settings(run).delete_data {
        effects.push(format!("delete {}", summary(lost)));
        flags.push("--delete-data");
    }
    ensure!(effects.is_empty(), "the reboot would {}; to accept that, add {}", effects.join(", and "), flags.join(" "));
    Ok(())
}

/// Checks the host's pods again, since they change after the plan. The number of control planes does not.
fn check_work(run: &Run<'_>, host: &HostReboot, work: &plan::Work<'_>) -> anyhow::Result<()> {
    check_consent(run, &plan::downtime(host, usize::MAX, work), &plan::losses(work))
}

/// Also finds a control plane that does not respond, and so cannot tell its name.
fn find(admin: &Admin, host: &HostReboot) -> anyhow::Result<Host> {
    let is_it =
        |other: &Host| if host.member.is_some() { other.member == host.member } else { other.has_name(&host.host) };
    admin.hosts()?.into_iter().find(is_it).context("it is no longer in the cluster")
}

/// Waits until the cluster can do without the host.
fn wait_until_safe(run: &Run<'_>, host: &HostReboot) -> anyhow::Result<()> {
    let mut deadline = Deadline::new(run, host);
    while let Some(risk) = plan::risk(host, &list_members(run)?, &run.read_objects()?) {
        deadline.wait(&risk, POLL_INTERVAL)?;
    }
    Ok(())
}

fn begin(run: &Run<'_>, mut host: HostReboot) -> anyhow::Result<()> {
    wait_until_safe(run, &host)?;
    let objects = run.read_objects_with_pods()?;
    // A node that is not ready would never confirm the end of its pods.
    host.nodes.retain(|node| plan::is_node_ready(&objects, node));
    let work = plan::work(&objects, &host.nodes);
    check_work(run, &host, &work)?;
    let is_open = |node: &&String| work.has_refuge && objects.node(node).is_some_and(|node| !is_cordoned(node));
    let cordoned = host.nodes.iter().filter(is_open).cloned().collect();
    let ready = run.pods_on(&host.nodes)?.into_iter().filter(is_ready);
    let controllers: BTreeSet<String> = ready.filter_map(|pod| plan::controller_key(&pod)).collect();
    let line =
        format!("{}: {}", host.host, if work.has_refuge { "draining" } else { "no other node can take its pods" });
    let start_time = Some(Timestamp::now());
    let controllers = controllers.into_iter().collect();
    save(run, HostReboot { step: RebootStep::Draining, cordoned, controllers, start_time, ..host }, line)
}

fn empty(run: &Run<'_>, host: HostReboot) -> anyhow::Result<()> {
    let admin = &run.job.admin;
    keep_quiet(run, &host)?;
    patch_nodes(&run.job.controller, &host.cordoned, &json!({"spec": {"unschedulable": true}}))?;
    drain::execute(run, &host)?;
    // The drain may have taken long, and has made this host the standby of its claims.
    wait_until_safe(run, &host)?;
    let found = find(admin, &host)?;
    check_service(admin, &found)?;
    let boot_id = found.description.map(|description| description.boot_id).unwrap_or_default();
    ensure!(!boot_id.is_empty(), "it does not report its boot ID; see: kubus status");
    keep_quiet(run, &host)?;
    let line = format!("{}: rebooting", host.host);
    save(run, HostReboot { step: RebootStep::Rebooting, boot_id, ..host }, line)
}

fn reboot(run: &Run<'_>, host: HostReboot) -> anyhow::Result<()> {
    let admin = &run.job.admin;
    let found = find(admin, &host)?;
    let mut deadline = Deadline::new(run, &host);
    let mut is_requested = false;
    loop {
        let state = match admin.describe(&found) {
            Ok(description) if description.boot_id != host.boot_id => break,
            Ok(_) if !is_requested => {
                // Another controller may have taken over long after this step was saved.
                wait_until_safe(run, &host)?;
                let request = Request::Reboot { boot_id: host.boot_id.clone() };
                match admin.call::<Option<String>>(&found, request, &mut std::io::empty()) {
                    // The shutdown may have ended the supervisor before its response.
                    Err(error) if Admin::is_broken_transfer(&error) => {}
                    Err(error) => return Err(error),
                    Ok(Some(program)) => {
                        deadline.wait(&format!("{program} must not be interrupted"), POLL_INTERVAL)?;
                        continue;
                    }
                    Ok(None) => is_requested = true,
                }
                "it is shutting down"
            }
            Ok(_) => "it is shutting down",
            Err(_) => "it is not back yet",
        };
        deadline.wait(state, POLL_INTERVAL)?;
    }
    let line = format!("{}: has booted", host.host);
    save(run, HostReboot { step: RebootStep::Recovering, ..host }, line)
}

fn recover(run: &Run<'_>, host: HostReboot) -> anyhow::Result<()> {
    let mut deadline = Deadline::new(run, &host);
    while let Some(absence) = plan::absence(&host, &list_members(run)?, &run.read_objects()?) {
        deadline.wait(&absence, POLL_INTERVAL)?;
    }
    // Pods that could not move need the node.
    uncordon(run, &host)?;
    let host = HostReboot { cordoned: Vec::new(), ..host.clone() };
    run.save(&[], |status| {
        status.reboots.iter_mut().filter(|saved| saved.host == host.host).for_each(|saved| saved.cordoned.clear())
    })?;
    loop {
        // Their controllers need a moment to replace the pods that the shutdown has ended.
        run.job.sleep(POLL_INTERVAL)?;
        let mut objects = run.read_objects()?;
        objects.pods = run.pods_in(host.controllers.iter().filter_map(|key| Some(key.split_once('/')?.0)).collect())?;
        let Some(awaited) = plan::aftermath(&host, &objects) else { break };
        deadline.wait(&awaited, Duration::ZERO)?;
    }
    set_quiet_time(run, &host, None)?;
    let line = format!("* Rebooted {}", host.host);
    save(run, HostReboot { step: RebootStep::Done, controllers: Vec::new(), ..host }, line)
}

/// Gives back the nodes of a failed or cancelled operation. A host that is still down then raises its alarm.
pub fn release(run: &Run<'_>) -> anyhow::Result<()> {
    let Some(host) = current(run).filter(|host| host.step != RebootStep::Waiting) else { return Ok(()) };
    uncordon(run, &host)?;
    set_quiet_time(run, &host, None)
}

fn uncordon(run: &Run<'_>, host: &HostReboot) -> anyhow::Result<()> {
    patch_nodes(&run.job.controller, &host.cordoned, &json!({"spec": {"unschedulable": null}}))
}

fn keep_quiet(run: &Run<'_>, host: &HostReboot) -> anyhow::Result<()> {
    set_quiet_time(run, host, Some(format!("{:.0}", Timestamp::now() + STEP_TIMEOUT)))
}

fn set_quiet_time(run: &Run<'_>, host: &HostReboot, until: Option<String>) -> anyhow::Result<()> {
    patch_nodes(&run.job.controller, &host.nodes, &json!({"metadata": {"annotations": {REBOOTING_UNTIL: until}}}))
}

fn patch_nodes(controller: &Admin, nodes: &[String], patch: &Value) -> anyhow::Result<()> {
    for node in nodes {
        controller.all::<Node>().patch(node, Patch::Merge(patch)).unless(Reason::NotFound)?;
    }
    Ok(())
}

/// Measures the time without progress in one step.
struct Deadline<'a> {
    run: &'a Run<'a>,
    host: &'a HostReboot,
    /// What it has waited for. A state that returns is no progress.
    seen: BTreeSet<String>,
    progressed: Instant,
    quieted: Instant,
}

impl<'a> Deadline<'a> {
    fn new(run: &'a Run<'a>, host: &'a HostReboot) -> Self {
        Self { run, host, seen: BTreeSet::new(), progressed: Instant::now(), quieted: Instant::now() }
    }

    fn renew(&mut self) {
        self.progressed = Instant::now();
    }

    /// Shows what it waits for, and pauses. Fails if that has lasted too long.
    fn wait(&mut self, awaited: &str, pause: Duration) -> anyhow::Result<()> {
        if self.seen.insert(awaited.to_owned()) {
            self.renew();
        }
        let minutes = STEP_TIMEOUT.as_secs() / 60;
        ensure!(self.progressed.elapsed() < STEP_TIMEOUT, "after {minutes} minutes, {awaited}; see: kubus why");
        if self.host.step != RebootStep::Waiting && self.progressed > self.quieted + QUIET_RENEWAL_INTERVAL {
            keep_quiet(self.run, self.host)?;
            self.quieted = Instant::now();
        }
        self.run.progress(&format!("Waiting for {}: {awaited}", self.host.host))?;
        self.run.job.sleep(pause)
    }
}
