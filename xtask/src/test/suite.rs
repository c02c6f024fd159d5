//! The sets of tests that a flag selects. Each is a profile of nextest.

use anyhow::Context;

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

    /// What runs, and for how long.
    pub fn description(self) -> &'static str {
        match self {
            Self::Short => "the short tier, 10 to 13 minutes on 2 cores; --all adds the long scenarios",
            Self::Long => "the long tier, up to 30 minutes on 2 cores",
            Self::Nightly => "the nightly tier, about 10 minutes on 2 cores",
            Self::All => "every tier; without a filter, about 50 minutes on 2 cores",
            Self::Quick => "those that need no cluster, Docker or root",
            Self::Ecosystem => "those with third-party software",
        }
    }

    /// Whether it follows a run of the short tier, and so repeats no static check and no doc test.
    pub fn follows_short_tier(self) -> bool {
        matches!(self, Self::Long | Self::Nightly)
    }
}

/// Adds the long tier's profile to nextest's configuration, in which one filter cannot refer to another.
pub fn with_long_tier(configuration: &str) -> anyhow::Result<String> {
    let all = filter(configuration, Suite::All)?;
    let short = filter(configuration, Suite::Short)?;
    let nightly = filter(configuration, Suite::Nightly)?;
    let long = format!("({all}) & not ({short}) & not ({nightly})");
    Ok(format!("{configuration}\n[profile.{}]\n{FILTER_START}{long}{FILTER_END}\n", Suite::Long.profile()))
}

const FILTER_START: &str = "default-filter = '''\n";
const FILTER_END: &str = "'''";

fn filter(configuration: &str, suite: Suite) -> anyhow::Result<&str> {
    let start = format!("[profile.{}]\n{FILTER_START}", suite.profile());
    let filter = configuration.split_once(&start).and_then(|(_, rest)| rest.split_once(FILTER_END));
    Ok(filter.with_context(|| format!(".config/nextest.toml lacks these lines:\n{start}"))?.0.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_long_tier_has_the_tests_of_no_other_tier() {
        let profile = |name: &str, filter: &str| format!("[profile.{name}]\ndefault-filter = '''\n{filter}'''\n");
        let listed = [profile("default", "all()\n"), profile("nightly", "c\n"), profile("short", "a | b\n")].concat();
        let expected = format!("{listed}\n{}", profile("long", "(all()) & not (a | b) & not (c)"));
        assert_eq!(with_long_tier(&listed).expect("three profiles"), expected);
        assert!(with_long_tier(&profile("default", "all()")).is_err());
    }
}
