//! A host's processes: their command lines, and how they start, stop and stay running.

pub mod apiserver;
pub mod components;
pub mod configuration;
pub mod control;
pub mod exits;
pub mod federation;
pub mod gateway;
pub mod handover;
pub mod ingress;
mod inhibitors;
mod kernels;
pub mod logs;
pub mod manifests;
pub mod nat;
pub mod nats;
pub mod operations;
pub mod process;
pub mod proxies;
pub mod reboot;
pub mod shutdown;
pub mod stand_in;
pub mod startup;
pub mod supervise;
