//! A host's processes: their command lines, and how they start, stop and stay running.

pub mod apiserver;
pub mod components;
pub mod down;
pub mod exits;
pub mod gateway;
pub mod hub;
pub mod ingress;
pub mod logs;
pub mod maintenance;
pub mod manifests;
pub mod nats;
pub mod node;
pub mod pipe;
mod plan;
pub mod process;
mod proxies;
pub mod purge;
pub mod ready;
pub mod restart;
mod shutdown;
pub mod startup;
pub mod supervise;
pub mod up;
