//! The store as a whole: search, crashes and limits.

use super::*;
use crate::{AccessStart, LogPage, LogQuery, MissingNode, NodeError, NodeLogs, PodInfo};
use rand::prelude::*;
use std::time::Instant;

const SECOND: i64 = 1_000_000_000;
const LIMITS: LogLimits = LogLimits { retention: Duration::from_secs(1_400), disk_bytes: 1 << 20 };

fn source(store: &LogStore, pod: &str) -> Arc<Source> {
    let info = PodInfo { namespace: "shop".into(), name: pod.into(), uid: pod.into(), ..PodInfo::default() };
    store.source(pod, SourceInfo { pod: Arc::new(info), container: "app".into(), attempt: 0 })
}

fn append(store: &LogStore, pod: &str, lines: &[(i64, String)]) {
    let mut batch = Lines::default();
    for (time_ns, text) in lines {
        batch.push(Line { time_ns: *time_ns, is_stderr: false, is_partial: false, text: text.as_bytes() });
    }
    store.append(&source(store, pod), batch).expect("appended");
}

fn numbered(seconds: std::ops::Range<i64>) -> Vec<(i64, String)> {
    seconds.map(|second| (second * SECOND, format!("line {second}"))).collect()
}

fn page(store: &LogStore, url: &str) -> LogPage {
    let query = LogQuery::from_url(url).expect(url);
    let found = store.search("n1", &query, 1_000 * SECOND, Instant::now() + Duration::from_secs(60));
    found.expect(url).into_page(&query, Vec::new())
}

/// The text of all pages.
fn texts(store: &LogStore, url: &str) -> Vec<String> {
    let (mut all, mut token) = (Vec::new(), String::new());
    loop {
        let page = page(store, &format!("{url}&continue={token}"));
        all.extend(page.lines.into_iter().map(|line| line.text));
        token = page.continue_token;
        if token.is_empty() {
            return all;
        }
    }
}

#[test]
fn pod_that_was_deleted_before_the_access_began_is_neither_found_nor_counted() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = LogStore::open(directory.path(), LIMITS).expect("a store");
    let created_later = PodInfo { name: "new".into(), uid: "new".into(), revision: 8, ..PodInfo::default() };
    let new = store.source("new", SourceInfo { pod: Arc::new(created_later), container: "app".into(), attempt: 0 });
    for (pod, last_second) in [("deleted-before", 9), ("deleted-after", 11), ("existing", 9), ("new", 9)] {
        append(&store, pod, &[(SECOND, "first".to_owned()), (last_second * SECOND, "last".to_owned())]);
    }
    drop(new);
    let mut start = AccessStart::new(7, 10_000);
    start.existing.insert("existing".to_owned());
    let query =
        LogQuery { access_start: Some(start), ..LogQuery::from_url("search=first&count=pod").expect("a query") };
    let found = store.search("n1", &query, 1_000 * SECOND, Instant::now() + Duration::from_secs(60)).expect("lines");
    let mut pods = Vec::from_iter(found.lines.iter().map(|line| line.pod.as_str()));
    pods.sort_unstable();
    assert_eq!(pods, ["deleted-after", "existing", "new"]);
    assert_eq!(found.pods.len(), 3);
}

#[test]
fn pages_have_every_match_once_and_in_order() {
    let (directory, mut random) = (tempfile::tempdir().expect("a directory"), StdRng::seed_from_u64(3));
    let store = LogStore::open(directory.path(), LIMITS).expect("a store");
    let mut all = Vec::new();
    for batch in 0..60 {
        let pod = ["a", "b", "c"][random.random_range(0..3)];
        // Times repeat and go back.
        let line = |index: usize| {
            ((batch + random.random_range(0..3)) * SECOND, format!("{} {batch}.{index}", ["error", "fine"][index % 2]))
        };
        let lines: Vec<(i64, String)> = (0..5).map(line).collect();
        all.extend(lines.iter().map(|(time, text)| (*time, pod, text.clone())));
        append(&store, pod, &lines);
        if random.random_bool(0.4) {
            source(&store, pod).seal(&LIMITS).expect("sealed");
        }
    }
    all.sort_by_key(|(time, pod, _)| (*time, *pod));
    let is_match =
        |(time, _, text): &&(i64, &str, String)| text.starts_with("error") && (10..50).contains(&(time / SECOND));
    let mut expected: Vec<String> = all.iter().filter(is_match).map(|(.., text)| text.clone()).collect();
    let url = "search=^error&since=1970-01-01T00:00:10Z&until=1970-01-01T00:00:50Z&limit=7";
    assert_eq!(texts(&store, url), expected);
    expected.reverse();
    assert_eq!(texts(&store, &format!("{url}&order=newest")), expected);
    let count =
        |range: std::ops::Range<i64>| all.iter().filter(|(time, ..)| range.contains(&(time / SECOND))).count() as u64;
    let histogram = page(&store, &format!("{}&buckets=2", url.replace("^error", ""))).histogram;
    assert_eq!(histogram, [count(10..30), count(30..50)]);
}

