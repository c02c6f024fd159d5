//! Scheduling throughput: of the cycle alone, and end to end from pod creation to a committed binding.

mod cycle;
mod store;
mod workload;

use crate::measurement::print_value;
use workload::Workload;

/// A subset of the scheduler benchmarks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Only {
    /// The scheduling cycle alone, without a cluster
    Cycle,
    /// End to end, through the API server
    Store,
}

/// Measures every workload.
pub async fn measure(nodes: usize, pods: usize, only: Option<Only>) -> anyhow::Result<()> {
    if only != Some(Only::Store) {
        println!("Scheduling cycle alone: throughput per second of CPU time, 1 thread, {pods} pods per workload");
        for workload in Workload::ALL {
            for nodes in [nodes / 5, nodes] {
                let run = cycle::run(workload, nodes, pods);
                let evicted = if run.evicted > 0 { format!(", {} preempted", run.evicted) } else { String::new() };
                let text = format!("{:.0} pods/s, {} of {pods} scheduled{evicted}", run.rate(), run.placed);
                print_value(&format!("{}, {nodes} nodes", workload.name()), text);
            }
        }
    }
    if only != Some(Only::Cycle) {
        store::measure(nodes, pods).await?;
    }
    Ok(())
}
