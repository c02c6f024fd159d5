//! Runs a target on seeded inputs. A failing input is minimized and saved to the corpus.

use crate::trial::{self, Fault};
use crate::{Target, corpus, mutation};
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::collections::hash_map::DefaultHasher;
use std::fs::File;
use std::hash::{Hash, Hasher};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Stack size of the fuzzing thread, the same as that of the threads that serve requests.
const STACK_BYTES: usize = 2 * 1024 * 1024;
/// Maximum attempts to minimize an input.
const SHRINKING_LIMIT: usize = 2_000;

/// Why a campaign stopped early.
#[derive(Debug, thiserror::Error)]
pub enum CampaignError {
    /// The corpus cannot be read or written.
    #[error("cannot access the corpus of {0}: {1}")]
    Corpus(&'static str, io::Error),
    /// An input in the corpus fails.
    #[error("{target}: {fault}\nFailing input: {input}")]
    Kept {
        /// The target's name.
        target: &'static str,
        /// The failure.
        fault: Fault,
        /// The input's path.
        input: String,
    },
    /// A generated input fails.
    #[error("{target}: {fault}\nFailing input saved to {} (seed {seed}, iteration {number})", input.display())]
    Found {
        /// The target's name.
        target: &'static str,
        /// The failure.
        fault: Fault,
        /// The path of the minimized input.
        input: PathBuf,
        /// The campaign's seed.
        seed: u64,
        /// The input's sequence number.
        number: u64,
    },
    /// The fuzzing thread cannot be started.
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
}

/// Runs one input with the same stack size as a campaign.
pub fn replay(target: &'static Target, input: &[u8]) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let trying = std::thread::Builder::new().stack_size(STACK_BYTES);
        let trying = trying.spawn_scoped(scope, || trial::run(target, input))?;
        Ok(trying.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?)
    })
}

/// Runs the corpus, then generated inputs for `time`, and returns how many it generated. Each input is first written to
/// `last`, in case the process crashes.
pub fn run(target: &'static Target, seed: u64, time: Duration, last: &File) -> Result<u64, CampaignError> {
    std::thread::scope(|scope| {
        let trying = std::thread::Builder::new().stack_size(STACK_BYTES);
        let trying = trying.spawn_scoped(scope, || attempt(target, seed, time, last)).map_err(CampaignError::Thread)?;
        trying.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn attempt(target: &'static Target, seed: u64, time: Duration, last: &File) -> Result<u64, CampaignError> {
    let failed = |error| CampaignError::Corpus(target.name, error);
    let note =
        |input: &[u8]| last.set_len(input.len() as u64).and_then(|()| last.write_all_at(input, 0)).map_err(failed);
    let mut kept = Vec::new();
    for (name, input) in corpus::of(target).map_err(failed)? {
        note(&input)?;
        let input_path = || corpus::directory(target).join(&name).display().to_string();
        trial::run(target, &input).map_err(|fault| CampaignError::Kept {
            target: target.name,
            fault,
            input: input_path(),
        })?;
        kept.push(input);
    }
    let begun = Instant::now();
    let mut number = 0;
    while begun.elapsed() < time {
        let input = nth(target, &kept, seed, number);
        note(&input)?;
        if let Err(fault) = trial::run(target, &input) {
            let small = shrink(target, input, &fault);
            let input = keep(target, &small).map_err(failed)?;
            return Err(CampaignError::Found { target: target.name, fault, input, seed, number });
        }
        number += 1;
    }
    Ok(number)
}

/// Generates an input deterministically from the corpus, the seed and `number`.
fn nth(target: &Target, kept: &[Vec<u8>], seed: u64, number: u64) -> Vec<u8> {
    let mut random = StdRng::seed_from_u64(seed.wrapping_add(number.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    mutation::input(target, kept, &mut random)
}

/// Minimizes an input by removing parts while it still fails in the same way.
fn shrink(target: &Target, mut input: Vec<u8>, fault: &Fault) -> Vec<u8> {
    let same = |other: &Fault| std::mem::discriminant(other) == std::mem::discriminant(fault);
    let (mut part, mut tried) = (input.len() / 2, 0);
    let time = Instant::now();
    while part > 0 {
        let mut start = 0;
        while start < input.len() && tried < SHRINKING_LIMIT && time.elapsed() < Duration::from_secs(20) {
            let mut less = input.clone();
            less.drain(start..(start + part).min(input.len()));
            tried += 1;
            if trial::run(target, &less).is_err_and(|other| same(&other)) {
                input = less;
            } else {
                start += part;
            }
        }
        part /= 2;
    }
    input
}

fn keep(target: &Target, input: &[u8]) -> io::Result<PathBuf> {
    let mut hasher = DefaultHasher::new();
    input.hash(&mut hasher);
    let path = corpus::directory(target).join(format!("found-{:016x}", hasher.finish()));
    std::fs::write(&path, input)?;
    Ok(path)
}
