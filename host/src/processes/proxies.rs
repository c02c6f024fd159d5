//! Tells the user when running processes have other proxy variables than the command, since they read them only once.

use super::process::{self, Process};
use super::supervise;
use crate::Home;
use std::collections::BTreeSet;

const VARIABLES: [&str; 4] = ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY"];

pub fn warn_of_changes(home: &Home, processes: &[Process]) {
    let read = |process: &str| Some(proxy_variables(&std::fs::read(format!("/proc/{process}/environ")).ok()?));
    let wanted = read("self").unwrap_or_default();
    let is_service = supervise::is_running(home);
    // A service has its variables from its unit, so a shell without any asks for no change.
    if is_service && wanted.is_empty() {
        return;
    }
    let ids = processes.iter().filter_map(|process| process::running(home, &process.name));
    if ids.filter_map(|id| read(&id.to_string())).any(|current| current != wanted) {
        let remedy = if is_service { "set them in the service, and restart it" } else { "run: kubus restart" };
        eprintln!("Warning: the running processes keep their proxy variables. To apply those of this shell, {remedy}");
    }
}

/// The `NAME=VALUE` entries for proxies in the content of `/proc/PID/environ`.
fn proxy_variables(environment: &[u8]) -> BTreeSet<String> {
    let entry = |entry: &str| {
        let (name, value) = entry.split_once('=')?;
        let name = VARIABLES.iter().find(|variable| variable.eq_ignore_ascii_case(name))?;
        (!value.is_empty()).then(|| format!("{name}={value}"))
    };
    String::from_utf8_lossy(environment).split('\0').filter_map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_proxy_variables_with_a_value_are_compared() {
        let variables = proxy_variables(b"HOME=/root\0no_proxy=a,b\0HTTP_PROXY=\0NO_PROXY=a,b\0HTTPS_PROXY=p:1\0");
        assert_eq!(Vec::from_iter(variables), ["HTTPS_PROXY=p:1", "NO_PROXY=a,b"]);
    }
}
