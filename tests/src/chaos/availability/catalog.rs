//! The scenarios: which fault hits which hosts, for how long, and which target applies.

use super::bulk::Transfer::{self, *};
use super::effect::Effect::{self, *};
use super::effect::{Damage, Processes};
use super::roles::Role::{self, *};
use Action::*;
use Target::*;
use std::time::Duration;

const CLIENT_PORT: u16 = 4222;
const ROUTE_PORT: u16 = 6222;
const PEER_PORT: u16 = 7222;
pub(super) const API_PORT: u16 = 6443;
/// Long enough for NATS to drop a route (5 s) and then for a node's grace period to end (10 s).
const USUAL_DURATION: Duration = Duration::from_secs(18);
const NATS: Processes = Processes::Named("nats-");
const API_SERVER: Processes = Processes::Named("apiserver-");

/// One step of a scenario.
#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    /// Injects a fault that lasts until the end. The measurement starts with it.
    On(Role, Effect),
    /// Injects a fault and clears it after this many seconds. The measurement starts then.
    For(u64, Role, Effect),
    /// Waits until the cluster has recovered.
    Recover,
}

/// What users may expect. Under every target, healthy pods keep serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// One crash, restart or fault of a link.
    OneFault,
    /// The same, but a worker cannot start pods. By the end, a new pod must go elsewhere.
    BrokenWorker,
    /// A host still responds, but is starved, loses packets, or has a slow or stalled disk.
    GrayFailure,
    /// A large write occupies slow links.
    SlowLinks,
    /// All control planes have just been interrupted.
    Resumes,
    /// Hosts boot, or all are impaired. The cluster only has to make progress.
    Progresses,
}

/// The cluster that a scenario needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setup {
    /// The one that the command line describes.
    Usual,
    /// One with simulated containers.
    Large { control_planes: u8, nodes: u16 },
    /// One that was off until all its credentials had expired.
    Expired,
}

/// A fault whose effect on users is measured.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The name in the report and for `--only`.
    pub name: &'static str,
    pub(super) target: Target,
    pub(super) actions: &'static [Action],
    pub(super) transfer: Option<Transfer>,
    pub(super) duration: Duration,
    pub(super) setup: Setup,
}

impl Scenario {
    /// Whether it runs without being named. The others take minutes, or need a cluster of their own.
    pub fn is_default(&self) -> bool {
        self.setup == Setup::Usual && self.duration <= Duration::from_secs(60)
    }

    pub(super) fn effects(&self) -> impl Iterator<Item = (Role, Effect)> {
        self.actions.iter().filter_map(|action| match *action {
            On(role, effect) | For(_, role, effect) => Some((role, effect)),
            Recover => None,
        })
    }

    const fn lasting(self, seconds: u64) -> Self {
        Self { duration: Duration::from_secs(seconds), ..self }
    }

    const fn with(self, transfer: Transfer) -> Self {
        Self { transfer: Some(transfer), ..self }
    }

    const fn on(self, setup: Setup) -> Self {
        Self { setup, ..self }
    }
}

const fn row(name: &'static str, target: Target, actions: &'static [Action]) -> Scenario {
    Scenario { name, target, actions, transfer: None, duration: USUAL_DURATION, setup: Setup::Usual }
}