#[test]
fn severity_filters_lines_and_the_histogram_beyond_the_page() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = LogStore::open(directory.path(), LIMITS).expect("a store");
    for (second, text) in (0..).zip(["ERROR a", "WARN b", "INFO c", "d", "ERROR e"]) {
        append(&store, "a", &[(second * SECOND, text.into())]);
        source(&store, "a").seal(&LIMITS).expect("sealed");
    }
    assert_eq!(texts(&store, "severity=warning"), ["ERROR a", "WARN b", "ERROR e"]);
    assert_eq!(texts(&store, "severity=error&search=e"), ["ERROR e"]);
    let url = "severity=warning&since=1970-01-01T00:00:00Z&until=1970-01-01T00:00:10Z&buckets=1&limit=1";
    assert_eq!(page(&store, url).histogram, [3]);
}

#[test]
fn context_crosses_blocks() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = LogStore::open(directory.path(), LIMITS).expect("a store");
    for seconds in [0..3, 3..4, 4..5] {
        source(&store, "a").seal(&LIMITS).expect("sealed");
        append(&store, "a", &numbered(seconds));
    }
    let line = page(&store, "search=line 3&context=2").lines.remove(0);
    let context: Vec<&str> = line.before.iter().chain(&line.after).map(|line| line.text.as_str()).collect();
    assert_eq!((context, line.before.len()), (vec!["line 1", "line 2", "line 4"], 2));
}

#[test]
fn a_crash_at_any_byte_neither_loses_nor_repeats_a_line() {
    let directory = tempfile::tempdir().expect("a directory");
    let open = || LogStore::open(directory.path(), LIMITS).expect("a store");
    let (store, log) = (open(), numbered(0..6));
    let (segment, head) = (directory.path().join("a/0.segment"), directory.path().join("a/2.head"));
    let read = |path: &Path| std::fs::read(path).expect("a file");
    append(&store, "a", &log[..2]);
    source(&store, "a").seal(&LIMITS).expect("sealed");
    log[2..].chunks(2).for_each(|lines| append(&store, "a", lines));
    let (first_block, whole_head) = (read(&segment), read(&head));
    source(&store, "a").seal(&LIMITS).expect("sealed");
    let both_blocks = read(&segment);
    let in_append = (0..=whole_head.len()).map(|end| (&first_block[..], &whole_head[..end]));
    let in_seal = (first_block.len()..=both_blocks.len()).map(|end| (&both_blocks[..end], &whole_head[..]));
    for (segment_bytes, head_bytes) in in_append.chain(in_seal) {
        std::fs::write(&segment, segment_bytes).and_then(|()| std::fs::write(&head, head_bytes)).expect("written");
        let store = open();
        let mut resume = Resume::after(source(&store, "a").cursor().expect("unfinished"));
        let is_new = |(time_ns, _): &&(i64, String)| {
            resume.judge(&Line { time_ns: *time_ns, is_stderr: false, is_partial: false, text: b"" }) == Verdict::Store
        };
        append(&store, "a", &log.iter().filter(is_new).cloned().collect::<Vec<_>>());
        let expected: Vec<&str> = log.iter().map(|(_, text)| text.as_str()).collect();
        assert_eq!(texts(&store, ""), expected, "{} {}", segment_bytes.len(), head_bytes.len());
    }
}

