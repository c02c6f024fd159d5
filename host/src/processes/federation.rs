//! The federation controller's command line.

use crate::Home;
use crate::config::spec::ClusterSpec;
use crate::processes::process::{self, Process};

pub const PROCESS: &str = "federation";

pub fn process(spec: &ClusterSpec, home: &Home) -> Option<Process> {
    let arguments = vec![PROCESS.to_owned(), "run".to_owned(), format!("--home={}", home.root().display())];
    spec.is_hub.then(|| Process { name: PROCESS.to_owned(), program: process::binary_path("kubus"), arguments })
}
