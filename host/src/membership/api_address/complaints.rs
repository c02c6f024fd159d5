//! Moves the address off a holder that the other control planes cannot reach there. Each standby probes the address and
//! records a failure on the Lease. When most have, the holder hands the Lease to one of them.

use super::decision::ACCEPT_TIMEOUT;
use crate::membership::link::{self, LARGE_BYTES, Outcome};
use kubus_os::starvation::{is_starved, stretch};
use serde_json::Value;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

/// Followed by the standby's address. The value is the holder.
const PREFIX: &str = "kubus.io/unreachable-from-";
/// Follows the value if the standby cannot be reached either.
const UNREACHABLE: &str = ",unreachable";
const PROBE_INTERVAL: Duration = Duration::from_millis(700);
/// The consecutive failures after which a standby complains.
const FAILURES_LIMIT: u32 = 3;
/// The same if the holder accepts connections or passes some probes. It serves all clients, so it may be slow for a moment.
const SLOW_FAILURES_LIMIT: u32 = 5;
/// The consecutive passes after which a standby forgets the failures. A starved holder passes a probe whenever it gets to run.
const RECOVERY_PASSES: u32 = 3;
/// A standby whose own gateway is slower than this would serve no better, and its timeouts prove nothing.
const LOCAL_TIMEOUT: Duration = Duration::from_millis(200);

/// What a standby knows about the current holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Unknown,
    Reachable,
    /// A recent probe failed, and not because this host is slow.
    Doubtful,
    Unreachable,
}

impl Verdict {
    pub fn is_in_doubt(self) -> bool {
        matches!(self, Self::Doubtful | Self::Unreachable)
    }
}

pub fn key(standby: &str) -> String {
    format!("{PREFIX}{standby}")
}

pub fn value(holder: &str, can_take_over: bool) -> String {
    format!("{holder}{}", if can_take_over { "" } else { UNREACHABLE })
}

pub fn exist(lease: &Value) -> bool {
    lease["metadata"]["annotations"].as_object().is_some_and(|all| all.keys().any(|key| key.starts_with(PREFIX)))
}

pub fn clear(metadata: &mut Value) {
    if let Some(annotations) = metadata.get_mut("annotations").and_then(Value::as_object_mut) {
        annotations.retain(|key, _| !key.starts_with(PREFIX));
    }
}

/// The host to hand the Lease to. One broken link moves nothing, since the fault may be the standby's.
pub fn successor(lease: &Value, holder: &str, standbys: usize) -> Option<String> {
    let annotations = lease["metadata"]["annotations"].as_object()?;
    let with = |can_take_over: bool| {
        let expected = value(holder, can_take_over);
        annotations.iter().filter(move |(_, found)| **found == expected).filter_map(|(key, _)| key.strip_prefix(PREFIX))
    };
    let is_majority = with(true).count() + with(false).count() > standbys / 2;
    with(true).next().filter(|_| is_majority).map(str::to_owned)
}

/// Probes the address while `holder` names another host. `gateway` is this host's. Never returns.
pub async fn observe(
    address: SocketAddr,
    gateway: SocketAddr,
    mut holder: watch::Receiver<Option<String>>,
    verdict: &watch::Sender<Verdict>,
) {
    loop {
        let is_standby = holder.borrow_and_update().is_some();
        tokio::select! {
            biased;
            _ = holder.changed() => {}
            () = probe_repeatedly(address, gateway, verdict), if is_standby => {}
        }
    }
}

async fn probe_repeatedly(address: SocketAddr, gateway: SocketAddr, verdict: &watch::Sender<Verdict>) {
    let mut history = History::default();
    loop {
        let began = Instant::now();
        let outcome = probe(address).await;
        let is_holders_fault = outcome != Outcome::Open
            && !is_starved()
            && timeout(LOCAL_TIMEOUT, link::exchange(gateway)).await == Ok(Outcome::Open);
        let current = history.record(outcome, is_holders_fault);
        verdict.send_replace(current);
        let interval = if current == Verdict::Reachable { PROBE_INTERVAL } else { ACCEPT_TIMEOUT };
        sleep_until(began + stretch(interval)).await;
    }
}

/// The probes of one holder since it last recovered.
#[derive(Default)]
struct History {
    failures: u32,
    consecutive_failures: u32,
    consecutive_passes: u32,
}