#[test]
fn a_damaged_block_is_reported_and_the_others_are_read() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = LogStore::open(directory.path(), LIMITS).expect("a store");
    for seconds in [0..2, 2..4] {
        append(&store, "a", &numbered(seconds));
        source(&store, "a").seal(&LIMITS).expect("sealed");
    }
    let path = directory.path().join("a/0.segment");
    let mut bytes = std::fs::read(&path).expect("a segment");
    *bytes.last_mut().expect("a byte") ^= 1;
    std::fs::write(path, bytes).expect("written");
    let page = page(&store, "");
    assert_eq!(
        (page.lines.len(), page.dropped[0].reason.as_str(), page.dropped[0].from.as_second()),
        (2, "damaged file", 2)
    );
}

#[test]
fn a_noisy_pod_pushes_out_only_its_own_lines() {
    let (directory, mut random) = (tempfile::tempdir().expect("a directory"), StdRng::seed_from_u64(4));
    let store = LogStore::open(directory.path(), LIMITS).expect("a store");
    append(&store, "quiet", &numbered(0..3));
    for second in 10..50 {
        let text = |_| (second * SECOND, format!("{:032x}", random.random::<u128>()));
        append(&store, "noisy", &(0..2_000).map(text).collect::<Vec<_>>());
        source(&store, "noisy").seal(&LIMITS).expect("sealed");
        store.maintain(second * SECOND).expect("maintained");
        assert!(store.disk_bytes() <= LIMITS.disk_bytes);
    }
    let store = LogStore::open(directory.path(), LIMITS).expect("a store");
    assert_eq!(texts(&store, "namespace=shop&pod=quiet").len(), 3);
    let noisy = page(&store, "namespace=shop&pod=noisy&limit=1");
    let [dropped] = noisy.dropped.as_slice() else { panic!("{:?}", noisy.dropped) };
    assert_eq!((dropped.from.as_second(), dropped.reason.as_str()), (10, "disk limit"));
    assert_eq!(dropped.until.as_second() + 1, noisy.lines[0].time.as_second());
}

#[test]
fn old_and_surplus_sources_are_removed() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = LogStore::open(directory.path(), LIMITS).expect("a store");
    // The limit of a 1 MiB store is 32.
    (0..34).for_each(|second| append(&store, &format!("job{second}"), &numbered(second..second + 1)));
    let running = source(&store, "job0");
    store.maintain(100 * SECOND).expect("maintained");
    let found = page(&store, "namespace=shop");
    assert_eq!((found.lines.len(), found.dropped[0].until.as_second()), (32, 2));
    assert_eq!(page(&store, "namespace=other").dropped, []);
    store.maintain(1_430 * SECOND).expect("maintained");
    assert_eq!(texts(&store, ""), ["line 30", "line 31", "line 32", "line 33"]);
    assert_eq!((store.sources().len(), running.lines()), (5, 1..1));
}

#[test]
fn follow_waits_for_a_reader_that_is_behind() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = LogStore::open(directory.path(), LIMITS).expect("a store");
    append(&store, "a", &numbered(0..9));
    source(&store, "a").finish().expect("finished");
    let (query, behind) = (LogQuery::from_url("follow=true").expect("valid"), source(&store, "b"));
    let complete_ns = || {
        store.search("n1", &query, 100 * SECOND, Instant::now() + Duration::from_secs(60)).expect("found").complete_ns
    };
    assert_eq!(complete_ns(), Some(99 * SECOND));
    // The note expires after 2 s. An attempt is repeated only if the test stalled, never because of its result.
    let attempt = |_| {
        let noted = Instant::now();
        behind.expect(4 * SECOND);
        let held = complete_ns();
        (noted.elapsed() < Duration::from_secs(2)).then_some(held)
    };
    assert_eq!((0..5).find_map(attempt).expect("an attempt that did not stall"), Some(4 * SECOND));
    behind.finish().expect("finished");
    assert_eq!(complete_ns(), Some(99 * SECOND));
}

#[test]
fn a_search_past_its_deadline_names_the_limit() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = LogStore::open(directory.path(), LIMITS).expect("a store");
    append(&store, "a", &numbered(0..1));
    let result = store.search("n1", &LogQuery::from_url("").expect("valid"), 0, Instant::now());
    assert!(matches!(result, Err(NodeError::Limit(message)) if message.contains("exceeded 8 s on node n1")));
}

