//! The command-line grammar: global flags and commands.

use crate::commands;
use clap::{Arg, ArgAction, Args, CommandFactory, Parser, Subcommand};
use kubus_host::{HostCommand, named_home};
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

/// The ID of `--name`, which differs from that of any command's own argument.
pub(crate) const CLUSTER_NAME: &str = "cluster_name";
pub(crate) const ALL_CLUSTERS: &str = "all-clusters";

/// The template of `kubus --help`, which lists the commands in groups as kubectl does.
pub(crate) const HELP: &str = "\
{about}

Cluster lifecycle:
  up             Start a cluster on this machine, or reconfigure the running one
  down           Stop the cluster, or delete it with --purge
  cluster        List the clusters on this machine
  status         Show processes, Raft members, store size, backups and certificate expiry
  node           List, add, stop, start and delete the nodes on this machine
  doctor         Run the preflight checks on this host and suggest fixes
  restart        Restart the components one at a time, using the installed binaries
  upgrade        Upgrade every host from a release archive, one at a time
  image          Put local images on every node
  backup         Create, verify, upload and restore backups
  import         Move namespaces in from another Kubernetes or from an export, with their data
  recover        Recover a cluster that lost its quorum or its store
  rotate         Replace the admin credentials or the certificate authorities
  supervise      Run the process supervisor; `kubus up` starts it in the background

Multi-host clusters:
  token          Create, list and revoke join tokens
  join           Join this host to an existing cluster
  leave          Remove this host from its cluster
  host           Give up a lost host, or reboot hosts one at a time
  member         List, remove and repair the API servers of the Raft cluster
  federation     Join other clusters, to place workloads in them

Basic commands:
  create         Create resources from manifests or from flags
  get            List resources, or print them in a chosen format
  edit           Edit resources in your editor
  delete         Delete resources by name, manifest or selector
  apply          Create or update resources to match manifests
  diff           Show what apply would change
  patch          Update fields of a resource with a patch
  replace        Replace existing resources with the contents of manifests
  kustomize      Build a kustomization and print the resulting manifests
  run            Create a pod that runs one container image
  expose         Create a Service for a workload
  autoscale      Create a HorizontalPodAutoscaler for a workload
  label          Add, change or remove labels
  annotate       Add, change or remove annotations
  set            Change common fields: env, image, resources, selector, serviceaccount, subject
  scale          Set the replica count of a workload
  rollout        Manage rollouts: status, history, undo, restart, pause, resume
  undo           Revert the last change to an object, or restore a deleted one

Troubleshooting and debugging:
  describe       Show the details and events of resources
  explain        Show the API documentation of a resource type or field
  events         List recent events
  history        Show who changed an object or a namespace, when, and how
  logs           Print a container's logs
  exec           Run a command in a container
  attach         Attach to the main process of a running container
  port-forward   Forward local ports to a pod
  dashboard      Open the web dashboard in a browser
  proxy          Run a local HTTP proxy to the API server
  debug          Debug a pod or node with an extra container
  cp             Copy files between this machine and a container
  wait           Wait until resources meet a condition
  why            Diagnose a resource and suggest the next step
  problems       List current and past problems by root cause
  notify         Send problems to Alertmanager, Slack, ntfy or a webhook, and silence them

Access control:
  auth           Inspect authentication and authorization, and reconcile RBAC objects
  certificate    Approve or deny certificate signing requests

Node management:
  cordon         Mark nodes unschedulable
  uncordon       Mark nodes schedulable again
  drain          Cordon nodes and evict their pods
  taint          Add, change or remove taints on nodes
  top            Show the CPU and memory usage of nodes or pods
  registry       Set the mirrors, CAs and credentials of image registries
  volume         List, move, convert, restore and purge the local volumes of claims

Other commands:
  cluster-info   Show the control plane's addresses and its current leader
  api-resources  List the resource types that the API server serves
  api-versions   List the API group versions that the API server serves
  version        Print the client and server versions
  config         View and modify the kubeconfig
  options        List the global flags
  plugin         Inspect the plugins that add commands
  completion     Generate a shell completion script

Usage: {usage}

{options}

Use \"kubus <command> --help\" for the flags and examples of a command.
";

/// Kubus: a Kubernetes whose components communicate over NATS. Its resource commands are compatible with kubectl
#[derive(Parser, Debug)]
#[command(name = "kubus", version = crate::release::version(), help_template = HELP, max_term_width = 110)]
#[command(args = crate::connection::definitions())]
pub(crate) struct Grammar {
    /// The global flags.
    #[command(flatten)]
    pub global: GlobalArgs,
    /// The command to run.
    #[command(subcommand)]
    pub command: Operation,
}

