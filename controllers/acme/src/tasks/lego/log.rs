//! Turns the log of a failed run of lego into reports that tenants may read. Pure.

use super::Variables;
use crate::plan::Problems;
use crate::tasks::ca::classify;
use kubus_api::acme::{Reason, Report};
use serde_json::Value;

/// Shorter values are settings such as a TTL, whose digits also occur in times and status codes.
const SHORTEST_SECRET_BYTES: usize = 6;

/// The last entry. Version 5 writes a line of JSON; version 4 writes a date, a time and any number of lines.
pub fn last_error(log: &str) -> String {
    let last = log.lines().next_back().and_then(|line| serde_json::from_str::<Value>(line).ok()).unwrap_or_default();
    if let Some((_, error)) = last.get("level").zip(last["error"].as_str()) {
        return error.to_owned();
    }
    let is_date = |word: &str| word.contains('/') && word.split('/').all(|number| number.parse::<u16>().is_ok());
    let mut words = Vec::new();
    for line in log.lines() {
        let starts_entry = line.split(' ').next().is_some_and(is_date);
        if starts_entry {
            words.clear();
        }
        words.extend(line.split_whitespace().skip(if starts_entry { 2 } else { 0 }));
    }
    words.join(" ")
}

/// lego lists the names that failed, as `[NAME] ERROR` or as `[NAME: ERROR]`.
pub fn problems_by_name(error: &str, names: &[&str], variables: &Variables) -> Problems {
    let start = |name: &&str| error.find(&format!("[{name}: ")).or_else(|| error.find(&format!("[{name}] ")));
    let problem = |name: &&str| {
        let first = start(name)?;
        let end = names.iter().filter_map(start).filter(|next| *next > first).min().unwrap_or(error.len());
        Some(((*name).to_owned(), report(error[first..end].trim(), variables)))
    };
    names.iter().filter_map(problem).collect()
}

/// Providers' errors quote their requests, in which some have credentials. Those in a query may be encoded.
pub fn report(error: &str, variables: &Variables) -> Report {
    let mut message = error.to_owned();
    for (name, value) in variables {
        // Some variables are lists, such as `DOMAIN:TOKEN,DOMAIN:TOKEN`.
        let parts = [value.as_str()].into_iter().chain(value.split([',', ':', '"', '\n']));
        for secret in parts.filter(|part| part.len() >= SHORTEST_SECRET_BYTES) {
            message = message.replace(secret, &format!("${name}"));
        }
    }
    let words = Vec::from_iter(message.split(' ').map(|word| word.split_once('?').map_or(word, |(url, _)| url)));
    let kind = error.split_once("urn:ietf:params:acme:error:").and_then(|(_, rest)| rest.split(' ').next());
    let reason = kind.map_or(Reason::DnsUpdateFailed, |kind| classify(kind).0);
    Report::new(reason, format!("lego failed: {}", words.join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_both_versions_name_the_failed_name_and_no_credential() {
        let cause = "token s3cret+token is refused by https://api.test/set?key=s3cret%2Btoken";
        let variables = Variables::from([("TOKEN".into(), "s3cret+token".into())]);
        for log in [
            format!("2027/01/01 10:00:00 [INFO] [a.test] ok\n2027/01/01 10:00:01 Failed:\n[*.a.test] {cause}\n"),
            format!(r#"{{"level":"ERROR","msg":"Error","error":"failed: [*.a.test: {cause}]"}}"#),
        ] {
            let problems = problems_by_name(&last_error(&log), &["a.test", "*.a.test"], &variables);
            assert_eq!(Vec::from_iter(problems.keys()), ["*.a.test"]);
            assert!(problems["*.a.test"].message.ends_with("token $TOKEN is refused by https://api.test/set"));
        }
    }
}
