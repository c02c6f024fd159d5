//! Unmodified third-party software against a cluster with real containers; `cargo xtask test --ecosystem` runs these.

mod federation;
mod production;

use kubus_tests::{Cluster, images, tools};
use std::path::Path;
use std::process::Command;

/// Runs a script of this directory against a new cluster. The script finds its other tools beside `tool`.
fn scenario(script: &str, tool: &str) {
    let tool = tools::require(tool);
    let directory = tool.parent().expect("a directory");
    let path = format!("{}:{}", directory.display(), std::env::var("PATH").unwrap_or_default());
    images::ensure();
    let cluster = Cluster::up(&["--nodes=2"]);
    let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/ecosystem").join(script));
    let status = command.env("PATH", path).env("KUBECONFIG", cluster.kubeconfig()).status().expect("the script runs");
    assert!(status.success(), "{script}: {status}\n{}", cluster.logs());
}

#[test]
fn argo_cd_syncs_heals_prunes_and_deletes_an_application() {
    scenario("argocd.sh", "argocd");
}

#[test]
fn opentofu_applies_and_destroys_and_its_second_plan_is_empty() {
    scenario("opentofu.sh", "tofu");
}

#[test]
fn ansible_copies_scales_and_drains() {
    scenario("ansible.sh", "ansible-playbook");
}

#[test]
fn patroni_fails_over_and_keeps_its_data() {
    scenario("patroni.sh", "patroni");
}

#[test]
fn spark_runs_a_job_in_cluster_mode() {
    scenario("spark.sh", "spark-submit");
}

#[test]
fn openapi_documents_pass_an_independent_validator() {
    scenario("openapi.sh", "openapi-spec-validator");
}
