//! Runs every page of `docs/tutorials/` on a cluster and compares each command's output with the page.

use kubus_tests::tutorial::{Page, Part, follow};
use kubus_tests::{Cluster, images, tools};
use std::path::{Path, PathBuf};

/// Where each command and manifest of the source tutorials runs.
const COVERAGE: &str = include_str!("tutorial_coverage.md");

fn page(name: &str) {
    images::ensure();
    images::of_binary("prom/node-exporter:latest", "node_exporter", &tools::require("prometheus-node-exporter"));
    let page = Page::read(&directory().join(name));
    follow(&page, &Cluster::up(&["--node-name", "minikube"]));
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the repository's root")
}

fn directory() -> PathBuf {
    root().join("docs/tutorials")
}

/// Defines one test per page, so that pages run in parallel, and a test that no page is left out.
macro_rules! pages {
    ($($test:ident $file:literal)*) => {
        $(
            #[test]
            fn $test() {
                page($file);
            }
        )*

        #[test]
        fn every_page_is_followed() {
            let pages: Vec<String> = Page::all(&directory()).into_iter().map(|page| page.name).collect();
            assert_eq!(pages, [$($file),*]);
        }
    };
}

pages! {
    running_applications "1-running-applications.md"
    pods_and_services "2-pods-and-services.md"
    replication "3-replication.md"
    daemons_and_jobs "4-daemons-and-jobs.md"
    pods_in_depth "5-pods-in-depth.md"
    static_pods_and_eviction "6-nodes-by-themselves.md"
    ingress "7-ingress.md"
}

/// The code spans of a Markdown text.
fn quoted(text: &str) -> Vec<&str> {
    text.split('`').skip(1).step_by(2).collect()
}

/// Whether a page has a manifest (`Kind/name`) or runs a command, alone or as part of a longer line.
fn has(page: &Page, wanted: &str) -> bool {
    page.parts.iter().any(|part| match part {
        Part::File { content, .. } => wanted.split_once('/').is_some_and(|(kind, name)| {
            let words: Vec<&str> = content.split_whitespace().collect();
            words.windows(5).any(|five| five == ["kind:", kind, "metadata:", "name:", name])
        }),
        Part::Step { command, .. } => {
            let command = command.split_whitespace().collect::<Vec<_>>().join(" ");
            let ends = |rest: &str| rest.is_empty() || rest.starts_with([')', '|', '&', '>']);
            command.match_indices(wanted).any(|(at, _)| ends(command[at + wanted.len()..].trim_start()))
        }
    })
}

/// Checks the rows of the coverage table. Each must name a file or give a reason for not running. A page that it names
/// must contain the commands after "as" or, without those, the ones in the first column.
fn wrong_rows(table: &str, pages: &[Page]) -> Vec<String> {
    let mut wrong = Vec::new();
    let rows = table.lines().filter_map(|row| row.strip_prefix("| ")?.split_once(" | "));
    for (first, second) in rows.filter(|(_, second)| *second != "shown by |") {
        let is_file = |word: &&str| word.contains('/') && !word.contains(' ') && word.starts_with(char::is_lowercase);
        let (files, others): (Vec<&str>, Vec<&str>) = quoted(second).into_iter().partition(is_file);
        if files.is_empty() && !second.starts_with("not run: ") {
            wrong.push(format!("{first}: neither a file nor a reason"));
        }
        let is_named = |page: &&Page| files.contains(&format!("docs/tutorials/{}", page.name).as_str());
        let Some(page) = pages.iter().find(is_named) else { continue };
        let wanted = if others.is_empty() { quoted(first) } else { others };
        let missing = wanted.into_iter().filter(|wanted| !has(page, wanted));
        wrong.extend(missing.map(|wanted| format!("{} does not have {wanted}", page.name)));
    }
    wrong
}

#[test]
fn pages_match_the_coverage_table() {
    assert_eq!(wrong_rows(COVERAGE, &Page::all(&directory())), Vec::<String>::new());
}

#[test]
fn files_in_the_coverage_table_exist() {
    // Other code spans with a slash are images and resources, such as `prom/node-exporter`.
    let is_file = |span: &&str| span.contains('/') && [".rs", ".md", ".story"].iter().any(|end| span.ends_with(end));
    for file in quoted(COVERAGE).into_iter().filter(is_file) {
        assert!(root().join(file).exists(), "tutorial_coverage.md names {file}, which does not exist");
    }
}

#[test]
fn wrong_rows_are_found() {
    let step = |command: &str| Part::Step { line: 1, command: command.to_owned(), shown: String::new() };
    let content = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: a\n".to_owned();
    let file = Part::File { name: "a.yaml".to_owned(), content };
    let parts = vec![file, step("kubectl get po -o wide"), step("kubectl get ns | sort")];
    let pages = [Page { name: "1-a.md".to_owned(), parts }];
    for (row, is_right) in [
        ("| `kubectl get po -o wide`, `kubectl get ns`, `Pod/a` | `docs/tutorials/1-a.md` |", true),
        ("| `kubectl get po` | `docs/tutorials/1-a.md` |", false),
        ("| `kubectl get po` | `docs/tutorials/1-a.md`, as `kubectl get po -o wide` |", true),
        ("| `Pod/b` | `docs/tutorials/1-a.md` |", false),
        ("| `docker ps` | somewhere |", false),
        ("| `docker ps` | not run: it asks Docker |", true),
    ] {
        assert_eq!(wrong_rows(row, &pages).is_empty(), is_right, "{row}");
    }
}
