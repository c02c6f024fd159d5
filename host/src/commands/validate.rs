//! The checks of new settings that need this host, its network or a component. They run before anything is saved.

use crate::Home;
use crate::backup::takeover;
use crate::config::field::{Field, OnWorker};
use crate::config::options::Request;
use crate::config::spec::ClusterSpec;
use crate::config::{HostConfig, node_arguments, offsite, oidc, retention};
use crate::health::exposure;
use crate::membership::api_address;
use crate::processes::process::{self, Process};
use crate::processes::{components, manifests};
use crate::volumes::restic;
use anyhow::{Context, anyhow};

/// Fails if the host would not work as `planned`, which is `before` with `config` applied.
pub fn run(before: &ClusterSpec, planned: &ClusterSpec, config: &HostConfig, home: &Home) -> anyhow::Result<()> {
    planned.check_encryption(ClusterSpec::load(home)?.map(|saved| saved.address))?;
    warnings(planned, config).iter().for_each(|warning| eprintln!("Warning: {warning}"));
    exposure::warnings(before, planned, config).iter().for_each(|warning| eprintln!("Warning: {warning}"));
    if before.is_control_plane() && before.control_planes.len() == 1 && before.public_address != planned.public_address
    {
        eprintln!("Warning: workers know only this host's old address; join each again with a new token");
    }
    if config.manifests_dir.is_some() {
        manifests::check(planned)?;
    }
    components(before, planned, config, home)?;
    if let Some(offsite) = planned.offsite.as_ref().filter(|_| offsite::is_given(config)) {
        offsite.bucket()?;
        // A bucket that is down must not keep a host from starting with the settings that it has.
        if planned.offsite != before.offsite && !takeover::is_under_way(home) {
            if offsite.has_volumes() {
                restic::program::find().context("--backup-bucket")?;
            }
            offsite.test()?;
        }
    }
    if config.api_address.is_some() {
        api_address::check(planned)?;
    }
    Ok(())
}

/// Refuses to lower a limit of existing data, unless the request accepts the loss. A preview only names the flag.
pub fn require_consent(
    before: &ClusterSpec,
    planned: &ClusterSpec,
    request: &Request,
    home: &Home,
    has_data: impl Fn(&Field) -> bool,
) -> anyhow::Result<()> {
    let mut lowered = retention::lowered(before, planned, home);
    lowered.retain(|limit| has_data(limit.field));
    if request.may_delete_data || lowered.is_empty() {
        return Ok(());
    }
    if request.is_preview {
        eprintln!("Warning: these settings delete data, so applying them needs --delete-data");
        return Ok(());
    }
    retention::refuse(&lowered)
}

/// The same for a start that a refusal would leave without its processes: it keeps the `saved` limits.
pub fn keep_limits(request: &mut Request, saved: &ClusterSpec, home: &Home, has_data: impl Fn(&Field) -> bool) {
    if !request.may_delete_data {
        let warnings = retention::withhold(&mut request.config, saved, home, has_data);
        warnings.iter().for_each(|warning| eprintln!("Warning: {warning}"));
    }
}

/// Prints what the `planned` settings delete. It follows the checks, so that it is not printed for a refused change.
pub fn announce_deletions(before: &ClusterSpec, planned: &ClusterSpec, home: &Home) {
    retention::warnings(before, planned, home).iter().for_each(|warning| eprintln!("Warning: {warning}"));
}

/// Has the node agent and the scheduler check the settings that only they can parse.
pub fn components(before: &ClusterSpec, planned: &ClusterSpec, config: &HostConfig, home: &Home) -> anyhow::Result<()> {
    if planned.settings.node_config() != before.settings.node_config() {
        node_arguments::require_units(config.node_arguments.as_deref().unwrap_or_default())?;
        check(&components::any_node_agent(planned, home), "the node settings are invalid")?;
    }
    // The file may have changed, even if its path has not.
    if config.scheduler_config.is_some() && planned.is_control_plane() {
        check(&components::scheduler(planned, home, 1), "--scheduler-config")?;
    }
    Ok(())
}

fn check(component: &Process, subject: &str) -> anyhow::Result<()> {
    let mut command = component.command();
    command.arg("--check");
    process::output(command).map(drop).map_err(|error| {
        let text = format!("{error:#}");
        // The component's usage would be of no help.
        let cause = text.split("\n\nUsage:").next().and_then(|text| text.split("\n\nFor more").next());
        anyhow!("{subject}: {}; nothing was changed", cause.unwrap_or_default().trim_start_matches("error: "))
    })
}

/// The settings that are accepted but have no effect on this host.
pub(crate) fn warnings(planned: &ClusterSpec, config: &HostConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    if !planned.is_control_plane() {
        let unused = config.given().filter(|field| field.definition.on_worker == OnWorker::Warn);
        warnings.extend(unused.map(|field| format!("--{} has no effect on a worker", field.name)));
    }
    if !planned.settings.acme.is_on() {
        let is_used = |name: &str| matches!(name, "acme-email" | "acme-domain-owners");
        let unused = config.given().filter(|field| field.name.starts_with("acme-") && !is_used(&field.name));
        warnings.extend(unused.map(|field| format!("--{} has no effect until --acme-email is set", field.name)));
    }
    if planned.paused_offsite.is_some() && offsite::is_given(config) && !offsite::turns_off(config) {
        warnings
            .push("the bucket is turned off, so its settings have no effect until --backup-bucket is set".to_owned());
    }
    if planned.settings.paused_oidc.is_some() && oidc::is_given(config) && !oidc::turns_off(config) {
        warnings.push("OIDC is turned off, so its settings have no effect until --oidc-issuer-url is set".to_owned());
    }
    // A host that has joined does not know whether its cluster is dual-stack.
    let has_ipv6_range = config.load_balancer_pool.iter().flatten().any(|range| range.first().is_ipv6());
    if has_ipv6_range && !planned.is_dual_stack && !planned.joined {
        warnings.push("--load-balancer-pool: an IPv6 range has no effect in an IPv4-only cluster".to_owned());
    }
    if let Some(name) = config.node_name.as_ref().filter(|name| planned.nodes.iter().all(|node| node.name != **name)) {
        warnings.push(format!("--node-name {name} has no effect, because a node cannot be renamed"));
    }
    warnings
}
