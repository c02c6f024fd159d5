//! `--dry-run` and what it adds to messages.

use crate::context::Query;
use clap::{Args, ValueEnum};
use kubus_client::Api;

/// The mode of `--dry-run`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum DryRun {
    /// Make the change.
    #[default]
    #[value(aliases = ["false", "False", "FALSE", "f", "F", "0"])]
    None,
    /// Send no change to the API server.
    #[value(aliases = ["true", "True", "TRUE", "t", "T", "1"])]
    Client,
    /// Have the API server validate the change without storing it.
    Server,
}

/// The `--dry-run` flag.
#[derive(Args, Clone, Debug, Default)]
pub struct DryRunArgs {
    /// Preview the change without storing it
    #[arg(long, value_enum, num_args = 0..=1, require_equals = true, default_value = "none", default_missing_value = "client")]
    pub dry_run: DryRun,
}

impl DryRunArgs {
    /// Whether nothing is stored.
    pub fn is_dry(&self) -> bool {
        self.dry_run != DryRun::None
    }

    /// Whether nothing is sent.
    pub fn is_client(&self) -> bool {
        self.dry_run == DryRun::Client
    }

    /// The query of a write request.
    pub fn query(&self) -> Query {
        Query::new().with("dryRun", if self.dry_run == DryRun::Server { "All" } else { "" })
    }

    /// Like [`Self::query`], for the writes of `api`.
    pub fn applied_to<K>(&self, api: Api<K>) -> Api<K> {
        if self.dry_run == DryRun::Server { api.parameter("dryRun", "All") } else { api }
    }

    /// Appends the dry-run suffix to a result such as `configured`.
    pub fn message(&self, text: &str) -> String {
        match self.dry_run {
            DryRun::None => text.to_owned(),
            DryRun::Client => format!("{text} (dry run)"),
            DryRun::Server => format!("{text} (server dry run)"),
        }
    }
}
