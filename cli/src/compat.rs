//! Paths of releases that were moved or renamed.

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
    pub use kubus_lifecycle as cluster;
}

pub mod context {
    pub use crate::context::EMPTY_NAME as NAMELESS;
}

pub mod error {
    pub use crate::error::go_error_text as go_words;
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
