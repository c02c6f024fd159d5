//! Decides when to probe a connection, which other servers to test, and when to move. No I/O.
//!
//! A connection moves only to a server that has just proved better. Without a leader none is, so nothing moves.

#[cfg(test)]
mod tests;

use super::flow::Flow;
use super::policy::{Policy, Reach, Return, jittered};
use super::step::{Action, Event, Facts, Health, Reason};
use kubus_os::retry::Backoff;
use std::collections::BTreeMap;
use std::time::Duration;

/// The interval of steps while a probe has no response.
const TICK: Duration = Duration::from_millis(125);
/// A step that is this late shows that this process was paused, which says nothing about the connection.
const STALL: Duration = Duration::from_millis(500);
/// Other servers are tested when probes have had no response for this long.
const PROBE_TIMEOUT: Duration = Duration::from_millis(750);
/// The path counts as lost when probes have had no response for this long. An election takes half of it.
const PATH_TIMEOUT: Duration = Duration::from_secs(3);
/// Between the probes of a connection, and between the tests of one server.
const RETRIES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
/// Between the first tests of different servers. Usually the first is enough.
const STAGGER: Duration = Duration::from_millis(400);
/// How long the connection gets for a last probe after another server has passed: an election may just have ended.
const LAST_PROBE: Duration = Duration::from_millis(250);
/// The same if that server merely responds.
const LAST_PING: Duration = Duration::from_secs(1);
/// Both grow by this many of that server's round trips.
const LAST_ROUND_TRIPS: u32 = 2;
/// How long the NATS client may reconnect by itself before other servers are tested.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long late responses can keep a node from testing other servers.
const OVERLOAD_LIMIT: Duration = Duration::from_secs(20);
/// A move has not helped if the connection fails again within this time.
const PROBATION: Duration = Duration::from_secs(10);
/// Delays the search after moves that have not helped.
const FUTILE_MOVES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(16));
/// Delays a node's search after searches that found no better server, each of which cost handshakes.
const FUTILE_SEARCHES: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(16));
/// Tests in a row that the first server must pass. One that has just started has no routes yet.
const RETURN_PASSES: u32 = 3;
/// How often futile moves can double that.
const RETURN_DOUBLINGS_LIMIT: u32 = 6;
const RETURN_INTERVAL: Duration = Duration::from_secs(1);
/// Between a worker's attempts to return to its first server.
const REBALANCE_INTERVAL: Duration = Duration::from_secs(60);
/// How long a report of a missing route is valid. API servers repeat it.
const AVOID_FOR: Duration = Duration::from_secs(8);

/// Probes that have had no response yet.
struct Check {
    since: Duration,
    /// Whether requests are suspected of getting lost, which a bookmark does not disprove.
    needs_response: bool,
    probes: u32,
    probe_at: Duration,
    search_at: Duration,
}

#[derive(Default)]
struct Candidate {
    /// `None` during a test.
    test_at: Option<Duration>,
    failures: u32,
    passes: u32,
}

/// A move that takes place unless the connection recovers first.
struct Offer {
    server: String,
    reach: Reach,
    move_at: Duration,
}

pub(super) struct Machine {
    policy: Policy,
    flow: Flow,
    healthy_at: Duration,
    /// Suspicions are ignored until then, since one has just been disproved.
    trusted_until: Duration,
    check: Option<Check>,
    /// When the path counts as lost. Unlike `check`, it outlasts reconnects.
    lost_at: Option<Duration>,
    /// Late responses mean overload, to which handshakes would add.
    overloaded_until: Duration,
    /// `candidates` and `offer` belong to this reason, and are empty without one.
    reason: Option<Reason>,
    candidates: BTreeMap<String, Candidate>,
    offer: Option<Offer>,
    /// Known servers that lack a route, and until when.
    avoided: BTreeMap<String, Duration>,
    probation_until: Duration,
    futile_moves: u32,
    /// Searches during which the connection recovered, in short succession up to `searched_at`.
    futile_searches: u32,
    searched_at: Duration,
    wake_at: Duration,
    actions: Vec<Action>,
}

