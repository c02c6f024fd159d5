//! Matches the paths in an error against a pod's volumes.

use super::{Clue, Settings};
use crate::cache::Filter;
use crate::phrase::{Name, Private, phrase};
use crate::rules::pod::script::{file_name, is_shell, is_under};
use crate::rules::pod::settings::{Mount, data};
use crate::rules::pod::{config, hints};
use crate::text::{enumerate, has_any};
use crate::typed::{OrEmpty, Pod};
use crate::view::{Lookup, View};
use kubus_proto::pod::containers;

const PATHS_LIMIT: usize = 4;
const MISSING: &str =
    "no such file|not found|notfound|enoent|not exist|nonexistent|cannot find|can't find|could not find|missing";
const UNREADABLE: &str =
    "can't open|cannot open|cannot read|can't read|unable to|could not|cannot load|failed to open|failed to read";
pub const LACKS_FILE: &str = "lacks that file";
const OTHERS_READ: i32 = 0o004;

pub fn explain(view: &View, settings: &Settings, error: &str) -> Option<Clue> {
    let words =
        error.split(|c: char| c.is_whitespace() || "\"'`,;=()[]<>\\".contains(c)).filter(|word| !word.contains("://"));
    let absolute = |word: &str| match word.split(':').next()?.trim_end_matches(['.', '/']) {
        path if path.starts_with('/') => Some(path.to_owned()),
        path if path.contains(['.', '/']) && !path.starts_with(|c: char| c.is_ascii_digit()) => Some(format!(
            "{}/{}",
            settings.container.working_dir.as_ref()?.trim_end_matches('/'),
            path.trim_start_matches("./")
        )),
        _ => None,
    };
    let mut paths: Vec<String> = words.filter_map(absolute).take(PATHS_LIMIT).collect();
    if let Some(clue) = paths.iter().find_map(|path| line_endings(settings, path)) {
        return Some(clue);
    }
    // A shell begins each message with the name of the script, whatever has failed.
    let is_prefix = |path: &String| error.starts_with(path) && (is_shell(path) || error.contains(": line "));
    if paths.first().is_some_and(is_prefix) && !has_any(error, "syntax") {
        paths.remove(0);
    }
    // An error in a read has no path.
    if paths.is_empty() && has_any(error, "is a directory|eisdir") {
        let like_files = settings
            .mounts
            .iter()
            .filter(|mount| mount.files.iter().any(|file| file_name(&file.name) == file_name(mount.path)));
        paths.extend(like_files.map(|mount| mount.path.to_owned()));
    }
    if paths.is_empty() {
        paths.extend(refused_name(settings, error));
    }
    relative(settings, error).or_else(|| paths.iter().find_map(|path| of_path(view, settings, error, path)))
}

/// The relative name in an error such as `can't create directory 'logs': Permission denied`.
fn refused_name(settings: &Settings, error: &str) -> Option<String> {
    let is_refused = has_any(error, "permission denied|eacces|read-only file|erofs")
        && has_any(error, "create|mkdir|open|touch|errno");
    if !is_refused || settings.words.iter().any(|word| word.contains("cd ")) {
        return None;
    }
    let words = || error.split_whitespace();
    let word =
        words().find(|word| word.starts_with(['\'', '"'])).or_else(|| words().rfind(|word| word.ends_with(':')))?;
    let name = word.trim_matches(['\'', '"', ':']);
    match &settings.container.working_dir {
        Some(directory) => Some(format!("{}/{name}", directory.trim_end_matches('/'))),
        // The image's working directory is unknown, and may be on any volume.
        None => settings.mounts.iter().all(|mount| mount.volume.projected.is_some()).then(|| name.to_owned()),
    }
}

