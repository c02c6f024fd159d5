//! Released paths that were moved or renamed, and released types that have a successor. No other module uses them.

#![allow(missing_docs)]

use crate::context::{Context, Target};
use crate::discovery::Resource;
use crate::error::Result;
use crate::grammar::GlobalArgs;
use crate::known_kinds::KnownKinds;
use crate::kubeconfig::Kubeconfig;
use crate::server::Caller;
use crate::why::Diagnosis;
use kubus_proto::user::OnBehalf;
use serde_json::Value;
use std::path::PathBuf;

pub mod root {
    pub use kubus_formats::{go_template, kustomize, yaml};
    pub use kubus_host as cluster;
}

pub mod context {
    pub use crate::context::EMPTY_NAME as NAMELESS;
}

pub mod error {
    pub use crate::error::go_error_text as go_words;
}

pub mod grammar {
    use crate::commands;
    use crate::grammar::{GlobalArgs, HELP};
    use clap::{Parser, Subcommand};

    /// Kubus: a Kubernetes whose components communicate over NATS. Its resource commands are compatible with kubectl
    #[derive(Parser, Debug)]
    #[command(name = "kubus", version = crate::release::version(), help_template = HELP, max_term_width = 110)]
    #[command(args = crate::connection::definitions())]
    pub struct Cli {
        /// The global flags.
        #[command(flatten)]
        pub global: GlobalArgs,
        /// The command to run.
        #[command(subcommand)]
        pub command: Command,
    }

    /// The top-level commands of release 0.3.0.
    #[derive(Subcommand, Debug)]
    #[allow(clippy::large_enum_variant)]
    pub enum Command {
        Annotate(commands::annotate::AnnotateArgs),
        ApiResources(commands::api_resources::ApiResourcesArgs),
        /// List the API group versions that the API server serves
        ApiVersions,
        Apply(commands::apply::ApplyArgs),
        Attach(commands::attach::AttachArgs),
        Auth(commands::auth::AuthArgs),
        Autoscale(commands::autoscale::AutoscaleArgs),
        Backup(kubus_host::BackupArgs),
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
        /// Run the preflight checks on this host and suggest fixes; changes nothing
        Doctor,
        Down(kubus_host::DownArgs),
        Drain(commands::drain::DrainArgs),
        Edit(commands::edit::EditArgs),
        Events(commands::events::EventsArgs),
        Exec(commands::exec::ExecArgs),
        Explain(commands::explain::ExplainArgs),
        Expose(commands::expose::ExposeArgs),
        Get(commands::get::GetArgs),
        History(commands::history::HistoryArgs),
        Join(kubus_host::JoinArgs),
        Kustomize(commands::kustomize::KustomizeArgs),
        Label(commands::label::LabelArgs),
        Leave(kubus_host::LeaveArgs),
        Logs(commands::logs::LogsArgs),
        Member(kubus_host::MemberArgs),
        Node(kubus_host::NodeArgs),
        /// List the global flags
        Options,
        Plugin(commands::plugin::PluginArgs),
        PortForward(commands::port_forward::PortForwardArgs),
        Proxy(commands::proxy::ProxyArgs),
        Patch(commands::patch::PatchArgs),
        Recover(kubus_host::RecoverArgs),
        Replace(commands::replace::ReplaceArgs),
        /// Restart this host's components one at a time, using the currently installed binaries
        Restart,
        Rollout(commands::rollout::RolloutArgs),
        Rotate(kubus_host::RotateArgs),
        Run(commands::run::RunArgs),
        Scale(commands::scale::ScaleArgs),
        Set(commands::set::SetArgs),
        /// Show processes, Raft members, store size, last backup and certificate expiry; exits with 1 if anything is
        /// unhealthy
        Status,
        /// Restart crashed processes, renew credentials and rotate logs; `kubus up` runs this in the background
        Supervise,
        Taint(commands::taint::TaintArgs),
        Token(kubus_host::TokenArgs),
        Top(commands::top::TopArgs),
        /// Mark nodes schedulable again
        Uncordon(commands::cordon::CordonArgs),
        Undo(commands::undo::UndoArgs),
        Up(kubus_host::UpArgs),
        Version(commands::version::VersionArgs),
        Wait(commands::wait::WaitArgs),
        Why(commands::why::WhyArgs),
    }
}

pub mod merge {
    pub use crate::merge::PatchError as Misfit;
}

pub mod resource_args {
    pub use crate::resource_args::closest_match as most_alike;
}

pub mod server {
    pub use crate::server::Caller as Speaker;
}

pub mod session {
    pub use crate::session::{close as leave, interruptible as unless_left, use_tty as terminal_wanted};
}

pub mod why {
    pub use crate::why::Diagnosis as Answer;
}

impl Context {
    #[doc(hidden)]
    pub async fn create_part(&self, target: &Target<'_>, part: &Value) -> Result<Value> {
        self.create_subresource(target, part).await
    }
}

impl<'a> Target<'a> {
    #[doc(hidden)]
    pub fn part(self, subresource: &'a str) -> Self {
        self.subresource(subresource)
    }

    #[doc(hidden)]
    pub fn as_in(self, manifest: &'a Value) -> Self {
        self.in_version_of(manifest)
    }
}

impl Resource {
    #[doc(hidden)]
    pub fn is_called(&self, name: &str) -> bool {
        self.matches_name(name)
    }
}

impl GlobalArgs {
    #[doc(hidden)]
    pub fn is_elsewhere(&self) -> bool {
        self.targets_other_cluster()
    }

    #[doc(hidden)]
    pub fn speaker(&self) -> Result<Caller> {
        self.caller()
    }
}

impl KnownKinds {
    #[doc(hidden)]
    pub fn kept_in(file: PathBuf) -> Self {
        Self::cached_in(file)
    }

    #[doc(hidden)]
    pub fn plurals_known_here(&self) -> Vec<String> {
        self.cached_plurals()
    }
}

impl Kubeconfig {
    #[doc(hidden)]
    pub fn speaks_for(&self, context: &Value) -> Result<OnBehalf> {
        self.identity_of(context)
    }
}

impl Diagnosis {
    #[doc(hidden)]
    pub fn told_of(&self, subject: &str, is_terminal: bool) -> String {
        self.render(subject, is_terminal)
    }
}

#[cfg(test)]
mod tests {
    use super::grammar::{Cli, Command};
    use clap::{CommandFactory, FromArgMatches, Parser};

    #[test]
    fn the_released_grammar_parses_alone_and_from_the_complete_one() {
        Cli::command().debug_assert();
        for line in
            ["up --nodes 2 --address 10.0.0.1", "join t --address 10.0.0.1", "backup create f", "status", "get pods"]
        {
            let words = || ["kubus"].into_iter().chain(line.split(' '));
            let matches = crate::grammar::command().try_get_matches_from(words()).expect(line);
            let released = Cli::from_arg_matches(&matches).expect(line);
            assert_eq!(format!("{released:?}"), format!("{:?}", Cli::try_parse_from(words()).expect(line)));
            assert!(!matches!(released.command, Command::Up(args) if args.nodes != Some(2)));
        }
    }
}