impl Machine {
    pub(super) fn new(policy: Policy) -> Self {
        Self {
            policy,
            flow: Flow::default(),
            healthy_at: Duration::ZERO,
            trusted_until: Duration::ZERO,
            check: None,
            lost_at: None,
            overloaded_until: Duration::ZERO,
            reason: None,
            candidates: BTreeMap::new(),
            offer: None,
            avoided: BTreeMap::new(),
            probation_until: Duration::ZERO,
            futile_moves: 0,
            futile_searches: 0,
            searched_at: Duration::ZERO,
            wake_at: policy.interval,
            actions: Vec::new(),
        }
    }

    /// When the next [`Event::Timer`] is due.
    pub(super) fn wake_at(&self) -> Duration {
        self.wake_at
    }

    pub(super) fn is_searching(&self) -> bool {
        self.reason == Some(Reason::NoPath)
    }

    pub(super) fn health(&self, now: Duration) -> Health {
        let is_path_lost = self.lost_at.is_some_and(|at| now >= at);
        Health { is_path_lost, is_silent: is_path_lost && self.flow.silence(now) >= PATH_TIMEOUT }
    }

    pub(super) fn step(&mut self, event: Event, facts: &Facts) -> Vec<Action> {
        let now = facts.now;
        self.discount_stall(now);
        if self.flow.observe(facts.traffic, now) && self.policy.goal == Reach::Server && facts.is_connected {
            self.set_healthy(now);
        }
        self.avoided.retain(|_, until| now < *until);
        self.handle(event, facts);

        let check_at = self.healthy_at + self.policy.probe_interval(facts.has_bookmarks);
        if now >= check_at {
            self.begin_check(facts);
        }
        self.probe(facts);
        self.set_reason(self.reason_to_leave(facts));
        if !self.waits_for_progress(facts) {
            self.take_offer(facts);
            self.start_tests(facts);
        }

        let tests = self.candidates.values().filter_map(|candidate| candidate.test_at);
        self.wake_at =
            if self.check.is_some() { now + TICK } else { tests.fold(check_at, Duration::min).max(now + TICK) };
        std::mem::take(&mut self.actions)
    }

    fn discount_stall(&mut self, now: Duration) {
        let stall = now.saturating_sub(self.wake_at);
        if stall < STALL {
            return;
        }
        let search_at = self.check.as_mut().map(|check| &mut check.search_at);
        let move_at = self.offer.as_mut().map(|offer| &mut offer.move_at);
        for deadline in [search_at, move_at, self.lost_at.as_mut()].into_iter().flatten() {
            *deadline += stall;
        }
    }

    fn handle(&mut self, event: Event, facts: &Facts) {
        let now = facts.now;
        match event {
            Event::Bookmark => match &mut self.check {
                Some(check) if check.needs_response => {
                    check.probe_at = now;
                    // There is a leader, so a server that failed during the election may pass now.
                    self.candidates.values_mut().for_each(|candidate| candidate.failures /= 2);
                }
                _ => self.set_healthy(now),
            },
            Event::Suspicion if now >= self.trusted_until => self.begin_check(facts).needs_response = true,
            Event::Timer | Event::Suspicion => {}
            Event::LinkChanged => self.restart_check(facts),
            Event::Avoid(servers) => {
                let known = servers.into_iter().filter(|server| facts.servers.contains(server));
                self.avoided.extend(known.map(|server| (server, now + AVOID_FOR)));
            }
            Event::Response { from, sent } => self.handle_response(from, sent, facts),
            Event::Tested { server, reach, round_trip } => self.handle_test(server, reach, round_trip, facts),
        }
    }

    fn set_healthy(&mut self, now: Duration) {
        if self.is_searching() {
            self.futile_searches = self.futile_searches.saturating_add(1);
            self.searched_at = now;
        } else if now > self.searched_at + OVERLOAD_LIMIT {
            self.futile_searches = 0;
        }
        self.healthy_at = now;
        self.check = None;
        self.lost_at = None;
    }

    fn begin_check(&mut self, facts: &Facts) -> &mut Check {
        let now = facts.now;
        self.lost_at.get_or_insert(now + PATH_TIMEOUT);
        self.check.get_or_insert_with(|| {
            self.flow.begin_check();
            // Another server would not help a starved process, and the handshake may go to a host that is starved too.
            let is_patient = facts.is_starved || !facts.is_connected;
            let mut search_at = now + if is_patient { RECONNECT_TIMEOUT } else { PROBE_TIMEOUT };
            if self.policy.is_node {
                search_at += self.policy.interval.mul_f64(facts.random);
                // One is normal for an election.
                if self.futile_searches > 1 {
                    search_at += FUTILE_SEARCHES.delay(self.futile_searches - 1);
                }
            }
            if now < self.probation_until {
                search_at += FUTILE_MOVES.delay(self.futile_moves);
            }
            Check { since: now, needs_response: false, probes: 0, probe_at: now, search_at }
        })
    }

