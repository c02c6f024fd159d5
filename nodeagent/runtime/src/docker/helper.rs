//! The container in which the node agent's binary runs as root. It needs no registry: the pause image is its root file system.

use super::{DockerRuntime, failure, lifecycle, pause};
use crate::RuntimeError;
use bollard::models::{ContainerCreateBody, HostConfig, Mount, MountBindOptions, MountType};
use bollard::query_parameters::LogsOptions;
use futures::{StreamExt, TryStreamExt};
use std::path::{Path, PathBuf};

/// The binary's path in the container; the name selects the component.
const ENTRYPOINT: &str = "/kubus-nodeagent";
/// Where the dynamic loader and libc may be.
const LIBRARIES: [&str; 6] = ["/lib", "/lib64", "/usr/lib", "/usr/lib64", "/etc/ld.so.cache", "/nix/store"];
/// Enough to change and remove the files of any user, and to copy a file with its capabilities.
const CAPABILITIES: [&str; 5] = ["CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "SETFCAP"];
/// Lines of a failed helper's output that are reported.
const LOG_LINES: usize = 5;

fn bind(source: &Path, target: &str, read_only: bool) -> Mount {
    Mount {
        typ: Some(MountType::BIND),
        source: Some(source.display().to_string()),
        target: Some(target.to_owned()),
        read_only: Some(read_only),
        bind_options: Some(MountBindOptions { non_recursive: Some(true), ..MountBindOptions::default() }),
        ..Mount::default()
    }
}

fn body(binary: &Path, mut arguments: Vec<String>, directories: &[PathBuf]) -> ContainerCreateBody {
    let libraries = LIBRARIES.into_iter().filter(|path| Path::new(path).exists());
    let mut mounts: Vec<Mount> = libraries.map(|path| bind(Path::new(path), path, true)).collect();
    mounts.push(bind(binary, ENTRYPOINT, true));
    for (index, directory) in directories.iter().enumerate() {
        let target = format!("/volumes/{index}");
        mounts.push(bind(directory, &target, false));
        arguments.push(target);
    }
    ContainerCreateBody {
        image: Some(format!("{}:{}", pause::IMAGE.0, pause::IMAGE.1)),
        entrypoint: Some(vec![ENTRYPOINT.to_owned()]),
        cmd: Some(arguments),
        host_config: Some(HostConfig {
            mounts: Some(mounts),
            network_mode: Some("none".to_owned()),
            cap_drop: Some(vec!["ALL".to_owned()]),
            cap_add: Some(CAPABILITIES.map(str::to_owned).to_vec()),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    }
}

pub(super) async fn run(
    runtime: &DockerRuntime,
    arguments: Vec<String>,
    directories: &[PathBuf],
) -> Result<(), RuntimeError> {
    runtime.prepare().await?;
    let own = std::env::current_exe().map_err(|error| RuntimeError::Refused(error.to_string()))?;
    // During an upgrade the running binary has been replaced.
    let binary = if own.exists() { own } else { own.with_file_name("kubus") };
    let docker = &runtime.docker;
    let id = docker
        .create_container(None, body(&binary, arguments, directories))
        .await
        .map_err(|e| failure("helper", e))?
        .id;
    let exited = async {
        docker.start_container(&id, None).await?;
        docker.wait_container(&id, None).try_collect::<Vec<_>>().await
    };
    let result = match exited.await {
        Ok(_) => Ok(()),
        Err(error) => {
            let log = docker.logs(&id, Some(LogsOptions { stderr: true, ..LogsOptions::default() })).take(LOG_LINES);
            let log: String = log.map(|line| line.map(|line| line.to_string()).unwrap_or_default()).collect().await;
            Err(RuntimeError::Refused(format!("the volume helper failed: {error} {}", log.trim())))
        }
    };
    result.and(lifecycle::remove(docker, &id).await)
}
