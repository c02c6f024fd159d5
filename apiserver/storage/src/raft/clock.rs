//! The time that a leader puts into its commands, and the members' wall clocks.
//!
//! `apply` expires history and the change log by that time and never lowers it, in every release. So the leader takes it
//! from the monotonic clock, and keeps what its wall clock says beyond that in the [`Timeline`].

use super::network::Peers;
use super::state_machine::SharedState;
use super::types::Raft;
use super::wire::rpc;
use crate::history::Timeline;
use crate::state::{Command, Key, RequestId, State, Transaction};
use futures::future::join_all;
use kubus_proto::rng;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How far the wall clock may move against the monotonic one between two commands, in milliseconds.
const DRIFT_MS: i64 = 2_000;
/// How far a new leader's wall clock may advance the store's time, in milliseconds. It covers an election or a restart,
/// so in a healthy cluster the store's time stays the date.
const TAKEOVER_MS: i64 = 60_000;
/// How long a member may take to report its clock. It bounds the error of the comparison.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Reads the clocks and the state for [`Timekeeper`].
pub(super) struct StoreClock {
    keeper: Timekeeper,
    shared: Arc<SharedState>,
    wall: fn() -> i64,
}

impl StoreClock {
    pub fn new(id: u64, shared: Arc<SharedState>, wall: fn() -> i64) -> Self {
        Self { keeper: Timekeeper::new(id), shared, wall }
    }

    /// The command for `transactions`, which it may follow with one of its own.
    pub fn command(&mut self, transactions: Vec<Transaction>) -> Command {
        self.keeper.command(transactions, &self.shared.state.load(), (self.wall)(), Instant::now())
    }
}

/// Decides the time of one member's commands.
struct Timekeeper {
    id: u64,
    key: Key,
    /// The time of this member's last command, and when it was made.
    last: Option<(i64, Instant)>,
    /// The timeline's offset, and the revision of the Lease that it was read from.
    offset: (Option<u64>, i64),
}

impl Timekeeper {
    fn new(id: u64) -> Self {
        Self { id, key: Timeline::key(), last: None, offset: (None, 0) }
    }

    /// The command for `transactions`, made at `now` with the wall clock at `date_ms`. If that clock has jumped, a last
    /// transaction records it; should that fail, a later command does.
    fn command(&mut self, mut transactions: Vec<Transaction>, state: &State, date_ms: i64, now: Instant) -> Command {
        // The first command sets the store's time. The second may be made before the first is applied.
        if state.revision() == 0 && self.last.is_none() {
            self.last = Some((date_ms, now));
            return Command { transactions, now_ms: date_ms };
        }
        let lease = state.get(&self.key).map(|lease| &**lease);
        if self.offset.0 != lease.map(|lease| lease.revision) {
            self.offset = (lease.map(|lease| lease.revision), Timeline::read(lease).offset_ms());
        }
        let is_takeover = self.last.is_none_or(|(last_ms, _)| last_ms < state.now_ms());
        let measured = |(last_ms, at): (i64, Instant)| last_ms.saturating_add((now - at).as_millis() as i64);
        let measured_ms = self.last.map(measured).unwrap_or(i64::MIN).max(state.now_ms());
        let by_wall_ms = date_ms.saturating_sub(self.offset.1);
        let allowed = -DRIFT_MS..=if is_takeover { TAKEOVER_MS } else { DRIFT_MS };
        let now_ms = if allowed.contains(&by_wall_ms.saturating_sub(measured_ms)) {
            by_wall_ms.max(self.last.map_or(i64::MIN, |(last_ms, _)| last_ms)).max(state.now_ms())
        } else {
            // No earlier change may fall into the new period.
            let (now_ms, mut timeline) = (measured_ms.saturating_add(1), Timeline::read(lease));
            let jump = timeline.jump(self.id, now_ms, date_ms, is_takeover);
            tracing::warn!(
                seconds = jump.by_ms / 1_000,
                "the clock jumped, or the cluster was down; see: kubus status"
            );
            let (id, op) = (RequestId { request: rng::uuid(), part: 0 }, timeline.write(lease, rng::uuid(), date_ms));
            transactions.extend(op.map(|op| Transaction { id, ops: vec![op] }));
            now_ms
        };
        self.last = Some((now_ms, now));
        Command { transactions, now_ms }
    }
}

