//! `semver`: versions such as `1.2.3-rc.1`. <https://semver.org>

use super::{failed, opaque};
use crate::cel::budget;
use cel::common::types::{CelBool, CelInt, CelString};
use cel::{DeclarationError, Env, ExecutionError};

/// A version, ordered by SemVer precedence. Build metadata is ignored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    numbers: [u64; 3],
    /// A release sorts after its pre-releases.
    is_release: bool,
    steps: Vec<Step>,
}

/// A pre-release identifier. Numeric ones sort before alphanumeric ones.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Number(u64),
    Word(String),
}

opaque!(
    /// A version.
    Semver(Version),
    "kubernetes.Semver"
);

pub(super) fn extend(env: &mut Env) -> Result<(), DeclarationError> {
    env.add_type(Semver::TYPE)?;
    cel::add_overload!(env, fn semver: (CelString) -> Result<Semver>)?;
    cel::add_overload!(env, fn semver_of: (CelString, CelBool) -> Result<Semver>, name = "semver")?;
    cel::add_overload!(env, fn is_semver: (CelString) -> Result<CelBool>)?;
    cel::add_overload!(env, fn is_semver_of: (CelString, CelBool) -> Result<CelBool>, name = "isSemver")?;
    cel::add_member_overload!(env, fn major: (Semver) -> CelInt)?;
    cel::add_member_overload!(env, fn minor: (Semver) -> CelInt)?;
    cel::add_member_overload!(env, fn patch: (Semver) -> CelInt)?;
    cel::add_member_overload!(env, fn is_less_than: (Semver, Semver) -> CelBool)?;
    cel::add_member_overload!(env, fn is_greater_than: (Semver, Semver) -> CelBool)?;
    cel::add_member_overload!(env, fn compare_to: (Semver, Semver) -> CelInt)
}

/// Parses a number without leading zeros.
fn number(text: &str) -> Option<u64> {
    let is_plain = text.bytes().all(|b| b.is_ascii_digit()) && (text == "0" || !text.starts_with('0'));
    if is_plain { text.parse().ok() } else { None }
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
}

fn step(text: &str) -> Option<Step> {
    if text.bytes().all(|b| b.is_ascii_digit()) {
        return number(text).map(Step::Number);
    }
    is_word(text).then(|| Step::Word(text.to_owned()))
}

fn parse(text: &str) -> Option<Version> {
    let (text, build) = text.split_once('+').map_or((text, None), |(text, build)| (text, Some(build)));
    if build.is_some_and(|build| !build.split('.').all(is_word)) {
        return None;
    }
    let (numbers, steps) = match text.split_once('-') {
        Some((numbers, steps)) => (numbers, steps.split('.').map(step).collect::<Option<Vec<Step>>>()?),
        None => (text, Vec::new()),
    };
    let numbers: [u64; 3] = numbers.split('.').map(number).collect::<Option<Vec<u64>>>()?.try_into().ok()?;
    Some(Version { numbers, is_release: steps.is_empty(), steps })
}

/// `v1.02` as `1.2.0`.
fn normalized(text: &str) -> Option<String> {
    let plain = |part: &str| match part.trim_start_matches('0') {
        _ if part.len() < 2 => part.to_owned(),
        rest if rest.starts_with(|c: char| c.is_ascii_digit()) => rest.to_owned(),
        rest => format!("0{rest}"),
    };
    let mut parts: Vec<String> = text.strip_prefix('v').unwrap_or(text).splitn(3, '.').map(plain).collect();
    if parts.len() < 3 && parts.last().is_some_and(|last| last.contains(['+', '-'])) {
        return None;
    }
    parts.resize(3, "0".to_owned());
    Some(parts.join("."))
}

fn read(text: &CelString<'_>, normalize: bool) -> Result<Option<Version>, ExecutionError> {
    budget::charge_text(text.inner())?;
    if normalize {
        return Ok(normalized(text.inner()).as_deref().and_then(parse));
    }
    Ok(parse(text.inner()))
}

fn semver(text: &CelString<'_>) -> Result<Semver, ExecutionError> {
    semver_of(text, &CelBool::from(false))
}

fn semver_of(text: &CelString<'_>, normalize: &CelBool) -> Result<Semver, ExecutionError> {
    let failure = || failed("semver", format!("{:?} is not a semantic version such as 1.2.3", text.inner()));
    read(text, *normalize.inner())?.map(Semver).ok_or_else(failure)
}

fn is_semver(text: &CelString<'_>) -> Result<CelBool, ExecutionError> {
    is_semver_of(text, &CelBool::from(false))
}

fn is_semver_of(text: &CelString<'_>, normalize: &CelBool) -> Result<CelBool, ExecutionError> {
    Ok(CelBool::from(read(text, *normalize.inner())?.is_some()))
}

fn part(version: &Semver, index: usize) -> CelInt {
    CelInt::from(i64::try_from(version.0.numbers[index]).unwrap_or(i64::MAX))
}

fn major(version: &Semver) -> CelInt {
    part(version, 0)
}

fn minor(version: &Semver) -> CelInt {
    part(version, 1)
}

fn patch(version: &Semver) -> CelInt {
    part(version, 2)
}

fn is_less_than(a: &Semver, b: &Semver) -> CelBool {
    CelBool::from(a.0 < b.0)
}

fn is_greater_than(a: &Semver, b: &Semver) -> CelBool {
    CelBool::from(a.0 > b.0)
}

fn compare_to(a: &Semver, b: &Semver) -> CelInt {
    CelInt::from(a.0.cmp(&b.0) as i64)
}