    fn restart_check(&mut self, facts: &Facts) {
        self.check = None;
        self.flow.drained();
        self.set_reason(None);
        self.begin_check(facts);
    }

    fn probe(&mut self, facts: &Facts) {
        let Some(check) = self.check.as_mut().filter(|check| facts.is_connected && facts.now >= check.probe_at) else {
            return;
        };
        // Most checks end with their first probe, and need no ping.
        if check.probes > 0 || self.policy.goal == Reach::Server {
            self.flow.pinged(facts.now);
            self.actions.push(Action::Ping);
        }
        if self.policy.goal == Reach::Leader {
            self.actions.push(Action::Probe { is_large: check.needs_response });
        }
        check.probe_at = facts.now + jittered(RETRIES.delay(check.probes), facts.random);
        check.probes = check.probes.saturating_add(1);
    }

    fn handle_response(&mut self, from: Reach, sent: Duration, facts: &Facts) {
        let now = facts.now;
        self.flow.drained();
        let Some(check) = self.check.as_ref().filter(|check| sent >= check.since) else { return };
        let round_trip = now.saturating_sub(sent);
        if self.policy.is_node && round_trip > PROBE_TIMEOUT {
            let until = now + jittered((round_trip * 2).min(OVERLOAD_LIMIT), facts.random);
            self.overloaded_until = self.overloaded_until.max(until.min(check.since + OVERLOAD_LIMIT));
        }
        if from >= self.policy.goal {
            if check.needs_response {
                self.trusted_until = now + self.policy.interval.max(round_trip);
            }
            self.set_healthy(now);
        }
    }

    /// Whether the connection is slow rather than broken. A move would discard its progress.
    fn waits_for_progress(&mut self, facts: &Facts) -> bool {
        let now = facts.now;
        let is_backlogged = self.check.is_some() && self.flow.is_backlogged(now, self.policy.interval + STALL);
        if is_backlogged {
            self.postpone_loss(now, now + PROBE_TIMEOUT);
        }
        let waits = is_backlogged || now < self.overloaded_until;
        if waits {
            // On a busy connection, each ping looks like a backlog until its pong arrives.
            self.offer.take_if(|offer| now > offer.move_at + LAST_PING);
        }
        waits
    }

    /// A path that already counts as lost stays so.
    fn postpone_loss(&mut self, now: Duration, until: Duration) {
        self.lost_at = self.lost_at.map(|at| if now < at { at.max(until) } else { at });
    }

    fn reason_to_leave(&self, facts: &Facts) -> Option<Reason> {
        if self.check.as_ref().is_some_and(|check| facts.now >= check.search_at) {
            return Some(Reason::NoPath);
        }
        if !facts.is_connected {
            return None;
        }
        if self.avoided.contains_key(facts.current) {
            return Some(Reason::MissingRoute);
        }
        let first = facts.servers.first()?;
        let returns =
            self.policy.returns != Return::Never && first != facts.current && !self.avoided.contains_key(first);
        returns.then_some(Reason::Return)
    }

    fn set_reason(&mut self, reason: Option<Reason>) {
        if reason != self.reason {
            self.reason = reason;
            self.candidates.clear();
            self.offer = None;
            self.actions.push(Action::EndTests);
        }
    }

