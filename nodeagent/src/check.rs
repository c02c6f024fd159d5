//! `--check`: validates the agent's settings without its credentials, its directories or a connection.

use crate::config::{Arguments, RuntimeKind};
use crate::options::NodeOptions;
use anyhow::{Context, ensure};
use kubus_proto::selector::{is_label_value, is_qualified_name};
use std::net::IpAddr;

/// Fails for a setting that makes the agent exit. Its start runs this before it changes anything.
pub fn startable(arguments: &Arguments, options: &NodeOptions) -> anyhow::Result<()> {
    let is_simulated = arguments.runtime == RuntimeKind::Sim;
    ensure!(is_simulated || arguments.sim_credentials_dir.is_none(), "--sim-credentials-dir needs --runtime sim");
    arguments.image_policy()?;
    arguments.eviction().context("invalid eviction thresholds")?;
    options.telemetry.destinations(!is_simulated)?;
    if let Some(directory) = &arguments.manifests_dir {
        // The agent creates the missing part of the path.
        let existing = directory.ancestors().find(|path| path.exists());
        if let Some(file) = existing.filter(|path| !path.is_dir()) {
            anyhow::bail!("--static-pods-dir: {} is not a directory", file.display());
        }
    }
    Ok(())
}

/// Also fails for a setting that cannot work, but with which released agents start, so that this one does too.
pub fn all(arguments: &Arguments, options: &NodeOptions) -> anyhow::Result<()> {
    startable(arguments, options)?;
    for (key, value) in &arguments.labels {
        ensure!(is_qualified_name(key), "--labels: {key:?} is not a label key, such as example.com/rack");
        ensure!(is_label_value(value), "--labels: {value:?} is not a label value, such as rack-1");
        if let Some(refusal) = crate::node::labels::refusal(key, value) {
            anyhow::bail!(refusal);
        }
    }
    for pattern in &options.allowed_unsafe_sysctls {
        let name = pattern.strip_suffix('*').unwrap_or(pattern);
        ensure!(
            name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-/".contains(letter)),
            "--allowed-unsafe-sysctls: {pattern:?} is not a sysctl's name, or a prefix that ends in *"
        );
    }
    if let Some(url) = &arguments.manifest_url {
        let is_http = url.parse::<http::Uri>().is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")));
        ensure!(is_http, "--manifest-url: expected an http or https URL");
    }
    if let Some(address) = &arguments.node_ip {
        ensure!(address.parse::<IpAddr>().is_ok(), "--node-ip: {address:?} is not an IP address");
    }
    for (flag, duration) in [
        ("--shutdown-grace-period", arguments.shutdown_grace_period.unwrap_or_default()),
        ("--shutdown-grace-period-critical-pods", arguments.shutdown_grace_period_critical_pods.unwrap_or_default()),
        ("--eviction-pressure-transition-period", arguments.eviction_pressure_transition_period),
        ("--minimum-image-ttl-duration", arguments.minimum_image_ttl_duration),
    ] {
        ensure!(!duration.is_negative(), "{flag} must not be negative");
    }
    for (flag, amount) in [("--cpus", arguments.cpus), ("--memory-bytes", arguments.memory_bytes)] {
        ensure!(amount.is_none_or(i64::is_positive), "{flag} must be positive");
    }
    let reserved = (arguments.system_reserved + arguments.kube_reserved).memory_bytes;
    let memory = match (arguments.memory_bytes, arguments.runtime) {
        (Some(bytes), _) => bytes,
        (None, RuntimeKind::Sim) => crate::command::SIM_SIZE.1,
        (None, RuntimeKind::Docker) => i64::try_from(nix::sys::sysinfo::sysinfo()?.ram_total())?,
    };
    ensure!(
        reserved < memory,
        "--system-reserved and --kube-reserved leave none of the {memory} bytes of memory for pods"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    fn check(flags: &str) -> Result<(), String> {
        let line = format!("kubus-nodeagent --check --credentials /missing/node.json --data-dir /missing {flags}");
        let invocation = crate::command::Invocation::try_parse_from(line.split_whitespace()).expect(flags);
        let arguments = invocation.line.agent.expect("an agent's flags");
        all(&arguments, &invocation.options).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn check_accepts_valid_settings_without_their_files() {
        for flags in [
            "",
            "--static-pods-dir /missing/pods --labels example.com/rack=a,spare= --allowed-unsafe-sysctls kernel.msg*",
            "--manifests-dir /missing/pods --manifest-url https://example.com/pods --shutdown-grace-period 5s",
        ] {
            assert_eq!(check(flags), Ok(()), "{flags}");
        }
    }

    #[test]
    fn check_names_the_invalid_setting() {
        for (flags, cause) in [
            ("--eviction-hard memory", "invalid eviction thresholds"),
            ("--image-gc-high-threshold 70", "--image-gc-low-threshold"),
            ("--export-metrics http://example.com/write --usage-retention 0", "--usage-retention"),
            ("--export-logs-otlp http://example.com/logs --log-retention 0", "--log-retention"),
            ("--export-metrics http://example.com/write --export-metrics-headers /missing/file", "/missing/file"),
            ("--static-pods-dir /dev/null/pods", "/dev/null is not a directory"),
            ("--labels a/b/c=d", "--labels"),
            ("--labels a=b/c", "--labels"),
            ("--labels node-role.kubernetes.io/x=y", "kubus label node NAME node-role.kubernetes.io/x=y"),
            ("--allowed-unsafe-sysctls net.core.somaxconn=1", "--allowed-unsafe-sysctls"),
            ("--manifest-url example.com", "--manifest-url"),
            ("--node-ip host", "--node-ip"),
            ("--shutdown-grace-period=-1s", "--shutdown-grace-period"),
            ("--cpus 0", "--cpus"),
        ] {
            let error = check(flags).expect_err(flags);
            assert!(error.contains(cause), "{flags}: {error}");
        }
    }
}
