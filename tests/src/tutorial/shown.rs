//! Comparison of what a command prints with what a page shows. Times, ages, addresses and random parts of names differ each
//! time; a random part that a page names twice must be the same both times.

use regex::{Captures, Regex};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// Stands for the rest of a line, or alone in a line for any number of lines.
const LEFT_OUT: &str = "…";
/// Characters of random parts of names.
const RANDOM: &str = "[bcdfghjklmnpqrstvwxz2456789]";

/// What differs each time, with what it looks like; the first that fits is taken. Random parts of names are `None`.
static CHANGING: LazyLock<Vec<(Regex, Option<&str>)>> = LazyLock::new(|| {
    let age = r"(?:\d+[smhdy])+";
    let row = |pattern: String, looks: Option<&'static str>| {
        (Regex::new(&format!("^(?:{pattern})")).expect("a pattern"), looks)
    };
    vec![
        row(LEFT_OUT.to_owned(), Some(".*")),
        row(
            r"[A-Z][a-z]{2}, \d\d [A-Z][a-z]{2} \d{4} \d\d:\d\d:\d\d [+-]\d{4}".to_owned(),
            Some(r"[A-Z][a-z]{2}, .* [+-]\d{4}"),
        ),
        row(r"\d{4}-\d\d-\d\dT\d\d:\d\d:[\d.]+Z".to_owned(), Some(r"\d{4}-\d\d-\d\dT\d\d:\d\d:[\d.]+Z")),
        row(r"[0-9a-f]{64}".to_owned(), Some(r"[0-9a-f]{64}")),
        row(r"\d+\.\d+\.\d+\.\d+".to_owned(), Some(r"\d+\.\d+\.\d+\.\d+")),
        row(format!(r"{age} \(x\d+ over {age}\)"), Some(r"(?:\d+[smhdy])+(?: \(x\d+ over (?:\d+[smhdy])+\))?")),
        row(format!(r"{age}\b"), Some(r"(?:(?:\d+[smhdy])+|<unknown>)")),
        // Names of children: a hash of the template, the minute of a schedule, five random characters.
        row(format!(r"-(?:{RANDOM}{{8,10}}|\d{{8,10}}|{RANDOM}{{5}})\b"), None),
        row(r":3[0-2]\d{3}/".to_owned(), Some(r":3[0-2]\d{3}/")),
    ]
});

/// Whether a page shows a command that fails.
pub fn is_error(shown: &str) -> bool {
    shown
        .lines()
        .any(|line| line.to_lowercase().starts_with("error") || line.contains("command terminated with exit code"))
}

/// Random parts of names: as the page has them, and as they are this time.
#[derive(Clone, Debug, Default)]
pub struct Names(BTreeMap<String, String>);

