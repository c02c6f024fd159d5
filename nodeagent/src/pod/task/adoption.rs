//! Takes a pod over from the previous agent, and saves a planned stop for the next one.

use super::Task;
use crate::pod::message::Event;
use crate::pod::perform;
use crate::pod::planned_stop::PlannedStop;
use crate::pod::state::PodState;
use crate::pod::volumes::secrets;
use crate::record_file;
use crate::runtime::{Observed, RunState};
use jiff::Timestamp;
use kubus_proto::pod::is_finished;
use std::path::PathBuf;

impl Task {
    /// Returns whether the task is over.
    pub(super) async fn adopt(&mut self, observed: Vec<Observed>) -> bool {
        if let Err(error) = self.adopt_secrets(&observed) {
            tracing::warn!(%error, "a pod's secrets may stay on the disk");
        }
        let mut found = Vec::new();
        for observed in observed {
            found.push(perform::found(&self.context, &self.state.pod, observed).await);
        }
        let now = Timestamp::now();
        let Some(stop) = self.load_planned_stop(now) else { return self.step(Event::Adopted(found)) };
        for command in stop.resume(&mut self.state, found, now) {
            self.perform(command, now);
        }
        self.step(Event::Tick)
    }

    /// Release 0.6.0 neither listed the secret volumes on the disk, nor removed those of a finished pod.
    fn adopt_secrets(&self, observed: &[Observed]) -> Result<(), String> {
        if self.context.host.is_some() {
            return Ok(());
        }
        let pod = &self.state.pod;
        let directory = perform::pod_directory(&self.context, pod);
        secrets::record(pod, &directory)?;
        let runs = observed.iter().any(|container| matches!(container.state, RunState::Running { .. }));
        if is_finished(pod) && !runs { secrets::remove(&directory) } else { Ok(()) }
    }

    fn load_planned_stop(&self, now: Timestamp) -> Option<PlannedStop> {
        if self.context.is_simulated {
            return PlannedStop::from_status(&self.state.pod, now);
        }
        let record = record_file::read(&self.planned_stop_file());
        record.inspect_err(|error| tracing::warn!(%error, "ignoring the record of a planned stop")).ok()?
    }

    /// It blocks, because the agent exits soon after the pod's view shows that its containers have exited.
    pub(super) fn save_planned_stop(&mut self, next: &PodState) {
        if !self.planned_stop.observe(&self.state, next) {
            return;
        }
        let file = self.planned_stop_file();
        // Only the volume setup may create the directory, since it records the layout then.
        if file.parent().is_some_and(|directory| directory.exists())
            && let Err(error) = record_file::write(&file, &self.planned_stop)
        {
            tracing::warn!(%error, "cannot record a planned stop; the containers will count as lost");
        }
    }

    fn planned_stop_file(&self) -> PathBuf {
        perform::pod_directory(&self.context, &self.state.pod).join("planned-stop.json")
    }
}
