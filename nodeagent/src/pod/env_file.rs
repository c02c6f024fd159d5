//! `fileKeyRef`: variables from a file that an earlier container wrote into an emptyDir.
//! <https://kubernetes.io/docs/tasks/inject-data-application/define-environment-variable-via-file/>

use super::perform::blocking;
use super::volumes::{self, Layout};
use k8s_openapi::api::core::v1::{Container, EnvVar, FileKeySelector, Pod};
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use std::borrow::Cow;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The most that one file, and all values of a container together, may have.
const LIMIT_BYTES: usize = 1 << 20;
const BLANKS: [char; 3] = [' ', '\t', '\r'];

fn selector(variable: &EnvVar) -> Option<&FileKeySelector> {
    variable.value_from.as_ref()?.file_key_ref.as_ref()
}

/// `container` with a literal value in place of each `fileKeyRef`.
pub async fn inline<'a>(
    pod: &Arc<Pod>,
    container: &'a Container,
    pod_dir: PathBuf,
) -> Result<Cow<'a, Container>, String> {
    let Some(variables) = container.env.as_ref().filter(|all| all.iter().any(|variable| selector(variable).is_some()))
    else {
        return Ok(Cow::Borrowed(container));
    };
    let pod = pod.clone();
    let variables = variables.clone();
    let env = blocking(move || literals(&pod, variables, &pod_dir).map_err(|error| error.to_string())).await?;
    Ok(Cow::Owned(Container { env: Some(env), ..container.clone() }))
}

fn literals(pod: &Pod, variables: Vec<EnvVar>, pod_dir: &Path) -> io::Result<Vec<EnvVar>> {
    let mut literals = Vec::new();
    let mut bytes = 0;
    for variable in variables {
        let Some(file) = selector(&variable) else {
            literals.push(variable);
            continue;
        };
        let failed = |error| io::Error::other(format!("couldn't parse env file {:?}: {error}", file.path));
        let Some(value) = look_up(pod, file, pod_dir).map_err(failed)? else {
            if file.optional == Some(true) {
                continue;
            }
            let message = format!("environment variable key {:?} not found in file {:?}", file.key, file.path);
            return Err(io::Error::other(message));
        };
        bytes += value.len();
        if bytes > LIMIT_BYTES {
            return Err(io::Error::other(format!("the variables from files exceed {LIMIT_BYTES} bytes")));
        }
        // Escaped, because `$(NAME)` in a file is not a reference.
        literals.push(EnvVar { name: variable.name, value: Some(value.replace('$', "$$")), value_from: None });
    }
    Ok(literals)
}

fn look_up(pod: &Pod, file: &FileKeySelector, pod_dir: &Path) -> io::Result<Option<String>> {
    // Static pods have not passed the API server's validation.
    let volume = super::state::spec(pod).volumes.iter().flatten().find(|volume| volume.name == file.volume_name);
    let Some(empty_dir) = volume.and_then(|volume| volume.empty_dir.as_ref()) else {
        return Err(io::Error::other("its volume is not an emptyDir"));
    };
    if empty_dir.medium.as_deref() == Some("Memory") && !Layout::of(pod_dir).is_kubelet() {
        return Err(io::Error::other("the node agent must be root to read a volume in memory"));
    }
    match read(&volumes::volume_directory(pod_dir, &file.volume_name), &file.path) {
        Err(error) if error.kind() == ErrorKind::NotFound && file.optional == Some(true) => Ok(None),
        text => Ok(find(&text?, &file.key)?.map(str::to_owned)),
    }
}

/// The pod controls the volume, so links are resolved inside it, and a FIFO or a device is never opened.
fn read(volume: &Path, path: &str) -> io::Result<String> {
    let resolve = ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS;
    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(resolve);
    let found = File::from(openat2(File::open(volume)?, path, how)?);
    let metadata = found.metadata()?;
    if !metadata.is_file() || metadata.len() > LIMIT_BYTES as u64 {
        return Err(io::Error::other(format!("it must be a regular file of at most {LIMIT_BYTES} bytes")));
    }
    io::read_to_string(File::open(format!("/proc/self/fd/{}", found.as_raw_fd()))?.take(metadata.len()))
}

/// The first value of `key` among entries such as `KEY='value' # comment`. A value may span lines. Errors quote nothing,
/// since the file may hold secrets.
fn find<'a>(text: &'a str, key: &str) -> io::Result<Option<&'a str>> {
    let mut rest = text;
    while !rest.is_empty() {
        if let Some(next) = skip_line_end(rest) {
            rest = next;
            continue;
        }
        let Some((name, value, next)) = entry(rest) else {
            let line = text[..text.len() - rest.len()].lines().count() + 1;
            return Err(io::Error::other(format!("line {line} must have the form NAME='value'")));
        };
        if name == key {
            return Ok(Some(value));
        }
        rest = next;
    }
    Ok(None)
}

/// The name and value that `text` starts with, and the lines after them.
fn entry(text: &str) -> Option<(&str, &str, &str)> {
    let (name, assigned) = text.trim_start_matches(BLANKS).split_once('=')?;
    if name.is_empty() || name.contains('\n') || name.ends_with(BLANKS) {
        return None;
    }
    let (value, tail) =
        if assigned.starts_with(BLANKS) { ("", assigned) } else { assigned.strip_prefix('\'')?.split_once('\'')? };
    Some((name, value, skip_line_end(tail)?))
}

/// The following lines, if the first has only blanks and a comment.
fn skip_line_end(text: &str) -> Option<&str> {
    let (line, rest) = text.split_once('\n').unwrap_or((text, ""));
    matches!(line.trim_start_matches(BLANKS).chars().next(), None | Some('#')).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_need_single_quotes() {
        for (text, expected) in [
            ("# A='no'\n\n  A='a \"$b\" #' # comment\nA='second'", Some("a \"$b\" #")),
            ("B='one\nA=two'\nA='x\ny'", Some("x\ny")),
            ("A=''", Some("")),
            ("A= # nothing", Some("")),
            ("B='b'\n", None),
        ] {
            assert_eq!(find(text, "A").expect(text), expected);
        }
        for line in ["A=a", "A=\"a\"", "A ='a'", "A= 'a'", "='a'", "A='a", "A='a'b", "B\nA='a'"] {
            assert!(find(&format!("C='c'\n{line}"), "A").expect_err(line).to_string().starts_with("line 2 "));
        }
    }

    #[test]
    fn only_small_regular_files_inside_the_volume_are_read() {
        let root = tempfile::tempdir().expect("a directory");
        let volume = root.path().join("volume");
        std::fs::create_dir(&volume).expect("created");
        std::fs::write(root.path().join("file"), "outside").expect("written");
        std::fs::write(volume.join("file"), "inside").expect("written");
        std::fs::write(volume.join("large"), vec![b'#'; LIMIT_BYTES + 1]).expect("written");
        std::os::unix::fs::symlink("../file", volume.join("link")).expect("a link");
        nix::unistd::mkfifo(&volume.join("fifo"), nix::sys::stat::Mode::S_IRWXU).expect("a FIFO");
        for path in ["file", "/file", "link"] {
            assert_eq!(read(&volume, path).expect(path), "inside");
        }
        assert!(read(&volume, "fifo").is_err() && read(&volume, "large").is_err());
    }
}
