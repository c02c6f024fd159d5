//! Sorts the words of a command line into commands, flags and operands.

use super::{no_effect, takes_next_word};
use clap::{Arg, Command};
use kubus_proto::time_span::Unit;
use std::ffi::OsString;

/// Flags whose values `--record` must not store in the cluster.
const SECRET_FLAGS: [&str; 7] = ["token", "password", "docker-password", "from-literal", "env", "overrides", "server"];

/// A command line, prepared for clap.
#[derive(Default)]
pub(crate) struct CommandLine {
    /// The program and the commands, with the flags that must stay between them.
    head: Vec<OsString>,
    /// The flags and operands of the last command.
    groups: Vec<Group>,
    /// `--` and what follows it.
    tail: Vec<OsString>,
    /// Names of the commands, such as `set` and `image`.
    path: Vec<String>,
}

/// An operand, or a word of flags with the value after it.
struct Group {
    words: Vec<OsString>,
    flags: Vec<Flag>,
    is_operand: bool,
}

struct Flag {
    long: String,
    value: String,
    /// The placeholder of its value in the help.
    value_name: String,
}

impl Flag {
    /// Whether the command at `path` reads a bare number in this flag as seconds.
    fn takes_seconds(&self, path: &str) -> bool {
        match self.value_name.as_str() {
            "DURATION" => true,
            // Otherwise it is a resourceVersion, or a date such as 20300102.
            "WHEN" | "TIME" => !["get", "undo"].contains(&path) && self.value.parse::<jiff::civil::Date>().is_err(),
            _ => false,
        }
    }
}

impl CommandLine {
    /// Reads `words`. Flags that stand before their command, as in `kubus -o name get pods`, move behind it.
    pub(crate) fn new(root: &Command, words: &[OsString]) -> Self {
        let mut words = words.iter();
        let mut line = Self { head: words.next().into_iter().cloned().collect(), ..Self::default() };
        let mut command = root;
        while let Some(word) = words.next() {
            let text = word.to_string_lossy();
            let has_operand = || line.groups.iter().any(|group| group.is_operand);
            if text == "--" {
                line.tail = std::iter::once(word).chain(words.by_ref()).cloned().collect();
            } else if text.starts_with('-') && text != "-" {
                line.groups.push(Group::of_flags(word, &mut words, |name| find(root, command, name)));
            } else if let Some(subcommand) = command.find_subcommand(word).filter(|_| !has_operand()) {
                for group in std::mem::take(&mut line.groups) {
                    // The same letter can name different flags, so read it again as a flag of this command.
                    let mut value = group.words[1..].iter();
                    let moved = Group::of_flags(&group.words[0], &mut value, |name| find(root, subcommand, name));
                    if moved.flags.is_empty() || value.next().is_some() {
                        line.head.extend(group.words);
                    } else {
                        line.groups.push(moved);
                    }
                }
                line.head.push(word.clone());
                line.path.push(subcommand.get_name().to_owned());
                command = subcommand;
            } else {
                line.groups.push(Group { words: vec![word.clone()], flags: Vec::new(), is_operand: true });
            }
        }
        line
    }

    /// Whether the line runs the top-level command `name`.
    pub(crate) fn is_command(&self, name: &str) -> bool {
        self.path.first().is_some_and(|first| first == name)
    }

    /// The words for clap.
    pub(crate) fn words(&self) -> Vec<OsString> {
        let cause = self.flags().any(|flag| flag.long == "record").then(|| format!("--record-as={}", self.cause()));
        let groups = self.groups.iter().flat_map(|group| &group.words);
        self.head.iter().cloned().chain(cause.map(Into::into)).chain(groups.chain(&self.tail).cloned()).collect()
    }

