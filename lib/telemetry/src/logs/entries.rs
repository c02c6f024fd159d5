//! Groups a container's lines into entries, so that a stack trace stays with its first line. Pure.

use crate::severity::{EXCEPTION, Severity};
use regex::bytes::Regex;
use std::borrow::Cow;
use std::cell::OnceCell;
use std::sync::LazyLock;

/// The most lines of an entry.
pub const ENTRY_LIMIT_LINES: usize = 500;
/// A longer pause between two lines ends an entry.
const PAUSE_LIMIT_NS: u64 = 1_000_000_000;
/// The most further lines of an exception's message.
const MESSAGE_LIMIT_LINES: usize = 8;
/// How much of a line decides its shape.
const SHAPE_BYTES: usize = 512;

/// What a line looks like, whatever precedes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    Frame,
    Indented,
    Blank,
    /// Python's first line.
    Traceback,
    /// Announces the next traceback of a chain.
    Chain,
    Exception,
    /// Is part of a trace only after an error.
    Detail,
    Other,
}

/// The first pattern that matches at the start decides.
const SHAPES: [(Shape, &str); 7] = [
    (Shape::Frame, r#"\s+(?:at \S.*(?::\d+|\))|File ".*", line \d|from \S+:\d+:in |\S+\.go:\d)|goroutine \d+ .*\]:$"#),
    (Shape::Blank, r"\s*$"),
    (Shape::Indented, r"\s"),
    (Shape::Traceback, r"Traceback \(most recent call last\)"),
    (Shape::Chain, "During handling of the above exception|The above exception was the direct cause"),
    (Shape::Exception, EXCEPTION),
    (
        Shape::Detail,
        concat!(
            r"Caused by:|[Ss]tack (?:back)?trace:|#\d+ |--- End of |note: run with |\}$",
            // Go's functions.
            r"|\[signal |created by |panic\(|[a-z][\w/-]*\.[\w./*()\[\]-]+(?:\(.*\))?$",
        ),
    ),
];

fn shape(text: &str) -> Shape {
    fn anchored(pattern: &str) -> Regex {
        Regex::new(&format!("(?-u)^(?:{pattern})")).expect("a valid pattern")
    }
    static ANY: LazyLock<Regex> = LazyLock::new(|| anchored(&SHAPES.map(|(_, pattern)| pattern).join("|")));
    static EACH: LazyLock<[(Shape, Regex); SHAPES.len()]> =
        LazyLock::new(|| SHAPES.map(|(shape, pattern)| (shape, anchored(pattern))));
    let start = &text.as_bytes()[..text.len().min(SHAPE_BYTES)];
    // Most lines start with a time or are JSON.
    if matches!(start.first(), Some(b'0'..=b'9' | b'{')) || !ANY.is_match(start) {
        return Shape::Other;
    }
    EACH.iter().find(|(_, pattern)| pattern.is_match(start)).map_or(Shape::Other, |(shape, _)| *shape)
}

/// Whether a displayed line may be part of a stack trace.
pub fn resembles_trace(text: &str) -> bool {
    shape(text) != Shape::Other
}

/// A line to be grouped.
#[derive(Debug)]
pub struct EntryLine<'a> {
    /// When it was written, in Unix nanoseconds.
    pub time_ns: i64,
    /// Each stream has its own entries.
    pub is_stderr: bool,
    /// Its displayed text.
    pub text: Cow<'a, str>,
}

/// A line and those that continue it, as indices into the grouped lines.
#[derive(Debug)]
pub struct LogEntry {
    /// Its first line.
    pub first: usize,
    rest: Vec<usize>,
    /// The shape of its last line that is neither blank nor indented.
    section: Shape,
    has_frames: bool,
    /// What its first line states. Most searches never need it.
    stated: OnceCell<Option<Severity>>,
}

