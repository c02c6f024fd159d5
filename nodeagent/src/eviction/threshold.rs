//! Thresholds as users write them: `memory.available<100Mi,nodefs.available<10%`.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/#eviction-thresholds>

use super::signal::{Amount, Signal};
use jiff::SignedDuration;
use kubus_proto::quantity::Quantity;
use kubus_proto::time_span;

/// Kubelet's hard thresholds.
pub const HARD: &str =
    "memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%,imagefs.available<15%,imagefs.inodesFree<5%";

/// The minimum that must stay available.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Least {
    /// An absolute quantity.
    Amount(Quantity),
    /// A percentage of the capacity.
    Percent(f64),
}

/// An eviction threshold.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Threshold {
    /// What is measured.
    pub signal: Signal,
    /// What must be left.
    pub least: Least,
    /// How long it must be met before pods are evicted; `None` for a hard threshold.
    pub grace: Option<SignedDuration>,
}

/// Thresholds cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ThresholdError {
    /// No such signal.
    #[error("{0:?} is not an eviction signal; use one of {names}", names = Signal::names())]
    Signal(String),
    /// Not `signal<value`.
    #[error("{0:?} is not signal<value, as in memory.available<100Mi")]
    Form(String),
    /// The value is neither an amount nor a percentage.
    #[error("{value:?} of {signal} is neither an amount such as 100Mi nor a percentage from 0% to 100%")]
    Value {
        /// Which signal.
        signal: &'static str,
        /// What was given.
        value: String,
    },
    /// Not `signal=duration`.
    #[error("{0:?} is not signal=duration, as in memory.available=1m30s")]
    Grace(String),
    /// A soft threshold without a time.
    #[error("the soft threshold of {0} has no grace period (--eviction-soft-grace-period)")]
    NoGrace(&'static str),
}

impl Threshold {
    /// What must be left of an amount, in bytes or pieces.
    pub fn least(&self, amount: Amount) -> Quantity {
        match self.least {
            Least::Amount(least) => least,
            Least::Percent(percent) => Quantity::from_bytes((amount.capacity as f64 * percent / 100.0) as i64),
        }
    }

    /// Whether too little is available. Never true for an unknown capacity.
    pub fn is_met(&self, amount: Amount) -> bool {
        amount.capacity > 0 && i128::from(amount.available) < i128::from(self.least(amount).value())
    }
}

fn signal(name: &str) -> Result<Signal, ThresholdError> {
    Signal::named(name.trim()).ok_or_else(|| ThresholdError::Signal(name.trim().to_owned()))
}

fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn least(signal: Signal, text: &str) -> Result<Least, ThresholdError> {
    let wrong = || ThresholdError::Value { signal: signal.name(), value: text.to_owned() };
    match text.strip_suffix('%') {
        Some(percent) => {
            let percent = percent.parse().ok().filter(|percent| (0.0..=100.0).contains(percent));
            percent.map(Least::Percent).ok_or_else(wrong)
        }
        None => {
            let amount = Quantity::parse(text).ok().filter(|amount| !amount.is_negative());
            amount.map(Least::Amount).ok_or_else(wrong)
        }
    }
}

/// All thresholds out of the lists of hard ones, soft ones, and the times these have.
pub fn parse(hard: &str, soft: &str, graces: &str) -> Result<Vec<Threshold>, ThresholdError> {
    let mut times = Vec::new();
    for item in items(graces) {
        let wrong = || ThresholdError::Grace(item.to_owned());
        let (name, time) = item.split_once('=').ok_or_else(wrong)?;
        times.push((signal(name)?, time_span::signed(time.trim()).map_err(|_| wrong())?));
    }
    let mut all = Vec::new();
    for (list, is_soft) in [(hard, false), (soft, true)] {
        for item in items(list) {
            let (name, value) = item.split_once('<').ok_or_else(|| ThresholdError::Form(item.to_owned()))?;
            let signal = signal(name)?;
            let time = times.iter().find(|(of, _)| *of == signal).map(|(_, time)| *time);
            if is_soft && time.is_none() {
                return Err(ThresholdError::NoGrace(signal.name()));
            }
            all.push(Threshold { signal, least: least(signal, value.trim())?, grace: time.filter(|_| is_soft) });
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thresholds_are_read_and_wrong_ones_told() {
        let all = parse(HARD, "memory.available<1Gi", "memory.available=1m30s").expect("thresholds");
        assert_eq!(all.len(), 6);
        assert_eq!((all[5].signal, all[5].grace), (Signal::Memory, Some(SignedDuration::from_secs(90))));
        assert_eq!(parse("", "", ""), Ok(vec![]));
        for (hard, soft, graces, message) in [
            ("memory.available", "", "", "\"memory.available\" is not signal<value, as in memory.available<100Mi"),
            (
                "",
                "pid.available<5",
                "",
                "the soft threshold of pid.available has no grace period (--eviction-soft-grace-period)",
            ),
            ("", "", "pid.available", "\"pid.available\" is not signal=duration, as in memory.available=1m30s"),
            (
                "nodefs.available<110%",
                "",
                "",
                "\"110%\" of nodefs.available is neither an amount such as 100Mi nor a percentage from 0% to 100%",
            ),
        ] {
            assert_eq!(parse(hard, soft, graces).expect_err(message).to_string(), message);
        }
        assert!(
            parse("cpu<1", "", "").expect_err("no signal").to_string().starts_with("\"cpu\" is not an eviction signal")
        );
    }

    #[test]
    fn too_little_is_less_than_the_least() {
        let amount = |capacity, available| Amount { capacity, available };
        for (text, amount, met) in [
            ("memory.available<100", amount(1_000, 100), false),
            ("memory.available<100", amount(1_000, 99), true),
            ("memory.available<10%", amount(1_000, 100), false),
            ("memory.available<10%", amount(1_000, 99), true),
            ("memory.available<10%", amount(0, 0), false),
            ("memory.available<0%", amount(1_000, 0), false),
        ] {
            assert_eq!(parse(text, "", "").expect("one")[0].is_met(amount), met, "{text} {amount:?}");
        }
    }
}