impl Names {
    /// A command with the names of this time.
    pub fn in_command(&self, command: &str) -> String {
        static PART: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"-[a-z0-9]{5,10}\b").expect("a pattern"));
        let named = |found: &Captures<'_>| self.0.get(&found[0]).cloned().unwrap_or_else(|| found[0].to_owned());
        PART.replace_all(command, named).into_owned()
    }

    /// Compares an output with what the page shows, and learns the names in it. A page that shows nothing leaves it out.
    pub fn compare(&mut self, shown: &str, output: &str) -> Result<(), String> {
        if shown.is_empty() {
            return Ok(());
        }
        let mut learned = self.clone();
        let mut rest: Vec<&str> = output.lines().map(str::trim_end).filter(|line| !line.is_empty()).collect();
        let missing =
            |line: &str| Err(format!("The page shows\n{line}\nwhich is not there or not in its place:\n{output}"));
        let lines: Vec<&str> = shown.lines().map(str::trim_end).collect();
        let is_sorted_by_chance = |line: &&&str| **line != LEFT_OUT && self.pattern(line).2;
        // Lines with a random name stand anywhere, since they are sorted by it.
        for line in lines.iter().filter(is_sorted_by_chance) {
            let (pattern, parts, _) = learned.pattern(line);
            // What the page names otherwise is something else.
            let is_new = |part: &str| learned.0.values().all(|known| known != part);
            let found = rest.iter().enumerate().find_map(|(at, text)| {
                let found: Vec<&str> =
                    pattern.captures(text)?.iter().skip(1).flatten().map(|part| part.as_str()).collect();
                found.iter().all(|part| is_new(part)).then_some((at, found))
            });
            let Some((at, found)) = found else { return missing(line) };
            learned.0.extend(parts.into_iter().zip(found.into_iter().map(str::to_owned)));
            rest.remove(at);
        }
        // The others stand in the page's order.
        let (mut reached, mut gap) = (0, false);
        for line in lines.iter().filter(|line| !is_sorted_by_chance(line)) {
            if *line == LEFT_OUT {
                gap = true;
                continue;
            }
            let (pattern, ..) = learned.pattern(line);
            let found = rest.iter().skip(reached).position(|text| pattern.is_match(text));
            let Some(at) = found.map(|at| at + reached) else { return missing(line) };
            if !gap && at != reached {
                return Err(format!("The page does not show\n{}\nwhich is there:\n{output}", rest[reached]));
            }
            rest.remove(at);
            (reached, gap) = (at, false);
        }
        if let (false, Some(more)) = (shown.lines().any(|line| line.trim_end() == LEFT_OUT), rest.first()) {
            return Err(format!("The page does not show\n{more}\nwhich is there:\n{output}"));
        }
        *self = learned;
        Ok(())
    }

    /// What a line looks like, the random parts in it that are not known yet, and whether it has any.
    fn pattern(&self, line: &str) -> (Regex, Vec<String>, bool) {
        let indent = line.len() - line.trim_start().len();
        let (mut pattern, mut unknown) = (format!("^ {{{indent}}}"), Vec::new());
        let mut rest = line.trim_start();
        let (mut before, mut random) = (' ', false);
        while let Some(next) = rest.chars().next() {
            let changing = CHANGING.iter().find_map(|(looks_like, looks)| {
                let found = looks_like.find(rest)?.as_str();
                let within_word =
                    before.is_ascii_alphanumeric() && found.starts_with(|c: char| c.is_ascii_alphanumeric());
                // `period=10s` is a setting and no age.
                let setting = before == '=' && found.ends_with(|c: char| c.is_ascii_alphabetic());
                (!within_word && !setting).then_some((found, looks))
            });
            random |= matches!(changing, Some((_, None)));
            let taken = match changing {
                Some((text, Some(looks))) => {
                    pattern.push_str(looks);
                    text.len()
                }
                Some((text, None)) if self.0.contains_key(text) => {
                    pattern.push_str(&regex::escape(&self.0[text]));
                    text.len()
                }
                Some((text, None)) => {
                    unknown.push(text.to_owned());
                    pattern.push_str(&format!("(-{RANDOM}{{5,10}}|-\\d{{8,10}})"));
                    text.len()
                }
                None if next == ' ' => {
                    pattern.push_str(r"[ \t]+");
                    rest.len() - rest.trim_start().len()
                }
                None => {
                    pattern.push_str(&regex::escape(&next.to_string()));
                    next.len_utf8()
                }
            };
            before = rest[..taken].chars().next_back().unwrap_or(' ');
            rest = &rest[taken..];
        }
        pattern.push('$');
        (Regex::new(&pattern).expect("escaped"), unknown, random)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHOWN: &str = "NAME          READY   STATUS        RESTARTS   AGE\nboard-b7kqm   1/1     Terminating   0          2m2s\n\
                         board-t2xwn   1/1     Running       0          2m2s\n";

    #[test]
    fn names_are_learned_and_used_again() {
        let mut names = Names::default();
        let output = "NAME        READY STATUS      RESTARTS AGE\nboard-bbbbb 1/1   Running     0        1s\n\
                      board-ccccc 1/1   Terminating 0        17s\n";
        assert_eq!(names.compare(SHOWN, output), Ok(()));
        assert_eq!(
            names.in_command("kubectl delete pod board-b7kqm -n kube-system"),
            "kubectl delete pod board-ccccc -n kube-system"
        );
        assert_eq!(names.compare("pod \"board-t2xwn\" deleted", "pod \"board-bbbbb\" deleted\n"), Ok(()));
        assert!(names.compare("pod \"board-t2xwn\" deleted", "pod \"board-ccccc\" deleted\n").is_err());
    }

    #[test]
    fn random_names_are_sorted_by_chance() {
        let shown = "NAME\nboard-single   1/1\nboard-r6zgp   1/1\n";
        assert_eq!(Names::default().compare(shown, "NAME\nboard-bbbbb 1/1\nboard-single 1/1\n"), Ok(()));
        assert!(Names::default().compare(shown, "board-bbbbb 1/1\nboard-single 1/1\nNAME\n").is_err());
    }

    #[test]
    fn a_new_name_is_none_that_is_known() {
        let mut names = Names::default();
        assert_eq!(names.compare("pod/board-t2xwn created\n", "pod/board-bbbbb created\n"), Ok(()));
        let shown = "board-5hjvc   1/1   Running\nboard-t2xwn   1/1   Running\n";
        assert_eq!(names.compare(shown, "board-bbbbb 1/1 Running\nboard-ccccc 1/1 Running\n"), Ok(()));
        assert_eq!(names.in_command("kubectl delete pod board-5hjvc"), "kubectl delete pod board-ccccc");
    }

    #[test]
    fn what_is_missing_or_more_or_otherwise_is_found() {
        for output in [
            "NAME READY STATUS RESTARTS AGE\nboard-bbbbb 1/1 Running 0 1s\n",
            "NAME READY STATUS RESTARTS AGE\nboard-bbbbb 1/1 Running 0 1s\nboard-ccccc 1/1 Running 0 1s\n",
            "NAME READY STATUS RESTARTS AGE\nboard-bbbbb 1/1 Running 0 1s\nboard-ccccc 1/1 Terminating 0 1s\nmore\n",
        ] {
            assert!(Names::default().compare(SHOWN, output).is_err(), "{output}");
        }
        let liveness = "    Liveness:  http-get http://:8080/ delay=0s timeout=1s period=10s #success=1 #failure=3";
        assert_eq!(Names::default().compare(liveness, liveness), Ok(()));
        assert!(Names::default().compare(liveness, &liveness.replace("10s", "9s")).is_err());
    }

    #[test]
    fn a_page_may_leave_lines_and_ends_of_lines_out() {
        let output = "Name: a\nLabels: x\nStatus: Running\nIP: 10.0.0.1\n";
        assert_eq!(Names::default().compare("Name: a\n…\nStatus: …\n…\n", output), Ok(()));
        assert_eq!(Names::default().compare("…\nIP: 172.17.0.12\n", output), Ok(()));
        assert!(Names::default().compare("Name: a\nStatus: Running\n…\n", output).is_err());
        assert!(Names::default().compare("…\nStatus: Running\nName: a\n…\n", output).is_err());
    }
}
