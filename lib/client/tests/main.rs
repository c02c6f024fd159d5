//! The crate's integration tests, linked as one binary.

mod api;
mod election;
mod failover;
mod full_packet;
mod refresh;
mod requests;
mod slow_responses;
mod streams;
mod support;
mod watch;
