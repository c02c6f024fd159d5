//! `cargo xtask`: set up, start, test and measure Kubus from a clone.

mod build;
mod dist;
mod fuzz;
mod hosts;
mod layers;
mod tables;
mod test;
mod testbed;
mod tidy;
mod tools;
mod wheels;

use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Set up, start, test and measure Kubus from a clone")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Install what is missing, build, and start a cluster; arguments go to `kubus up`
    Up {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Install what is missing and run every check and test; --quick skips those that need Docker or root,
    /// --test NAME selects one file, other arguments go to `cargo nextest run`
    Test {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure against a peer in the same run; arguments go to the benchmark (`--help`)
    #[command(disable_help_flag = true)]
    Bench {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Several hosts on this machine, each with its own network and Docker engine, and a cluster over them
    Testbed {
        #[command(subcommand)]
        command: testbed::TestbedCommand,
    },
    /// Let hosts of a testbed fail under load and write a report; arguments say how long and from which seed (`--help`)
    #[command(disable_help_flag = true)]
    Chaos {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Try parsers of outside input with bad inputs; arguments say which, how long and from which seed (`--help`)
    #[command(disable_help_flag = true)]
    Fuzz {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Write the release archive, the Debian package and their checksums to target/dist
    Dist,
    /// Test the packages on another kind of host, built from Debian unstable; needs root
    Hosts { host: hosts::Host },
    /// Generate the tables of protobuf fields and merge keys from the Go types of Kubernetes
    Tables {
        /// The k8s.io directory with api, apimachinery and apiextensions-apiserver, as in Debian's golang-k8s-*-dev
        sources: std::path::PathBuf,
    },
    /// What CI runs
    Ci,
}

fn main() -> anyhow::Result<()> {
    match Arguments::parse().command {
        Command::Up { arguments } => {
            tools::ensure(&[&tools::NATS_SERVER, &tools::DOCKER, &tools::NFTABLES])?;
            let folder = build::programs(build::Profile::Use)?;
            eprintln!("Programs are in {}; put that folder into PATH to type `kubus`", folder.display());
            build::run(std::process::Command::new(folder.join("kubus")).arg("up").args(arguments))
        }
        Command::Test { arguments } => test::run(&arguments),
        Command::Bench { arguments } => {
            tools::ensure(&[&tools::NATS_SERVER, &tools::DOCKER, &tools::NFTABLES, &tools::BUSYBOX, &tools::ETCD])?;
            let folder = build::programs(build::Profile::Dist)?;
            // Benchmarks with containers need the sandbox's Docker daemon; the others also run without root.
            let wrapper = if tools::is_root() { build::root().join("tests/sandbox.sh") } else { "env".into() };
            build::run(std::process::Command::new(wrapper).arg(folder.join("kubus-bench")).args(arguments))
        }
        Command::Testbed { command } => testbed::run(&command),
        Command::Chaos { arguments } => {
            tools::ensure(&[&tools::NATS_SERVER, &tools::DOCKER, &tools::NFTABLES, &tools::BUSYBOX])?;
            tools::ensure(&[&tools::WIREFILTER, &tools::FAKETIME])?;
            // These check themselves as they go, which those for use do not.
            let folder = build::programs(build::Profile::Dev)?;
            build::run(std::process::Command::new(folder.join("kubus-chaos")).args(arguments))
        }
        Command::Fuzz { arguments } => fuzz::run(&arguments),
        Command::Dist => dist::run().map(drop),
        Command::Hosts { host } => hosts::run(host),
        Command::Tables { sources } => tables::run(&sources),
        Command::Ci => test::run(&[]),
    }
}
