//! The git URLs of remote bases, such as `https://host/org/repo//deploy/base?ref=v1.2&timeout=90s`.

use crate::kustomize::resource::or;
use std::time::Duration;

/// The timeout of each git command, unless the URL has one.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(27);
const SCHEMES: [&str; 4] = ["ssh://", "https://", "http://", "file://"];

/// A directory in a git repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::kustomize) struct Repository {
    /// What git fetches. It starts with one of [`SCHEMES`], or with `user@`.
    pub url: String,
    /// A branch, tag or commit; empty for the default branch.
    pub reference: String,
    pub directory: String,
    pub has_submodules: bool,
    pub timeout: Duration,
}

fn strip_prefix_ignoring_case<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    text.split_at_checked(prefix.len()).filter(|(start, _)| start.eq_ignore_ascii_case(prefix)).map(|(_, rest)| rest)
}

impl Repository {
    /// Returns `None` if the text is not a git URL.
    pub(in crate::kustomize) fn from_url(text: &str) -> Option<Self> {
        let (location, query) = text.split_once('?').unwrap_or((text, ""));
        let (host, path) = split_host(strip_prefix_ignoring_case(location, "git::").unwrap_or(location))?;
        let (repository, directory) = split_path(path, host == "file://").filter(|(it, _)| !it.is_empty())?;
        let parameter = |name: &str| {
            let value = form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == name);
            value.map(|(_, value)| value.into_owned()).unwrap_or_default()
        };
        let timeout = parameter("timeout");
        #[allow(clippy::disallowed_methods, reason = "a format of kustomize")]
        let nanoseconds =
            kubus_proto::duration::parse(&timeout).or_else(|| kubus_proto::duration::parse(&format!("{timeout}s")));
        let nanoseconds = nanoseconds.and_then(|it| u64::try_from(it).ok()).filter(|it| *it > 0);
        Some(Self {
            url: format!("{host}{repository}"),
            reference: or(&parameter("ref"), &parameter("version")).to_owned(),
            directory: directory.to_owned(),
            has_submodules: !matches!(parameter("submodules").as_str(), "0" | "f" | "F" | "false" | "False" | "FALSE"),
            timeout: nanoseconds.map_or(DEFAULT_TIMEOUT, Duration::from_nanos),
        })
    }

    /// Whether it is on this machine.
    pub(in crate::kustomize) fn is_local(&self) -> bool {
        self.url.starts_with("file://")
    }
}

/// Splits off the scheme, user and host, with the `/` or `:` after them.
fn split_host(location: &str) -> Option<(String, &str)> {
    let with_scheme = SCHEMES.into_iter().find_map(|it| Some((it, strip_prefix_ignoring_case(location, it)?)));
    let (scheme, rest) = with_scheme.unwrap_or(("", location));
    if scheme == "file://" {
        return Some((scheme.to_owned(), rest));
    }
    let is_user = |name: &str| {
        name.starts_with(|first: char| first.is_ascii_alphabetic())
            && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '-')
    };
    let (user, rest) = rest.split_at(rest.find('@').filter(|at| is_user(&rest[..*at])).map_or(0, |at| at + 1));
    let is_github = ["github.com/", "github.com:"].iter().any(|it| strip_prefix_ignoring_case(rest, it).is_some());
    if scheme.is_empty() && user.is_empty() && !is_github {
        return None;
    }
    let (host, path) = rest.split_at(rest.find(|it| it == '/' || (it == ':' && scheme.is_empty()))? + 1);
    let host = match is_github {
        true if scheme == "ssh://" || !user.is_empty() => format!("{user}github.com:"),
        true => "https://github.com/".to_owned(),
        false => format!("{scheme}{user}{host}"),
    };
    Some((host, path))
}

/// Splits a path into the repository and the directory in it. Without a marker, the repository is `org/repo`.
fn split_path(path: &str, is_local: bool) -> Option<(&str, &str)> {
    let split_at_slash_after =
        |start: usize| path[start..].find('/').map_or((path, ""), |at| path.split_at(start + at));
    if let Some(at) = path.find("_git/") {
        return Some(split_at_slash_after(at + "_git/".len()));
    }
    let marked = path.split_once("//").or_else(|| path.find(".git").map(|at| path.split_at(at + ".git".len())));
    marked.or_else(|| if is_local { Some((path, "")) } else { Some(split_at_slash_after(path.find('/')? + 1)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_split_into_repository_directory_and_ref() {
        for (text, url, directory, reference) in [
            ("github.com/org/repo/a/b?ref=v1", "https://github.com/org/repo", "/a/b", "v1"),
            ("git::https://example.test/a/b/c.git/d?version=x%2Fy", "https://example.test/a/b/c.git", "/d", "x/y"),
            ("https://example.test:8443/a/b/c//d", "https://example.test:8443/a/b/c", "d", ""),
            ("https://example.test/org/project/_git/repo/d", "https://example.test/org/project/_git/repo", "/d", ""),
            ("git@example.test:org/repo/d", "git@example.test:org/repo", "/d", ""),
            ("ssh://git@github.com/org/repo", "git@github.com:org/repo", "", ""),
            ("file:///srv/repo", "file:///srv/repo", "", ""),
        ] {
            let found = Repository::from_url(text).expect(text);
            assert_eq!((&*found.url, &*found.directory, &*found.reference), (url, directory, reference));
        }
        let found = Repository::from_url("github.com/a/b?timeout=90&submodules=false").expect("a URL");
        assert_eq!((found.timeout, found.has_submodules), (Duration::from_secs(90), false));
    }

    #[test]
    fn paths_options_and_other_transports_are_not_urls() {
        for text in [
            "../base",
            "/srv/repo.git",
            "a/b.git",
            "-u@host:a/b",
            "ext::x a/b.git",
            "git://host/a/b",
            "https://host/a",
            "é",
        ] {
            assert_eq!(Repository::from_url(text), None, "{text}");
        }
    }
}
