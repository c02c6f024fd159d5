//! Runs the pods' commands around the backup of their claims. A second command runs at least once: it is saved as owed before the
//! first one starts, and stays until it has run or its pod has ended. A first command whose exit was not seen is killed before it.

use super::Attempt;
use super::exec::{self, Container, Outcome};
use crate::offsite::restic::Hooks;
use anyhow::{Context, anyhow, bail, ensure};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kubus_api::backups::OwedCommand;
use kubus_client::HasMetadata;
use kubus_proto::pod::is_finished;

const COMMAND_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);
const FIRST_RETRY: SignedDuration = SignedDuration::from_secs(5);
const LONGEST_RETRY: SignedDuration = SignedDuration::from_mins(10);
/// How long a second command is retried, and so how long the finalizer can stay.
const OWED_TIMEOUT: SignedDuration = SignedDuration::from_hours(24);
/// With the next limit, this keeps one pod from filling the status and so failing the other claims.
const OWED_LIMIT: usize = 50;
const COMMAND_LIMIT_BYTES: usize = 16 << 10;

/// Names one run of a pod's first command. Both parts are saved with the second command.
fn run_id(pod_uid: &str, since: Timestamp) -> String {
    format!("{pod_uid}-{}", since.as_second())
}

fn succeeded(outcome: &Outcome) -> anyhow::Result<()> {
    match outcome {
        Outcome::Exited { code: 0, .. } => Ok(()),
        Outcome::Exited { code, stderr } if stderr.is_empty() => bail!("exit code {code}"),
        Outcome::Exited { code, stderr } => bail!("exit code {code}: {stderr}"),
        Outcome::TimedOut => bail!("it did not end within {COMMAND_TIMEOUT:#}"),
        Outcome::Unknown(cause) => Err(anyhow!("{cause}")),
    }
}

/// What is still owed after a try.
fn remainder(owed: &OwedCommand, has_exited: bool, now: Timestamp) -> Option<OwedCommand> {
    let age = now.duration_since(owed.since).abs();
    let delay = match has_exited {
        // A request for the first command may still be on its way to the container.
        true if owed.first_may_run && age < COMMAND_TIMEOUT => COMMAND_TIMEOUT - age,
        false if age < OWED_TIMEOUT => (age / 2).clamp(FIRST_RETRY, LONGEST_RETRY),
        _ => return None,
    };
    Some(OwedCommand { retry_time: now.checked_add(delay).ok(), ..owed.clone() })
}

/// Whether a try has failed. A repetition that only waits for the first command's timeout is not overdue.
pub fn is_overdue(owed: &OwedCommand, now: Timestamp) -> bool {
    let is_repetition = owed.first_may_run && owed.retry_time == owed.since.checked_add(COMMAND_TIMEOUT).ok();
    owed.retry_time.is_some_and(|time| !is_repetition || now.duration_since(time) > LONGEST_RETRY)
}

fn second_command(hooks: &Hooks, now: Timestamp) -> Option<OwedCommand> {
    Some(OwedCommand {
        command: hooks.after.clone()?,
        namespace: hooks.namespace.clone(),
        pod: hooks.pod.clone(),
        uid: hooks.uid.clone(),
        container: hooks.container.clone(),
        since: now,
        first_may_run: hooks.before.is_some(),
        retry_time: None,
    })
}

