//! Paths that are not served because their access control cannot be honoured. Pure.
//!
//! A broader route often leads to the same backend, so a block covers every spelling of a path that nginx would have matched.

use crate::table::Route;
use std::sync::Arc;

/// How a blocked path is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    Exact,
    /// Whole path segments.
    Prefix,
    /// A string prefix or a regular expression; everything that starts with its literal part is blocked.
    Pattern,
    /// Every path, including those of more specific routes.
    Host,
}

#[derive(Debug)]
struct Block {
    literal: String,
    /// As in nginx, a longer path takes precedence.
    length: usize,
    scope: Scope,
    route: Arc<Route>,
}

/// The blocked paths of one host.
#[derive(Debug, Default)]
pub struct Blocklist(Vec<Block>);

impl Blocklist {
    pub fn add(&mut self, path: &str, scope: Scope, route: Arc<Route>) {
        let literal = if scope == Scope::Pattern { literal_prefix(path) } else { path };
        let literal = normalize(literal).to_ascii_lowercase();
        self.0.push(Block { literal, length: path.trim_end_matches('/').len(), scope, route });
    }

    /// The blocked route that covers `path`. `served` returns the length of the best served path that matches its argument.
    pub fn find(&self, path: &str, served: impl Fn(&str) -> Option<usize>) -> Option<&Arc<Route>> {
        if self.0.is_empty() {
            return None;
        }
        // Backends differ in whether they normalize.
        [path, &normalize(path)].into_iter().find_map(|path| {
            let (served, path) = (served(path), path.to_ascii_lowercase());
            let covers = |block: &&Block| {
                let rest =
                    path.strip_prefix(&block.literal).filter(|_| served.is_none_or(|served| served <= block.length));
                match block.scope {
                    Scope::Host => true,
                    Scope::Exact => rest == Some(""),
                    Scope::Prefix => rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', ';'])),
                    Scope::Pattern => rest.is_some(),
                }
            };
            self.0.iter().find(covers).map(|block| &block.route)
        })
    }
}

/// Decodes percent escapes and resolves empty and dot segments. The result has no trailing slash.
fn normalize(path: &str) -> String {
    let decoded = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
    let mut segments = Vec::new();
    for segment in decoded.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }
    segments.into_iter().flat_map(|segment| ["/", segment]).collect()
}

/// What every match of a regular expression starts with.
fn literal_prefix(pattern: &str) -> &str {
    let mut depth = 0_i32;
    for character in pattern.chars() {
        depth += i32::from(character == '(') - i32::from(character == ')');
        // Parentheses that are escaped or in a class cannot be counted.
        if character == '|' && (depth <= 0 || pattern.contains(['\\', '['])) {
            return "";
        }
    }
    let (literal, rest) = pattern.split_at(pattern.find(|c| r"\.^$*+?()[]{}".contains(c)).unwrap_or(pattern.len()));
    // These quantifiers make the last character optional.
    if rest.starts_with(['*', '?', '{']) { literal.strip_suffix(|_| true).unwrap_or_default() } else { literal }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_blocked_path_is_blocked() {
        for (rule, scope, blocked, open) in [
            (
                "/admin",
                Scope::Prefix,
                "/admin /admin/x //admin /%61dmin /x/../admin /admin/../x /ADMIN /admin;x",
                "/ /administer",
            ),
            ("/admin", Scope::Exact, "/admin /./admin /admin/", "/admin/x"),
            ("/admin(/|$)(.*)", Scope::Pattern, "/admin /admin/x", "/shop"),
            ("/users?", Scope::Pattern, "/user /users", "/use"),
            ("/a|/b", Scope::Pattern, "/a /b", ""),
            ("/", Scope::Prefix, "/ /x /public/../x /public/%2e%2e/x", "/public/x"),
            ("/admin", Scope::Host, "/ /public", ""),
        ] {
            let mut list = Blocklist::default();
            list.add(rule, scope, Arc::default());
            let served = |path: &str| Some(if path.starts_with("/public") { "/public".len() } else { 0 });
            for (paths, expected) in [(blocked, true), (open, false)] {
                for path in paths.split_whitespace() {
                    assert_eq!(list.find(path, served).is_some(), expected, "{rule} {scope:?}: {path}");
                }
            }
        }
    }
}
