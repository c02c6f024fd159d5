//! A leader whose own link loses packets hands over to a member with good links. Enough heartbeats would otherwise cross
//! to prevent an election, while each client's requests wait for TCP's growing retransmission timeouts.
//!
//! The members test their direct connections. On a NATS route, a large response delays a ping just as a loss does.

use super::hedge::Hedge;
use super::network::Peers;
use super::readiness::Readiness;
use super::types::Raft;
use super::{leadership_transfer, wire};
use futures::future::{FutureExt, join_all, select_ok, try_join};
use kubus_os::starvation::{self, stretch};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The RPC that returns whether a member can lead without the one in the request.
pub(super) const RPC: &str = "links";
/// A ping that never goes over NATS. Any response will do, so no member needs to know it.
pub(super) const PING: &str = "directping";
/// A link is good if it returns each ping within this time. TCP waits 200 ms before it retransmits.
const PING_TIMEOUT: Duration = Duration::from_millis(180);
/// A ping that returns within this time has not waited in a long queue.
const UNQUEUED: Duration = Duration::from_millis(90);
/// The rounds of one test. In a quicker succession, each ping would make TCP repair the loss of the one before.
const ROUNDS: usize = 4;
const ROUND_INTERVAL: Duration = Duration::from_millis(190);
/// How long the leader remembers a stall. One test often catches only some of the links.
const MEMORY: Duration = Duration::from_secs(5);
/// The copies of [`RPC`]. The interval is a little longer than a test.
const REQUEST: Hedge = Hedge { interval: Duration::from_millis(800), copies: 2 };
/// The pause after a test that found no successor.
const TEST_PAUSE: Duration = Duration::from_millis(100);
/// The pause after a transfer, so that the leadership does not keep circling if all links are bad at times.
const TRANSFER_PAUSE: Duration = Duration::from_secs(20);

/// The round-trip time to one member in each round; `None` if the ping failed.
type RoundTrips = Vec<Option<Duration>>;
/// The result of one test, by member.
type Links = BTreeMap<u64, RoundTrips>;

/// The response to [`RPC`].
pub(super) async fn can_take_over(leader: u64, peers: &Peers, readiness: &Readiness) -> bool {
    let voters = peers.router.others().voters;
    let remaining: Vec<u64> = voters.iter().copied().filter(|voter| *voter != leader).collect();
    let links = test_links(peers, &remaining).await;
    let good_links = links.values().filter(|link| !has_stalled(link)).count();
    completes_quorum(good_links, voters.len()) && readiness.store_problem().is_none() && !starvation::is_starved()
}

/// Runs for member `own` until the replica stops.
pub(super) async fn run(own: u64, raft: Raft, peers: Peers, leadership: watch::Receiver<bool>) {
    let mut stalls = Stalls::default();
    loop {
        peers.late_heartbeat.notified().await;
        let Some(successor) = find_successor(own, &peers, &mut stalls).await.filter(|_| *leadership.borrow()) else {
            sleep(stretch(TEST_PAUSE)).await;
            continue;
        };
        tracing::warn!(successor, "the leader's link loses packets, so it asks another member to lead");
        leadership_transfer::to_one_of(&[successor], &raft, own).await;
        sleep(TRANSFER_PAUSE).await;
    }
}

/// All members test at the same time, so that a pause of one of them fails the others' tests too.
async fn find_successor(own: u64, peers: &Peers, stalls: &mut Stalls) -> Option<u64> {
    let voters = peers.router.others().voters;
    // With one other voter, no quorum can do without this member.
    if voters.len() < 2 || starvation::is_starved() {
        return None;
    }
    let own_test = async {
        let links = test_links(peers, &voters).await;
        // Large entries go to a quorum first, and so delay only some links.
        let is_lossy = !peers.transfers.is_slow() && stalls.record(&links, Instant::now());
        is_lossy.then_some(()).ok_or(())
    };
    // The other responses may be held up by the lossy link.
    let first_offer = select_ok(voters.iter().map(|voter| request_offer(own, *voter, peers).boxed()));
    let ((), (successor, _)) = try_join(own_test, first_offer).await.ok()?;
    Some(successor)
}

