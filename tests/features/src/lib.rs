//! An empty crate that `cargo xtask test -p CRATE` selects beside `CRATE`.
//!
//! Cargo enables only the features that the selected crates ask for, so each selection would compile the dependencies
//! again. This crate asks for those of the whole workspace.