/// A mounted file that is opened by a relative path from another directory.
fn relative(settings: &Settings, error: &str) -> Option<Clue> {
    let words = error.split([' ', '"', '\'', ':', '\\']).filter(|word| word.contains('.') && !word.starts_with('/'));
    let directory = settings.container.working_dir.as_deref();
    let changes_directory = settings.words.iter().any(|word| word.contains("cd "));
    words.filter(|_| has_any(error, MISSING) && !error.contains("$PATH") && !changes_directory).find_map(|word| {
        let ending = format!("/{}", word.trim_start_matches("./"));
        let (file, needed) = settings.files().find_map(|file| Some((file, file.name.strip_suffix(&ending)?)))?;
        let actual = directory.unwrap_or("not set");
        let text = phrase!("it opens {} by a relative path, but its workingDir is {}", file, Name(actual));
        Clue::in_pod(text).filter(|_| actual.trim_end_matches('/') != needed && !error.starts_with(word))
    })
}

/// A path from an error, which may have been built from a credential.
fn logged(path: &str) -> Private<&str> {
    Private(path, "a path")
}

fn line_endings(settings: &Settings, path: &str) -> Option<Clue> {
    let file = settings.files().find(|file| file.name == path)?;
    let is_broken = file.value?.contains("\r\n") && (file.value?.starts_with("#!") || path.ends_with(".sh"));
    Clue::in_setting(file, phrase!("the script {} has Windows line endings (CRLF)", file)).filter(|_| is_broken)
}

fn of_path(view: &View, settings: &Settings, error: &str, path: &str) -> Option<Clue> {
    let mount = settings.mount_of(path);
    if path.contains("/secrets/kubernetes.io") {
        let is_mounted = settings
            .container
            .volume_mounts
            .or_empty()
            .iter()
            .any(|mount| mount.mount_path.contains("/secrets/kubernetes.io"));
        let place = match settings.pod.spec.automount_service_account_token {
            Some(false) => "the pod".to_owned(),
            _ => format!("serviceaccount/{}", settings.pod.spec.service_account_name.or_empty()),
        };
        return Clue::in_pod(phrase!(
            "it has no token, because {} sets automountServiceAccountToken: false",
            Name(place)
        ))
        .filter(|_| !is_mounted);
    }
    if has_any(error, "read-only file|erofs") {
        return read_only(settings, mount, path);
    }
    if has_any(error, "permission denied|eacces|accessdenied|not writable") {
        return denied(settings, mount, path);
    }
    if has_any(error, "no space left|enospc") {
        return Clue::in_pod(match mount {
            Some(mount) => match mount.volume.empty_dir.as_ref().and_then(|directory| directory.size_limit.as_ref()) {
                Some(limit) => phrase!(
                    "{} is on the emptyDir {}, whose sizeLimit is {}",
                    logged(path),
                    Name(&mount.spec.name),
                    Name(&limit.0)
                ),
                None => phrase!(
                    "{} is on the claim {}, which is full",
                    logged(path),
                    Name(&mount.volume.persistent_volume_claim.as_ref()?.claim_name)
                ),
            },
            None if is_under(path, "/dev/shm") => {
                phrase!("/dev/shm has its small default size; mount an emptyDir with medium: Memory there")
            }
            None => return None,
        });
    }
    if let Some(text) = mount.and_then(|mount| config::empty_sub_path(view, settings.pod, mount.spec)) {
        return Clue::in_pod(text);
    }
    if let Some(mount) = mount.filter(|mount| mount.path == path && mount.spec.sub_path.is_none()) {
        let volume = &mount.spec.name;
        let is_meant_as_file = mount.files.iter().any(|file| file_name(&file.name) == file_name(path));
        if is_meant_as_file || has_any(error, "a directory|eisdir|not a file|not a regular") {
            return Clue::in_pod(phrase!(
                "volume {} is mounted on {} as a directory; a single file needs subPath",
                Name(volume),
                logged(path)
            ));
        }
        if has_any(error, "not empty") {
            return Clue::in_pod(phrase!(
                "{} is the root of volume {}, which has other files; use a subdirectory or subPath",
                logged(path),
                Name(volume)
            ));
        }
    }
    if let Some(file) = settings.files().find(|file| file.name == path) {
        let is_content = has_any(error, "syntax|pars|unexpected|invalid|unknown|not allowed|unmarshal|malformed")
            && !super::host_names::is_network_error(error);
        return Clue::in_setting(file, phrase!("it rejects the content of {}", file)).filter(|_| is_content);
    }
    if has_any(error, " lock|.lock|/lock|flock|another process|in use") && !has_any(error, MISSING) {
        return shared_claim(view, settings.pod, mount?);
    }
    let is_missing = has_any(error, MISSING);
    (is_missing || has_any(error, UNREADABLE))
        .then(|| misplaced(view, settings, mount, path))?
        .or_else(|| hidden(settings, mount.filter(|_| is_missing)?, path))
}

