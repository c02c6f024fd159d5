//! The throughput of writes to sized claims, compared with a directory.

use super::{CLASSES, ROUNDS, mount};
use crate::measurement::{median, print_value};
use kubus_tests::Cluster;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Instant;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pattern {
    Sequential,
    Random,
    Synced,
}

pub fn measure(cluster: &Cluster) -> anyhow::Result<()> {
    for (name, pattern, block_bytes, blocks) in [
        ("512 MiB in order", Pattern::Sequential, 1 << 20, 512),
        ("128 MiB at random", Pattern::Random, 8 << 10, 16_384),
        ("appends with fdatasync", Pattern::Synced, 8 << 10, 2_000),
    ] {
        let mut rates = CLASSES.map(|_| Vec::new());
        for _ in 0..ROUNDS {
            for (class, rates) in CLASSES.iter().zip(&mut rates) {
                rates.push(write(&mount(cluster, class)?, pattern, block_bytes, blocks)?);
            }
        }
        let rates = rates.map(median);
        for (class, rate) in CLASSES.iter().zip(rates) {
            print_value(&format!("{name}, {class}"), format!("{rate:.1} MiB/s, {:.2} of a directory", rate / rates[0]));
        }
    }
    Ok(())
}

/// Returns MiB per second, up to the end of an `fsync`.
fn write(directory: &Path, pattern: Pattern, block_bytes: u64, blocks: u64) -> anyhow::Result<f64> {
    let mut random = StdRng::seed_from_u64(1);
    let mut block = vec![0; block_bytes as usize];
    random.fill_bytes(&mut block);
    let mut numbers: Vec<u64> = (0..blocks).collect();
    if pattern == Pattern::Random {
        numbers.shuffle(&mut random);
    }
    let named = tempfile::NamedTempFile::new_in(directory)?;
    let file = named.as_file();
    nix::unistd::sync();
    let began = Instant::now();
    for number in numbers {
        file.write_all_at(&block, number * block_bytes)?;
        if pattern == Pattern::Synced {
            file.sync_data()?;
        }
    }
    file.sync_all()?;
    Ok((blocks * block_bytes) as f64 / f64::from(1 << 20) / began.elapsed().as_secs_f64())
}
