//! The store quota, and the limits that keep the store within its disk and memory.
//!
//! The leader decides before it proposes, so `apply` knows nothing of a quota. `limits.rs` derives the limits,
//! `admission.rs` decides on a write, and `budget.rs` holds the inputs of both.

mod admission;
mod budget;
mod limits;

#[cfg(test)]
mod tests;

pub use budget::Budget;
pub(crate) use budget::Reservation;
pub use limits::Usage;
