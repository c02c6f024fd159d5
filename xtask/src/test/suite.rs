//! The sets of tests that a flag selects. Each is a profile of nextest.

use super::privilege::Privilege;
use anyhow::Context;

/// The profile of the tests that [`leaving_out`] has taken from a suite.
pub const LEFT_OUT: &str = "left-out";

/// A set of tests. The three tiers together are [`Suite::All`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suite {
    /// The tier that runs without a flag.
    Short,
    /// The tier of the tests that are in no other.
    Long,
    /// The tier that CI leaves to the workflow's nightly job.
    Nightly,
    All,
    /// The tests of every tier that need no cluster, Docker or root.
    Quick,
    /// The cluster tests with third-party software, which are in no tier.
    Ecosystem,
}

impl Suite {
    pub fn from_flag(flag: &str) -> Option<Self> {
        match flag {
            "--long" => Some(Self::Long),
            "--nightly" => Some(Self::Nightly),
            "--all" => Some(Self::All),
            "--quick" => Some(Self::Quick),
            "--ecosystem" => Some(Self::Ecosystem),
            _ => None,
        }
    }

    /// The profile in the configuration that [`with_long_tier`] returns.
    pub fn profile(self) -> &'static str {
        match self {
            Self::Short => "short",
            Self::Long => "long",
            Self::Nightly => "nightly",
            Self::All => "default",
            Self::Quick => "quick",
            Self::Ecosystem => "ecosystem",
        }
    }

    /// Whether it follows a run of the short tier, and so repeats neither rustfmt nor the doc tests.
    pub fn follows_short_tier(self) -> bool {
        matches!(self, Self::Long | Self::Nightly)
    }
}

/// Adds the long tier's profile to nextest's configuration, in which one filter cannot refer to another.
pub fn with_long_tier(configuration: &str) -> anyhow::Result<String> {
    let all = filter(configuration, Suite::All.profile())?;
    let short = filter(configuration, Suite::Short.profile())?;
    let nightly = filter(configuration, Suite::Nightly.profile())?;
    let long = format!("({all}) & not ({short}) & not ({nightly})");
    Ok(format!("{configuration}\n{}", profile(Suite::Long.profile(), &long)))
}

/// Moves the tests that need a `lacking` privilege from the profile of `suite` to [`LEFT_OUT`].
pub fn leaving_out(configuration: &str, suite: Suite, lacking: &[Privilege]) -> anyhow::Result<String> {
    if lacking.is_empty() {
        return Ok(configuration.to_owned());
    }
    let whole = filter(configuration, suite.profile())?;
    let filters = lacking.iter().map(|privilege| filter(configuration, privilege.profile()));
    let impossible = filters.collect::<anyhow::Result<Vec<_>>>()?.join(" | ");
    let header = header(suite.profile());
    let narrowed =
        configuration.replace(&format!("{header}{whole}"), &format!("{header}({whole}) & not ({impossible})"));
    Ok(format!("{narrowed}\n{}", profile(LEFT_OUT, &format!("({whole}) & ({impossible})"))))
}

const QUOTES: &str = "'''";

/// The lines in front of a profile's filter.
fn header(profile: &str) -> String {
    format!("[profile.{profile}]\ndefault-filter = {QUOTES}\n")
}

fn profile(name: &str, filter: &str) -> String {
    format!("{}{filter}{QUOTES}\n", header(name))
}

fn filter<'a>(configuration: &'a str, profile: &str) -> anyhow::Result<&'a str> {
    let header = header(profile);
    let filter = configuration.split_once(&header).and_then(|(_, rest)| rest.split_once(QUOTES));
    Ok(filter.with_context(|| format!(".config/nextest.toml lacks these lines:\n{header}"))?.0.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_test_of_a_suite_is_either_run_or_listed_as_left_out() {
        let listed =
            [profile("short", "a | b"), profile("needs-fuse", "b"), profile("needs-loop-devices", "c")].concat();
        let narrowed =
            leaving_out(&listed, Suite::Short, &[Privilege::Fuse, Privilege::LoopDevices]).expect("profiles");
        assert_eq!(filter(&narrowed, "short").expect("a profile"), "(a | b) & not (b | c)");
        assert_eq!(filter(&narrowed, LEFT_OUT).expect("a profile"), "(a | b) & (b | c)");
    }

    #[test]
    fn the_long_tier_has_the_tests_of_no_other_tier() {
        let listed = [profile("default", "all()\n"), profile("nightly", "c\n"), profile("short", "a | b\n")].concat();
        let expected = format!("{listed}\n{}", profile("long", "(all()) & not (a | b) & not (c)"));
        assert_eq!(with_long_tier(&listed).expect("three profiles"), expected);
        assert!(with_long_tier(&profile("default", "all()")).is_err());
    }
}
