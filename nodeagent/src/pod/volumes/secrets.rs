//! An agent that cannot mount a tmpfs writes Secrets and tokens to the disk. They are removed once no container reads them.
//! The pod's directory lists those volumes, so that the removal needs neither the pod nor a running agent.

use super::volume_directory;
use crate::directories::unless_missing;
use crate::pod::state::spec;
use crate::record_file;
use k8s_openapi::api::core::v1::{Pod, Volume};
use std::path::Path;

const LIST: &str = "secret-volumes.json";

pub fn is_secret(volume: &Volume) -> bool {
    volume.secret.is_some() || volume.projected.is_some()
}

/// Lists the pod's secret volumes. It must precede their first write.
pub fn record(pod: &Pod, pod_dir: &Path) -> Result<(), String> {
    let volumes = spec(pod).volumes.iter().flatten().filter(|volume| is_secret(volume));
    let names: Vec<&str> = volumes.map(|volume| volume.name.as_str()).collect();
    // Only the volume setup may create the directory, since it records the layout then.
    if names.is_empty() || !pod_dir.exists() || pod_dir.join(LIST).exists() {
        return Ok(());
    }
    record_file::write(&pod_dir.join(LIST), &names)
}

/// Removes the listed volumes. The pod's next volume setup writes them again.
pub fn remove(pod_dir: &Path) -> Result<(), String> {
    let names: Vec<String> = record_file::read(&pod_dir.join(LIST))?.unwrap_or_default();
    names.iter().map(|name| volume_directory(pod_dir, name)).try_for_each(|directory| {
        let removed = unless_missing(std::fs::remove_dir_all(&directory));
        removed.map_err(|error| format!("cannot remove the secrets in {}: {error}", directory.display()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn secrets_and_tokens_are_removed_and_other_volumes_stay() {
        let pod_dir = tempfile::tempdir().expect("a directory");
        let volumes = json!([{"name": "password", "secret": {}}, {"name": "token", "projected": {}},
            {"name": "scratch", "emptyDir": {}}]);
        let pod = serde_json::from_value(json!({"spec": {"containers": [], "volumes": volumes}})).expect("a pod");
        let directories = ["password", "token", "scratch"].map(|name| volume_directory(pod_dir.path(), name));
        record(&pod, pod_dir.path()).expect("recorded");
        directories
            .iter()
            .try_for_each(|directory| std::fs::create_dir_all(directory.join("..data")))
            .expect("created");
        for _ in 0..2 {
            remove(pod_dir.path()).expect("removed");
            assert_eq!(directories.each_ref().map(|directory| directory.exists()), [false, false, true]);
        }
    }
}
