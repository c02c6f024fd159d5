//! Deletion, shared by `delete` and the commands that delete and recreate an object.

use super::dry_run::DryRunArgs;
use crate::context::{Context, Target};
use crate::error::Result;
use crate::fail;
use crate::printer::{full_name, quoted_name};
use crate::watching::{parse_duration, wait_until};
use clap::Args;
use kubus_proto::KindRow;
use serde_json::{Value, json};
use std::time::Duration;

/// Flags that control deletion.
#[derive(Args, Clone, Debug)]
pub struct RemovalArgs {
    /// Termination grace period in seconds; -1 uses the object's own
    #[arg(long, value_name = "SECONDS", default_value_t = -1, allow_negative_numbers = true)]
    pub grace_period: i64,
    /// Delete immediately, without waiting for graceful termination
    #[arg(long)]
    pub force: bool,
    /// Propagation policy for dependents: background, foreground or orphan
    #[arg(long, num_args = 0..=1, require_equals = true, default_value = "background", default_missing_value = "background")]
    pub cascade: String,
    /// Time to wait for the deletion, e.g. 30s; 0 waits forever
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub timeout: Option<Duration>,
}

impl RemovalArgs {
    /// The grace period that is sent, `None` for the object's own.
    pub fn grace(&self) -> Result<Option<i64>> {
        if self.force && self.grace_period > 0 {
            fail!("--force and --grace-period greater than 0 cannot be specified together");
        }
        Ok(match (self.grace_period, self.force) {
            (_, true) => Some(0),
            // Without --force, deletion is always graceful.
            (0, false) => Some(1),
            (seconds, false) => Some(seconds).filter(|seconds| *seconds > 0),
        })
    }

    /// The body of a deletion.
    pub fn options(&self, context: &Context) -> Result<Value> {
        self.options_with(self.grace()?, context)
    }

    /// Delete options for recreating an object, which waits for the old one to terminate gracefully.
    pub fn options_to_recreate(&self, context: &Context) -> Result<Value> {
        self.options_with((self.grace_period >= 0).then_some(self.grace_period.max(1)), context)
    }

    fn options_with(&self, grace: Option<i64>, context: &Context) -> Result<Value> {
        let mut options = json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": propagation(&self.cascade, context)?});
        if let Some(seconds) = grace {
            options["gracePeriodSeconds"] = json!(seconds);
        }
        Ok(options)
    }

    /// Timeout for the deletion; `None` waits forever.
    pub fn limit(&self) -> Option<Duration> {
        self.timeout.filter(|timeout| !timeout.is_zero())
    }
}

fn propagation(cascade: &str, context: &Context) -> Result<&'static str> {
    let deprecated = |value: &str| {
        context.console.error_line(&format!(
            "warning: --cascade={cascade} is deprecated (boolean value) and can be replaced with --cascade={value}."
        ));
    };
    Ok(match cascade {
        "background" => "Background",
        "foreground" => "Foreground",
        "orphan" => "Orphan",
        "true" => {
            deprecated("background");
            "Background"
        }
        "false" => {
            deprecated("orphan");
            "Orphan"
        }
        other => fail!("invalid cascade value ({other}). Must be \"background\", \"foreground\", or \"orphan\""),
    })
}

/// Waits until an object is gone. A new object with the same name but another UID counts as gone.
pub async fn wait_until_gone(
    context: &Context,
    (row, namespace, name): (&KindRow, &str, &str),
    uid: Option<&str>,
    timeout: Option<Duration>,
) -> Result<()> {
    let text = format!("timed out waiting for the condition on {}/{name}", row.plural);
    wait_until(context, row, namespace, name, timeout, &text, |now| {
        Ok(now.is_none_or(|now| uid.is_some() && now["metadata"]["uid"].as_str() != uid))
    })
    .await
    .map(|_| ())
}

/// Reports a deletion as kubectl does.
pub fn report_deletion(
    target: &Target<'_>,
    is_forced: bool,
    dry_run: &DryRunArgs,
    output: Option<&str>,
    context: &Context,
) {
    let Target { row, namespace, name, .. } = *target;
    if output == Some("name") {
        return context.console.line(&full_name(row, name));
    }
    let done = if is_forced { "force deleted" } else { "deleted" };
    let place = if row.namespaced { format!(" from {namespace} namespace") } else { String::new() };
    context.console.line(&dry_run.message(&format!("{} {done}{place}", quoted_name(row, name))));
}
