//! Sends whole archives to the Docker daemon of every host. `kubus image load` falls back on this while a host runs 0.4.0,
//! and for archives that only the daemon accepts.

mod contents;

use crate::progress::step;
use crate::remote::{Admin, Host, Request, architecture};
use crate::{Home, pipe};
use anyhow::{Context, anyhow, ensure};
use contents::{Action, Contents};
use std::fs::File;
use std::io::Seek;
use std::path::Path;
use std::process::Command;

/// Each of `images` is a file, or an image of this host's daemon.
pub async fn load_whole_archives(images: Vec<String>, home: &Home) -> anyhow::Result<()> {
    Admin::run(home, move |admin| load(admin, &images)).await
}

fn load(admin: &Admin, images: &[String]) -> anyhow::Result<()> {
    let mut hosts = admin.hosts()?;
    hosts.retain(|host| host.description.as_ref().map_or(true, |description| description.runs_containers));
    ensure!(!hosts.is_empty(), "no node of this cluster runs containers");
    let architectures: Vec<&str> = hosts.iter().filter_map(Host::architecture).collect();
    let mut files = Vec::new();
    let mut archives = Vec::new();
    for image in images {
        let _progress = step(format!("Reading {image}"));
        let mut file = open(image, &admin.home)?;
        // The daemon reads more formats, and explains a damaged archive.
        archives.push(Contents::read(&mut file).unwrap_or_default());
        files.push(file);
    }
    let mut failures = Vec::new();
    for ((image, mut file), archive) in images.iter().zip(files).zip(&archives) {
        let built_for = Vec::from_iter(archive.architectures.iter().map(String::as_str)).join(" and ");
        for host in &hosts {
            let name = &host.name;
            let architecture = host.architecture().unwrap_or(architecture::of_this_host());
            let result = match archive.plan(architecture, &architectures, &archives) {
                Action::Skip => Ok(()),
                Action::Load => send(admin, host, image, &mut file),
                Action::LoadForeign => {
                    eprintln!(
                        "Warning: {image} is for {built_for}, so {name} ({architecture}) needs an emulator for it"
                    );
                    send(admin, host, image, &mut file)
                }
                Action::Refuse => Err(anyhow!("it is for {built_for}; add a file with the image for {architecture}")),
            };
            failures.extend(result.err().map(|error| format!("{name}: {image}: {error:#}")));
        }
    }
    ensure!(failures.is_empty(), "some hosts lack an image; fix that and run this again:\n  {}", failures.join("\n  "));
    eprintln!("A pod with the tag latest needs imagePullPolicy: IfNotPresent, or its node pulls the image anyway.");
    Ok(())
}

fn send(admin: &Admin, host: &Host, image: &str, archive: &mut File) -> anyhow::Result<()> {
    // A host that is down would be tried for minutes.
    host.description.as_ref().map_err(|error| anyhow!("{error}"))?;
    let progress = step(format!("Loading {image} on {}", host.name));
    let loaded: String = admin.retrying(|| {
        archive.rewind()?;
        admin.call(host, Request::LoadImages, archive)
    })?;
    progress.done(format!("{}: {}", host.name, loaded.replace('\n', "; ")));
    Ok(())
}

fn open(image: &str, home: &Home) -> anyhow::Result<File> {
    if Path::new(image).is_file() {
        return File::open(image).with_context(|| format!("cannot read {image}"));
    }
    let mut archive = tempfile::tempfile_in(home.root())?;
    let mut save = Command::new("docker");
    save.args(["save", "--", image]);
    pipe::drain(save, &mut archive, &[0]).with_context(|| format!("{image} is neither a file nor a local image"))?;
    archive.rewind()?;
    Ok(archive)
}
