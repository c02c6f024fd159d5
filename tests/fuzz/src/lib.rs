//! Fuzzes every parser of untrusted input.
//!
//! Each entry of [`TARGETS`] lists the functions it covers and asserts their invariants. Inputs are seeded mutations of
//! the files in `corpus/`, so failures are reproducible. The tests run each target briefly, and `cargo xtask fuzz` runs
//! for longer. Failing inputs stay in the corpus as regression tests.
#![forbid(unsafe_code)]

pub mod campaign;
pub mod corpus;
pub mod mutation;
mod targets;
pub mod trial;

pub use targets::TARGETS;

/// The format of a target's inputs, which mutations mostly preserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// Arbitrary bytes.
    Bytes,
    /// A JSON value.
    Json,
}

/// A fuzz target: related parsers and their invariants.
#[derive(Debug)]
pub struct Target {
    /// The name of its directory in `corpus/`.
    pub name: &'static str,
    /// The input format.
    pub form: Form,
    /// The functions it covers, as file and name. A test reports parsers that no target covers.
    pub parsers: &'static [(&'static str, &'static str)],
    /// A dictionary of tokens that help mutations reach deeper into the parser.
    pub words: &'static [&'static str],
    /// Peak memory allowed per input byte, in addition to `memory_base_bytes`.
    pub memory_multiple: u64,
    /// Peak memory allowed for any input: lazily built tables, and what the parser's own limits permit.
    pub memory_base_bytes: u64,
    /// Runs one input. Panics if an invariant is violated.
    pub run: fn(&[u8]),
}

/// Default field values for targets.
const PLAIN: Target = Target {
    name: "",
    form: Form::Bytes,
    parsers: &[],
    words: &[],
    memory_multiple: 1_000,
    memory_base_bytes: 32 * 1024 * 1024,
    run: |_| (),
};

/// Finds a target by name.
pub fn target(name: &str) -> Option<&'static Target> {
    TARGETS.iter().copied().find(|target| target.name == name)
}
