//! Runs the plans, the queue and the mirrors against simulated clusters.

mod kinds;
mod model;
mod scenarios;
mod world;
