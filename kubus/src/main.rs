//! The multi-call binary: the CLI and every component, selected by the name it is called with.

use kubus_cli::{RELEASE_FLAG, Release};
use std::ffi::{CString, OsStr};
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// From `build.rs`; empty if the sources do not name their commit.
const COMMIT: &str = env!("KUBUS_COMMIT");
/// How often a process returns free memory to the kernel.
const COLLECT_INTERVAL: Duration = Duration::from_secs(10);
/// mimalloc keeps free memory for four times this long. With its default of a second, sled's buffers pile up.
const PURGE_DELAY_MS: std::ffi::c_long = 25;

fn main() -> anyhow::Result<()> {
    kubus_apiserver::set_commit(COMMIT);
    kubus_cli::set_commit(COMMIT);
    let called = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    let name = called.file_name().and_then(OsStr::to_str).unwrap_or_default();
    let component: fn() -> anyhow::Result<()> = match name {
        "kubus-apiserver" => || kubus_apiserver::main(kubus_gateway::embedded),
        "kubus-controllers" => kubus_controllers::main,
        "kubus-gateway" => kubus_gateway::main,
        "kubus-ingress" => kubus_ingress::main,
        "kubus-nodeagent" => kubus_nodeagent::main,
        "kubus-scheduler" => kubus_scheduler::main,
        _ if std::env::args_os().nth(1).is_some_and(|flag| flag == RELEASE_FLAG) => {
            let release = Release::describe(kubus_cli::version(), kubus_apiserver::STORE_FORMAT);
            return Ok(writeln!(std::io::stdout(), "{release}")?);
        }
        _ => {
            // Supervisors, proxies and watches can run for as long as the cluster does.
            return_free_memory()?;
            std::process::exit(kubus_cli::run::main())
        }
    };
    if std::env::args_os().nth(1).is_some_and(|flag| flag == "--version" || flag == "-V") {
        return Ok(writeln!(std::io::stdout(), "{name} {}", kubus_cli::version())?);
    }
    // Otherwise `ps` and `top` would list every component as `kubus`.
    nix::sys::prctl::set_name(&CString::new(name)?)?;
    return_free_memory()?;
    component()
}

/// Makes a long-running process return its free memory to the kernel.
fn return_free_memory() -> std::io::Result<()> {
    if std::env::var_os("MIMALLOC_PURGE_DELAY").is_none() {
        mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, PURGE_DELAY_MS);
    }
    // The allocator does so only during later allocations, so an idle process would keep the memory of its last burst.
    let collect = || {
        loop {
            std::thread::sleep(COLLECT_INTERVAL);
            mimalloc::collect(true);
        }
    };
    std::thread::Builder::new().name("return-memory".to_owned()).spawn(collect).map(drop)
}
