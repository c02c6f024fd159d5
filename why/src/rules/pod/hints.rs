//! Relates a container's errors to the settings of its pod that can cause them, where `clues` finds no exact match.

use crate::phrase::{Name, Phrase, phrase};
use crate::text::enumerate;
use crate::typed::{OrEmpty, Pod};
use k8s_openapi::api::core::v1::{Container, Volume, VolumeMount};

/// A line of evidence, and the lower-case parts of an error that it explains.
pub type Hint = (&'static [&'static str], Phrase);

/// The mode bits that let anyone execute a file.
pub const EXECUTE: i32 = 0o111;

/// The lines of `hints` that explain an error in `text`.
pub fn matching(hints: &[Hint], text: &str) -> Vec<Phrase> {
    let text = text.to_lowercase();
    let found = hints.iter().filter(|(errors, _)| errors.iter().any(|error| text.contains(error)));
    found.map(|(_, line)| line.clone()).collect()
}

/// What in the spec of `container` can cause common errors.
pub fn of(pod: Pod, container: &Container) -> Vec<Hint> {
    let (own, shared) = (container.security_context.as_ref(), pod.spec.security_context.as_ref());
    let volume = |mount: &VolumeMount| pod.spec.volumes.or_empty().iter().find(|volume| volume.name == mount.name);
    let mounts = container.volume_mounts.or_empty().iter().filter(|mount| !mount.name.starts_with("kube-api-access-"));
    let mounts: Vec<(&VolumeMount, &Volume)> = mounts.filter_map(|mount| Some((mount, volume(mount)?))).collect();
    let places = |is_wanted: &dyn Fn(&VolumeMount, &Volume) -> bool| {
        let wanted = mounts.iter().filter(|(mount, volume)| is_wanted(mount, volume));
        let places: Vec<String> = wanted.map(|(mount, _)| format!("{} on {}", mount.name, mount.mount_path)).collect();
        (!places.is_empty()).then(|| enumerate(&places))
    };
    let user = own.and_then(|own| own.run_as_user).or(shared.and_then(|own| own.run_as_user)).filter(|user| *user != 0);
    let is_read_only = own.is_some_and(|own| own.read_only_root_filesystem == Some(true));
    let read_only = places(&|mount, volume| mount.read_only == Some(true) || file_mode(volume).is_some());
    let unexecutable = places(&|mount, volume| {
        let is_run = programs(container).any(|file| file.starts_with(&mount.mount_path));
        is_run && file_mode(volume).is_some_and(|mode| mode & EXECUTE == 0)
    });
    let hiding = places(&|mount, _| mount.sub_path.or_empty().is_empty());
    let others = pod.statuses().filter(|status| status.running.is_some() && status.name != container.name);
    let others: Vec<&str> = others.map(|status| status.name).collect();
    let port_holder = match pod.spec.host_network {
        Some(true) => {
            Some(phrase!("it uses the host's network, so another process on {} has its port", Name(pod.node())))
        }
        _ => (!others.is_empty()).then(|| {
            phrase!(
                "the containers of a pod share their ports, so {} may have it; give each its own",
                Name(enumerate(&others))
            )
        }),
    };
    let hints: [(&[&str], Option<Phrase>); 7] = [
        (&["address already in use", "address in use", "eaddrinuse"], port_holder),
        (
            &["read-only file system"],
            is_read_only.then(|| phrase!("it has readOnlyRootFilesystem; mount an emptyDir where it writes")),
        ),
        (&["read-only file system"], read_only.map(|places| phrase!("these volumes are read-only: {}", Name(places)))),
        (
            &["permission denied"],
            unexecutable.map(|places| {
                phrase!("the files of volume {} are not executable; set defaultMode: 0755", Name(places))
            }),
        ),
        (
            &["permission denied"],
            user.map(|user| phrase!("it runs as user {}; fsGroup gives it access to volumes", user)),
        ),
        (
            &["no such file", "not found", "statuscode: 404"],
            hiding.map(|places| phrase!("volumes hide the image's own files in their directories: {}", Name(places))),
        ),
        (
            &["exec format error"],
            Some(phrase!("its image is for another CPU architecture, or its script has no #! line")),
        ),
    ];
    hints.into_iter().filter_map(|(errors, line)| Some((errors, line?))).collect()
}

/// The container's program, and those that begin the commands of a script after `-c`.
pub fn programs(container: &Container) -> impl Iterator<Item = &str> {
    let words = || container.command.or_empty().iter().chain(container.args.or_empty()).map(String::as_str);
    let script = words().skip_while(|word| !(word.starts_with('-') && word.ends_with('c'))).nth(1).unwrap_or_default();
    let commands = script.split(['\n', ';', '&', '|']);
    words().take(1).chain(commands.filter_map(|command| command.split_whitespace().find(|word| *word != "exec")))
}

/// The mode of the files of a volume that the node writes.
pub fn file_mode(volume: &Volume) -> Option<i32> {
    let config_map = volume.config_map.as_ref().map(|own| (own.default_mode, own.items.or_empty()));
    let secret = volume.secret.as_ref().map(|own| (own.default_mode, own.items.or_empty()));
    let (mode, items) = config_map.or(secret).or(volume.projected.as_ref().map(|own| (own.default_mode, &[][..])))?;
    Some(items.iter().filter_map(|item| item.mode).fold(mode.unwrap_or(0), |all, mode| all | mode))
}