/// The wall clock of each member that responds, as of the return.
pub(super) async fn of_members(raft: &Raft, peers: &Peers) -> Vec<(u64, i64)> {
    let membership = raft.metrics().borrow_watched().membership_config.membership().clone();
    let read = |id: u64| async move {
        let clock_ms: i64 = peers.call(id, rpc::CLOCK, &(), TIMEOUT).await.ok()?;
        Some((id, clock_ms, Instant::now()))
    };
    let clocks = join_all(membership.nodes().map(|(id, _)| read(*id))).await.into_iter().flatten();
    clocks.map(|(id, clock_ms, at)| (id, clock_ms.saturating_add(at.elapsed().as_millis() as i64))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Filter, Origin, Reader, Retention};
    use crate::state::{Action, Draft, Op, Require};
    use kubus_proto::kinds::config_map;
    use serde_json::json;

    const HOUR: i64 = 3_600_000;
    const DAY: i64 = 24 * HOUR;
    const BEGIN: i64 = 20_000 * DAY;

    /// A store with 7 days of history, and the true time.
    struct World {
        state: State,
        clock: Timekeeper,
        true_ms: i64,
        now: Instant,
    }

    impl World {
        fn new() -> Self {
            let mut world =
                Self { state: State::default(), clock: Timekeeper::new(1), true_ms: BEGIN, now: Instant::now() };
            world.write(0, 0);
            world.write(1_000, 0);
            world
        }

        fn restart(&mut self) {
            self.clock = Timekeeper::new(1);
        }

        /// Lets `after_ms` pass, and writes with a wall clock that is `error_ms` ahead.
        fn write(&mut self, after_ms: i64, error_ms: i64) {
            self.true_ms += after_ms;
            self.now += Duration::from_millis(after_ms.unsigned_abs());
            let draft = Draft::encode(&config_map::ROW, &json!({"metadata": {"name": "a"}})).expect("encodes");
            let key = Key::new(config_map::ROW.resource_key(), "d", "a");
            let ops = vec![Op { key, require: Require::default(), action: Action::Put(draft) }];
            let transactions = vec![Transaction { id: RequestId { request: rng::uuid(), part: 0 }, ops }];
            let command = self.clock.command(transactions, &self.state, self.true_ms + error_ms, self.now);
            self.state.apply_from(command, Some(&Origin::new(Retention::default())));
        }

        /// The dates in the history since `since_ms`, in seconds after the first write, oldest first.
        fn dates(&self, since_ms: i64) -> Vec<i64> {
            let (reader, filter) = (Reader::in_memory(Arc::new(self.state.clone())), Filter::default());
            let seconds = |at_ms: i64| (at_ms - BEGIN + 500).div_euclid(1_000);
            let mut dates: Vec<i64> =
                reader.scan(&filter, u64::MAX, since_ms).map(|found| seconds(found.expect("reads").1.at_ms)).collect();
            dates.reverse();
            dates
        }
    }

    #[test]
    fn restarts_and_drift_keep_the_stores_time_equal_to_the_date() {
        let mut world = World::new();
        world.restart();
        [(20_000, 0), (DAY, 1_500), (100, 0), (5_000, 0)]
            .into_iter()
            .for_each(|(after, error)| world.write(after, error));
        assert_eq!((world.state.now_ms(), world.state.len()), (world.true_ms, 1));
    }

    #[test]
    fn a_jump_before_the_first_command_is_applied_does_not_move_the_stores_time() {
        let (mut clock, state, now) = (Timekeeper::new(1), State::default(), Instant::now());
        let times = [BEGIN, BEGIN + 300 * DAY].map(|date_ms| clock.command(Vec::new(), &state, date_ms, now).now_ms);
        assert_eq!(times, [BEGIN, BEGIN + 1]);
    }

    #[test]
    fn a_jump_erases_nothing_and_its_dates_are_corrected() {
        for error in [2 * 60_000, 3 * HOUR, 300 * DAY, 9_000 * DAY].into_iter().flat_map(|size| [size, -size]) {
            for restarts in [false, true] {
                let mut world = World::new();
                for error in [error, 0] {
                    if restarts {
                        world.restart();
                    }
                    world.write(if restarts { 0 } else { 1_000 }, error);
                    world.write(1_000, error);
                    assert_eq!(world.dates(i64::MIN).last(), Some(&((world.true_ms + error - BEGIN) / 1_000)));
                }
                let expected = if restarts { [0, 1, 1, 2, 2, 3] } else { [0, 1, 2, 3, 4, 5] };
                assert_eq!(world.dates(i64::MIN), expected, "{error} ms");
                assert_eq!(world.dates(BEGIN + 500), expected[1..], "{error} ms");
            }
        }
    }

    #[test]
    fn history_outlasts_a_month_of_downtime_and_then_expires() {
        let mut world = World::new();
        world.restart();
        world.write(30 * DAY, 0);
        assert_eq!(world.dates(i64::MIN), [0, 1, 30 * DAY / 1_000 + 1]);
        world.write(4 * DAY, 0);
        world.write(4 * DAY, 0);
        assert_eq!(world.dates(i64::MIN), [34, 38].map(|days| days * DAY / 1_000 + 1));
    }

    #[test]
    fn a_store_that_an_older_leader_left_ahead_gets_right_dates_and_expires() {
        let mut world = World::new();
        world.state.apply(Command { transactions: Vec::new(), now_ms: BEGIN + 300 * DAY });
        world.restart();
        world.write(1_000, 0);
        assert_eq!(world.dates(i64::MIN), [2]);
        world.write(8 * DAY, 0);
        assert_eq!(world.dates(i64::MIN), [8 * DAY / 1_000 + 2]);
    }
}
