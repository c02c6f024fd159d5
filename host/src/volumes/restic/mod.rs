//! Runs restic on a volume's host, and forwards its requests to the control plane that has the bucket's credentials.

pub(super) mod confinement;
pub mod conversation;
pub mod group;
pub mod host;
pub mod listener;
pub mod program;
mod restore;
pub mod trial;
mod witness;
