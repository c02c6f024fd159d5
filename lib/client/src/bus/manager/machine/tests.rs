//! Runs the state machine against three servers whose reach a test sets.

use super::*;
use crate::bus::manager::Traffic;
use Reach::{Leader, Nothing, Server};
use std::collections::VecDeque;

const STEP: Duration = Duration::from_millis(25);

struct World {
    machine: Machine,
    now: Duration,
    current: usize,
    traffic: Traffic,
    /// Bookmarks arrive even if requests do not reach the leader.
    is_one_way: bool,
    is_starved: bool,
    /// Bytes of other data that arrive in each step.
    download: u64,
    events: VecDeque<Event>,
    probes: usize,
    tests: usize,
    moves: Vec<usize>,
    has_lost_path: bool,
}

impl World {
    fn new(identity: &str) -> Self {
        let mut world = Self {
            machine: Machine::new(Policy::new(identity, Return::Soon, Duration::ZERO)),
            now: Duration::ZERO,
            current: 0,
            traffic: Traffic::default(),
            is_one_way: false,
            is_starved: false,
            download: 0,
            events: VecDeque::new(),
            probes: 0,
            tests: 0,
            moves: Vec::new(),
            has_lost_path: false,
        };
        world.run(10, [Leader; 3]);
        assert_eq!((world.probes, world.tests), (0, 0), "a healthy connection costs the leader nothing");
        world
    }

    fn run(&mut self, seconds: u64, reach: [Reach; 3]) {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            self.now += STEP;
            self.traffic.received += self.download;
            if self.now.subsec_millis() == 0 && (reach[self.current] == Leader || self.is_one_way) {
                self.traffic.received += 500;
                self.events.push_back(Event::Bookmark);
            }
            if self.now >= self.machine.wake_at() {
                self.events.push_back(Event::Timer);
            }
            while let Some(event) = self.events.pop_front() {
                let facts = Facts {
                    now: self.now,
                    servers: &["0", "1", "2"].map(String::from),
                    current: &self.current.to_string(),
                    is_connected: true,
                    has_bookmarks: true,
                    is_starved: self.is_starved,
                    traffic: self.traffic,
                    random: 1.0,
                };
                for action in self.machine.step(event, &facts) {
                    self.execute(action, reach);
                }
            }
            self.has_lost_path |= self.machine.health(self.now).is_path_lost;
        }
    }

    fn execute(&mut self, action: Action, reach: [Reach; 3]) {
        match action {
            Action::Ping | Action::Probe { .. } => {
                let from = if action == Action::Ping { Server } else { Leader };
                self.probes += usize::from(from == Leader);
                if reach[self.current] >= from {
                    self.traffic.received += 50;
                    self.events.push_back(Event::Response { from, sent: self.now });
                }
            }
            Action::Test(server) => {
                self.tests += 1;
                let reach = reach[server.parse::<usize>().expect("an index")].min(self.machine.policy.goal);
                self.events.push_back(Event::Tested { server, reach, round_trip: Duration::ZERO });
            }
            Action::EndTests => {}
            Action::Move(server, _) => {
                self.current = server.parse().expect("an index");
                self.moves.push(self.current);
                self.events.push_back(Event::LinkChanged);
            }
        }
    }
}

#[test]
fn connection_leaves_a_broken_server_within_four_seconds_and_returns() {
    for identity in ["gateway-1", "node:a"] {
        for fault in [Nothing, Server] {
            let mut world = World::new(identity);
            for _ in 0..2 {
                world.run(4, [fault, Nothing, Leader]);
                assert_eq!(world.current, 2, "{identity} {fault:?}");
                world.run(60, [fault, Nothing, Leader]);
                world.run(20, [Leader; 3]);
            }
            assert_eq!((world.moves, world.has_lost_path), (vec![2, 0, 2, 0], false));
        }
    }
}

#[test]
fn election_moves_nothing_and_keeps_the_path() {
    let mut world = World::new("gateway-1");
    world.run(3, [Server; 3]);
    world.run(10, [Leader; 3]);
    assert!(world.moves.is_empty() && !world.has_lost_path);
}