fn temporary_store() -> (tempfile::TempDir, LogStore) {
    let directory = tempfile::tempdir().expect("a directory");
    let store = LogStore::open(directory.path(), LIMITS).expect("a store");
    (directory, store)
}

fn append_texts(store: &LogStore, pod: &str, texts: &[&str]) {
    append(store, pod, &texts.iter().map(|text| (SECOND, (*text).to_owned())).collect::<Vec<_>>());
}

#[test]
fn search_matches_displayed_text_also_through_the_index() {
    let (_directory, store) = temporary_store();
    let mut lines = Lines::default();
    lines.push(Line {
        time_ns: 0,
        is_stderr: false,
        is_partial: false,
        text: b"\x1b[31mERR\x1b[0mOR Andr\xe9 failed\r",
    });
    store.append(&source(&store, "a"), lines).expect("appended");
    for _ in ["head", "segment"] {
        let urls = ["search=^ERROR Andr. failed$", "search=Andr\u{fffd} f", "search=31m", "exclude=ERROR A"];
        assert_eq!(urls.map(|url| texts(&store, url).len()), [1, 1, 0, 0]);
        source(&store, "a").seal(&LIMITS).expect("sealed");
    }
}

#[test]
fn stack_trace_is_selected_as_a_whole_although_it_fills_a_block() {
    let (_directory, store) = temporary_store();
    let trace = ["ERROR payment", "\tat shop.Cart.pay(Cart.java:1)", "\tat shop.Main.run(Main.java:2)"];
    append_texts(&store, "a", &[&"0".repeat(BLOCK_BYTES as usize), trace[0], trace[1]]);
    append_texts(&store, "a", &[trace[2], "INFO done"]);
    assert_eq!(source(&store, "a").extents().0.len(), 1);
    for url in ["search=payment", "search=Main.run&limit=1", "severity=error"] {
        assert_eq!(texts(&store, url), trace, "{url}");
    }
    assert_eq!(texts(&store, "exclude=payment&exclude=^0"), ["INFO done"]);
    assert_eq!(texts(&store, "severity=error&exclude=Main"), trace[..2]);
    assert_eq!(page(&store, "search=payment").lines[2].severity, "error");
}

