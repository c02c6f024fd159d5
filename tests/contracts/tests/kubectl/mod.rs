//! Compares the CLI's grammar and the patches of its client-side apply with kubectl's.

mod flags;
mod patches;

use kubus_tests::isolated::{kubectl, stdout};
