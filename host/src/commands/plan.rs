//! The spec that `kubus up` is about to save, and its checks. Nothing here changes the host.

use super::purge;
use crate::Home;
use crate::backup::{revocations, takeover};
use crate::commands::{recover, validate};
use crate::config::options::Request;
use crate::config::ports::Ports;
use crate::config::spec::ClusterSpec;
use crate::config::{clusters, container, kubeconfig, retention};
use crate::health::preflight;
use crate::membership::{api_address, hosts, original};
use anyhow::ensure;
use jiff::Timestamp;
use nix::fcntl::Flock;
use std::fs::File;

pub struct Plan {
    /// The saved spec, or an empty one if `is_new`.
    pub old: ClusterSpec,
    pub is_new: bool,
    /// The spec whose limits have applied to the existing history and backups, if there are any.
    data_kept_by: Option<ClusterSpec>,
    pub spec: ClusterSpec,
    /// They stay reserved until the processes open them.
    pub ports: Ports,
    /// A new cluster's range must be saved before another one chooses its own.
    pub choosing: Option<Flock<File>>,
    /// The API server that must keep running for the quorum.
    pub needed_server: Option<String>,
}

impl Plan {
    /// Applies the request to the saved spec.
    pub fn new(request: &Request, home: &Home) -> anyhow::Result<Self> {
        container::refuse(home)?;
        let choosing = clusters::lock(home);
        let saved = ClusterSpec::load(home)?;
        let is_new = saved.is_none();
        let old = saved.unwrap_or_else(|| {
            let id = uuid::Uuid::new_v4().simple().to_string()[..8].to_owned();
            ClusterSpec { context: clusters::context_of(home), ..ClusterSpec::new(id) }
        });
        let mut spec = old.clone();
        spec.unset(&request.reset);
        let mut ports = clusters::ports(home);
        let config = clusters::with_defaults(&request.config, home)?;
        spec.change(&config, |port| ports.choose(port))?;
        // A cluster in a container has an address, but is one machine.
        if is_new && config.node_name.is_none() && !spec.is_on_one_machine() && !container::is_inside() {
            name_after_host(&mut spec, request, home)?;
        }
        let data_kept_by = match is_new {
            true => request.restore.is_some().then(|| retention::before_restore(&spec, &request.of_file)),
            false => Some(old.clone()),
        };
        if let Some(before) = &data_kept_by {
            retention::hold_backups(&before.settings, &mut spec.settings, Timestamp::now());
        }
        Ok(Self { old, is_new, data_kept_by, spec, ports, choosing: choosing.filter(|_| is_new), needed_server: None })
    }

    /// Whether no other command has saved or purged the spec since.
    pub fn is_current(&self, home: &Home) -> anyhow::Result<bool> {
        Ok(ClusterSpec::load(home)?.map_or(self.is_new, |saved| saved == self.old))
    }

    /// Checks it against this host, its network and the components, and prints what it deletes.
    pub async fn check(&self, request: &Request, home: &Home) -> anyhow::Result<()> {
        let Self { old, spec, .. } = self;
        validate::run(old, spec, &request.config, home)?;
        if spec.api_address().is_some() && spec.api_address() != old.api_address() {
            let mut with_peers = spec.clone();
            // Without a running cluster, no other control plane holds the address.
            _ = hosts::look_up_control_planes(&mut with_peers, home).await;
            match request.restore.is_some() || takeover::is_under_way(home) {
                true => api_address::wait_until_unused(&with_peers)?,
                false => api_address::check_unused(&with_peers)?,
            }
        }
        // A restore starts a new epoch, whose members the original's cluster refuses.
        if request.restore.is_none() {
            original::check_move(old, spec, home).await?;
        }
        preflight::run(spec, home, request)?;
        // A start checks the files under the home's lock. A preview takes no lock, and a refusal must create no home.
        if (request.is_preview || self.is_new) && !request.is_inspection {
            self.check_files(request, home)?;
        }
        if let Some(before) = &self.data_kept_by {
            validate::require_consent(before, spec, request, home, |_| true)?;
            validate::announce_deletions(before, spec, home);
        }
        Ok(())
    }

    /// The checks whose result another command on this home can change.
    pub fn check_files(&self, request: &Request, home: &Home) -> anyhow::Result<()> {
        ensure!(
            self.is_new || !home.root().join(purge::MARKER).exists(),
            "this cluster is partly deleted; finish with: kubus down --purge"
        );
        kubeconfig::check_merge(&self.old, &self.spec)?;
        let Some(file) = &request.restore else { return recover::check_stores(&self.spec, home) };
        if !self.is_new {
            takeover::check_purpose(home, file, request.is_drill)?;
        }
        recover::check_restore(&self.spec, home, file)
    }
}

/// Gives the first node the hostname, as `kubus join` does. A restored node keeps its name, to which its volumes are tied.
fn name_after_host(spec: &mut ClusterSpec, request: &Request, home: &Home) -> anyhow::Result<()> {
    let Some(first) = spec.nodes.first() else { return Ok(()) };
    let hostname = hosts::host_name()?;
    // A later check reports a backup that cannot be read.
    let restored = request.restore.iter().flat_map(|file| revocations::nodes(home, file).unwrap_or_default());
    let restored: Vec<String> = restored.collect();
    let keeps_name = restored.contains(&first.name) && !restored.contains(&hostname);
    if keeps_name || spec.nodes.iter().any(|node| node.name == hostname) {
        return Ok(());
    }
    spec.nodes[0].name = hosts::default_node_name()?;
    Ok(())
}