#[test]
fn counts_by_pod_cover_the_matches_beyond_the_page() {
    let (_directory, store) = temporary_store();
    append_texts(&store, "a", &[r#"{"status":500}"#, r#"{"status":200}"#, "status 500"]);
    append_texts(&store, "b", &[r#"{"status":502}"#, r#"{"status":503}"#]);
    append(&store, "c", &numbered(5..9));
    let counts = |filter: &str| -> Vec<String> {
        let pods = page(&store, &format!("count=pod&limit=1&{filter}")).pods;
        pods.iter().map(|count| format!("{} {}", count.pod, count.lines)).collect()
    };
    assert_eq!(counts(""), ["c 4", "a 3", "b 2"]);
    assert_eq!(counts("until=1970-01-01T00:00:06Z"), ["a 3", "b 2", "c 1"]);
    assert_eq!(counts("field=status>=500"), ["b 2", "a 1"]);
}

#[test]
fn previous_run_is_found_beside_a_sidecar_and_before_a_silent_run() {
    let (directory, store) = temporary_store();
    let run = |container: &str, attempt| SourceInfo { container: container.into(), attempt, ..SourceInfo::default() };
    for (id, info) in [("app0", run("app", 0)), ("app1", run("app", 1)), ("proxy0", run("proxy", 0))] {
        store.source(id, info);
        append_texts(&store, id, &[id]);
    }
    assert_eq!(texts(&store, "previous=true"), ["app0"]);
    store.sources().iter().for_each(|source| source.note_run(&run("app", 2)).expect("saved"));
    assert_eq!(texts(&LogStore::open(directory.path(), LIMITS).expect("a store"), "previous=true"), ["app1"]);
}

#[test]
fn follower_is_told_of_gaps_behind_its_position() {
    let (_directory, store) = temporary_store();
    let token = page(&store, "follow=true").continue_token;
    source(&store, "finished").finish().expect("finished");
    for pod in ["finished", "unread"] {
        source(&store, pod).abandon(900 * SECOND).expect("saved");
    }
    store.maintain(2_000 * SECOND).expect("maintained");
    let dropped = page(&store, &format!("follow=true&continue={token}")).dropped;
    assert_eq!(dropped.iter().map(|gap| gap.pod.as_str()).collect::<Vec<_>>(), ["unread"]);
}

#[test]
fn follow_returns_each_line_once_despite_late_lines_outages_and_restarts() {
    for seed in 0..4 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut nodes = [temporary_store(), temporary_store()];
        let mut written = Vec::new();
        let mut followed = Vec::new();
        let mut token = String::new();
        for second in 100..180 {
            let has_faults = second < 130;
            let query = LogQuery::from_url(&format!("follow=true&limit=5&continue={token}")).expect("valid");
            let mut merged = NodeLogs::default();
            let mut missing = Vec::new();
            for (node, (directory, store)) in ["m", "n"].into_iter().zip(&mut nodes) {
                if has_faults {
                    let pod = format!("{node}{}", random.random_range(0..3));
                    let line =
                        |index| ((second - random.random_range(0..9)) * SECOND, format!("{pod} {second} {index}"));
                    let lines = [0, 1].map(line);
                    append(store, &pod, &lines);
                    written.extend(lines.map(|(_, text)| text));
                    // Otherwise the search waits for the reader, by the real clock.
                    source(store, &pod).expect(i64::MAX);
                    if random.random_bool(0.1) {
                        source(store, &pod).seal(&LIMITS).expect("sealed");
                        *store = LogStore::open(directory.path(), LIMITS).expect("a store");
                        store.raise_watermark(second * SECOND);
                    }
                }
                if has_faults && random.random_bool(0.3) {
                    missing.push(MissingNode { node: node.into(), reason: "down".into() });
                    continue;
                }
                let part = store.search(node, &query, second * SECOND, Instant::now() + Duration::from_secs(60));
                merged.merge(part.expect("found"), &query);
            }
            let page = merged.into_page(&query, missing);
            assert_eq!(page.dropped, []);
            followed.extend(page.lines.into_iter().map(|line| line.text));
            token = page.continue_token;
        }
        written.sort();
        followed.sort();
        assert_eq!(followed, written, "seed {seed}");
    }
}

#[test]
fn silent_pod_is_the_last_of_its_name_after_a_restart() {
    let (directory, store) = temporary_store();
    append(&store, "task", &numbered(1..2));
    let pod = PodInfo {
        namespace: "shop".into(),
        name: "task".into(),
        uid: "later".into(),
        created_ms: 5_000,
        ..PodInfo::default()
    };
    store.source("later", SourceInfo { pod: Arc::new(pod), ..SourceInfo::default() }).finish().expect("saved");
    store.maintain(1_401 * SECOND).expect("maintained");
    let store = LogStore::open(directory.path(), LIMITS).expect("a store");
    assert_eq!(page(&store, "namespace=shop&pod=task").last_pod.expect("a pod").uid, "later");
}

#[test]
fn only_the_owner_can_read_stored_logs() {
    use std::os::unix::fs::PermissionsExt;
    let directory = tempfile::tempdir().expect("a directory");
    let store = LogStore::open(&directory.path().join("logs"), LIMITS).expect("a store");
    append(&store, "a", &numbered(0..2));
    for (name, expected) in [("logs", 0o700), ("logs/a/source.json", 0o600), ("logs/a/0.head", 0o600)] {
        let mode = std::fs::metadata(directory.path().join(name)).expect(name).permissions().mode();
        assert_eq!(mode & 0o777, expected, "{name}");
    }
}

#[test]
fn reboot_is_reported_for_unfinished_logs_only() {
    let directory = tempfile::tempdir().expect("a directory");
    let open = |boot_id: &str| {
        let store = LogStore::open(directory.path(), LIMITS).expect("a store");
        store.note_boot(boot_id, 100 * SECOND).expect("recorded");
        store
    };
    let store = open("first");
    append(&store, "running", &numbered(0..3));
    append(&store, "exited", &numbered(0..2));
    source(&store, "exited").finish().expect("finished");
    assert!(page(&open("first"), "").dropped.is_empty());
    let dropped = page(&open("second"), "").dropped;
    assert_eq!(dropped.len(), 1);
    assert_eq!((dropped[0].reason.as_str(), dropped[0].from.as_second()), (HOST_STOPPED, 2));
}