/// Flags that every command accepts. The rest of kubectl's are in `connection/flags.rs`.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Global options")]
pub struct GlobalArgs {
    /// Namespace to use for this command
    #[arg(short = 'n', long, global = true, value_name = "NAMESPACE")]
    pub namespace: Option<String>,
    /// Home directory of the cluster [default: ~/.kubus, or /var/lib/kubus if only that has a cluster]
    #[arg(long, global = true, env = "KUBUS_HOME", hide_env_values = true, value_name = "DIR")]
    pub home: Option<PathBuf>,
    /// https:// URL of the API server, or NATS server URLs that override those in the credentials file
    #[arg(
        short = 's',
        long,
        global = true,
        env = "KUBUS_SERVER",
        hide_env_values = true,
        value_delimiter = ',',
        value_name = "URL"
    )]
    pub server: Vec<String>,
    /// NATS credentials file [default: <home>/credentials/admin.json]
    #[arg(long, global = true, env = "KUBUS_CREDENTIALS", hide_env_values = true, value_name = "FILE")]
    pub credentials: Option<PathBuf>,
    /// Kubeconfig context to use instead of the current one
    #[arg(long, global = true, value_name = "NAME")]
    pub context: Option<String>,
    /// User to impersonate, e.g. jane or system:serviceaccount:default:robot
    #[arg(long = "as", global = true, value_name = "USER")]
    pub as_user: Option<String>,
    /// Group to impersonate; may be repeated
    #[arg(long, global = true, value_name = "GROUP")]
    pub as_group: Vec<String>,
    /// UID to impersonate
    #[arg(long, global = true, value_name = "UID")]
    pub as_uid: Option<String>,
    /// Extra user attribute to impersonate; may be repeated
    #[arg(long, global = true, value_name = "KEY=VALUE")]
    pub as_user_extra: Vec<String>,
    /// Bearer token to authenticate with
    #[arg(long, global = true, value_name = "TOKEN")]
    pub token: Option<String>,
    /// Timeout for a single request, e.g. 10s [default: 4.5s to 8s over NATS, 70s over HTTPS]
    #[arg(long, global = true, value_parser = crate::watching::parse_duration, value_name = "DURATION")]
    pub request_timeout: Option<Duration>,
    /// Exit with an error if the API server returns a warning
    #[arg(long, global = true)]
    pub warnings_as_errors: bool,
    /// Log verbosity; 6 and higher prints every request
    #[arg(
        short = 'v',
        long = "v",
        global = true,
        value_name = "LEVEL",
        default_value_t = 0,
        hide_default_value = true
    )]
    pub verbosity: u8,
}

// The top-level commands. Clap would print a doc comment as the summary.
#[derive(Subcommand, Debug)]
#[allow(clippy::large_enum_variant)]
pub(crate) enum Operation {
    /// Create, verify, upload and restore backups
    #[command(subcommand)]
    Backup(commands::backup::Command),
    #[command(flatten)]
    Host(HostCommand),
    Annotate(commands::annotate::AnnotateArgs),
    ApiResources(commands::api_resources::ApiResourcesArgs),
    /// List the API group versions that the API server serves
    ApiVersions,
    Apply(commands::apply::ApplyArgs),
    Attach(commands::attach::AttachArgs),
    Auth(commands::auth::AuthArgs),
    Autoscale(commands::autoscale::AutoscaleArgs),
    Certificate(commands::certificate::CertificateArgs),
    ClusterInfo(commands::cluster_info::ClusterInfoArgs),
    Completion(commands::completion::CompletionArgs),
    Config(commands::config::ConfigArgs),
    /// Mark nodes unschedulable; their pods keep running
    Cordon(commands::cordon::CordonArgs),
    Cp(commands::cp::CpArgs),
    Create(commands::create::CreateArgs),
    Dashboard(commands::dashboard::DashboardArgs),
    Debug(commands::debug::DebugArgs),
    Delete(commands::delete::DeleteArgs),
    Describe(commands::describe::DescribeArgs),
    Diff(commands::diff::DiffArgs),
    Drain(commands::drain::DrainArgs),
    Edit(commands::edit::EditArgs),
    Events(commands::events::EventsArgs),
    Exec(commands::exec::ExecArgs),
    Explain(commands::explain::ExplainArgs),
    Expose(commands::expose::ExposeArgs),
    /// Place this cluster's workloads in other clusters
    #[command(subcommand)]
    Federation(commands::federation::Command),
    Get(commands::get::GetArgs),
    History(commands::history::HistoryArgs),
    /// Give up a lost host, or reboot hosts one at a time
    #[command(subcommand, name = "host")]
    Hosts(commands::hosts::Command),
    /// Move namespaces in from another Kubernetes or from an export, with their data
    Import(kubus_backup::ImportArgs),
    Kustomize(commands::kustomize::KustomizeArgs),
    Label(commands::label::LabelArgs),
    Logs(commands::logs::LogsArgs),
    /// Send problems to Alertmanager, Slack, ntfy or a webhook, and silence them
    #[command(subcommand)]
    Notify(commands::notify::Command),
    /// List the global flags
    Options,
    Plugin(commands::plugin::PluginArgs),
    PortForward(commands::port_forward::PortForwardArgs),
    Problems(commands::problems::ProblemsArgs),
    Proxy(commands::proxy::ProxyArgs),
    Patch(commands::patch::PatchArgs),
    Replace(commands::replace::ReplaceArgs),
    Rollout(commands::rollout::RolloutArgs),
    Run(commands::run::RunArgs),
    Scale(commands::scale::ScaleArgs),
    Set(commands::set::SetArgs),
    Taint(commands::taint::TaintArgs),
    Top(commands::top::TopArgs),
    /// Mark nodes schedulable again
    Uncordon(commands::cordon::CordonArgs),
    Undo(commands::undo::UndoArgs),
    Version(commands::version::VersionArgs),
    /// Put images on the cluster's nodes
    #[command(subcommand)]
    Image(commands::image::Command),
    /// Set the mirrors, CAs and credentials of image registries
    #[command(subcommand)]
    Registry(commands::registry::Command),
    /// List, move, convert, restore and purge the local volumes of claims
    #[command(subcommand)]
    Volume(commands::volume::Command),
    Wait(commands::wait::WaitArgs),
    Why(commands::why::WhyArgs),
}