impl LogEntry {
    /// Groups consecutive lines of one container.
    pub fn group(lines: &[EntryLine<'_>]) -> Vec<Self> {
        let mut entries: Vec<Self> = Vec::with_capacity(lines.len());
        let mut open_by_stream = [None::<usize>; 2];
        for (index, line) in lines.iter().enumerate() {
            let shape = shape(&line.text);
            let has_frames = shape == Shape::Frame;
            let open = &mut open_by_stream[usize::from(line.is_stderr)];
            match open.map(|open| &mut entries[open]).filter(|entry| entry.is_continued_by(index, shape, lines)) {
                Some(entry) => {
                    entry.rest.push(index);
                    entry.has_frames |= has_frames;
                    let is_message = shape == Shape::Other && matches!(entry.section, Shape::Exception | Shape::Detail);
                    if !is_message && !matches!(shape, Shape::Frame | Shape::Indented | Shape::Blank) {
                        entry.section = shape;
                    }
                }
                None => {
                    *open = Some(entries.len());
                    let stated = if has_frames { OnceCell::from(None) } else { OnceCell::new() };
                    entries.push(Self { first: index, rest: Vec::new(), section: shape, has_frames, stated });
                }
            }
        }
        entries
    }

    /// All of its lines.
    pub fn indices(&self) -> impl Iterator<Item = usize> {
        std::iter::once(self.first).chain(self.rest.iter().copied())
    }

    /// What its first line states. A stack trace without a level is an error.
    pub fn severity(&self, lines: &[EntryLine<'_>]) -> Option<Severity> {
        let stated = self.stated.get_or_init(|| Severity::of_displayed(&lines[self.first].text));
        stated.or(self.has_frames.then_some(Severity::Error))
    }

    fn is_continued_by(&self, index: usize, shape: Shape, lines: &[EntryLine<'_>]) -> bool {
        let line = &lines[index];
        let last = &lines[self.rest.last().copied().unwrap_or(self.first)];
        if self.rest.len() + 1 >= ENTRY_LIMIT_LINES || line.time_ns.abs_diff(last.time_ns) > PAUSE_LIMIT_NS {
            return false;
        }
        let is_failure = || self.has_frames || self.severity(lines) >= Some(Severity::Warning);
        let states_level = || Severity::of_displayed(&line.text).is_some();
        // Python names the exception last.
        let is_in_traceback = self.section == Shape::Traceback && self.has_frames;
        match shape {
            Shape::Frame => true,
            // Some loggers pad their levels on the left.
            Shape::Indented => is_in_traceback || (self.severity(lines).is_some() && !is_padded_level(&line.text)),
            Shape::Blank | Shape::Chain | Shape::Detail => is_failure(),
            Shape::Traceback if self.section == Shape::Chain => true,
            Shape::Exception if is_in_traceback => true,
            // A crash after an unrelated line must not take that line's level.
            Shape::Traceback | Shape::Exception => {
                self.section == Shape::Other && !self.has_frames && self.severity(lines) == Some(Severity::Error)
            }
            Shape::Other if is_in_traceback => !states_level(),
            Shape::Other if matches!(self.section, Shape::Exception | Shape::Detail) => {
                !last.text.starts_with([' ', '\t']) && is_message_before_frames(&lines[index..])
            }
            // Rust prints a panic's message on a line of its own.
            Shape::Other => last.text.ends_with(':') && last.text.contains(" panicked at "),
        }
    }
}

/// Whether the first line is more of an exception's message: frames follow before any line with a level.
fn is_message_before_frames(lines: &[EntryLine<'_>]) -> bool {
    let same_stream = lines.iter().take(MESSAGE_LIMIT_LINES + 1).filter(|line| line.is_stderr == lines[0].is_stderr);
    let mut rest = same_stream.skip_while(|line| {
        matches!(shape(&line.text), Shape::Other | Shape::Blank) && Severity::of_displayed(&line.text).is_none()
    });
    rest.next().is_some_and(|line| shape(&line.text) == Shape::Frame || line.text.trim_start().starts_with("... "))
}

fn is_padded_level(text: &str) -> bool {
    let word = text.split_whitespace().next().unwrap_or_default();
    shape(word) != Shape::Exception && Severity::of_displayed(word).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str) -> EntryLine<'_> {
        EntryLine { time_ns: 0, is_stderr: false, text: text.into() }
    }

    fn sizes(lines: &[EntryLine<'_>]) -> Vec<usize> {
        LogEntry::group(lines).iter().map(|entry| entry.indices().count()).collect()
    }

    #[test]
    fn stack_traces_of_common_runtimes_are_one_error() {
        for trace in [
            "12:00 ERROR failed\n\njava.lang.IllegalStateException: no\n\tat a.B.c(B.java:1)\nCaused by: a.D: x\n\t... 3 more",
            "a.SqlException: no\nStatement: SELECT\n\tat a.B.c(B.java:1)\nCaused by: a.D: x\nsent 0 ms ago\n\nRetry\n\t... 3 more",
            "Traceback (most recent call last):\n  File \"a.py\", line 1, in f\n    log(INFO)\nKeyError: 1\n\n\
             During handling of the above exception, another exception occurred:\n\n\
             Traceback (most recent call last):\n  File \"a.py\", line 3, in f\nshop.DoesNotExist: no cart",
            "panic: nil map\n\ngoroutine 1 [running]:\nmain.(*Shop).pay(0x1, {0x2})\n\t/app/main.go:5 +0x1d",
            "TypeError: x is not a function\n    at pay (/app/a.js:1:2)\n    at /app/b.js:3:4 {\n  code: 1\n}",
            "fail: Shop.Orders[0]\n      no database\n      System.Exception: no\n         at Shop.Pay()",
            "a.rb:1:in 'pay': no cart (Shop::Empty)\n\tfrom a.rb:3:in '<main>'",
            "PHP Fatal error:  Uncaught Exception\nStack trace:\n#0 {main}\n  thrown in /a.php on line 3",
            "thread 'main' panicked at src/main.rs:2:5:\nno cart\nstack backtrace:\n   0: shop::pay",
        ] {
            let text = format!("WARN before\n{trace}\nafter");
            let lines: Vec<_> = text.lines().map(line).collect();
            assert_eq!(sizes(&lines), [1, lines.len() - 2, 1], "{trace}");
            assert_eq!(LogEntry::group(&lines)[1].severity(&lines), Some(Severity::Error), "{trace}");
        }
    }

    #[test]
    fn unrelated_lines_stay_apart() {
        for texts in [["ERROR a", " INFO b"], ["spec:", "  replicas: 1"], ["TypeError: a", "TypeError: b"]] {
            assert_eq!(sizes(&texts.map(line)), [1, 1], "{texts:?}");
        }
        let frame = || line("\tat a.B.c(B.java:1)");
        assert_eq!(sizes(&[line("ERROR a"), EntryLine { is_stderr: true, ..line("b") }, frame()]), [2, 1]);
        assert_eq!(sizes(&[line("ERROR a"), EntryLine { time_ns: 2_000_000_000, ..frame() }]), [1, 1]);
        let endless: Vec<_> = std::iter::repeat_with(frame).take(ENTRY_LIMIT_LINES + 1).collect();
        assert_eq!(sizes(&endless), [ENTRY_LIMIT_LINES, 1]);
    }
}
