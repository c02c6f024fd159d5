//! The events and commands of a pod's state machine.

use super::hook::Hook;
use super::probe::{Kind, Outcome};
use super::state::Verdict;
use crate::runtime::{Exit, ImageInfo, Interruption, Observed, SandboxInfo};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use std::sync::Arc;

/// Something happened.
#[derive(Clone, Debug)]
pub enum Event {
    /// The API has a newer object.
    Updated(Arc<Pod>),
    /// The pod was deleted from the API.
    Vanished {
        /// Its last known deletion grace period.
        grace_s: Option<i64>,
    },
    /// The pod's existing containers, delivered once before anything is started.
    Adopted(Vec<Found>),
    /// The result of the volume setup.
    Volumes(Result<(), String>),
    /// The result of starting the sandbox.
    SandboxStarted(Result<SandboxInfo, String>),
    /// A sandbox exited or disappeared.
    SandboxEnded {
        /// Container id.
        id: String,
    },
    /// A sandbox was removed, or could not be.
    SandboxRemoved(Result<(), String>),
    /// The result of an image fetch.
    Image {
        /// Which container.
        index: usize,
        /// The name that was looked for.
        name: String,
        /// What became of it.
        result: Result<Fetched, ImageFailure>,
    },
    /// The node has got an image from `kubus image load`.
    ImageLoaded,
    /// The result of a container start.
    Started {
        /// Which container.
        index: usize,
        /// What became of it.
        result: Result<Box<Found>, StartFailure>,
    },
    /// A container ended.
    Ended {
        /// Container id.
        id: String,
        /// How.
        exit: Exit,
        /// Its termination message.
        message: String,
        /// What has interrupted it, if that matters.
        interruption: Option<Interruption>,
    },
    /// A container disappeared.
    Lost {
        /// Container id.
        id: String,
    },
    /// A container was probed.
    Probed {
        /// Container id.
        id: String,
        /// By which probe.
        kind: Kind,
        /// What became of it.
        outcome: Outcome,
    },
    /// A hook of a container ended.
    Hooked {
        /// Container id.
        id: String,
        /// Which.
        hook: Hook,
        /// What became of it.
        result: Result<(), String>,
    },
    /// The result of removing the pod from the runtime.
    Removed(Result<(), String>),
    /// The node cannot keep the pod.
    Condemned {
        /// The reason and message for its status.
        verdict: Verdict,
        /// Seconds its containers get at most.
        grace_s: i64,
    },
    /// The requested wake-up time has come.
    Tick,
}

/// A container with what it left in its termination message, if it ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The container.
    pub observed: Observed,
    /// Its termination message, empty if it has none (yet).
    pub message: String,
    /// What has interrupted it, if that matters.
    pub interruption: Option<Interruption>,
}

/// An image that was found or pulled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    /// The image.
    pub image: ImageInfo,
    /// For the event.
    pub message: String,
}

/// An image fetch failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageFailure {
    /// `ErrImagePull`, `ErrImageNeverPull`, `InvalidImageName`, `ImageInspectError`.
    pub reason: &'static str,
    /// For a human.
    pub message: String,
}

/// A container that could not be started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartFailure {
    /// Nothing was created: `CreateContainerConfigError`, `CreateContainerError`.
    Create {
        /// Why it waits.
        reason: &'static str,
        /// For a human.
        message: String,
    },
    /// The container was created, but its process failed to start.
    Run {
        /// Container id.
        id: String,
        /// Exit code that the runtime reports.
        exit_code: i32,
        /// For a human.
        message: String,
    },
}

/// An action that the state machine requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Set up the volumes.
    PrepareVolumes,
    /// Create and start the sandbox.
    StartSandbox {
        /// Counts up with each new sandbox.
        attempt: u32,
    },
    /// Kill and remove a sandbox.
    RemoveSandbox {
        /// Container id.
        id: String,
        /// No new sandbox follows, so the emptyDir volumes are removed too.
        is_last: bool,
    },
    /// Find or pull the image of a container.
    FetchImage {
        /// Which container.
        index: usize,
    },
    /// Create and start a container.
    StartContainer {
        /// Which container.
        index: usize,
        /// Counts up with each start.
        attempt: u32,
        /// Sandbox to join.
        sandbox: SandboxInfo,
        /// What it runs.
        image: ImageInfo,
        /// The container whose PID namespace it joins.
        processes_of: Option<String>,
    },
    /// Apply the spec's resources to a running container.
    Resize {
        /// Which container.
        index: usize,
        /// Container id.
        id: String,
    },
    /// Probe a container that runs.
    Probe {
        /// Which container.
        index: usize,
        /// Container id.
        id: String,
        /// By which probe.
        kind: Kind,
        /// The pod's network.
        network: SandboxInfo,
    },
    /// Run a hook of a container that runs.
    Hook {
        /// Which container.
        index: usize,
        /// Container id.
        id: String,
        /// Which.
        hook: Hook,
        /// The pod's network.
        network: SandboxInfo,
    },
    /// Send a signal.
    Signal {
        /// Container id.
        id: String,
        /// `SIGTERM`, `SIGKILL`, …
        signal: String,
    },
    /// Remove an exited container that is no longer needed.
    RemoveContainer {
        /// Container id.
        id: String,
    },
    /// Remove everything the runtime has of the pod.
    RemovePod,
    /// Remove the pod from the API, after its last status was written.
    DeleteFromApi,
    /// Record an event on the pod.
    Record(Record),
    /// Send [`Event::Tick`] at this time, replacing any earlier request.
    WakeAt(Timestamp),
    /// The pod is no more; its task ends.
    Finish,
}

/// A Kubernetes Event to record for the pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Something is wrong.
    pub warning: bool,
    /// `Started`, `BackOff`, …
    pub reason: &'static str,
    /// For a human.
    pub message: String,
    /// `spec.containers{name}`, empty for the pod.
    pub field_path: String,
}
