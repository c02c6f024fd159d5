//! The multi-call binary: the CLI and every component, selected by the name it is called with.

use std::ffi::{CString, OsStr};
use std::path::PathBuf;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> anyhow::Result<()> {
    let called = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    let name = called.file_name().and_then(OsStr::to_str).unwrap_or_default();
    let component = match name {
        "kubus-apiserver" => kubus_apiserver::main,
        "kubus-controllers" => kubus_controllers::main,
        "kubus-gateway" => kubus_gateway::main,
        "kubus-ingress" => kubus_ingress::main,
        "kubus-nodeagent" => kubus_nodeagent::main,
        "kubus-scheduler" => kubus_scheduler::main,
        _ => std::process::exit(kubus_cli::run::main()),
    };
    // Otherwise `ps` and `top` would list every component as `kubus`.
    nix::sys::prctl::set_name(&CString::new(name)?)?;
    component()
}