impl History {
    fn record(&mut self, outcome: Outcome, is_holders_fault: bool) -> Verdict {
        if outcome == Outcome::Open {
            self.consecutive_failures = 0;
            self.consecutive_passes = self.consecutive_passes.saturating_add(1);
            if self.consecutive_passes >= RECOVERY_PASSES {
                self.failures = 0;
            }
            return if self.failures == 0 { Verdict::Reachable } else { Verdict::Doubtful };
        }
        if is_holders_fault {
            self.failures = self.failures.saturating_add(1);
            self.consecutive_failures = self.consecutive_failures.saturating_add(1);
            self.consecutive_passes = 0;
        }
        let is_silent = outcome != Outcome::Hung && self.consecutive_failures >= FAILURES_LIMIT;
        let is_slow = self.consecutive_failures > 0 && self.failures >= SLOW_FAILURES_LIMIT;
        if is_silent || is_slow {
            Verdict::Unreachable
        } else if self.failures > 0 || outcome == Outcome::TimedOut {
            Verdict::Doubtful
        } else {
            Verdict::Unknown
        }
    }
}

/// It sends full-size packets, so a gateway behind an MTU black hole counts as hung too.
async fn probe(address: SocketAddr) -> Outcome {
    let Ok(Ok(mut stream)) = timeout(stretch(ACCEPT_TIMEOUT), TcpStream::connect(address)).await else {
        return Outcome::TimedOut;
    };
    let exchange = async {
        stream.write_all(&[0; LARGE_BYTES]).await?;
        link::reaction(stream).await
    };
    timeout(ACCEPT_TIMEOUT, exchange).await.map_or(Outcome::Hung, |_| Outcome::Open)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn holder_stays_in_doubt_until_it_passes_three_probes_in_a_row() {
        // `o` is open, `h` hung and `t` timed out. Capitals are failures while the standby itself was slow.
        for (case, probes, expected) in [
            ("healthy", "oo", Verdict::Reachable),
            ("one pass proves little", "hoo", Verdict::Doubtful),
            ("recovered", "hhhhhooo", Verdict::Reachable),
            ("slow for a moment", "hhhh", Verdict::Doubtful),
            ("frozen", "hhhhh", Verdict::Unreachable),
            ("starved", "hohhoohh", Verdict::Unreachable),
            ("a pass withdraws the complaint", "hhhhho", Verdict::Doubtful),
            ("slow twice", "hhhooohhh", Verdict::Doubtful),
            ("gone", "ttt", Verdict::Unreachable),
            ("a few lost packets", "ttot", Verdict::Doubtful),
            ("a slow standby", "HHHHH", Verdict::Unknown),
            ("a slow standby does not complain", "hhhhhoH", Verdict::Doubtful),
        ] {
            let mut history = History::default();
            let mut verdict = Verdict::Unknown;
            for letter in probes.chars() {
                let outcome = match letter.to_ascii_lowercase() {
                    'o' => Outcome::Open,
                    'h' => Outcome::Hung,
                    _ => Outcome::TimedOut,
                };
                verdict = history.record(outcome, matches!(letter, 'h' | 't'));
            }
            assert_eq!(verdict, expected, "{case}");
        }
    }

    #[test]
    fn lease_is_handed_over_only_if_most_standbys_complain_and_one_is_reachable() {
        // A letter for each standby: `c` complains, `u` is unreachable too, and `o` complains of another holder.
        for (letters, expected) in [
            ("c", Some(0)),
            ("c-", None),
            ("co", None),
            ("uc", Some(1)),
            ("uu", None),
            ("cc--", None),
            ("-ccc", Some(1)),
        ] {
            let mut lease = json!({});
            for (standby, letter) in letters.char_indices().filter(|(_, letter)| *letter != '-') {
                let holder = if letter == 'o' { "other" } else { "holder" };
                lease["metadata"]["annotations"][key(&standby.to_string())] = value(holder, letter != 'u').into();
            }
            let expected = expected.map(|index: usize| index.to_string());
            assert_eq!(successor(&lease, "holder", letters.len()), expected, "{letters}");
            clear(&mut lease["metadata"]);
            assert!(!exist(&lease));
        }
    }
}