    /// Warnings about deprecated flags, flags without effect and durations without a unit.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let path = self.path.join(" ");
        let warning = |flag: &Flag| match flag.long.as_str() {
            "record" => Some("Flag --record has been deprecated, --record will be removed in the future".to_owned()),
            long => no_effect::warning(&path, long).or_else(|| {
                let warning = Unit::SECONDS.warning(&format!("--{long}"), &flag.value)?;
                flag.takes_seconds(&path).then(|| format!("Warning: {warning}"))
            }),
        };
        self.flags().filter_map(warning).collect()
    }

    fn flags(&self) -> impl Iterator<Item = &Flag> {
        self.groups.iter().flat_map(|group| &group.flags)
    }

    /// The command line as `--record` stores it: the operands first, then each flag as `--name=value`.
    fn cause(&self) -> String {
        let operands = self.groups.iter().filter(|group| group.is_operand).flat_map(|group| &group.words);
        let operands = operands.chain(self.tail.iter().skip(1)).map(|word| word.to_string_lossy().into_owned());
        let flags = self.flags().map(|Flag { long, value, .. }| {
            format!("--{long}={}", if SECRET_FLAGS.contains(&long.as_str()) { "CLASSIFIED" } else { value })
        });
        let all: Vec<String> = self.path.iter().cloned().chain(operands).chain(flags).collect();
        format!("kubus {}", all.join(" "))
    }
}

impl Group {
    /// Reads `--name`, `--name=value` or a word of short flags, and takes the next word if it is a value.
    fn of_flags<'a>(
        word: &OsString,
        rest: &mut std::slice::Iter<'_, OsString>,
        find: impl Fn(Name<'_>) -> Option<&'a Arg>,
    ) -> Self {
        let mut group = Self { words: vec![word.clone()], flags: Vec::new(), is_operand: false };
        let text = word.to_string_lossy();
        if let Some(flag) = text.strip_prefix("--") {
            let (written, value) = flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value)));
            // kubectl also accepts `--all_namespaces`.
            let name = written.replace('_', "-");
            if let Some(argument) = find(Name::Long(&name)) {
                if let Some(text) = word.to_str() {
                    group.words[0] = text.replacen(written, &name, 1).into();
                }
                group.add(argument, value, rest);
            }
            return group;
        }
        for (at, letter) in text.char_indices().skip(1) {
            let Some(argument) = find(Name::Short(letter)) else { break };
            let after = &text[at + letter.len_utf8()..];
            let value = after.strip_prefix('=').or((takes_next_word(argument) && !after.is_empty()).then_some(after));
            group.add(argument, value, rest);
            if value.is_some() {
                break;
            }
        }
        group
    }

    fn add(&mut self, argument: &Arg, value: Option<&str>, rest: &mut std::slice::Iter<'_, OsString>) {
        let next = if value.is_none() && takes_next_word(argument) { rest.next() } else { None };
        self.words.extend(next.cloned());
        let value = next.map_or(value.unwrap_or("true").into(), |next| next.to_string_lossy());
        self.flags.push(Flag {
            long: argument.get_long().unwrap_or_default().to_owned(),
            value: value.into_owned(),
            value_name: argument.get_value_names().and_then(<[_]>::first).map(ToString::to_string).unwrap_or_default(),
        });
    }
}

#[derive(Clone, Copy)]
enum Name<'a> {
    Long(&'a str),
    Short(char),
}

/// Finds a flag of `command`, a global flag, or else a flag of a subcommand. Where subcommands disagree, as on `-f`, the
/// flag takes a value, as in kubectl.
fn find<'a>(root: &'a Command, command: &'a Command, name: Name<'_>) -> Option<&'a Arg> {
    let global = || own(root, name).filter(|argument| argument.is_global_set());
    let below = || {
        let found = command.get_subcommands().filter_map(|subcommand| find(root, subcommand, name));
        found.max_by_key(|argument| takes_next_word(argument))
    };
    own(command, name).or_else(global).or_else(below)
}

fn own<'a>(command: &'a Command, name: Name<'_>) -> Option<&'a Arg> {
    command.get_arguments().find(|argument| match name {
        Name::Long(long) => argument.get_long() == Some(long),
        Name::Short(short) => argument.get_short() == Some(short),
    })
}