fn read_only(settings: &Settings, mount: Option<&Mount>, path: &str) -> Option<Clue> {
    let Some(mount) = mount else {
        let is_set = settings.container.security_context.as_ref()?.read_only_root_filesystem?;
        return Clue::in_pod(phrase!(
            "it has readOnlyRootFilesystem, and no volume covers {}; mount an emptyDir there",
            logged(path)
        ))
        .filter(|_| is_set);
    };
    let is_set = mount.spec.read_only == Some(true)
        || mount.volume.persistent_volume_claim.as_ref().is_some_and(|claim| claim.read_only == Some(true));
    let reason = match hints::file_mode(mount.volume) {
        Some(_) => "and ConfigMap and Secret volumes are always read-only; copy its files to an emptyDir",
        None if is_set => "which has readOnly: true",
        None => return None,
    };
    Clue::in_pod(phrase!("{} is on volume {}, {}", logged(path), Name(&mount.spec.name), reason))
}

fn denied(settings: &Settings, mount: Option<&Mount>, path: &str) -> Option<Clue> {
    let is_run = hints::programs(settings.container).any(|program| program == path);
    let Some(mount) = mount else {
        let user = settings.user().filter(|_| !is_run)?;
        return Clue::in_pod(phrase!(
            "runAsUser is {}, and {} belongs to another user in the image; change the user, or mount an emptyDir",
            Name(user),
            logged(path)
        ));
    };
    let volume = &mount.spec.name;
    let has_group = settings.pod.spec.security_context.as_ref().is_some_and(|context| context.fs_group.is_some());
    let user = settings.user().map_or("the image's user".to_owned(), |user| format!("user {user}"));
    Clue::in_pod(match hints::file_mode(mount.volume) {
        Some(mode @ (400 | 440 | 444 | 500)) => {
            phrase!("volume {} has the decimal mode {}; an octal one needs a leading 0", Name(volume), mode)
        }
        Some(mode) if is_run && mode & hints::EXECUTE == 0 => {
            phrase!(
                "the files of volume {} on {} are not executable; set defaultMode: 0755",
                Name(volume),
                Name(&mount.path)
            )
        }
        Some(mode) if mode & OTHERS_READ == 0 && !has_group => phrase!(
            "volume {} gives {} to root with mode {}, but it runs as {}; set fsGroup or defaultMode",
            Name(volume),
            logged(path),
            Name(format!("{mode:04o}")),
            Name(user)
        ),
        None if is_run => return None,
        None if mount.volume.host_path.is_some() => phrase!(
            "it runs as {}, and {} is on the hostPath {}, to which fsGroup does not apply; change its owner",
            Name(user),
            logged(path),
            Name(volume)
        ),
        None if !has_group => phrase!(
            "it runs as {}, and no fsGroup gives it access to {} on volume {}",
            Name(user),
            logged(path),
            Name(volume)
        ),
        _ => return None,
    })
}

