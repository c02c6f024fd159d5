//! Decisions on tables that are written by hand. `tests/simulation/scenarios/` has those on measured tables.

use crate::address::{Action, Candidate, EXPIRY, Holder, Observed, RENEWAL};
use crate::{Link, Pressure, Reach, Row, Table};
use std::time::Duration;

type Change = fn(&mut Table);

/// The table of member 1.
fn table(size: u64, change: Change) -> Table {
    let link = Link { reach: Reach::Responds, round_trip_ms: 1, stalls: 0 };
    let row = |id: u64| Row {
        score_percent: 100,
        is_ready: true,
        nats_server: format!("nats-{id}"),
        links: (1..=size).filter(|other| *other != id).map(|other| (other, link)).collect(),
        ..Row::default()
    };
    let rows = (1..=size).map(|id| (id, row(id))).collect();
    let mut table = Table { observer: 1, members: (1..=size).collect(), voters: (1..=size).collect(), rows };
    change(&mut table);
    table
}

impl Table {
    fn row(&mut self, id: u64) -> &mut Row {
        self.rows.get_mut(&id).expect("a row")
    }

    fn change_links(&mut self, member: u64, others: &[u64], change: fn(&mut Link)) {
        for (from, to) in others.iter().flat_map(|other| [(member, *other), (*other, member)]) {
            self.row(from).links.entry(to).and_modify(change);
        }
    }

    fn cut(&mut self, member: u64, others: &[u64]) {
        self.change_links(member, others, |link| link.reach = Reach::Silent);
    }

    fn lose_packets(&mut self, member: u64, others: &[u64]) {
        self.change_links(member, others, |link| link.stalls = 3);
    }

    fn kill(&mut self, member: u64) {
        let others: Vec<u64> = self.other_voters(member).filter(|other| self.rows.contains_key(other)).collect();
        self.cut(member, &others);
        self.rows.remove(&member);
    }

    fn starve(&mut self, members: &[u64]) {
        members.iter().for_each(|id| self.row(*id).is_starved = true);
    }

    fn fill(&mut self, members: &[u64]) {
        members.iter().for_each(|id| self.row(*id).pressure = Pressure::Full);
    }
}

#[test]
fn leader_has_successors_only_if_they_form_a_fitter_quorum() {
    let busy_and_starved: Change = |table| (table.row(1).is_starved, table.row(1).is_busy) = (true, true);
    let full_beside_starved: Change = |table| {
        table.fill(&[1]);
        table.starve(&[2]);
    };
    let cases: [(&str, u64, Change, &[u64]); 14] = [
        ("all is well", 3, |_| {}, &[]),
        ("a starved leader", 3, |table| table.starve(&[1]), &[2, 3]),
        ("a busy leader", 3, busy_and_starved, &[]),
        ("a follower is starved too", 3, |table| table.starve(&[1, 2]), &[]),
        ("three of five have time", 5, |table| table.starve(&[1, 3]), &[2, 4, 5]),
        ("every quorum needs the leader", 2, |table| table.starve(&[1]), &[]),
        ("a stalled disk", 3, |table| table.row(1).is_disk_stalled = true, &[2, 3]),
        ("most disks are full", 3, |table| table.fill(&[1, 2]), &[]),
        ("a slow quorum is better than none", 3, full_beside_starved, &[2, 3]),
        ("a lossy leader", 3, |table| table.lose_packets(1, &[2, 3]), &[2, 3]),
        ("a lossy follower", 3, |table| table.lose_packets(2, &[1, 3]), &[]),
        ("one pause", 3, |table| table.change_links(1, &[2, 3], |link| link.stalls = 1), &[]),
        ("a dead follower", 3, |table| table.kill(2), &[]),
        ("a leader that needs relays", 5, |table| table.cut(1, &[3, 4, 5]), &[2, 3, 4, 5]),
    ];
    for (case, size, change, expected) in cases {
        assert_eq!(table(size, change).successors(1), expected, "{case}");
    }
}

#[test]
fn relay_is_the_member_with_the_best_links_to_both_ends() {
    let lossy_relay: Change = |table| {
        table.cut(1, &[2]);
        table.lose_packets(3, &[2]);
    };
    let cases: [(&str, Change, Option<u64>, bool); 4] = [
        ("the link works", |_| {}, None, false),
        ("the link is cut", |table| table.cut(1, &[2]), Some(3), false),
        ("the first relay is lossy", lossy_relay, Some(4), false),
        ("the member is dead", |table| table.kill(2), None, true),
    ];
    for (case, change, relay, is_silent) in cases {
        let table = table(5, change);
        assert_eq!((table.relay(2), table.is_silent(2)), (relay, is_silent), "{case}");
    }
}

#[test]
fn member_is_cut_off_only_without_any_way_to_a_quorum() {
    let cases: [(u64, Change, bool); 4] = [
        (1, |_| {}, false),
        (3, |table| table.kill(2), false),
        (3, |table| table.cut(1, &[2, 3]), true),
        (5, |table| table.cut(1, &[2, 3, 4]), false),
    ];
    for (size, change, expected) in cases {
        let table = table(size, change);
        assert_eq!(table.is_cut_off(), expected, "{table:?}");
    }
}

#[test]
fn no_single_observer_declares_a_member_unready() {
    let isolated: Change = |table| {
        table.cut(1, &[2, 3]);
        table.rows.retain(|id, _| *id == 1);
    };
    let cases: [(&str, Change, Option<bool>); 4] = [
        ("one link is cut", |table| table.cut(1, &[2]), Some(true)),
        ("the observer is isolated", isolated, None),
        ("it is dead", |table| table.kill(2), Some(false)),
        ("it serves no reads", |table| table.row(2).is_ready = false, Some(false)),
    ];
    for (case, change, expected) in cases {
        assert_eq!(table(3, change).is_ready(2), expected, "{case}");
    }
}