#[test]
fn lost_quorum_loses_the_path_backs_off_and_moves_nothing() {
    let mut world = World::new("gateway-1");
    world.run(5, [Server; 3]);
    assert!(world.has_lost_path);
    world.run(95, [Server; 3]);
    assert!(world.probes < 35 && world.tests < 70, "{} {}", world.probes, world.tests);
    world.run(1, [Leader; 3]);
    assert!(world.moves.is_empty() && !world.machine.health(world.now).is_path_lost);
}

#[test]
fn silent_server_is_left_without_a_leader() {
    let mut world = World::new("gateway-1");
    world.run(60, [Nothing, Server, Server]);
    assert_eq!(world.moves.len(), 1);
}

#[test]
fn api_server_leaves_only_a_silent_server() {
    let mut world = World::new("apiserver-1");
    world.run(60, [Server, Leader, Leader]);
    assert!(world.moves.is_empty());
    world.run(2, [Nothing, Server, Server]);
    world.run(5, [Server; 3]);
    assert_eq!(world.moves, [1, 0]);
}

#[test]
fn bookmarks_do_not_hide_lost_requests() {
    for fault in [Nothing, Server] {
        let mut world = World::new("gateway-1");
        world.is_one_way = true;
        world.events.push_back(Event::Suspicion);
        world.run(2, [fault, Leader, Leader]);
        assert_eq!(world.moves, [1]);
    }
}

#[test]
fn download_delays_a_move_only_while_it_delays_the_pong() {
    let mut world = World::new("node:a");
    world.download = 3_000;
    world.run(30, [Nothing, Leader, Leader]);
    assert!(world.tests == 0 && !world.has_lost_path);
    world.run(5, [Server, Leader, Leader]);
    assert_eq!(world.moves, [1]);
}

#[test]
fn slow_upload_is_not_interrupted() {
    let mut world = World::new("admin");
    world.is_one_way = true;
    world.traffic.sent += 1_000_000;
    world.events.push_back(Event::Suspicion);
    world.run(10, [Nothing, Leader, Leader]);
    assert_eq!(world.tests, 0);
}

#[test]
fn node_starts_no_handshake_right_after_a_late_response() {
    let mut world = World::new("node:a");
    let sent = world.now + Duration::from_secs(2);
    world.run(8, [Nothing; 3]);
    let tests = world.tests;
    world.events.push_back(Event::Response { from: Server, sent });
    world.run(5, [Server; 3]);
    assert_eq!(world.tests, tests);
}

#[test]
fn paused_process_does_not_blame_its_connection() {
    let mut world = World::new("gateway-1");
    world.run(2, [Nothing; 3]);
    world.now += Duration::from_secs(30);
    world.run(1, [Nothing; 3]);
    assert!(!world.has_lost_path);
}

#[test]
fn node_avoids_both_ends_of_a_missing_route_while_it_is_reported() {
    let mut world = World::new("node:a");
    for _ in 0..10 {
        world.events.push_back(Event::Avoid(vec!["0".into(), "1".into()]));
        world.run(2, [Leader; 3]);
    }
    assert_eq!(world.moves, [2]);
    world.run(15, [Leader; 3]);
    assert_eq!(world.moves, [2, 0]);
}

#[test]
fn moves_that_do_not_help_become_rare() {
    let mut world = World::new("gateway-1");
    for _ in 0..300 {
        let mut reach = [Leader; 3];
        reach[world.current] = Server;
        world.run(1, reach);
    }
    assert!(world.moves.len() < 25, "{:?}", world.moves);
}

#[test]
fn starved_process_tests_other_servers_late_but_still_moves() {
    let mut world = World::new("gateway-1");
    world.is_starved = true;
    world.run(3, [Server, Leader, Leader]);
    assert_eq!(world.tests, 0);
    world.run(3, [Server, Leader, Leader]);
    assert_eq!(world.moves, [1]);
}