fn shared_claim(view: &View, pod: Pod, mount: &Mount) -> Option<Clue> {
    let claim = &mount.volume.persistent_volume_claim.as_ref()?.claim_name;
    let pods: Vec<Pod> = view.list_of(pod.namespace(), Filter::All)?;
    let other = pods
        .iter()
        .find(|other| other.uid() != pod.uid() && other.is_ready() && config::claims(**other).contains(claim))?;
    Clue::in_pod(phrase!(
        "{} uses the same claim {}; run one replica with the Recreate strategy, or a StatefulSet",
        other.reference(),
        Name(claim)
    ))
}

/// A file that the pod's volumes have under another path, or for another container.
fn misplaced(view: &View, settings: &Settings, mount: Option<&Mount>, path: &str) -> Option<Clue> {
    let pod = settings.pod;
    if let Some(file) = settings.files().find(|file| file_name(&file.name) == file_name(path)) {
        return Clue::in_pod(phrase!(
            "it looks for {}, but the file from {} is mounted as {}",
            logged(path),
            file.source.as_ref()?,
            Name(&file.name)
        ));
    }
    for volume in pod.spec.volumes.or_empty() {
        let name = &volume.name;
        let is_here = mount.is_some_and(|mount| mount.spec.name == *name);
        let own_mount = settings.container.volume_mounts.or_empty().iter().find(|mount| mount.name == *name);
        for source in config::volume_sources(volume) {
            match view.get(source.kind, pod.namespace(), source.name) {
                Lookup::Missing(object) if is_here => {
                    return Clue::in_pod(phrase!(
                        "{} is on volume {}, whose optional {} does not exist",
                        logged(path),
                        Name(name),
                        object
                    ));
                }
                Lookup::Found(object) if data(object).any(|(key, _)| key == file_name(path)) => {
                    let obstacle = match own_mount {
                        None => "the container has no volumeMount for",
                        Some(_) if is_here && !source.items.is_empty() => "it is left out or renamed by the items of",
                        Some(_) => continue,
                    };
                    return Clue::in_pod(phrase!(
                        "{} has {}, but {} volume {}",
                        object.reference(),
                        Name(file_name(path)),
                        obstacle,
                        Name(name)
                    ));
                }
                _ => {}
            }
        }
    }
    containers(pod.spec).filter(|other| other.name != settings.container.name).find_map(|other| {
        let theirs = other.volume_mounts.or_empty().iter().find(|theirs| is_under(path, &theirs.mount_path));
        let Some(theirs) = theirs else {
            let names_it =
                other.command.iter().chain(&other.args).flatten().any(|word| crate::text::has_word(word, path));
            let text = phrase!(
                "container {} uses {} too, but has no volume there, so they do not share it",
                Name(&other.name),
                logged(path)
            );
            return Clue::in_pod(text).filter(|_| names_it && !path.contains("bin/"));
        };
        let here = match settings.mounts.iter().find(|mount| mount.spec.name == theirs.name) {
            Some(same) if is_under(path, same.path) => return None,
            Some(same) => phrase!("mounts it on {}", Name(&same.path)),
            None => phrase!("does not mount it"),
        };
        Clue::in_pod(phrase!(
            "container {} has {} on volume {}, but this container {}",
            Name(&other.name),
            logged(path),
            Name(&theirs.name),
            here
        ))
    })
}

/// A file that is not in the volume that covers its path.
fn hidden(settings: &Settings, mount: &Mount, path: &str) -> Option<Clue> {
    let names: Vec<&str> = mount.files.iter().map(|file| file_name(&file.name)).collect();
    let content = match (mount.files.first().and_then(|file| file.source.as_ref()), &mount.volume.host_path) {
        _ if mount.path == path => return None,
        (Some(source), _) => phrase!("has only {} from {}", Name(enumerate(&names)), source),
        (_, Some(host)) => phrase!("is the directory {} of node {}", Name(&host.path), Name(settings.pod.node())),
        _ => phrase!("{}", LACKS_FILE),
    };
    Clue::in_pod(phrase!(
        "{} is on volume {}, which {}, and hides the image's files in {}",
        logged(path),
        Name(&mount.spec.name),
        content,
        Name(&mount.path)
    ))
}