/// Returns `voter` if it can take over.
async fn request_offer(own: u64, voter: u64, peers: &Peers) -> Result<u64, ()> {
    let response = peers.send_hedged(voter, RPC, wire::frame(&own), REQUEST).await;
    if response == Ok(true) { Ok(voter) } else { Err(()) }
}

async fn test_links(peers: &Peers, members: &[u64]) -> Links {
    let links = join_all(members.iter().map(|member| test_link(peers, *member))).await;
    members.iter().copied().zip(links).collect()
}

async fn test_link(peers: &Peers, member: u64) -> RoundTrips {
    let ping = async |round: u32| {
        sleep(ROUND_INTERVAL * round).await;
        let sent = Instant::now();
        peers.router.ping_straight(member, PING, PING_TIMEOUT).await.ok().map(|()| sent.elapsed())
    };
    join_all((0..).take(ROUNDS).map(ping)).await
}

fn has_stalled(link: &RoundTrips) -> bool {
    link.contains(&None)
}

/// Whether a voter and `count` of the `other_voters` are a majority.
fn completes_quorum(count: usize, other_voters: usize) -> bool {
    count >= other_voters.div_ceil(2)
}

/// When the link to each member last stalled.
#[derive(Default)]
struct Stalls(BTreeMap<u64, Instant>);

impl Stalls {
    /// Adds a test of the `links` to all other voters, and returns whether this host loses packets.
    fn record(&mut self, links: &Links, now: Instant) -> bool {
        // A loss stalls one connection. A link that is merely full delays all at once, and so would the next leader's.
        let has_lone_stall = |round: usize| {
            let pings = || links.values().map(move |link| link[round]);
            pings().any(|ping| ping.is_none()) && pings().flatten().any(|round_trip| round_trip < UNQUEUED)
        };
        if !(0..ROUNDS).any(has_lone_stall) {
            return false;
        }
        self.0.retain(|member, at| links.contains_key(member) && now < *at + MEMORY);
        self.0.extend(links.iter().filter(|(_, link)| has_stalled(link)).map(|(member, _)| (*member, now)));
        !completes_quorum(links.len() - self.0.len(), links.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOST: u64 = u64::MAX;
    const GOOD: [u64; ROUNDS] = [1; ROUNDS];
    const STALL: [u64; ROUNDS] = [1, LOST, 1, 1];

    fn links(milliseconds: [[u64; ROUNDS]; 2]) -> Links {
        let round_trip = |ms: u64| (ms != LOST).then(|| Duration::from_millis(ms));
        (2..).zip(milliseconds.map(|link| link.map(round_trip).to_vec())).collect()
    }

    #[test]
    fn loss_differs_from_a_full_link_and_from_a_bad_follower() {
        for (case, milliseconds, expected) in [
            ("stalls at different times", [[LOST, 1, 1, 1], STALL], true),
            ("a long stall and a short one", [[LOST; ROUNDS], STALL], true),
            ("a bad follower", [[LOST; ROUNDS], GOOD], false),
            ("a burst of traffic", [[1, LOST, 170, 1], [1, LOST, LOST, 1]], false),
            ("distant followers", [[LOST; ROUNDS]; 2], false),
        ] {
            assert_eq!(Stalls::default().record(&links(milliseconds), Instant::now()), expected, "{case}");
        }
    }

    #[test]
    fn stalls_of_recent_tests_add_up() {
        for (case, first, pause, expected) in [
            ("the other link", [STALL, GOOD], MEMORY / 2, true),
            ("the same link", [GOOD, STALL], MEMORY / 2, false),
            ("long ago", [STALL, GOOD], MEMORY, false),
            ("a burst of traffic", [STALL, STALL], MEMORY / 2, false),
        ] {
            let mut stalls = Stalls::default();
            let began = Instant::now();
            assert!(!stalls.record(&links(first), began), "{case}");
            assert_eq!(stalls.record(&links([GOOD, STALL]), began + pause), expected, "{case}");
        }
    }
}