/// All scenarios.
pub const SCENARIOS: &[Scenario] = &[
    row("baseline", OneFault, &[]),
    // Ports and links.
    row("routes-cut", OneFault, &[On(WorkerServer, BlockPort(ROUTE_PORT))]),
    row("leader-routes-cut", OneFault, &[On(Leader, BlockPort(ROUTE_PORT))]),
    row(
        "routes-and-raft-cut",
        OneFault,
        &[On(WorkerServer, BlockPort(ROUTE_PORT)), On(WorkerServer, BlockPort(PEER_PORT))],
    )
    .lasting(360),
    // All clients connect to the host that boots first.
    row(
        "routes-cut-after-reboot",
        OneFault,
        &[For(1, ControlPlanes, PowerOff), Recover, On(FirstToBoot, BlockPort(ROUTE_PORT))],
    ),
    row("controllers-link-cut", OneFault, &[On(Controllers, CutLink(WorkerServer))]),
    row("followers-link-cut", OneFault, &[On(Follower, CutLink(OtherFollower))]),
    row("leader-link-cut", OneFault, &[On(Follower, CutLink(Leader))]),
    row("leader-receives-nothing", OneFault, &[On(Leader, DropIncoming)]),
    row("leader-sends-nothing", OneFault, &[On(Leader, DropOutgoing)]),
    row("leader-raft-cut", OneFault, &[On(Leader, BlockPort(PEER_PORT))]),
    row("workers-nats-cut", OneFault, &[On(Workers, BlockPortOf(WorkerServer, CLIENT_PORT))]),
    row("api-port-blocked", OneFault, &[On(AddressHolder, BlockListener(API_PORT))]),
    row("route-black-hole", OneFault, &[On(Leader, BlockConnection(ROUTE_PORT))]),
    row("workers-partitioned-6s", OneFault, &[For(6, Workers, BriefPartition)]),
    row("workers-partitioned", OneFault, &[On(Workers, Partition)]).lasting(20),
    row("network-down-8s", Resumes, &[For(8, All, BriefPartition)]),
    // Bad links.
    row("leader-loss-5", GrayFailure, &[On(Leader, Loss(5))]),
    row("leader-loss-15", GrayFailure, &[On(Leader, Loss(15))]),
    row("leader-loss-30", GrayFailure, &[On(Leader, Loss(30))]),
    row("workers-loss-15", GrayFailure, &[On(Workers, Loss(15))]),
    row("workers-loss-30", GrayFailure, &[On(Workers, Loss(30))]),
    row("leader-rtt-100", OneFault, &[On(Leader, RoundTrip(100))]),
    row("leader-rtt-150", OneFault, &[On(Leader, RoundTrip(150))]),
    row("leader-rtt-300", OneFault, &[On(Leader, RoundTrip(300))]),
    // A packet crosses the links of two hosts.
    row("all-rtt-300", Progresses, &[On(ControlPlanes, RoundTrip(150))]),
    row("leader-mtu", OneFault, &[On(Leader, MtuBlackHole)]),
    row("worker-mtu", BrokenWorker, &[On(Worker, MtuBlackHole)]).lasting(45),
    // Bulk data.
    row("lists-to-slow-worker", OneFault, &[On(Worker, Bandwidth(1))]).with(ListsToWorker),
    row("lists-from-slow-leader", OneFault, &[On(Leader, Bandwidth(10))]).with(ListsFromLeader),
    row("log-stream", OneFault, &[On(Worker, Bandwidth(1))]).with(Logs(1)),
    row("log-streams-8", OneFault, &[On(Worker, Bandwidth(1))]).with(Logs(8)),
    row("large-write-20mbit", SlowLinks, &[On(ControlPlanes, Bandwidth(20))]).with(LargeWrite),
    row("large-write-10mbit", SlowLinks, &[On(ControlPlanes, Bandwidth(10))]).with(LargeWrite),
    row("large-write-5mbit", SlowLinks, &[On(ControlPlanes, Bandwidth(5))]).with(LargeWrite),
    // Processes.
    row("nats-frozen", OneFault, &[On(WorkerServer, Pause(NATS))]),
    row("leader-frozen", OneFault, &[On(Leader, Pause(API_SERVER))]),
    row("leader-cpu-5", GrayFailure, &[On(Leader, Cpu(5, Processes::Kubus))]),
    row("leader-cpu-2", GrayFailure, &[On(Leader, Cpu(2, Processes::Kubus))]),
    row("leader-cpu-1", GrayFailure, &[On(Leader, Cpu(1, Processes::Kubus))]),
    row("all-cpu-5", Progresses, &[On(ControlPlanes, Cpu(5, Processes::Kubus))]),
    row("all-cpu-2", Progresses, &[On(ControlPlanes, Cpu(2, Processes::Kubus))]),
    row("all-paused-15s", Resumes, &[For(15, ControlPlanes, Pause(Processes::Kubus))]),
    row(
        "overload-250-nodes",
        Resumes,
        &[On(ControlPlanes, Cpu(15, Processes::Kubus)), For(8, ControlPlanes, Pause(Processes::Kubus))],
    )
    .lasting(60)
    .on(Setup::Large { control_planes: 3, nodes: 250 }),
    row("overload-100-nodes", Resumes, &[On(Leader, Cpu(4, NATS)), For(8, Leader, Pause(NATS))])
        .lasting(60)
        .on(Setup::Large { control_planes: 1, nodes: 100 }),
    row("dockerd-frozen", BrokenWorker, &[On(Worker, PauseRuntime("dockerd"))]).lasting(30),
    row("containerd-frozen", BrokenWorker, &[On(Worker, PauseRuntime("containerd"))]).lasting(260),
    // Disks.
    row("disk-frozen", GrayFailure, &[On(AddressHolder, FreezeDisk)]),
    row("leader-iops-2", GrayFailure, &[On(Leader, Iops(2))]),
    row("all-iops-5", Progresses, &[On(ControlPlanes, Iops(5))]),
    row("all-disks-frozen-15s", Resumes, &[For(15, ControlPlanes, FreezeDisk)]),
    row("journal-truncated", OneFault, &[On(Leader, Journal(Damage::Truncated))]),
    row("journal-corrupted", OneFault, &[On(Controllers, Journal(Damage::Corrupted))]),
    row("journal-missing", OneFault, &[On(AddressHolder, Journal(Damage::Missing))]),
    // Hosts.
    row("leader-power-cut", OneFault, &[On(Leader, PowerCut)]),
    row("address-holder-power-cut", OneFault, &[On(AddressHolder, PowerCut)]),
    row("worker-power-cut", OneFault, &[On(Worker, PowerCut)]),
    row("leader-restarted", OneFault, &[On(Leader, Restart)]),
    row("address-holder-restarted", OneFault, &[On(AddressHolder, Restart)]),
    row("worker-restarted", OneFault, &[On(Worker, Restart)]),
    row("all-rebooted", Progresses, &[For(1, All, PowerOff)]),
    row("worker-address-changed", OneFault, &[On(Worker, NewAddress)]),
    row("follower-address-changed", OneFault, &[On(Follower, NewAddress)]),
    row("credentials-expired", OneFault, &[]).on(Setup::Expired),
];
