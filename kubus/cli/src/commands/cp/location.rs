//! Parses the source and destination of `kubus cp`.

use crate::error::Result;
use crate::fail;
use std::path::PathBuf;

/// A local or remote path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// On this machine.
    Local(PathBuf),
    /// In a container.
    Remote(Remote),
}

/// A path in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remote {
    /// The pod's namespace; `None` for the command's.
    pub namespace: Option<String>,
    /// The pod.
    pub pod: String,
    /// The path.
    pub path: String,
}

impl Location {
    /// Parses `path`, `pod:path` or `namespace/pod:path`. Text that starts with a dot or a slash is a local path, even
    /// with a colon.
    pub fn parse(text: &str) -> Result<Self> {
        let Some((before, path)) = text.split_once(':') else { return Ok(Location::Local(text.into())) };
        if before.is_empty() {
            fail!("filespec must match the canonical format: [[namespace/]pod:]file/path");
        }
        let (namespace, pod) = match before.split('/').collect::<Vec<_>>().as_slice() {
            [pod] => (None, *pod),
            [namespace, pod] => (Some((*namespace).to_owned()), *pod),
            _ => return Ok(Location::Local(text.into())),
        };
        if before.starts_with('.') || before.starts_with('/') {
            return Ok(Location::Local(text.into()));
        }
        if path.is_empty() {
            fail!("filepath can not be empty");
        }
        Ok(Location::Remote(Remote { namespace, pod: pod.to_owned(), path: path.to_owned() }))
    }
}

/// The last component of a path; empty for the root, `.` and `..`.
pub fn base_name(path: &str) -> String {
    let last = path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    if matches!(last, "." | "..") { String::new() } else { last.to_owned() }
}

/// Appends a name to a directory path.
pub fn join(directory: &str, name: &str) -> String {
    format!("{}/{name}", directory.trim_end_matches('/'))
}

/// Splits a container path into its directory and file name.
pub fn split(path: &str) -> (String, String) {
    let path = path.trim_end_matches('/');
    match path.rsplit_once('/') {
        Some(("", name)) => ("/".to_owned(), name.to_owned()),
        Some((directory, name)) => (directory.to_owned(), name.to_owned()),
        None => (".".to_owned(), path.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_and_remote_locations_are_parsed() {
        let remote = |namespace: Option<&str>, pod: &str, path: &str| {
            let (namespace, pod, path) = (namespace.map(str::to_owned), pod.to_owned(), path.to_owned());
            Ok(Location::Remote(Remote { namespace, pod, path }))
        };
        let local = |path: &str| Ok(Location::Local(path.into()));
        for (text, expected) in [
            ("web:/tmp/x", remote(None, "web", "/tmp/x")),
            ("web:x", remote(None, "web", "x")),
            ("test/web:/x:y", remote(Some("test"), "web", "/x:y")),
            ("/tmp/x", local("/tmp/x")),
            ("./a:b", local("./a:b")),
            ("/a:b", local("/a:b")),
            ("a/b/c:d", local("a/b/c:d")),
            (":/x", Err("error: filespec must match the canonical format: [[namespace/]pod:]file/path")),
            ("web:", Err("error: filepath can not be empty")),
        ] {
            let got = Location::parse(text).map_err(|error| error.to_string());
            assert_eq!(got, expected.map_err(str::to_owned), "{text}");
        }
        for (path, base, directory, name) in
            [("/tmp/x/", "x", "/tmp", "x"), ("x", "x", ".", "x"), ("/x", "x", "/", "x"), ("a/..", "", "a", "..")]
        {
            assert_eq!(
                (base_name(path).as_str(), split(path)),
                (base, (directory.to_owned(), name.to_owned())),
                "{path}"
            );
        }
        assert_eq!(join("/", "x"), "/x");
    }
}