impl Operation {
    /// Whether it is a host command that a machine with only a kubeconfig runs through the API.
    pub(crate) fn also_works_remotely(&self) -> bool {
        matches!(self, Self::Host(HostCommand::Status | HostCommand::Member(_)))
    }

    /// Whether it works on the home directory instead of a kubeconfig's cluster.
    pub(crate) fn manages_host(&self) -> bool {
        matches!(self, Self::Host(_) | Self::Federation(_)) && !self.also_works_remotely()
            || matches!(self, Self::Backup(command) if command.manages_host())
    }
}

/// The complete grammar, with examples. Its flags take values as kubectl's do.
pub fn command() -> clap::Command {
    command_for(&[])
}

/// Like [`command`], but if `words` begin with a command, only that one is complete. The others would slow down every start.
pub(crate) fn command_for(words: &[OsString]) -> clap::Command {
    let root = unadapted();
    let named = words.get(1).and_then(|word| root.find_subcommand(word)).map(|command| command.get_name().to_owned());
    let is_wanted = |command: &clap::Command| named.as_ref().is_none_or(|name| name == command.get_name());
    crate::help::with_examples(crate::arguments::adapt(root, is_wanted), is_wanted)
}

/// The grammar as clap alone would read it.
pub(crate) fn unadapted() -> clap::Command {
    Grammar::command().mut_subcommands(add_cluster_selection)
}

/// Adds the flag with which a command selects its clusters.
fn add_cluster_selection(command: clap::Command) -> clap::Command {
    match command.get_name() {
        "get" | "why" => command.arg(Arg::new(ALL_CLUSTERS).long(ALL_CLUSTERS).action(ArgAction::SetTrue).help(
            "Also run it in each member of this hub's federation, with your own kubeconfig's context for that member",
        )),
        name if matches!(name, "backup" | "federation" | "image")
            || (name != "cluster" && HostCommand::has_subcommand(name)) =>
        {
            let flag = Arg::new(CLUSTER_NAME).long("name").value_name("NAME").global(true);
            let flag = flag.value_parser(|name: &str| named_home(name).map_err(|error| error.to_string()));
            command.arg(flag.help("Name of one of several clusters on this machine, instead of --home"))
        }
        _ => command,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_grammar_is_whole() {
        unadapted().debug_assert();
        for command in unadapted().get_subcommands() {
            let name = command.get_name();
            assert!(HELP.contains(&format!("\n  {name} ")), "{name} is missing in the help");
        }
    }

    #[test]
    fn flags_may_have_values() {
        let parse = |line: &str| {
            let matches = command().try_get_matches_from(line.split(' '))?;
            <Grammar as clap::FromArgMatches>::from_arg_matches(&matches)
        };
        for line in [
            "kubus get po -A=true --no-headers=false",
            "kubus get po -A -w=false --show-labels",
            "kubus exec -it web -- sh",
            "kubus label no n1 a=b --overwrite=true",
            "kubus delete po x --ignore-not-found=true --force --now=false",
            "kubus logs -f=false web",
            "kubus get -A pods",
        ] {
            assert!(parse(line).is_ok(), "{line}: {:?}", parse(line).err().map(|error| error.to_string()));
        }
        assert!(parse("kubus get po -A=perhaps").is_err());
        for (line, purge) in [("kubus down", false), ("kubus down --purge", true), ("kubus down --purge=false", false)]
        {
            let Ok(Grammar { command: Operation::Host(HostCommand::Down(arguments)), .. }) = parse(line) else {
                panic!("{line}")
            };
            assert_eq!(arguments.purge, purge, "{line}");
        }
    }
}
