//! `kubus-fuzz`: the fuzzer behind `cargo xtask fuzz`.
#![forbid(unsafe_code)]

use anyhow::{Context, bail};
use clap::Parser;
use kubus_fuzz::{TARGETS, Target, campaign, target};
use std::path::PathBuf;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  cargo xtask fuzz --target yaml-bodies --seconds 600
  cargo xtask fuzz --target yaml-bodies --input crash.yaml";

/// Fuzz the parsers of untrusted input
#[derive(Debug, Parser)]
#[command(name = "cargo xtask fuzz", after_help = EXAMPLES)]
struct Arguments {
    /// Run only this target [default: all, in turn]
    #[arg(long, value_name = "NAME")]
    target: Option<String>,
    /// Time to spend on each target
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    seconds: u64,
    /// Seed for input generation [default: random]
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u64>,
    /// Replay the input in this file instead of fuzzing
    #[arg(long, value_name = "FILE", requires = "target")]
    input: Option<PathBuf>,
}

fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let chosen: Vec<&'static Target> = match &arguments.target {
        None => TARGETS.to_vec(),
        Some(name) => vec![target(name).with_context(|| {
            let known: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
            format!("unknown target {name:?}; valid targets: {}", known.join(", "))
        })?],
    };
    if let (Some(path), [target]) = (&arguments.input, chosen.as_slice()) {
        let input = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        return campaign::replay(target, &input).context("the input fails");
    }
    let seed = arguments.seed.unwrap_or_else(rand::random);
    let mut failures = 0;
    for target in chosen {
        let last = std::env::temp_dir().join(format!("kubus-fuzz-{}-{}", target.name, std::process::id()));
        let file = std::fs::File::create(&last).with_context(|| format!("cannot write {}", last.display()))?;
        println!("{}: seed {seed}; after a crash, the last input is in {}", target.name, last.display());
        match campaign::run(target, seed, Duration::from_secs(arguments.seconds), &file) {
            Ok(count) => println!("{}: {count} inputs, no failures", target.name),
            Err(error) => {
                failures += 1;
                println!("{error}");
            }
        }
        std::fs::remove_file(&last).with_context(|| format!("cannot remove {}", last.display()))?;
    }
    if failures > 0 {
        bail!("{failures} targets failed");
    }
    Ok(())
}
