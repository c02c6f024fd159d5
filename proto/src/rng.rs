//! Random numbers, uuids and hash map ordering. A simulation derives them all from its seed, so that a run is
//! reproducible.

use std::cell::Cell;
use std::hash::{BuildHasher, DefaultHasher, Hasher};
use uuid::Uuid;

thread_local! {
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Makes this thread deterministic: random numbers follow from `seed`, and [`crate::clock::now`] calls `clock`, which
/// returns Unix milliseconds.
pub fn simulate(seed: u64, clock: fn() -> i64) {
    SEED.set(Some(seed));
    crate::clock::simulate(clock);
}

/// A random number, from the seed in a simulation and from the system otherwise.
pub fn random() -> u64 {
    let Some(seed) = SEED.get() else { return rand::random() };
    // SplitMix64. (G. Steele, D. Lea, C. Flood, Fast splittable pseudorandom number generators, 2014.)
    let seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    SEED.set(Some(seed));
    let mixed = (seed ^ (seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// A random number in `[0, 1)`.
pub fn fraction() -> f64 {
    // An `f64` has 53 bits of precision.
    (random() >> 11) as f64 / (1u64 << 53) as f64
}

/// A random (version 4) uuid.
pub fn uuid() -> Uuid {
    if SEED.get().is_none() {
        // `Uuid::new_v4` makes a system call. This generator is cryptographically secure too.
        return uuid::Builder::from_random_bytes(rand::random()).into_uuid();
    }
    uuid::Builder::from_u128(u128::from(random()) << 64 | u128::from(random()))
        .with_version(uuid::Version::Random)
        .into_uuid()
}

/// A randomly keyed hasher like the standard `RandomState`, but reproducible in a simulation.
#[derive(Clone, Debug)]
pub struct SeededState(u64);

impl Default for SeededState {
    fn default() -> Self {
        Self(random())
    }
}

impl BuildHasher for SeededState {
    type Hasher = DefaultHasher;

    fn build_hasher(&self) -> DefaultHasher {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.0);
        hasher
    }
}

/// A map whose iteration order is reproducible in a simulation. Use it wherever the order affects decisions.
pub type HashMap<K, V> = std::collections::HashMap<K, V, SeededState>;
/// A set whose iteration order is reproducible in a simulation.
pub type HashSet<K> = std::collections::HashSet<K, SeededState>;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::now;

    #[test]
    fn a_simulation_is_the_same_each_time_and_only_its_own_thread_has_it() {
        let drawn = || {
            simulate(7, || 1_000);
            let keys: HashSet<u32> = (0..100).collect();
            (random(), fraction(), uuid(), now(), keys.into_iter().collect::<Vec<_>>())
        };
        let first = std::thread::spawn(drawn).join().expect("no panic");
        assert_eq!(std::thread::spawn(drawn).join().expect("no panic"), first);
        assert_eq!((first.3.as_millisecond(), first.2.get_version_num()), (1_000, 4));
        assert!((0.0..1.0).contains(&first.1));
        assert!(now().as_millisecond() > 1_000_000 && uuid() != uuid());
    }
}