    fn start_tests(&mut self, facts: &Facts) {
        let Some(reason) =
            self.reason.filter(|_| self.offer.as_ref().is_none_or(|offer| offer.reach < self.policy.goal))
        else {
            return;
        };
        let others = facts.servers.iter().map(String::as_str).filter(|server| *server != facts.current);
        let (servers, delay): (Vec<&str>, _) = match reason {
            // Only this TCP connection may be dead, for example after a NAT gateway has forgotten it.
            Reason::NoPath => (others.chain(self.is_silent(facts).then_some(facts.current)).collect(), Duration::ZERO),
            Reason::MissingRoute => {
                let routed = others.filter(|server| !self.avoided.contains_key(*server));
                (routed.collect(), self.policy.interval.mul_f64(facts.random))
            }
            Reason::Return => (others.take(1).collect(), self.return_delay(facts)),
        };
        self.candidates.retain(|server, candidate| candidate.test_at.is_none() || servers.contains(&server.as_str()));
        for (position, server) in (0_u32..).zip(servers) {
            let new = Candidate { test_at: Some(facts.now + delay + STAGGER * position), ..Candidate::default() };
            let candidate = self.candidates.entry(server.to_owned()).or_insert(new);
            if candidate.test_at.take_if(|at| facts.now >= *at).is_some() {
                self.actions.push(Action::Test(server.to_owned()));
            }
        }
    }

    fn is_silent(&self, facts: &Facts) -> bool {
        self.flow.silence(facts.now) >= PROBE_TIMEOUT
    }

    fn return_delay(&self, facts: &Facts) -> Duration {
        if self.policy.returns == Return::Soon { RETURN_INTERVAL } else { jittered(REBALANCE_INTERVAL, facts.random) }
    }

    fn handle_test(&mut self, server: String, reach: Reach, round_trip: Duration, facts: &Facts) {
        let now = facts.now;
        let return_delay = self.return_delay(facts);
        let (Some(reason), Some(candidate)) = (self.reason, self.candidates.get_mut(&server)) else { return };
        let has_passed = reach >= self.policy.goal && server != facts.current;
        // A paused server must later accept every connection that the nodes have opened meanwhile.
        let is_costly = self.policy.is_node && reach == Reach::Nothing;
        let retry = jittered(if is_costly { RETRIES.limit } else { RETRIES.delay(candidate.failures) }, facts.random);
        candidate.passes = if has_passed { candidate.passes.saturating_add(1) } else { 0 };
        candidate.failures = candidate.failures.saturating_add(u32::from(!has_passed));
        let delay = match reason {
            _ if has_passed => RETURN_INTERVAL,
            Reason::Return => return_delay,
            Reason::NoPath | Reason::MissingRoute => retry,
        };
        candidate.test_at = Some(now + delay);
        let is_stable = candidate.passes >= RETURN_PASSES << self.futile_moves.min(RETURN_DOUBLINGS_LIMIT);
        // Spreading the load is no reason to interrupt a transfer.
        let is_busy = self.policy.returns == Return::Eventually && self.flow.is_uploading(now);
        match reason {
            Reason::Return if is_stable && !is_busy => self.move_to(server, reason, facts),
            Reason::MissingRoute if has_passed => self.move_to(server, reason, facts),
            Reason::NoPath if has_passed || (reach == Reach::Server && self.is_silent(facts)) => {
                let move_at = now + round_trip * LAST_ROUND_TRIPS + if has_passed { LAST_PROBE } else { LAST_PING };
                let is_as_good =
                    |offer: &Offer| offer.reach > reach || (offer.reach == reach && offer.move_at <= move_at);
                if self.offer.as_ref().is_some_and(is_as_good) {
                    return;
                }
                self.offer = Some(Offer { server, reach, move_at });
                if has_passed && self.futile_moves == 0 {
                    self.postpone_loss(now, move_at + PROBE_TIMEOUT);
                }
                if let Some(check) = &mut self.check {
                    check.probe_at = now;
                }
            }
            _ => {}
        }
    }

    fn take_offer(&mut self, facts: &Facts) {
        let Some(offer) = self.offer.take_if(|offer| facts.now >= offer.move_at) else { return };
        let is_better = if offer.server == facts.current {
            self.is_silent(facts) && !self.flow.is_uploading(facts.now)
        } else {
            offer.reach >= self.policy.goal || self.is_silent(facts)
        };
        if is_better {
            let was_futile = self.check.as_ref().is_some_and(|check| check.since < self.probation_until);
            self.futile_moves = if was_futile { self.futile_moves.saturating_add(1) } else { 0 };
            self.move_to(offer.server, Reason::NoPath, facts);
        }
    }

    fn move_to(&mut self, server: String, reason: Reason, facts: &Facts) {
        self.probation_until = facts.now + PROBATION;
        // The test connection closes first. From that, the node controller knows that the next disconnect is a move.
        self.restart_check(facts);
        self.actions.push(Action::Move(server, reason));
    }
}
