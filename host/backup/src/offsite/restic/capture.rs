//! Has a host read the volumes of one application, between one run of its pods' commands.

use super::policy::Hooks;
use super::relay;
use super::repository::Repository;
use crate::offsite::survey::LocalVolume;
use crate::offsite::upload::Uploader;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kubus_host::restic::conversation::{read, write};
use kubus_host::restic::group::{Captured, Report};
use kubus_host::restic::host::BackupRequest;
use kubus_host::{Host, Request};
use serde_json::Value;
use std::time::{Duration, Instant};

/// How long a pod's status may take to show that the container of a failed command has crashed.
const CRASH_TIMEOUT: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(500);

type SecondCommands<'a> = &'a mut dyn FnMut() -> anyhow::Result<()>;

pub struct Member<'a> {
    pub volume: &'a LocalVolume,
    pub request: BackupRequest,
    pub repository: Repository<'a>,
    pub report: Result<Report, String>,
}

pub struct Group<'a> {
    pub uploader: &'a Uploader<'a>,
    pub host: &'a Host,
    /// Not empty, of one namespace and node, and in the order of their directories.
    pub members: Vec<Member<'a>>,
    pub captured: Captured,
}

impl Group<'_> {
    /// Fills in the members' reports, and returns the time of the data.
    pub fn read(&mut self) -> anyhow::Result<Timestamp> {
        let hooks = self.hooks()?;
        let running: Vec<Hooks> = hooks.iter().filter(|hooks| hooks.is_running).cloned().collect();
        let mut survivors = running.clone();
        let mut result = self.read_between(&running);
        if result.is_err() && !running.is_empty() {
            let deadline = Instant::now() + CRASH_TIMEOUT;
            while survivors == running && Instant::now() < deadline {
                self.uploader.attempt.job.sleep(POLL)?;
                let current = self.hooks()?;
                survivors.retain(|earlier| current.iter().any(|now| now.is_same_run(earlier)));
            }
            if survivors != running {
                result = self.read_between(&survivors);
            }
        }
        for Hooks { container, pod, .. } in hooks.iter().filter(|hooks| !survivors.contains(hooks)) {
            let message =
                format!("it is read without the commands of the pod {pod}, whose container {container} has stopped");
            self.warn("BackupCommandSkipped", &message);
        }
        result
    }

    pub fn warn(&self, reason: &str, message: &str) {
        self.members.iter().for_each(|member| self.uploader.warn(member.volume, reason, message));
    }

    fn hooks(&self) -> anyhow::Result<Vec<Hooks>> {
        let pods = self.members[0].volume.pods_of_namespace(self.uploader.admin)?;
        let is_user = |pod: &&Pod| self.members.iter().any(|member| member.volume.is_used_by(pod));
        Ok(pods.iter().filter(is_user).filter_map(Hooks::from_pod).collect())
    }

    fn read_between(&mut self, hooks: &[Hooks]) -> anyhow::Result<Timestamp> {
        let uploader = self.uploader;
        uploader.admin.retrying(|| {
            uploader.attempt.between_commands(hooks, |second_commands| self.read_together(second_commands))
        })
    }

    fn read_together(&mut self, second_commands: SecondCommands<'_>) -> anyhow::Result<()> {
        let request = Request::BackUpVolumes { node: self.members[0].volume.node.clone() };
        let requests = serde_json::to_vec(&Vec::from_iter(self.members.iter().map(|member| &member.request)))?;
        let admin = self.uploader.admin;
        let host = self.host;
        admin.converse(host, request, &mut |input, output| {
            write(output, &(), &requests)?;
            self.captured = read(input)?.0;
            if self.captured.is_stable {
                self.release(second_commands)?;
            }
            write(output, &(), &[])?;
            for member in &mut self.members {
                member.report =
                    serde_json::from_value(relay::respond(input, output, &mut member.repository, |_| Ok(()))?)?;
            }
            Ok(Value::Null)
        })?;
        self.release(second_commands)
    }

    fn release(&self, second_commands: SecondCommands<'_>) -> anyhow::Result<()> {
        match second_commands() {
            // `fsfreeze --unfreeze` fails on what the host has thawed, and the data is good.
            Err(error) if self.captured.has_thawed => {
                let advice =
                    "Kubus had to thaw a Btrfs claim for its snapshot; remove fsfreeze from the backup commands";
                self.warn("BackupCommandFailed", &format!("{error:#}; {advice}"));
                Ok(())
            }
            result => result,
        }
    }
}
