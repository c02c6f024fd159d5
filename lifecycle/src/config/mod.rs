//! A host's settings: how they are given, checked and saved.

pub mod clusters;
pub mod config_file;
pub mod join_flags;
pub mod kubeconfig;
pub mod network;
pub mod oidc;
pub mod settings;
pub mod spec;
pub mod variables;
