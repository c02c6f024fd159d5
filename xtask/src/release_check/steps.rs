//! The steps of a release check, and their commands.

use crate::{build, dist, soak};
use clap::ValueEnum;
use std::fmt;
use std::path::Path;
use std::process::Command;

/// In the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Step {
    Package,
    InstallArchive,
    InstallGit,
    Short,
    Long,
    Nightly,
    Ecosystem,
    CompatUpgrade,
    Chaos,
    Soak,
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

impl Step {
    /// The steps of `only` with what they need, or all if it is empty.
    pub fn select(only: &[Self]) -> impl Iterator<Item = Self> {
        let is_needed = |step| step == Self::Package && only.iter().any(|step| step.needs_package());
        Self::value_variants()
            .iter()
            .copied()
            .filter(move |step| only.is_empty() || only.contains(step) || is_needed(*step))
    }

    pub fn needs_package(self) -> bool {
        !matches!(self, Self::Package | Self::InstallGit)
    }

    /// `directory` belongs to the check of `commit`.
    pub fn commands(self, commit: &str, directory: &Path) -> Vec<Command> {
        let path = |name: &str| directory.join(name).display().to_string();
        let root = build::root().display().to_string();
        let archive = path("kubus.tar.gz");
        let binaries = path("package");
        let xtask = |arguments: &[&str]| {
            let mut cargo = command(build::cargo_binary(), &[&["xtask"], arguments].concat());
            cargo.envs(self.needs_package().then_some(("KUBUS_BINARIES", &binaries)));
            cargo
        };
        let run_pod = |source| command(format!("{root}/tests/sandbox.sh"), &["tests/hosts/run-pod.sh", source, commit]);
        match self {
            Self::Package => vec![
                xtask(&["dist"]),
                // The next `cargo xtask dist` overwrites the original.
                command("cp", &[&dist::archive(dist::Target::Native).display().to_string(), &archive]),
                command("mkdir", &["-p", &binaries]),
                command("tar", &["-xzf", &archive, "--strip-components=1", "-C", &binaries]),
            ],
            Self::InstallArchive => vec![run_pod(&archive)],
            Self::InstallGit => {
                let url = format!("file://{root}");
                let install = ["install", "--locked", "--git", &url, "--rev", commit, "--root", &path("git"), "kubus"];
                vec![command(build::cargo_binary(), &install), run_pod(&path("git/bin"))]
            }
            Self::Short => vec![xtask(&["test"])],
            Self::Long => vec![xtask(&["test", "--long"])],
            Self::Nightly => vec![xtask(&["test", "--nightly"])],
            Self::Ecosystem => vec![xtask(&["test", "--ecosystem"])],
            Self::CompatUpgrade => vec![xtask(&["compat"])],
            Self::Chaos => vec![xtask(&["chaos", "--once", "--minutes=10", "--report", &path("chaos")])],
            Self::Soak => vec![xtask(&["chaos", soak::FLAG, "--minutes=10", "--report", &path("soak")])],
        }
    }
}

fn command(program: impl AsRef<Path>, arguments: &[&str]) -> Command {
    let mut command = Command::new(program.as_ref());
    command.args(arguments);
    command
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[test]
    fn xtask_accepts_each_step_and_clusters_get_the_package() {
        for step in Step::select(&[]) {
            let command = step.commands("abc", Path::new("/check")).remove(0);
            if !matches!(step, Step::InstallArchive | Step::InstallGit) {
                assert!(crate::Arguments::try_parse_from(command.get_args()).is_ok(), "{command:?}");
                let has_package = command.get_envs().any(|(_, value)| value == Some("/check/package".as_ref()));
                assert_eq!(has_package, step != Step::Package, "{step}");
            }
        }
    }
}