#[test]
fn full_member_counts_only_if_a_quorum_needs_it() {
    let beside_dead: Change = |table| {
        table.fill(&[1]);
        table.kill(3);
    };
    let beside_critical: Change = |table| {
        table.fill(&[1]);
        table.row(3).pressure = Pressure::Critical;
    };
    let cases: [(u64, Change, Pressure); 6] = [
        (1, |table| table.fill(&[1]), Pressure::Full),
        (2, |table| table.fill(&[1]), Pressure::Full),
        (3, |table| table.fill(&[1]), Pressure::None),
        (3, beside_critical, Pressure::Full),
        (3, beside_dead, Pressure::Full),
        (3, |table| table.rows.retain(|id, _| *id == 1), Pressure::None),
    ];
    for (size, change, expected) in cases {
        let table = table(size, change);
        assert_eq!(table.quorum_pressure(), expected, "{table:?}");
    }
}

#[test]
fn failed_member_is_no_missing_route() {
    assert_eq!(table(3, |table| table.cut(2, &[3])).unrouted_servers(), ["nats-2", "nats-3"].into());
    assert!(table(3, |table| table.kill(2)).unrouted_servers().is_empty());
}

fn observed(holder: Holder, is_reachable: Option<bool>, complainants: &[u64]) -> Observed {
    Observed { holder, unchanged: Duration::ZERO, complainants: complainants.iter().copied().collect(), is_reachable }
}

#[test]
fn address_is_taken_at_once_only_if_it_is_free_or_most_standbys_miss_it() {
    let second = Holder::Member(2);
    let own = observed(Holder::Member(1), None, &[]);
    let reached = observed(second, Some(true), &[]);
    let stands = |complains| Action::Stand { complains };
    let cases: [(&str, Change, Observed, Action); 10] = [
        ("its own", |_| {}, own.clone(), Action::Keep),
        ("a renewal is due", |_| {}, Observed { unchanged: RENEWAL, ..own }, Action::Renew),
        ("free", |_| {}, observed(Holder::Nobody, None, &[]), Action::Take),
        ("unready itself", |table| table.row(1).is_ready = false, observed(Holder::Nobody, None, &[]), stands(false)),
        ("expired", |_| {}, Observed { unchanged: EXPIRY, ..reached }, Action::Take),
        ("a dead holder", |table| table.kill(2), observed(second, Some(false), &[]), Action::Take),
        ("one broken link", |table| table.cut(1, &[2]), observed(second, Some(false), &[]), stands(true)),
        ("a firewall", |_| {}, observed(second, Some(false), &[3]), Action::Take),
        ("only the other misses it", |_| {}, observed(second, Some(true), &[3]), stands(false)),
        ("a removed member", |_| {}, observed(Holder::Member(4), Some(true), &[]), Action::Take),
    ];
    for (case, change, observed, expected) in cases {
        assert_eq!(Candidate::new(1).step(&table(3, change), &observed, Duration::ZERO), expected, "{case}");
    }
}

#[test]
fn address_that_responds_leaves_an_impaired_holder_but_not_one_that_restarts() {
    let stands = Action::Stand { complains: false };
    let cases: [(&str, Change, Action); 4] = [
        ("its API server is down", |table| table.kill(2), stands),
        ("it has just started", |table| table.row(2).is_ready = false, stands),
        ("it is starved", |table| table.starve(&[2]), Action::Take),
        ("all are starved", |table| table.starve(&[1, 2, 3]), stands),
    ];
    for (case, change, expected) in cases {
        let mut candidate = Candidate::new(1);
        let observed = observed(Holder::Member(2), Some(true), &[]);
        let actions = [0, 5].map(|second| candidate.step(&table(3, change), &observed, Duration::from_secs(second)));
        assert_eq!(actions, [stands, expected], "{case}");
    }
}

#[test]
fn address_leaves_a_host_that_stays_unknown_although_it_responds() {
    let mut candidate = Candidate::new(1);
    let observed = observed(Holder::Stranger, Some(true), &[]);
    let actions = [0, 5].map(|second| candidate.step(&table(3, |_| {}), &observed, Duration::from_secs(second)));
    assert_eq!(actions, [Action::Stand { complains: false }, Action::Take]);
}

#[test]
fn former_holder_takes_the_address_on_complaints_only_after_it_has_reached_it() {
    let mut candidate = Candidate::new(1);
    let mut step = |observed| candidate.step(&table(3, |_| {}), &observed, Duration::ZERO);
    let missed = observed(Holder::Member(2), Some(false), &[3]);
    step(observed(Holder::Member(1), None, &[]));
    assert_eq!(step(missed.clone()), Action::Stand { complains: true });
    step(observed(Holder::Member(2), Some(true), &[]));
    assert_eq!(step(missed), Action::Take);
}

#[test]
fn table_prints_states_and_links() {
    let table = table(3, |table| {
        table.kill(3);
        table.lose_packets(1, &[2]);
        (table.row(2).is_starved, table.row(2).score_percent) = (true, 250);
    });
    let expected = [
        "",
        "FROM   SCORE   STATE                  TO 1             TO 2             TO 3",
        "1      1.0     Ready                  -                1ms,lossy        silent",
        "2      2.5     Ready,Starved          1ms,lossy        -                silent",
        "3      -       Unreachable            -                -                -",
    ];
    assert_eq!(table.lines(), expected);
}
