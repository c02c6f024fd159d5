//! The commit rate of PostgreSQL on sized claims, compared with a directory. Its settings are the defaults.

use super::{CLASSES, ROUNDS, mount};
use crate::measurement::{median, print_value};
use anyhow::Context;
use kubus_tests::Cluster;
use kubus_tests::testbed::command::output;
use std::path::{Path, PathBuf};
use std::process::Command;

const CLIENTS: [u32; 3] = [1, 4, 16];
/// About 150 MB of tables.
const SCALE: u32 = 10;
const SECONDS: u32 = 3;
const FIRST_PORT: usize = 15_432;

/// A server on the claim of one class, until it is dropped.
struct Server {
    binaries: PathBuf,
    data: PathBuf,
    port: usize,
}

impl Server {
    fn start(claim: &Path, port: usize) -> anyhow::Result<Self> {
        let amcheck = output(Command::new("which").arg("pg_amcheck"))?;
        let binaries = Path::new(amcheck.trim()).canonicalize()?.with_file_name("");
        let server = Self { binaries, data: claim.join("database"), port };
        server.run("initdb", &["--no-sync", "--auth=trust"])?;
        server.run("pg_ctl", &["start", "--log=/dev/null", "--options=-c unix_socket_directories="])?;
        server.run("pgbench", &["--initialize", &format!("--scale={SCALE}")])?;
        Ok(server)
    }

    /// PostgreSQL refuses to run as root, and needs these capabilities to reach a container's mount.
    fn run(&self, program: &str, arguments: &[&str]) -> anyhow::Result<String> {
        let capabilities = "+dac_override,+sys_ptrace";
        let mut command = Command::new("setpriv");
        command.args(["--reuid=nobody", "--inh-caps", capabilities, "--ambient-caps", capabilities]);
        command.arg(self.binaries.join(program)).args(arguments).current_dir("/");
        command.envs([("PGHOST", "127.0.0.1"), ("PGDATABASE", "postgres"), ("PGUSER", "nobody")]);
        output(command.env("PGDATA", &self.data).env("PGPORT", self.port.to_string()))
    }

    fn commits_per_second(&self, clients: u32) -> anyhow::Result<f64> {
        let report =
            self.run("pgbench", &["--no-vacuum", &format!("--client={clients}"), &format!("--time={SECONDS}")])?;
        let rate = report.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok());
        rate.context("pgbench has printed no rate")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        _ = self.run("pg_ctl", &["stop", "--mode=immediate"]);
    }
}

pub fn measure(cluster: &Cluster) -> anyhow::Result<()> {
    let start = |(class, port)| Server::start(&mount(cluster, class)?, port);
    let servers = CLASSES.into_iter().zip(FIRST_PORT..).map(start).collect::<anyhow::Result<Vec<_>>>()?;
    nix::unistd::sync();
    for clients in CLIENTS {
        let mut rates = CLASSES.map(|_| Vec::new());
        for _ in 0..ROUNDS {
            for (server, rates) in servers.iter().zip(&mut rates) {
                rates.push(server.commits_per_second(clients)?);
            }
        }
        let rates = rates.map(median);
        for (class, rate) in CLASSES.iter().zip(rates) {
            let value = format!("{rate:.0} commits/s, {:.2} of a directory", rate / rates[0]);
            print_value(&format!("pgbench with {clients} clients, {class}"), value);
        }
    }
    Ok(())
}
