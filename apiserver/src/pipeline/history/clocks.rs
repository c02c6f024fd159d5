//! The cluster's wall clocks, for `kubus status` and for durations that count back from now.

use crate::pipeline::Api;
use kubus_proto::clock;
use kubus_proto::server_status::Clocks;
use kubus_storage::Timeline;

/// How far this API server's clock may be from the date of the last write before it asks the leader, in milliseconds.
const TRUSTED_MS: u64 = 10_000;

impl Api {
    /// The members' clocks and the last jump. It needs no quorum.
    pub(in crate::pipeline) async fn clocks(&self) -> Clocks {
        let mut clocks = Clocks::default();
        clocks.members = self.store.clocks().await;
        let state = self.store.state();
        clocks.jump = Timeline::of(&state).recent_jump(state.now_ms());
        clocks
    }

    /// Now, by the clock that dates changes: the leader's.
    pub(super) async fn date_ms(&self) -> i64 {
        let (state, own_ms) = (self.store.state(), clock::now().as_millisecond());
        if self.store.is_leader() || Timeline::of(&state).date(state.now_ms()).abs_diff(own_ms) <= TRUSTED_MS {
            return own_ms;
        }
        let (clocks, leader) = (self.store.clocks().await, self.store.status().leader);
        clocks.into_iter().find(|(id, _)| Some(*id) == leader).map_or(own_ms, |(_, clock_ms)| clock_ms)
    }
}