impl Attempt<'_> {
    /// Runs the pods' first commands, then `work`, and their second commands as soon as `work` calls for them or ends.
    /// Returns when `work` began.
    pub fn between_commands<T>(
        &self,
        pods: &[Hooks],
        work: impl FnOnce(&mut dyn FnMut() -> anyhow::Result<()>) -> anyhow::Result<T>,
    ) -> anyhow::Result<Timestamp> {
        let mut owed = Vec::new();
        let prepared = pods.iter().try_for_each(|hooks| self.run_first(hooks, &mut owed));
        // Each runs, whatever has failed: it may have to unlock what the first has locked.
        let mut finish = || {
            let results: Vec<_> = owed.drain(..).map(|command| self.run_second(&command)?).collect();
            results.into_iter().collect::<anyhow::Result<()>>()
        };
        let time = Timestamp::now();
        let result = prepared.and_then(|()| work(&mut finish));
        let finished = finish();
        result.and(finished).map(|()| time)
    }

    /// Runs the second commands that earlier attempts have left, as far as they are due.
    pub fn run_owed_commands(&self) -> anyhow::Result<()> {
        for owed in &self.request.status.owed_commands {
            if owed.retry_time.is_some_and(|time| time > Timestamp::now()) {
                continue;
            }
            if self.has_pod_ended(owed)? {
                self.save_owed(&owed.uid, None)?;
            } else if let Err(error) = self.run_second(owed)? {
                self.event(true, "BackupCommandFailed", &format!("in the namespace {}, {error:#}", owed.namespace));
            }
        }
        Ok(())
    }

    fn run_first(&self, hooks: &Hooks, owed: &mut Vec<OwedCommand>) -> anyhow::Result<()> {
        self.job.check()?;
        let since = Timestamp::now();
        let second = second_command(hooks, since);
        if let Some(second) = &second {
            ensure!(
                second.command.len() <= COMMAND_LIMIT_BYTES,
                "the second command of the pod {} has more than {COMMAND_LIMIT_BYTES} bytes; move it into a script",
                hooks.pod
            );
            let count = self.current()?.status.owed_commands.len();
            ensure!(
                count < OWED_LIMIT,
                "{count} pods wait for their second command; annotate fewer pods of this claim"
            );
            self.save_owed(&second.uid, Some(second))?;
        }
        let Some(script) = &hooks.before else {
            owed.extend(second);
            return Ok(());
        };
        let container = Container { namespace: &hooks.namespace, pod: &hooks.pod, name: &hooks.container };
        let id = run_id(&hooks.uid, since);
        let outcome = self.execute(&container, &exec::stoppable(script, &id));
        let first_may_run = !matches!(outcome, Outcome::Exited { .. });
        if first_may_run && second.is_none() {
            // Otherwise each backup would leave one more behind. The backup fails anyway.
            self.execute(&container, &exec::stop(&id));
        }
        owed.extend(second.map(|second| OwedCommand { first_may_run, ..second }));
        succeeded(&outcome).with_context(|| format!("the command before the backup failed in the pod {}", hooks.pod))
    }

    /// The inner result is the command's.
    fn run_second(&self, owed: &OwedCommand) -> anyhow::Result<anyhow::Result<()>> {
        // The next holder runs it, and may already have locked the application again.
        ensure!(self.job.has_lease(), "this control plane has lost the Lease");
        let pod = &owed.pod;
        let container = Container { namespace: &owed.namespace, pod, name: &owed.container };
        if owed.first_may_run
            && let Err(error) = succeeded(&self.execute(&container, &exec::stop(&run_id(&owed.uid, owed.since))))
        {
            self.save_owed(&owed.uid, remainder(owed, false, Timestamp::now()).as_ref())?;
            return Ok(Err(error.context(format!("cannot end the command before the backup in the pod {pod}"))));
        }
        let outcome = self.execute(&container, &exec::shell(&owed.command));
        // Repeating a second command that hangs would hold up all backups.
        let has_run = !matches!(outcome, Outcome::Unknown(_));
        self.save_owed(&owed.uid, remainder(owed, has_run, Timestamp::now()).as_ref())?;
        Ok(succeeded(&outcome).with_context(|| format!("the command after the backup failed in the pod {pod}")))
    }

    fn save_owed(&self, pod_uid: &str, owed: Option<&OwedCommand>) -> anyhow::Result<()> {
        self.save(|status| {
            status.owed_commands.retain(|other| other.uid != pod_uid);
            status.owed_commands.extend(owed.cloned());
        })
    }

    fn has_pod_ended(&self, owed: &OwedCommand) -> anyhow::Result<bool> {
        let pod = self.job.controller.namespaced::<Pod>(&owed.namespace).get_opt(&owed.pod)?;
        Ok(pod.is_none_or(|pod| pod.uid() != owed.uid || is_finished(&pod)))
    }

    /// A cancellation does not interrupt it, since the command would go on in the container.
    fn execute(&self, container: &Container<'_>, command: &[String]) -> Outcome {
        let admin = &self.job.releaser;
        admin.wait(exec::run(&admin.bus, container, command, COMMAND_TIMEOUT.unsigned_abs()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_command_is_owed_until_it_has_run_after_the_first() {
        for (first_may_run, has_exited, now, expected) in [
            (false, true, 1, None),
            (false, false, 1, Some(6)),
            (false, false, 10_000, Some(10_600)),
            (false, false, 86_400, None),
            (true, true, 20, Some(300)),
            (true, true, 300, None),
        ] {
            let owed = OwedCommand { first_may_run, ..OwedCommand::default() };
            let left = remainder(&owed, has_exited, Timestamp::from_second(now).expect("a time"));
            assert_eq!(left.and_then(|left| left.retry_time).map(Timestamp::as_second), expected, "at {now}");
        }
    }
}
