//! Tests that link the code of components, to try them against each other, kubectl or a cluster. They stand apart so that
//! an edit in a component does not recompile the cluster tests.

mod client_patches;
mod hostile_clients;
mod kubectl;
