//! `kubus image load`: puts images into the Docker daemon of every host.

use crate::Home;
use crate::config::spec::ClusterSpec;
use crate::processes::pipe;
use crate::progress::step;
use crate::remote::{Admin, Request};
use anyhow::{Context, ensure};
use std::fs::File;
use std::io::{Read, Seek};
use std::path::Path;
use std::process::Command;

/// Subcommands of `kubus image`.
#[derive(clap::Subcommand, Clone, Debug)]
pub enum ImageCommand {
    /// Copy images from this host to every node, without a registry
    Load {
        /// An image of this host's Docker daemon, or a file that `docker save` wrote
        #[arg(value_name = "IMAGE|FILE", required = true, value_parser = clap::builder::NonEmptyStringValueParser::new())]
        images: Vec<String>,
    },
}

pub async fn run(ImageCommand::Load { images }: ImageCommand, home: &Home) -> anyhow::Result<()> {
    Admin::run(home, move |admin| {
        let (mut hosts, mut failures) = (admin.hosts()?, Vec::new());
        hosts.retain(|host| host.description.as_ref().map_or(true, |description| description.runs_containers));
        ensure!(!hosts.is_empty(), "no node of this cluster runs containers");
        for image in &images {
            let mut archive = open(image, &admin.home)?;
            for host in &hosts {
                let progress = step(format!("Loading {image} on {}", host.name));
                let send = || {
                    archive.rewind()?;
                    admin.call::<String>(host, Request::LoadImages, &mut archive)
                };
                // A host that is down would be tried for minutes.
                let reachable = host.description.as_ref().map_err(|error| anyhow::anyhow!("{error}"));
                match reachable.and_then(|_| admin.retrying(send)) {
                    Ok(loaded) => progress.done(format!("{}: {}", host.name, loaded.replace('\n', "; "))),
                    Err(error) => failures.push(format!("{}: {image}: {error:#}", host.name)),
                }
            }
        }
        ensure!(failures.is_empty(), "some hosts lack an image; run this again later:\n  {}", failures.join("\n  "));
        eprintln!("A pod with the tag latest needs imagePullPolicy: IfNotPresent, or its node pulls the image anyway.");
        Ok(())
    })
    .await
}

fn open(image: &str, home: &Home) -> anyhow::Result<File> {
    if Path::new(image).is_file() {
        return File::open(image).with_context(|| format!("cannot read {image}"));
    }
    let (mut archive, mut save) = (tempfile::tempfile_in(home.root())?, Command::new("docker"));
    let _progress = step(format!("Reading {image}"));
    save.args(["save", "--", image]);
    pipe::drain(save, &mut archive, &[0]).with_context(|| format!("{image} is neither a file nor a local image"))?;
    Ok(archive)
}

/// Loads an archive into this host's daemon, and returns the daemon's summary.
pub fn load_here(spec: &ClusterSpec, archive: &mut dyn Read) -> anyhow::Result<String> {
    let mut load = Command::new("docker");
    load.args(["load", "--quiet"]).env("DOCKER_CONTEXT", "default");
    load.envs(spec.docker_socket.iter().map(|socket| ("DOCKER_HOST", format!("unix://{}", socket.display()))));
    pipe::feed(load, archive)
}
