//! The temporary directories `LIVE` and `MERGED`, with one file per object, and the diff tool that compares them.

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use kubus_formats::yaml::to_yaml;
use kubus_os::subprocess;
use kubus_proto::KindRow;
use serde_json::Value;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

/// Environment variable that selects another diff tool, with flags.
const PROGRAM: &str = "KUBECTL_EXTERNAL_DIFF";
/// Timeout of `diff`.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Both directories, deleted on drop.
pub(super) struct Directories {
    live: TempDir,
    merged: TempDir,
}

impl Directories {
    pub(super) fn create() -> Result<Self> {
        let directory = |name: &str| tempfile::Builder::new().prefix(name).tempdir();
        Ok(Self { live: directory("LIVE-")?, merged: directory("MERGED-")? })
    }

    /// Writes the live and merged versions of an object. A new object has an empty live file, and a pruned one has no
    /// merged file.
    pub(super) fn write(&self, row: &KindRow, live: Option<&Value>, merged: Option<&Value>) -> Result<()> {
        for (directory, object) in [(&self.live, live), (&self.merged, merged)] {
            if object.is_none() && merged.is_none() {
                continue;
            }
            let Some(named) = live.or(merged) else { continue };
            let text = |key: &str| named["metadata"][key].as_str().unwrap_or_default();
            let group = if row.group.is_empty() { String::new() } else { format!("{}.", row.group) };
            let name = format!("{group}{}.{}.{}.{}", row.version, row.kind, text("namespace"), text("name"));
            std::fs::write(directory.path().join(name), object.map(to_yaml).unwrap_or_default())?;
        }
        Ok(())
    }

    /// Runs the diff tool and prints its output. Exit code 1 means that there are differences.
    pub(super) fn compare(&self, context: &Context) -> Result<()> {
        let (program, flags) = program(&std::env::var(PROGRAM).unwrap_or_default(), context);
        let mut command = Command::new(&program);
        command.args(flags).arg(self.live.path()).arg(self.merged.path());
        // The user's own tool may open a window.
        let ran = if program == "diff" { subprocess::output(command, TIMEOUT) } else { command.output() };
        let output = ran.map_err(|error| CliError::message(format!("failed to run {program:?}: {error}")))?;
        context.console.write(&output.stdout);
        context.console.write_error(&output.stderr);
        match output.status.code() {
            Some(0) => Ok(()),
            Some(1) => Err(CliError::Exit(1)),
            _ => fail!("failed to run {program:?}: {}", output.status),
        }
    }
}

/// The diff tool and its flags. Other words are dropped, because the variable is a command, not a shell script.
fn program(text: &str, context: &Context) -> (String, Vec<String>) {
    let mut words = text.split(' ').filter(|word| !word.is_empty()).map(str::to_owned);
    let Some(program) = words.next() else { return ("diff".to_owned(), vec!["-u".to_owned(), "-N".to_owned()]) };
    let is_flag = |word: &String| {
        let is_plain = word.chars().all(|character| character.is_ascii_alphanumeric() || "-=".contains(character));
        if !is_plain {
            context.console.error_line(&format!(
                "Warning: invalid argument is ignored: {word}, only Alphanumeric (case-insensitive), dash and equal are \
                 allowed"
            ));
        }
        is_plain
    };
    (program, words.filter(is_flag).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::FakeServer;

    #[test]
    fn the_program_may_have_flags() {
        let context = FakeServer::with(&[]).context();
        for (text, expected) in [
            ("", "diff -u -N"),
            ("colordiff -N -u", "colordiff -N -u"),
            ("dyff between --omit-header $(rm)", "dyff between --omit-header"),
        ] {
            let (program, flags) = program(text, &context);
            assert_eq!(format!("{program} {}", flags.join(" ")), expected);
        }
    }
}
